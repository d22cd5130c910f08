"""Starts a workflow function, and replays its history by the rules of asyncio under which it was recorded."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from thaiyyal.contract.serialization import pack, unpack
from thaiyyal.step_types import StepFailed
from thaiyyal.workflows.asyncio_rules import OLD_RULES, PYTHON
from thaiyyal.workflows.bugs import FunctionBug
from thaiyyal.workflows.context import WorkflowContext
from thaiyyal.workflows.declarations import DeclaredWorkflow
from thaiyyal.workflows.event_loop import CURRENT_RULES, Rules
from thaiyyal.workflows.function_run import FunctionRun, Log
from thaiyyal.workflows.handlers.hold import EndedTooEarly
from thaiyyal.workflows.history_check import NOT_DETERMINISTIC

_VERSIONS_DIFFER: Final = "Versions of Python can compute different results"


def start_run(
    declared: DeclaredWorkflow, request: Mapping[str, Any], log: Log, prepare: Callable[[FunctionRun], object]
) -> tuple[FunctionRun, StepFailed | None]:
    """Run a request without a session. Return the run, and the error if the function differs from its history.

    A history that started on a definition of version 1 does not say which rules it followed, so each is tried.
    """

    holds: list[tuple[str, int]] = []

    def fresh_request() -> dict[str, Any]:
        again: dict[str, Any] = unpack(unchanged) | {"calls": request["calls"]}
        again["events"] = [copy or event for copy, event in zip(again["events"], events, strict=True)]
        return again

    def attempt(given: Mapping[str, Any], rules: Rules) -> tuple[FunctionRun, StepFailed | None]:
        run = FunctionRun(declared, given, rules)
        for mark, at in holds:
            run.generated.mark(mark, at)
        run.bugs.rule = given.get("on_bug", "")
        run.context.run(prepare, run)
        try:
            run.advance(given["events"], log, WorkflowContext, given.get("messages", ()))
        except StepFailed as differs:
            return run, differs
        except EndedTooEarly as early:
            run.discard()
            holds.append((early.mark, early.at))
        except BaseException:
            run.discard()
            raise
        else:
            return run, None
        return attempt(fresh_request(), rules)  # Inside `except`, the function would see that exception.

    usual, *others = (
        (CURRENT_RULES, *OLD_RULES) if request.get("version", 1) > 1 else (*OLD_RULES, CURRENT_RULES)
    )
    events = request["events"]
    loaded = [None if callable(event[3]) else event for event in events]
    may_repeat = request["calls"] or request["events"] or request.get("messages")
    # The function may modify its values.
    unchanged = pack({**request, "calls": (), "events": loaded}) if may_repeat else b""
    best, error = attempt(request, usual)
    if isinstance(error, FunctionBug):  # The function has matched its history.
        return best, error
    may_be_old = error is not None or (best.version == 1 and _goes_beyond(best, request))
    for rules in others if may_be_old and unchanged and best.loop.depends_on_rules else ():
        run, other_error = attempt(fresh_request(), rules)
        is_exact = other_error is None and not _goes_beyond(run, request)
        if is_exact or (error is not None and other_error is None):
            best, run, error = run, best, None
        run.discard()
        if is_exact:
            break
    return best, error and _with_versions(error, request)


def _goes_beyond(run: FunctionRun, request: Mapping[str, Any]) -> bool:
    """Return whether a replay has made a call that an earlier turn would have reported."""
    return any(received <= request["received"] for *_, received in run.new_calls)


def _with_versions(error: StepFailed, request: Mapping[str, Any]) -> StepFailed:
    """Name the versions of Python in the error, if they can be its cause."""
    recorded, text = request.get("python"), error.message
    if recorded and recorded != PYTHON:
        versions = f"the execution last ran on Python {recorded}, and its replay on Python {PYTHON} differs"
        if request.get("matches_calls"):  # The code has changed too.
            text += f"; {versions}"
        else:
            text = text.replace(NOT_DETERMINISTIC, versions, 1)
            text += f". {_VERSIONS_DIFFER}. Start a worker with Python {recorded}, and resume the execution"
    elif not recorded and request.get("version", 1) == 1:
        text += (
            f". This replay ran on Python {PYTHON}. {_VERSIONS_DIFFER}, so if the execution started on an older "
            "version, resume it on a worker of 0.23.0 with that version, or fork it"
        )
    return StepFailed(text, code=error.code, retryable=False)
