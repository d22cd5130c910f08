"""Handles the turns of workflow functions, and keeps the suspended functions of one process.

A *turn* passes new events to a function, and returns its new commands. The messages are plain JSON.
Calls are numbered from 0, and times are Unix seconds.

A request has these fields:

- `execution_id`.
- `session`: the value from the previous response, or null for a first turn or a replay.
- `events`: `[kind, call, time, value]` for each new event, or for all events in a replay. The kinds are 0 for a result,
  1 for a failure, 2 for a cancelled call that has stopped, 3 for the cancellation of the execution, and 4 for a message
  that the function has taken, whose `call` is `[name, idempotency key]`.
- `messages`, if there are any: `[name, idempotency key, time, payload]` for the oldest waiting updates and signals.
- `on_bug`: `pause` if a bug pauses the execution, `pause_after_undo` if it does so once the function has registered a
  compensation or finished a handler, or "" if it fails the execution.

Without a session, it also has `version` (that of the `code` step), `inputs`, `exact_result` (see
`stored_result`), `seed`, `started_at`, and the history to compare the function with:

- `calls`: `[step, arguments, location, is cancelled]` for each call so far.
- `received`: the number of events that earlier turns have passed on, or -1 before the first turn.
- `generated`: the records from earlier responses. `thaiyyal-node debug replay` adds those of the original execution as
  `generated_before`, which the function uses and reports as new.
- `has_ended`: whether one of them has reported an outcome.
- `retried`: the calls that had failed before the execution was retried.
- `python`: that of the latest response, or "" if it was not recorded.

In a large history, a function that loads it may replace the value of an event, or the arguments of a call.

The response is `{}` if the process does not have the session, and `{"bug": [code, message]}` if a bug pauses the
execution. If the function has ended, and the node knows all its commands, and none of its calls is running, the
response is `{"result": …}` or a failure. Otherwise it has:

- `session`, `received`, and `python`: the minor version of the interpreter, such as `3.15`.
- `first_call`, and `calls`: `[step, arguments, location, events received before]` for each new call.
- `cancelled`: `[call, events received before]` for each newly cancelled call.
- `repeats`, if there are any: `[call, earlier call]` for each new call that repeats a write with the policy `undo`.
- `policies`, if there are any: `[call, JSON object]` for each new call whose policy has computed values.
- `held_signals`: the ended calls whose signal the function has not looked at. Cancelling one gives its signal back.
- `cut_offs`: `[location, step, signal, number of tasks]` for the unfinished tasks, once the function has ended or
  restarts. `step` and `signal` are the step IDs of its call and of the signal that it was handling, or "".
- `generated`, if there are any: `[record, events received before]` for each conversion that has generated values,
  such as a default ID. The node does not interpret a record.
- `messages`, if the function has handlers: `[name, events received before]` for each message that it has taken, with -1
  for a rejected one. `blocked` has the names of the handlers that cannot start now.
- `replies`, if there are any: `[idempotency key, status, value]` for each update that has ended.
- `is_discarded`, if the process has discarded the function.
- `outcome`, if the function has ended: `completed`, `cancelled`, or `failed` with the event `failed_at`.
"""

from __future__ import annotations

import itertools
import os
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from thaiyyal.contract.emitted_values import EMIT
from thaiyyal.workflows.asyncio_rules import PYTHON
from thaiyyal.workflows.bugs import FunctionBug
from thaiyyal.workflows.context import WorkflowContext
from thaiyyal.workflows.declarations import DeclaredWorkflow
from thaiyyal.workflows.function_run import FunctionRun, Log
from thaiyyal.workflows.handlers.hold import EndedTooEarly
from thaiyyal.workflows.replays import start_run

sessions_max: Final = 2000
"""The maximum number of suspended functions in one process. The one that has waited longest is discarded."""
session_idle_s: Final = 60.0
"""The time after which a waiting function is discarded. Its next turn is a replay."""


@dataclass(slots=True)
class _Session:
    id: str
    run: FunctionRun
    used_at: float


