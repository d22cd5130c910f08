"""What comes of running one step, now or as it was defined then, and where two such outcomes differ."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Coroutine, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from typing import Any, NamedTuple, TypeVar

from node.coordinator.replay.ledger import SharedStateWrite
from node.coordinator.replay.shared_state import values_set_by
from node.features.debugging.replay.masked_reads import make_runnable
from node.features.debugging.replay.recording_index import StepVisit
from node.features.debugging.replay.value_diff import ValueDiff, diff_values, fields_max, preview_value
from node.features.debugging.replay.verdicts import FieldDifference
from node.language import codec
from node.language.errors import StepFailed
from node.language.messages import StepError, override_key
from node.language.plan import Plan, StepPlan
from node.language.policies.node_labels import python_name
from node.language.runtime.executor import initial_task_state
from node.language.steps.base import RunState, Services, Suspend
from node.language.v2.plan import ITEM
from node.language.values import Value

T = TypeVar("T")
Outcome = Value | StepFailed | Suspend | None
"""A result; a failure; a loop's wish for rounds."""


class RecordedStepCall(NamedTuple):
    """A step of then, about to run."""

    step: StepPlan
    inputs: Sequence[Value]
    state: RunState


def run_synchronously(running: Coroutine[Any, Any, T]) -> T:
    """The result of one that waits for nothing."""
    try:
        running.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    running.close()
    raise AssertionError("a replay waits for nothing")


def run_step(
    step: StepPlan, inputs: Sequence[Value], state: RunState, services: Services, *, is_python: bool = False
) -> Outcome:
    """Of one that only computes, of a loop, or of one whose wait is over."""
    step_type = step.step_type
    assert step_type is not None, "one without a type is answered"
    try:
        made: Any = step_type.run(step.step, inputs, state, services)
        if step_type.is_async:
            return _run_in_new_loop(made) if is_python else run_synchronously(made)
    except StepFailed as failure:
        return failure
    return made


def start_loop(step: StepPlan, inputs: Sequence[Value], state: RunState, services: Services) -> Outcome:
    """Its first rounds, or its result if it has none."""
    assert step.step_type is not None
    assert step.step_type.wait is not None
    try:
        return step.step_type.wait(step.step, inputs, state, services) or run_step(
            step, inputs, state, services
        )
    except StepFailed as failure:
        return failure


def _run_in_new_loop(running: Coroutine[Any, Any, Value]) -> Value:
    """A user's function gets an event loop of its own, in real time."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        pass
    else:
        with ThreadPoolExecutor(1) as executor:
            return executor.submit(copy_context().run, asyncio.run, running).result()
    return asyncio.run(running)


def failure_of(error: StepError, retry_after_s: int = 0) -> StepFailed:
    """As its step has raised it."""
    text = error.message.removeprefix(f"error executing node {error.node}: ")
    return StepFailed(
        text,
        code=error.code,
        retryable=error.retryable,
        type=error.type,
        retry_after_s=retry_after_s,
        in_doubt=error.in_doubt,
    )


def recorded_outcome(visit: StepVisit) -> Outcome:
    """Of one that has given, failed, or asked for rounds."""
    result = visit.report.result
    if visit.kind == "failed":
        assert result.error is not None
        return failure_of(result.error, result.retry_after_s)
    if visit.kind == "spawns":
        spawn = result.spawn
        assert spawn is not None
        request = {
            "items": [
                each["item"] if type(each) is dict else each for each in map(codec.decode, spawn.items)
            ],
            "max_concurrency": spawn.max_concurrency,
            "tolerated_failures": spawn.tolerated_failures,
            "carry": spawn.carry and codec.decode(spawn.carry),
        }
        return Suspend("spawn", data=request)
    return codec.decode(result.outputs[visit.step])


def rebuild_recorded_call(
    visit: StepVisit, services: Services, known: Mapping[str, Value], masks: Collection[str]
) -> RecordedStepCall:
    """`known`: results of the replay, for functions before it whose own were lost with their task.

    Raises StepFailed where the task has not come so far."""
    report = visit.report
    plan, names = report.pairing.old, report.pairing.names
    state = initial_task_state(*make_runnable(masks, plan, plan, report.task))
    for earlier in report.visits:
        step = plan.steps[earlier.step]
        if earlier is visit and report.task.stops is not None and step.index in report.task.stops.edited:
            _edit(plan, report.task.stops.edited[step.index], visit.edited or b"", state)
        inputs = step.inputs_of(step.sources, state.results)
        if earlier is visit:
            return RecordedStepCall(
                step, [state.results.get(id) for id, _ in step.sources] if inputs is None else inputs, state
            )
        if earlier.is_given:
            state.results[step.id] = codec.decode(report.task.inputs[override_key(step.index)])
        elif earlier.kind == "gave":
            if step.type == "cache" and plan.level == 1:
                run_step(step, inputs or (), state, services)
            state.results[step.id] = recorded_outcome(earlier)
            apply_shared_write(step, state.results[step.id], state)
        elif earlier.kind == "unknown" and inputs is not None:
            is_elsewhere = python_name(step.step, plan.level) or step.type == "http"
            made = known.get(names[step.index]) if is_elsewhere else run_step(step, inputs, state, services)
            if isinstance(made, StepFailed):
                raise made
            state.results[step.id] = made
    raise AssertionError("a visit is one of its report")


def _edit(plan: Plan, source: int, edited: bytes, state: RunState) -> None:
    """`source` -1: the item."""
    value = state.results[plan.steps[source].id if source >= 0 else ITEM] = codec.decode(edited)
    if source < 0 and state.loop is not None:
        state.loop["item"] = value


def apply_shared_write(step: StepPlan, result: Value, state: RunState) -> None:
    """What steps share is as this result of the step says."""
    for name, value in (values_set_by(SharedStateWrite(None, None, step.type), result) or {}).items():
        if step.type == "variable":
            state.variables[name] = value
        elif step.type in ("counter", "accumulator"):
            setattr(state, step.type, value)
        else:
            state.set_context(name, value, constant=step.type == "context_constant")


def routing_key(outcome: Outcome) -> object:
    """What of it decides how the execution goes on."""
    if isinstance(outcome, StepFailed):
        return StepFailed
    if isinstance(outcome, Suspend):
        return len(outcome.data["items"])
    return (outcome.get("path"), outcome.get("condition_met")) if type(outcome) is dict else (None, None)


def diff_outcomes(
    was: Outcome, would_be: Outcome, renamed: Mapping[str, str], most: int = fields_max
) -> ValueDiff:
    """False where they are the same."""
    (old_kind, old), (new_kind, new) = _comparable(was), _comparable(would_be)
    if old_kind != new_kind:
        gone = FieldDifference(place=old_kind, was=preview_value(old), only="was")
        return ValueDiff(
            (FieldDifference(place=new_kind, would_be=preview_value(new), only="would_be"), gone)
        )
    if old_kind:
        old, new = {old_kind: old}, {new_kind: new}
    return diff_values(old, new, renamed=renamed, most=most)


def _comparable(outcome: Outcome) -> tuple[str, Value]:
    if isinstance(outcome, StepFailed):
        return "error", {"message": outcome.text, "code": outcome.code, "retryable": outcome.retryable}
    return ("items", outcome.data["items"]) if isinstance(outcome, Suspend) else ("", outcome)
