"""`OtherExecution`, through which a workflow function signals, updates or cancels another execution.

Each request is a call of an `execution_request` step (node/language/v2/steps/execution_requests.py).
"""

from __future__ import annotations

import sys
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any, Final, overload

from thaiyyal.contract.conversion import ConversionError
from thaiyyal.step_types import StepFailed
from thaiyyal.workflows.handlers.conditions import current_handler
from thaiyyal.workflows.values.stored import refuse_changing_records, refuse_masked, stored_copy

if TYPE_CHECKING:
    from thaiyyal.workflows.call_sites import CallSite
    from thaiyyal.workflows.function_run import FunctionRun

_reason_chars_max: Final = 150
_poll_s_max: Final = 3600.0
"""The longest interval between the checks for a slow update's reply. It grows with the time that has passed."""


class OtherExecution:
    """An execution of the same tenant. Each request takes effect once, or raises `CallFailed`."""

    def __init__(self, run: FunctionRun, site: CallSite, address: str) -> None:
        self._run, self._site, self._address = run, site, address

    def signal(self, name: str, payload: Any = None) -> Coroutine[Any, Any, None]:
        """Send a signal, and wait until it is stored."""
        return self._deliver(*self._prepare("signal", name, payload))

    @overload
    def update(self, name: str, payload: Any = None) -> Coroutine[Any, Any, Any]: ...
    @overload
    def update[R](self, name: str, payload: Any = None, *, type: type[R]) -> Coroutine[Any, Any, R]: ...
    def update(self, name: str, payload: Any = None, *, type: Any = Any) -> Coroutine[Any, Any, Any]:
        """Run an update, and return its result as `type`. Cancelling the wait does not withdraw the update."""
        return self._update(*self._prepare("update", name, payload), type)

    def cancel(self, reason: str = "") -> Coroutine[Any, Any, None]:
        """Request the cancellation, without waiting for the cleanup. This does nothing if the execution has ended."""
        if not isinstance(reason, str):
            raise TypeError(f"the reason must be a string, not {type(reason).__name__}")
        return self._deliver(*self._prepare("cancel", "", reason[:_reason_chars_max] or None))

    def _prepare(self, action: str, name: str, payload: Any) -> tuple[dict[str, Any], str]:
        """Return the arguments and the source line of a request."""
        if action != "cancel" and not (isinstance(name, str) and name):
            raise TypeError(f"the name of the {action} must be a string that is not empty")
        given, what = {"payload": payload}, f"{action} {name}".strip()
        stored = stored_copy(given, f"an argument of {what}")
        refuse_masked(given, stored, what)
        refuse_changing_records(given, "", what)
        return {"action": action, "name": name, **stored}, self._run.activity.location_of(sys._getframe(2))

    async def _deliver(self, arguments: dict[str, Any], location: str) -> None:
        if "/" in self._address and arguments["action"] == "cancel":
            # A cancellation has no idempotency key, so its repetition could reach the next holder of the business key.
            found = await self._send({"action": "find"}, location)
            arguments = {**arguments, "execution": found["execution_id"]}
        await self._send(arguments, location)

    async def _update(self, arguments: dict[str, Any], location: str, hint: Any) -> Any:
        run, handler = self._run, current_handler.get()
        if handler in run.handlers.running and not handler.site.is_concurrent:
            arguments = {**arguments, "is_blocking": True}
        sent_at, state = run.loop.now, await self._send(arguments, location)
        while "result" not in state:
            await run.timers.sleep(min(1 + (run.loop.now - sent_at) / 10, _poll_s_max), location)
            pending = {"execution": state["execution_id"], "name": arguments["name"], "key": state["key"]}
            state = await self._send({"action": "reply", **pending}, location)
        try:
            return run.generated.load(state["result"], hint, "", is_checked=False, source=arguments["name"])[
                0
            ]
        except ConversionError as error:
            text = f"the result of update {arguments['name']} does not have the type: {error}"
            raise StepFailed(text, code="invalid_data", retryable=False) from None

    async def _send(self, arguments: dict[str, Any], location: str) -> Any:
        result = await self._run.call(self._site, {"execution": self._address, **arguments}, location)
        if "/" not in self._address:
            self._address = result["execution_id"]  # It differs after a restart.
        return result