class TurnHandler:
    """Runs turns. `prepare` is called with each new run, in the `contextvars` context of its function."""

    def __init__(self, prepare: Callable[[FunctionRun], object] = lambda run: None) -> None:
        self._prepare = prepare
        self._sessions: dict[str, _Session] = {}  # by execution, least recently used first
        self._session_ids = (
            f"{prefix}{number}" for prefix in [os.urandom(6).hex()] for number in itertools.count()
        )

    def __len__(self) -> int:
        return len(self._sessions)

    def handle(self, declared: DeclaredWorkflow, request: Mapping[str, Any], log: Log) -> dict[str, Any]:
        """Return the response to a request. Raises `StepFailed` if the function has failed or does not replay."""
        session = self._sessions.pop(request["execution_id"], None)
        if session is not None and session.id != request["session"]:
            session.run.discard()  # It may have run ahead in a turn that was lost.
            session = None
        if session is None and request["session"] is not None:
            return {}
        knows_outcome = bool(request.get("has_ended") if session is None else session.run.outcome)
        run, differs = (
            start_run(declared, request, log, self._prepare) if session is None else (session.run, None)
        )
        try:
            if differs is not None:
                raise differs
            if session is not None:
                if run.bugs.rule != "pause":
                    run.bugs.rule = request.get("on_bug", "")
                run.advance(request["events"], log, WorkflowContext, request.get("messages", ()))
            for text, cause in run.new_emitted:
                log(EMIT, text, {"cause": cause})
            run.new_emitted.clear()
            has_commands = run.new_calls or run.new_cancellations or run.new_cut_offs or run.open
            has_commands = has_commands or run.intake.new or run.handlers.new_replies
            has_commands = has_commands or ([] if knows_outcome else run.generated.new)
            if run.outcome == "completed" and not has_commands:
                return {"result": run.result}
            if run.failure is not None and knows_outcome and not has_commands:
                raise run.failure
        except EndedTooEarly:
            run.discard()
            return {}
        except FunctionBug as bug:
            run.discard()
            return {"bug": [bug.code, bug.message]}
        except BaseException:
            run.discard()
            raise
        return self._suspend(run)

    def _suspend(self, run: FunctionRun) -> dict[str, Any]:
        session = self._sessions[run.execution_id] = _Session(next(self._session_ids), run, time.monotonic())
        response = {
            "session": session.id,
            "received": run.received,
            "python": PYTHON,
            "first_call": run.calls - len(run.new_calls),
            "calls": run.new_calls,
            "cancelled": run.new_cancellations,
            "held_signals": run.held_signals(),
            "cut_offs": run.new_cut_offs,
        }
        run.new_calls, run.new_cancellations = [], []
        if run.generated.new:
            response["generated"], run.generated.new = run.generated.new, []
        if run.new_repeats:
            response["repeats"], run.new_repeats = run.new_repeats, []
        if run.new_policies:
            response["policies"], run.new_policies = run.new_policies, []
        run.new_cut_offs = []
        if run.handlers.sites:
            response |= {"messages": run.intake.new, "blocked": run.handlers.blocked()}
            run.intake.new = []
        if run.handlers.new_replies:
            response["replies"], run.handlers.new_replies = run.handlers.new_replies, []
        if run.intake.held_when_spoiled is not None:
            response |= {"held_signals": run.intake.held_when_spoiled, "is_discarded": True}
            self._sessions.pop(run.execution_id).run.discard()
        if len(self._sessions) > sessions_max:
            self._sessions.pop(next(iter(self._sessions))).run.discard()
        return response | {"outcome": run.outcome, "failed_at": run.failed_at} if run.outcome else response

    def discard_idle(self, idle_s: float = session_idle_s) -> None:
        """Discard the functions that have waited for at least this long."""
        since = time.monotonic() - idle_s
        for id in [id for id, session in self._sessions.items() if session.used_at <= since]:
            self._sessions.pop(id).run.discard()
