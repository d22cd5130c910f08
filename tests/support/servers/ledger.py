"""An HTTP sink that records every attempt with its idempotency key, so that tests can count side effects.

    with ledger() as sink:
        … steps POST to sink.url("pay"), with `--allow-http --allow-localhost` …
        assert sink.effects("pay") == …

Like a payment service, it applies each Idempotency-Key once. A repeat gets the first response again and has no effect.
A request is recorded before the response is sent, so a delayed or lost response does not mean a lost effect. Times come
from the test's `time.monotonic()`.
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
    """One request that the sink received."""

    at: float
    method: str
    name: str  # The URL path, which names the effect.
    key: str  # Idempotency-Key, or "" if it is missing.
    number: int  # X-Attempt, or 0 if it is missing.
    body: Any
    is_first: bool  # True for the first accepted request with this key, which is the one that took effect.
    sender: str = ""  # IP address
    traceparent: str = ""
    tracestate: str = ""
    node_pid: int = 0  # X-Node-Pid; 0 when the step does not send it


@dataclass(frozen=True, slots=True)
class Behaviour:
    """Describes how the sink responds to a request."""

    delay_s: float = 0.0
    status: int = 200
    hangs: bool = False  # Send no response until the sink is closed.
    applies_despite_error: bool = False  # The request takes effect even if `status` is 400 or higher.


@dataclass(slots=True)
class Ledger:
    """The sink. `behave` is called for each request in the sink's thread, and may be replaced at any time."""

    behave: Callable[[Attempt], Behaviour] = lambda _: Behaviour()
    attempts: list[Attempt] = field(default_factory=list)
    address: str = ""
    _applied: dict[str, int] = field(default_factory=dict)
    _closing: asyncio.Event = field(default_factory=asyncio.Event)
    _loop: asyncio.AbstractEventLoop | None = None

    def answer_all(self) -> None:
        """Release all hanging or delayed responses, and respond to later requests immediately."""
        assert self._loop is not None
        self._loop.call_soon_threadsafe(self._closing.set)

    def answer_waiting(self) -> None:
        """Release the responses that hang or are delayed now. Later requests can hang again."""
        assert self._loop is not None
        self._loop.call_soon_threadsafe(lambda: self._closing.set() or self._closing.clear())

    def url(self, name: str) -> str:
        """Return the URL to which steps send the named effect."""
        return f"{self.address}/{name}"

    # ---- Counting ------------------------------------------------------------------------------------------

    def of(self, name: str) -> list[Attempt]:
        """Return all requests for an effect, in order of arrival."""
        return [attempt for attempt in self.attempts if attempt.name == name]

    def by_key(self, name: str) -> dict[str, list[Attempt]]:
        """Return the requests for an effect, grouped by idempotency key."""
        found: dict[str, list[Attempt]] = defaultdict(list)
        for attempt in self.of(name):
            found[attempt.key].append(attempt)
        return dict(found)

    def effects(self, name: str) -> Counter[int]:
        """Count how often each `n` in a request body took effect. Each key counts once."""
        return Counter(attempt.body["n"] for attempt in self.of(name) if attempt.is_first)

    def check_attempts(self, name: str, *, attempts_max: int) -> None:
        """Assert that each execution used one key, and that its attempts were in order and within the limit.

        This must hold after any crash.
        """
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

    # ---- Server --------------------------------------------------------------------------------------------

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
        # Step results and errors contain the response headers, and tests compare those of different runs.
        headers = {"Date": "Thu, 01 Jan 2026 00:00:00 GMT"}
        return web.json_response({"receipt": number, "body": body}, status=behaviour.status, headers=headers)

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
    """Run a sink on a free port of `host`, in a background thread."""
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
