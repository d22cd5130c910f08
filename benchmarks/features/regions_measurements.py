"""The measurements that `benchmarks.features.regions` takes of both systems, using the same client."""

from __future__ import annotations

import asyncio
import contextlib
import random
import statistics
from collections.abc import Callable
from time import perf_counter
from typing import Final, Protocol

from benchmarks.harness.load_client import Connection, Load, send_request

WRITE_EVERY_S: Final = 0.02
"""The write interval during a region loss. Writes are independent, so client timeouts do not add to the pause."""
PAUSE_S_MAX: Final = 20.0


class System(Protocol):
    """Five voters on hosts 1 to 5."""

    name: str
    port: int

    def write(self) -> bytes:
        """Return an HTTP request that stores 100 bytes and gets a 200 once they are committed."""
        ...

    def lead_from(self, host: int) -> None:
        """Make `host` the leader, and wait until all five nodes agree and have its entries."""
        ...


class RetryingLoad(Load):
    """A load that retries a second after a 429 response, as the response asks. Those responses are not counted."""

    def _on_answer(self, connection: Connection, status: int, body: bytes) -> None:
        if status == 429:
            asyncio.get_running_loop().call_later(1.0, self._again, connection)
        else:
            super()._on_answer(connection, status, body)

    def _again(self, connection: Connection) -> None:
        if not connection.lost.done():
            connection.send(self._request)


async def writes(system: System, address: str, *, in_flight: int, seconds: float) -> tuple[float, float]:
    """Write in a closed loop, and return (median latency in seconds, writes per second)."""
    load = Load(system.write(), statuses=(200,), must_hold=b'"revision"')
    took_s = await load.run(address, system.port, in_flight=in_flight, seconds=seconds)
    return statistics.median(load.latencies), len(load.latencies) / took_s


async def steady_writes(system: System, address: str, *, per_s: float, seconds: float) -> float:
    """Write at random times in an open loop, and return the median latency in seconds."""
    rng, request = random.Random(1), system.write()

    async def one() -> float:
        began = perf_counter()
        status, body = await send_request(address, system.port, request)
        if status != 200:
            raise RuntimeError(f"{system.name} answered a write with {status}: {body[:300]!r}")
        return perf_counter() - began

    made, at = [], perf_counter()
    for _ in range(round(per_s * seconds)):
        made.append(asyncio.create_task(one()))
        at += rng.expovariate(per_s)
        await asyncio.sleep(max(0.0, at - perf_counter()))
    return statistics.median(await asyncio.gather(*made))


async def pause(system: System, addresses: list[str], cut: Callable[[], None]) -> float:
    """Return the seconds from `cut()` until a write that started after it succeeds. `addresses` stay reachable."""
    request = system.write()
    cut_at = answered_at = float("inf")

    async def one(address: str) -> None:
        nonlocal answered_at
        began = perf_counter()
        with contextlib.suppress(OSError):
            status, _ = await send_request(address, system.port, request)
            if status == 200 and began > cut_at:
                answered_at = min(answered_at, perf_counter())

    made: list[asyncio.Task[None]] = []
    due_at = perf_counter() + 1.0 + random.random() / 2  # anywhere between two heartbeats
    try:
        while answered_at == float("inf"):
            if perf_counter() - cut_at > PAUSE_S_MAX:
                raise RuntimeError(f"{system.name} took no write for {PAUSE_S_MAX:g} s after the loss")
            if cut_at == float("inf") and perf_counter() >= due_at:
                cut()
                cut_at = perf_counter()
            made.append(asyncio.create_task(one(addresses[len(made) % len(addresses)])))
            await asyncio.sleep(WRITE_EVERY_S)
        return answered_at - cut_at
    finally:
        for each in made:
            each.cancel()
        await asyncio.gather(*made, return_exceptions=True)
