"""Answers queries from copies of workflow functions, in a host on the leader.

A copy is a replay that never makes a call, so no query can change its execution. The request is that of a turn
(turns.py), with only the events that committed turns have passed on, and with `query`: `[name, payload]`. Its `session`
is the value of an earlier request's `new_session`, and it then has only the later `events` and `generated` records.

The response is `{}` if the host does not have the session, `{"result": …}`, or `{"error": {"code", "message"}}`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextvars import Context
from functools import partial
from time import monotonic
from typing import Any, Final

from thaiyyal.step_types import StepFailed
from thaiyyal.workflows.context import WorkflowContext
from thaiyyal.workflows.declarations import DeclaredWorkflow
from thaiyyal.workflows.function_run import FunctionRun
from thaiyyal.workflows.handlers.hold import EndedTooEarly
from thaiyyal.workflows.handlers.running import reply_of
from thaiyyal.workflows.replays import start_run
from thaiyyal.workflows.turns import session_idle_s, sessions_max


class QueryHandler:
    """Holds the copies of one process, least recently used first."""

    def __init__(self) -> None:
        self._copies: dict[str, tuple[str, FunctionRun, float]] = {}
        self._sweep: asyncio.TimerHandle | None = None

    def handle(self, declared: DeclaredWorkflow, request: Mapping[str, Any]) -> dict[str, Any]:
        """Return the response to a request."""
        session, run, _ = self._copies.pop(request["execution_id"], (None, None, 0.0))
        if run is not None and session != request["session"]:
            run.discard()
            run = None
        if run is None and request["session"] is not None:
            return {}
        try:
            if run is None:
                run, differs = start_run(declared, request, _ignore, _ignore)
                if differs is not None:
                    raise differs
            elif request["events"]:
                run.generated.add_records(request["generated"])
                run.advance(request["events"], _ignore, WorkflowContext)
        except (StepFailed, EndedTooEarly) as failed:
            assert run is not None
            run.discard()
            if isinstance(failed, EndedTooEarly):
                return {}
            return {"error": {"code": failed.code, "message": failed.message}}
        for commands in run.commands():
            commands.clear()
        self._copies[run.execution_id] = request["new_session"], run, monotonic()
        if len(self._copies) > sessions_max:
            self._copies.pop(next(iter(self._copies)))[1].discard()
        try:
            return run.inspect(partial(_answer, run, *request["query"]))
        except StepFailed as failed:
            self._copies.pop(run.execution_id)[1].discard()
            return {"error": {"code": failed.code, "message": failed.message}}

    def discard_idle(self, idle_s: float = session_idle_s) -> None:
        """Discard the copies that have had no query for this long."""
        since = monotonic() - idle_s
        for id in [id for id, (*_, used_at) in self._copies.items() if used_at <= since]:
            self._copies.pop(id)[1].discard()

    def sweep_later(self) -> None:
        """Discard idle copies periodically, for as long as there are any."""

        def sweep() -> None:
            self._sweep = None
            self.discard_idle()
            self.sweep_later()

        if self._sweep is None and self._copies:
            self._sweep = asyncio.get_running_loop().call_later(session_idle_s / 4, sweep, context=Context())


def _ignore(*_: object) -> None:
    pass


def _answer(run: FunctionRun, name: str, payload: Any) -> dict[str, Any]:
    handlers = run.handlers
    if name not in handlers.functions:
        text = f"the function has not declared the query {name} yet; declare it before the first await"
        return {"error": {"code": "query_not_ready", "message": text}}
    try:
        result = handlers.functions[name](*handlers.arguments(handlers.sites[name], payload))
        return {"result": reply_of(handlers.sites[name], result)}
    except (Exception, SystemExit) as error:
        return {"error": handlers.error_of(error)}


QUERIES: Final = QueryHandler()
"""The copies of a host."""
