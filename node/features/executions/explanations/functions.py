"""Explains where a workflow function waits, and what to do if it cannot continue."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.coordinator.operations import StepWaitReason
from node.coordinator.run.approvals.decisions import format_names
from node.coordinator.run.calls.events import calls_max
from node.coordinator.run.calls.history_size import history_bytes_max, inline_size
from node.coordinator.state.executions.call_history import EventKind
from node.coordinator.state.executions.deadletters import BUG, letter_id
from node.coordinator.state.executions.execution import Attempt, Execution, Scope, Stage
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.state import State
from node.features.executions.explanations.leftovers import describe_call
from node.features.executions.explanations.wording import format_count
from node.language.v2.steps.code import QUERY, bug_summary

_WAITS_NAMED: Final = 3
_HISTORY_SHARE_WARNED: Final = 0.5
_MIB: Final = 1024 * 1024


def fix_advice(x: Execution) -> str:
    """Return how to resume all executions of the workflow that a fault of its function has paused."""
    return f"fix the code, deploy it, and run: thaiyyal-node workflows migrate {x.workflow_id} --paused"


def explain_function(state: State, x: Execution, program: Program) -> tuple[str, str] | None:
    """Return what a function waits for and what would change that, or None if something else blocks it."""
    attempt = x.attempts.get(program.function_segment)
    if x.calls is None or attempt is None or x.failed is not None:
        return None
    if (fault := state.deadletters.function_fault(x.id)) is not None:
        if fault.function_fault == BUG:
            summary = bug_summary(fault.error.code, fault.error.message)
            return f"paused, because its function has a bug: {summary}", fix_advice(x)
        if f"last ran on Python {x.calls.python}," in fault.error.message:
            return (
                "paused, because a replay of the function differs on another version of Python",
                f"start a worker with Python {x.calls.python}, and run: thaiyyal-node executions resume {x.id}",
            )
        return "paused, because a replay of the function differs from its history", fix_advice(x)
    if x.paused is not None or x.is_migrating:
        return None
    text = "the function is running"
    if attempt.stage == Stage.LOOP:
        text = f"the function {'has ended, and ' * bool(x.calls.outcome)}is waiting {_waits(x, program)}"
    if x.calls.cancellation is None:
        return text, ""
    return (
        f"it was cancelled, and its function is still handling that; {text}",
        f"to end it without waiting or compensating: thaiyyal-node executions terminate {x.id}",
    )


def _waits(x: Execution, program: Program) -> str:
    """Name the open calls, with one entry for each source line and kind of wait, and the handlers that can start."""
    waits: dict[tuple[str, str], int] = {}
    for scope in scopes_of(x):
        for attempt in scope.attempts.values() if scope.body == program.call_body else ():
            key = _location(x, program, scope), _awaited(program, attempt)
            waits[key] = waits.get(key, 0) + 1
    named = [
        f"at {location} for {what}" + (f" ({count} calls)" if count > 1 else "")
        for (location, what), count in list(waits.items())[:_WAITS_NAMED]
    ]
    if more := sum(list(waits.values())[_WAITS_NAMED:]):
        named.append(f"for {format_count(more, 'more call')}")
    box, handlers = x.mailbox, program.plan.message_handlers
    if box is not None and (
        ready := [name for name in handlers if handlers[name] != QUERY and name not in box.blocked]
    ):
        named.append(f"for a message to one of its handlers ({format_names(sorted(ready))})")
    return ", and ".join(named)


def _awaited(program: Program, attempt: Attempt) -> str:
    step, kind = program.last_steps[attempt.segment], program.last_types[attempt.segment]
    if kind == "wait_signal" and attempt.stage == Stage.SIGNAL:
        return f"signal {attempt.name}"
    return describe_call(kind, step)


def _location(x: Execution, program: Program, scope: Scope) -> str:
    is_call = x.calls is not None and scope.body == program.call_body
    return x.calls.calls[scope.path[0]].location if x.calls is not None and is_call else ""


def with_location(reason: StepWaitReason, x: Execution, program: Program, scope: Scope) -> StepWaitReason:
    """Add the source line to the reason of a call. Any other reason is returned unchanged."""
    if location := _location(x, program, scope):
        return replace(
            reason, text=f"{location}: {reason.text}", detail=reason.detail | {"location": location}
        )
    return reason


def function_reason(state: State, x: Execution, program: Program, attempt: Attempt) -> StepWaitReason | None:
    """Return the reason of a `code` step that waits for its calls, or that a fault has paused."""
    step, history = program.last_steps[attempt.segment], x.calls
    if history is None or attempt.segment != program.function_segment:
        return None
    if (fault := state.deadletters.function_fault(x.id)) is not None:
        return StepWaitReason(
            step=step,
            code=fault.function_fault,
            text=fault.error.message,
            since=attempt.since,
            to_change=f"if the cause was outside the code and is gone: thaiyyal-node executions resume {x.id}; "
            f"to run it again from an earlier call: thaiyyal-node executions fork {x.id} STEP --path N; "
            f"to give up and compensate: thaiyyal-node executions cancel {x.id}",
            detail={"dead_letter": letter_id(attempt.dead), "error": fault.error.code, "resolvable": False},
        )
    if attempt.stage != Stage.LOOP:
        return None
    waiting = history.running + len(history.to_reopen)
    text = f"the function has made {format_count(len(history.calls), 'call')}, and waits for {waiting}"
    if history.to_reopen:
        call = history.calls[history.to_reopen[0]]
        text += f"; {call.step} at {call.location} repeats an abandoned write, and starts once that is compensated"
    if x.mailbox is not None and (names := sorted({each.name for each in x.mailbox.waiting})):
        text += (
            f"; {format_count(len(x.mailbox.waiting), 'message')} for {format_names(names)} must wait until "
            "the running handler has finished, or until the function has declared their handlers"
        )
    return StepWaitReason(
        step=step,
        code="calls",
        text=text,
        since=attempt.since,
        detail={"calls": len(history.calls), "running": history.running},
    )


def history_warning(state: State, x: Execution, program: Program) -> StepWaitReason | None:
    """Return the advice to restart, once the function has used half of a limit of its history."""
    history = x.calls
    if history is None or history.outcome or x.failed is not None:
        return None
    calls, calls_limit = len(history.calls), calls_max(state)
    size, bytes_limit = max(
        (history.size, history_bytes_max(state)),
        (min(history.size, inline_size(history)), state.limits.loop_results_bytes_max),
        key=lambda each: each[0] / each[1],
    )
    if max(calls / calls_limit, size / bytes_limit) < _HISTORY_SHARE_WARNED:
        return None
    return StepWaitReason(
        step=program.last_steps[program.function_segment],
        code="history_large",
        text=f"the history has {calls:,} of at most {calls_limit:,} calls, and {size / _MIB:.1f} of at most "
        f"{bytes_limit / _MIB:.1f} MiB; the execution fails if it exceeds either limit",
        to_change="make the function call ctx.restart(), which continues in a new execution with an empty history; "
        "then deploy it, and migrate this execution",
        detail={"calls": calls, "calls_max": calls_limit, "bytes": size, "bytes_max": bytes_limit},
    )


def explain_futile_function_retry(x: Execution, program: Program) -> StepWaitReason | None:
    """Return why a retry changes nothing, if the function has failed in its own code, and not through a failed call."""
    history = x.calls
    if history is None or x.status != "failed" or x.error is None:
        return None
    at = history.failed_at
    if x.error.code != "history_too_long" and (
        at is None or (at >= 0 and history.events[at].kind != EventKind.RESULT)
    ):
        return None
    return StepWaitReason(
        step=program.last_steps[program.function_segment],
        code="fails_again",
        text="a retry runs the same code with the same results, so it fails in the same way",
        to_change="fix the code, deploy it, and then start a new execution or fork this one: "
        f"thaiyyal-node executions fork {x.id} STEP --path N --version VERSION",
    )


def failing_call(x: Execution) -> tuple[str, tuple[int, ...]] | None:
    """Return the step and the path of the call whose error has ended the function, if one has."""
    history = x.calls
    if history is None or history.failed_at is None or not 0 <= history.failed_at < len(history.events):
        return None
    event = history.events[history.failed_at]
    return (history.calls[event.call].step, (event.call,)) if event.kind == EventKind.FAILURE else None
