"""The service that all programs call. It records their writes, and applies each idempotency key once.

A write takes effect when it arrives, so a kill before the response leaves the engine in doubt about a real effect.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from aiohttp import web

from tests.process.code.scenarios import RELEASE, Scenario


@dataclass
class Call:
    """All requests with one idempotency key."""

    what: str
    is_write: bool
    arrivals: int = 0
    refusals: int = 0
    response: Any = None
    hold: asyncio.Event | None = None
    """Exists while a request is waiting for a kill. Setting it lets a request that survived the kill continue."""
    was_killed: bool = False
    pid: int = 0
    """The process that sent the latest request, or 0 for the `http` step."""


@dataclass
class Account:
    """The requests of one program."""

    scenario: Scenario
    url: str
    calls: dict[str, Call] = field(default_factory=dict)
    effects: list[str] = field(default_factory=list)
    has_ended: bool = False
    is_released: bool = False
    late_effects: list[str] = field(default_factory=list)

    def is_delayed(self, what: str) -> bool:
        if (until := self.scenario.delayed_until.get(what)) == RELEASE:
            return not self.is_released
        return until is not None and until not in self.effects


class Service:
    """Responds to reads and writes. With `holds_calls`, a call gets no response until it has met a kill."""

    def __init__(self, holds_calls: bool) -> None:
        self.holds_calls = holds_calls
        self.accounts: dict[str, Account] = {}
        self._changed = asyncio.Event()

    def held_calls(self) -> list[Call]:
        return [call for account in self.accounts.values() for call in account.calls.values() if call.hold]

    def pids_of_delayed_calls(self) -> set[int]:
        """Return the processes that wait for a delayed response, and have no call that still needs a kill."""
        delayed = {
            call.pid
            for account in self.accounts.values()
            for call in account.calls.values()
            if call.what in account.scenario.delayed_until
        }
        return delayed - {call.pid for call in self.held_calls()}

    def release(self, account: Account) -> None:
        account.is_released = True
        self._changed.set()
        self._changed.clear()

    async def handle(self, request: web.BaseRequest) -> web.Response:
        account, what = self.accounts[request.path.strip("/")], request.query["what"]
        scenario, is_write = account.scenario, request.method == "POST"
        # The `http` step sends no key with GET.
        key = request.headers["Idempotency-Key"] if is_write else request.headers.get("Idempotency-Key", what)
        call = account.calls.setdefault(key, Call(what, is_write))
        assert call.what == what, f"The key of {call.what!r} was used again for {what!r}."
        call.arrivals += 1
        call.pid = int(request.headers.get("X-Pid", 0))
        is_refused = call.refusals < scenario.refusals.get(what, 0)
        if not is_refused and call.response is None:
            number = sum(each.what == what for each in account.calls.values())
            if is_write:
                (account.late_effects if account.has_ended else account.effects).append(what)
                call.response = f"{what} #{number}"
                self._changed.set()
                self._changed.clear()
            elif what in scenario.reads:
                call.response = scenario.reads[what][number - 1]
        if self.holds_calls and not call.was_killed:
            call.hold = asyncio.Event()
            try:
                await call.hold.wait()  # The server cancels this handler when the connection closes.
            finally:
                call.hold = None
        while account.is_delayed(what):
            await self._changed.wait()
        if is_refused:
            call.refusals += 1
            return web.json_response(f"The service refused <{what}>.", status=409)
        return web.json_response(call.response)


@contextlib.asynccontextmanager
async def running_service(
    scenarios: Mapping[str, Scenario], *, holds_calls: bool = False
) -> AsyncIterator[Service]:
    """Run the service on a free loopback port, with an account for each scenario."""
    service = Service(holds_calls)
    runner = web.ServerRunner(web.Server(service.handle, handler_cancellation=True), shutdown_timeout=0.1)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        for name, scenario in scenarios.items():
            service.accounts[name] = Account(scenario, f"http://127.0.0.1:{runner.addresses[0][1]}/{name}")
        yield service
    finally:
        await runner.cleanup()
