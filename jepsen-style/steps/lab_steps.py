"""The steps of the workloads. They report their effects to the ledger, with the attempt and idempotency key."""

from __future__ import annotations

import asyncio
import json
import socket
import time
from typing import Any
from urllib.parse import urlsplit

from thaiyyal import StepContext, StepFailed, step_type


@step_type("lab_pay", effect="write")
async def lab_pay(
    _: Any = None, *, url: str, n: float, before_s: float = 0.0, after_s: float = 0.0, ctx: StepContext
) -> Any:
    """Works, takes effect, works on: a crash meets it before, in between or after."""
    await asyncio.sleep(before_s)
    answer = await post_to_ledger(url, n, ctx)
    await asyncio.sleep(after_s)
    return {"receipt": answer["receipt"], "attempt": ctx.attempt}


@step_type("lab_pay_sync", effect="write")
def lab_pay_sync(*, url: str, n: float, after_s: float, ctx: StepContext) -> Any:
    """Make a payment, and continue to work for some time."""
    answer = post_to_ledger_sync(url, n, ctx)
    time.sleep(after_s)
    return {"receipt": answer["receipt"], "attempt": ctx.attempt}


@step_type("lab_works", effect="write")
async def lab_works(_: Any = None, *, url: str, seconds: float, ctx: StepContext) -> int:
    """Tells the ledger the time, a few times a second, for as long as it is let."""
    until = time.monotonic() + seconds
    while True:
        await post_to_ledger(url, time.monotonic(), ctx)
        if time.monotonic() >= until:
            return ctx.attempt
        await asyncio.sleep(0.25)


@step_type("lab_mirror", effect="read")
async def lab_mirror(_: Any = None, *, text: str) -> str:
    """Another value of the same size."""
    return text[::-1]


@step_type("lab_hold", effect="read")
async def lab_hold(_: Any = None, *, url: str, n: float, seconds: float, ctx: StepContext) -> Any:
    """Has a slot for some time, and says when it came and when it left."""
    await post_to_ledger(f"{url}-enter", n, ctx)
    await asyncio.sleep(seconds)
    await post_to_ledger(f"{url}-leave", n, ctx)
    return n


@step_type("lab_flaky", effect="read")
async def lab_flaky(_: Any = None, *, value: float, failures: float, ctx: StepContext) -> float:
    """Gives the value once it has failed so often."""
    if ctx.attempt <= failures:
        raise StepFailed("not yet", code="flaky", retryable=True)
    return value


@step_type("lab_cured", effect="write")
async def lab_cured(_: Any = None, *, url: str, n: float, ctx: StepContext) -> Any:
    """Fail in the first attempt, so that the step becomes a dead letter. Any later attempt is a payment."""
    if ctx.attempt == 1:
        raise StepFailed("not before it is driven again", code="curable", retryable=False)
    return await post_to_ledger(url, n, ctx)


async def post_to_ledger(url: str, n: float, ctx: StepContext) -> Any:
    """Send one request to the ledger on a new connection, and return the response's body."""
    parts = urlsplit(url)
    reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
    try:
        writer.write(_request(url, n, ctx))
        return _body_of(await reader.read())
    finally:
        writer.close()


def post_to_ledger_sync(url: str, n: float, ctx: StepContext) -> Any:
    """Send one request like `post_to_ledger`, from a synchronous step."""
    parts = urlsplit(url)
    with socket.create_connection((parts.hostname, parts.port or 80)) as connection:
        connection.sendall(_request(url, n, ctx))
        with connection.makefile("rb") as response:
            return _body_of(response.read())


def _request(url: str, n: float, ctx: StepContext) -> bytes:
    parts, body = urlsplit(url), json.dumps({"n": n})
    return (
        f"POST {parts.path} HTTP/1.1\r\nHost: {parts.netloc}\r\nContent-Type: application/json\r\n"
        f"Idempotency-Key: {ctx.idempotency_key}\r\nX-Attempt: {ctx.attempt}\r\n"
        f"Content-Length: {len(body)}\r\nConnection: close\r\n\r\n{body}"
    ).encode()


def _body_of(response: bytes) -> Any:
    status, _, rest = response.partition(b"\r\n")
    if b" 200 " not in status + b" ":
        message = f"the ledger answered {status[:80]!r}"
        raise StepFailed(message, code="ledger", retryable=True, no_effect=b" 503 " in status)
    return json.loads(rest.partition(b"\r\n\r\n")[2])
