"""A side effect outside the cluster that can be counted: an HTTP sink that notes every attempt with its key.

    with ledger() as sink:
        … steps POST to sink.url("pay"), with `--allow-http --allow-localhost` …
        assert sink.effects("pay") == …

It takes each Idempotency-Key once, as a payment service does: a repeat gets the first answer again and has no effect.
What it takes is noted before it answers, so an answer that is delayed, refused or never comes is a lost answer and
not a lost effect. Times are `time.monotonic()` of the test.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from typing import Any

from aiohttp import web

OPEN_TIMEOUT_S = 10.0


@dataclass(frozen=True, slots=True)
class Attempt:
    """One request as it came."""

    at: float
    method: str
    name: str  # the path: which effect of which workflow
    key: str  # Idempotency-Key; "" without one
    number: int  # X-Attempt; 0 when the step does not say
    body: Any
    is_first: bool  # the first of its key that was not refused: this one had the effect
    sender: str = ""  # IP address
    traceparent: str = ""
    tracestate: str = ""
    node_pid: int = 0  # X-Node-Pid; 0 when the step does not send it


@dataclass(frozen=True, slots=True)
class Behaviour:
    """What the sink does with one request after it is noted."""

    delay_s: float = 0.0
    status: int = 200
    hangs: bool = False  # no answer until the sink is closed
    applies_despite_error: bool = False  # The request takes effect even if `status` is 400 or higher.


@dataclass(slots=True)
class Ledger:
    """The sink. `behave` may be changed at any time; it is asked for each request, in the sink's thread."""

    behave: Callable[[Attempt], Behaviour] = lambda _: Behaviour()
    attempts: list[Attempt] = field(default_factory=list)
    address: str = ""
    _applied: dict[str, int] = field(default_factory=dict)
    _closing: asyncio.Event = field(default_factory=asyncio.Event)
    _loop: asyncio.AbstractEventLoop | None = None

    def answer_all(self) -> None:
        """What hangs or is delayed gets its answer, and so does all that follows."""
        assert self._loop is not None
        self._loop.call_soon_threadsafe(self._closing.set)

    def url(self, name: str) -> str:
        """Where steps send the effect of this name."""
        return f"{self.address}/{name}"

    # ---- counting ---------------------------------------------------------------------------------------------

    def of(self, name: str) -> list[Attempt]:
        """All requests for this effect, in the order in which they came."""
        return [attempt for attempt in self.attempts if attempt.name == name]

    def by_key(self, name: str) -> dict[str, list[Attempt]]:
        """The same, by idempotency key."""
        found: dict[str, list[Attempt]] = defaultdict(list)
        for attempt in self.of(name):
            found[attempt.key].append(attempt)
        return dict(found)

    def effects(self, name: str) -> Counter[int]:
        """How often each `n` of a body took effect: once per key."""
        return Counter(attempt.body["n"] for attempt in self.of(name) if attempt.is_first)

    def check_attempts(self, name: str, *, attempts_max: int) -> None:
        """What must hold whatever has crashed: one key per execution, no more attempts than allowed, in order."""
        keys_of: dict[int, set[str]] = defaultdict(set)
        for key, attempts in self.by_key(name).items():
            assert key, f"{name}: a request without an idempotency key: {attempts[0]}"
            assert len(attempts) <= attempts_max, f"{name}: {len(attempts)} attempts: {attempts}"
            for attempt in attempts:
                keys_of[attempt.body["n"]].add(key)
            numbers = [attempt.number for attempt in attempts if attempt.number]
            assert numbers == sorted(set(numbers)), f"{name}: attempts out of order: {attempts}"
            assert all(number <= attempts_max for number in numbers), f"{name}: {attempts}"
        split = {number: keys for number, keys in keys_of.items() if len(keys) > 1}
        assert not split, f"{name}: one step under several keys: {split}"

    # ---- the server -------------------------------------------------------------------------------------------

    async def _take(self, request: web.Request) -> web.Response:
        key = request.headers.get("Idempotency-Key", "")
        body = await request.json() if request.can_read_body else None
        attempt = Attempt(
            at=time.monotonic(),
            method=request.method,
            name=request.path.strip("/"),
            key=key,
            number=int(request.headers.get("X-Attempt", "0")),
            body=body,
            is_first=not key or key not in self._applied,
            sender=request.remote or "",
            traceparent=request.headers.get("traceparent", ""),
            tracestate=request.headers.get("tracestate", ""),
            node_pid=int(request.headers.get("X-Node-Pid", "0")),
        )
        behaviour = self.behave(attempt)
        number = 0
        if behaviour.status >= 400 and not behaviour.applies_despite_error:
            attempt = replace(attempt, is_first=False)
        elif key:
            number = self._applied.setdefault(key, len(self._applied) + 1)
        self.attempts.append(attempt)
        if behaviour.hangs:
            await self._closing.wait()
        if behaviour.delay_s:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(behaviour.delay_s):
                    await self._closing.wait()
        return web.json_response({"receipt": number, "body": body}, status=behaviour.status)

    async def _serve(self, host: str, opened: threading.Event, ended: asyncio.Event) -> None:
        self._loop = asyncio.get_running_loop()
        server = web.Server(self._handle)  # type: ignore[arg-type]
        runner = web.ServerRunner(server)
        await runner.setup()
        site = web.TCPSite(runner, host, 0, backlog=1024)
        await site.start()
        assert site._server is not None
        port = site._server.sockets[0].getsockname()[1]  # type: ignore[attr-defined]
        self.address = f"http://{host}:{port}"
        opened.set()
        await ended.wait()
        self._closing.set()
        await runner.cleanup()

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        return await self._take(request)  # type: ignore[arg-type]


@contextlib.contextmanager
def ledger(*, host: str = "127.0.0.1") -> Iterator[Ledger]:
    """A sink on a free port of this address, in a thread of its own."""
    sink = Ledger()
    opened, ended = threading.Event(), asyncio.Event()
    loop = asyncio.new_event_loop()

    def serve() -> None:
        try:
            loop.run_until_complete(sink._serve(host, opened, ended))
        finally:
            loop.close()

    thread = threading.Thread(target=serve, name="ledger", daemon=True)
    thread.start()
    assert opened.wait(OPEN_TIMEOUT_S), "the ledger does not open"
    try:
        yield sink
    finally:
        loop.call_soon_threadsafe(ended.set)
        thread.join(OPEN_TIMEOUT_S)
