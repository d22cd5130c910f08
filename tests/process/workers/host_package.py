"""The source of the package that `test_package_hosts.py` runs. No test imports it."""

import asyncio
import contextlib
import importlib.util
import json
import logging
import os
import time
from pathlib import Path

from thaiyyal import Connection, ConnectionFailed, Event, Secret, step_type, trigger


class Echo(Connection):
    host: str
    port: int
    password: Secret

    async def open(self):
        if self.password.startswith("wrong"):
            raise ConnectionFailed(f"{self.password} is refused", field="password", retryable=False)
        (address,) = await self.reach(self.host, self.port)
        self.reader, self.writer = await asyncio.open_connection(address, self.port)
        self.turn = asyncio.Lock()

    async def close(self):
        self.writer.close()

    async def test(self):
        return await say(text=f"hello {self.password}", connection=self)


@step_type("t.say")
async def say(*, text: str, connection: Echo):
    async with connection.turn:
        connection.writer.write(text.encode() + b"\n")
        line = await connection.reader.readline()
    if not line:
        raise ConnectionFailed("the server has gone")
    return line.decode().strip()


@step_type("t.blab")
def blab(*, fails: bool, connection: Echo, ctx):
    print("printed", connection.password, end="")
    logging.getLogger("echo").warning("logged %s", connection.password)
    os.write(2, connection.password.encode() + b"\n")
    ctx.heartbeat(connection.password)
    if fails:
        raise ValueError(connection.password)
    return [connection.password, ctx.secret("other"), ctx.idempotency_key]


@step_type("t.about")
async def about():
    found = [
        name
        for name in ("aiohttp", "msgspec", "node", "tests", "thaiyyal", "uvloop")
        if importlib.util.find_spec(name)
    ]
    return {"pid": os.getpid(), "uid": os.getuid(), "found": found, "may_write": os.access(__file__, os.W_OK)}


@step_type("t.repeat")
async def repeat(*, text: str, ctx):
    ctx.log(text, text=text)
    ctx.heartbeat(text)
    return text


streams = []


@step_type("t.reuse")
async def reuse(*, port: int):
    streams[:] = streams or await asyncio.open_connection("127.0.0.1", port)
    streams[1].write(b"a\n")
    return (await streams[0].readline()).decode()


@step_type("t.make")
async def make(*, what: str):
    return {
        "file": lambda: bytes(100_000),
        "object": object,
        "huge": lambda: bytes(64 << 20),
        "whole": lambda: 2**70 + 1,
    }[what]()


@step_type("t.wait")
async def wait(*, how: str, path: str = "", ctx):
    ctx.log("waiting")
    if how == "dies":
        os._exit(3)
    if how == "blocks":
        time.sleep(60)
    while how == "ignores":
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(60)
    try:
        await asyncio.sleep(60)
    finally:
        await asyncio.sleep(0.3 if how == "tidies" else 0)
        if path:
            Path(path).touch()


@step_type("t.linger")
def linger(*, how: str, path: str, ctx):
    ctx.log("waiting")
    while not ctx.cancelled:
        time.sleep(0.01)
    time.sleep(0.3)
    Path(path).touch()


@step_type("t.finish")
def finish(*, how: str, path: str, ctx):
    ctx.log("waiting")
    while not ctx.cancelled:
        time.sleep(0.01)
    return len(ctx.secret("other"))


@trigger("t.stuck")
async def stuck():
    time.sleep(60)
    yield Event(1)


@step_type("t.dial")
async def dial(*, port: int):
    await asyncio.open_connection("127.0.0.1", port)


async def halves(*, count):
    return [f"{count}a", f"{count}b"]


@trigger("t.numbers", partitions=halves)
async def numbers(*, count: int = 5, connection: Echo, partition: str, position: str | None):
    for number in range(int(position or 0) + 1, count + 1):
        value = {4: connection.password, 5: object()}.get(number, number)
        yield Event(
            value,
            position=str(number),
            ack=lambda number=number: say(text=f"ack {number}", connection=connection),
        )


@trigger("t.quoting")
async def quoting(*, connection: Echo):
    yield Event(json.dumps([connection.password]))


async def careless(*, connection):
    return [connection.password]


@trigger("t.pages", partitions=careless)
async def pages(*, connection: Echo, partition: str, position: str | None):
    yield Event(1, position="1", id=connection.password)
    yield Event(2, position=f"/next?token={connection.password}")
