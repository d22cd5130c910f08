"""Runs the turns of a package's workflow functions, on the host's main thread."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextvars import Context
from typing import Any, Final, cast

from thaiyyal.host.steps import HostStepCall, current_call
from thaiyyal.workflows import registered
from thaiyyal.workflows.turns import TurnHandler, session_idle_s

_turns: Final = TurnHandler(lambda run: current_call.set(cast(HostStepCall, run)))
_sweep: asyncio.TimerHandle | None = None


def run_turn(name: str, request: Mapping[str, Any], call: HostStepCall) -> dict[str, Any]:
    """Return the response to a turn of the workflow `name`. Raises `StepFailed`."""
    response = _turns.handle(registered()[name], request, call.report_log)
    if _sweep is None:
        _discard_idle()
    return response


def _discard_idle() -> None:
    global _sweep
    _turns.discard_idle()
    loop = asyncio.get_running_loop()
    _sweep = loop.call_later(session_idle_s / 4, _discard_idle, context=Context()) if len(_turns) else None
