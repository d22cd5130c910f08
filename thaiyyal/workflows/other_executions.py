"""`OtherExecution`, through which a workflow function signals, updates or cancels another execution.

Each request is a call of an `execution_request` step (node/language/v2/steps/execution_requests.py).
"""

from __future__ import annotations

import sys
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any, Final

from thaiyyal.workflows.values.stored import refuse_changing_records, refuse_masked, stored_copy

if TYPE_CHECKING:
    from thaiyyal.workflows.call_sites import CallSite
    from thaiyyal.workflows.function_run import FunctionRun

_reason_chars_max: Final = 150


class OtherExecution:
    """An execution of the same tenant. Each request takes effect once, or raises `CallFailed`."""

    def __init__(self, run: FunctionRun, site: CallSite, address: str) -> None:
        self._run, self._site, self._address = run, site, address

    def signal(self, name: str, payload: Any = None) -> Coroutine[Any, Any, None]:
        """Send a signal, and wait until it is stored."""
        return self._deliver(*self._prepare("signal", name, payload))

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
        await self._send(arguments, location)

    async def _send(self, arguments: dict[str, Any], location: str) -> Any:
        address = self._address
        is_key = "/" in address
        # A repeated request must not reach a later holder of the key. Signals have that protection of their own.
        if is_key and arguments["action"] != "signal":
            found = await self._run.call(self._site, {"action": "find", "execution": address}, location)
            address = found["execution_id"]
        result = await self._run.call(self._site, {**arguments, "execution": address}, location)
        if not is_key:
            self._address = result["execution_id"]  # It differs after a restart.
        return result
