"""Runs the turns of a package's workflow functions, on the host's main thread."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextvars import Context, copy_context
from typing import Any, Final, cast

from thaiyyal.host.steps import HostStepCall, current_call
from thaiyyal.workflows import registered
from thaiyyal.workflows.function_run import FunctionRun
from thaiyyal.workflows.inspection import replay
from thaiyyal.workflows.turns import TurnHandler, session_idle_s
from thaiyyal.workflows.values.arrivals import refusal_of
from thaiyyal.workflows.values.supplied_results import result_refusal


def _capture_output(run: FunctionRun) -> None:
    current_call.set(cast(HostStepCall, run))


_turns: Final = TurnHandler(_capture_output)
_sweep: asyncio.TimerHandle | None = None


def run_turn(name: str, request: Mapping[str, Any], call: HostStepCall) -> dict[str, Any]:
    """Return the response to a turn of the workflow `name`. Raises `StepFailed`."""
    response = _turns.handle(registered()[name], request, call.report_log)
    if _sweep is None:
        _discard_idle()
    return response


def replay_history(name: str, request: Mapping[str, Any], shows_tasks: bool) -> dict[str, Any]:
    """Replay a history of the workflow `name`, without affecting the suspended function of that execution."""
    return replay(registered()[name], request, shows_tasks=shows_tasks, prepare=_capture_output)


def check_types(name: str, subject: str | list[Any] | None, value: Any) -> dict[str, Any]:
    """Return whether the workflow `name` would reject a signal, a supplied result, or else the inputs of a start."""
    context = copy_context()
    context.run(current_call.set, cast(HostStepCall, _DiscardedOutput()))
    if isinstance(subject, list):
        return {"refusal": context.run(result_refusal, registered()[name], subject[0], subject[1], value)}
    return {"refusal": context.run(refusal_of, registered()[name], subject, value)}


class _DiscardedOutput:
    """Receives what a validator prints or logs during a check. It may quote the value, which belongs in no log yet."""

    is_over = False
    printed: dict[str, str] | None = None

    def report_log(self, stream: str, text: str, fields: Mapping[str, Any]) -> None:
        pass


def _discard_idle() -> None:
    global _sweep
    _turns.discard_idle()
    loop = asyncio.get_running_loop()
    _sweep = loop.call_later(session_idle_s / 4, _discard_idle, context=Context()) if len(_turns) else None
