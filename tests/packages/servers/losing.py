"""A TCP proxy in front of a test server that drops one response."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from typing import Literal


@dataclass
class LossyProxy:
    """A proxy that drops the response to the first request that contains `word`.

    `then` selects what follows: `cut` closes that connection, `refuse` also refuses all new ones, and `hang` leaves it
    open.
    """

    word: bytes
    then: Literal["cut", "refuse", "hang"]
    port: int = 0
    lost: asyncio.Event = field(default_factory=asyncio.Event)


@asynccontextmanager
async def lossy_proxy(
    port: int, word: bytes, then: Literal["cut", "refuse", "hang"] = "cut"
) -> AsyncIterator[LossyProxy]:
    proxy, running = LossyProxy(word, then), []

    async def carry(source: asyncio.StreamReader, to: asyncio.StreamWriter, seen: list[object]) -> None:
        with closing(to), suppress(OSError):
            while data := await source.read(1 << 16):
                if seen and seen[0] is not source:
                    proxy.lost.set()
                    if proxy.then == "hang":
                        continue
                    return
                if word in data and not proxy.lost.is_set():
                    seen.append(source)
                to.write(data)

    async def serve(asked: asyncio.StreamReader, back: asyncio.StreamWriter) -> None:
        with closing(back):
            if proxy.then != "refuse" or not proxy.lost.is_set():
                answered, on = await asyncio.open_connection("127.0.0.1", port)
                seen: list[object] = []
                with closing(on):
                    await asyncio.gather(carry(asked, on, seen), carry(answered, back, seen))

    server = await asyncio.start_server(
        lambda *ends: running.append(asyncio.create_task(serve(*ends))), "127.0.0.1", 0
    )
    proxy.port = server.sockets[0].getsockname()[1]
    try:
        yield proxy
    finally:
        server.close()
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)
