"""Replays one task with the engine's own step loop. Each step is either recomputed or given its recorded response."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, replace
from typing import Any

from msgspec.structs import replace as with_fields

from node.coordinator.state.executions.execution import AttemptKey
from node.features.debugging.replay.context import ReplayContext
from node.features.debugging.replay.definitions import DefinitionPairing, ReplayDefinition, anchor_of
from node.features.debugging.replay.effect_steps import replay_step
from node.features.debugging.replay.findings import Position
from node.features.debugging.replay.masked_reads import (
    has_mask,
    make_runnable,
    took_port,
    with_recorded_ports,
)
from node.features.debugging.replay.outcomes import diff_outcomes, failure_of, recorded_outcome
from node.features.debugging.replay.recording_index import RecordedAttempt, StepVisit
from node.features.debugging.replay.task_context import ReplayTaskContext
from node.language import codec
from node.language.messages import SegmentResult, StepError, Task, TaskBreakpoints, override_key, steps_to_run
from node.language.plan import Plan, StepPlan
from node.language.runtime.executor import run_segment_now
from node.language.steps.base import RunState, Services, Step, StepType
from node.language.values import Value
from node.worker.python_steps.user_steps import current_attempt

_task_context: ContextVar[ReplayTaskContext] = ContextVar("acting")


@dataclass(slots=True, eq=False)
class ReplayedTask:
    """A task that has run, and is not reported yet."""

    task: Task
    result: SegmentResult
    position: Position
    report: RecordedAttempt | None  # reported in the same turn as this attempt; None: immediately
    is_interrupted: bool = False  # it is interrupted as the recorded attempt was
    ends_branch: bool = False  # such a task is never reported to the engine
    has_reported: bool = False  # its end was reported as a difference
    waits_differently: bool = False

    @property
    def key(self) -> AttemptKey:
        """The key of the task's attempt."""
        return self.task.execution_id, self.task.segment, self.task.path, self.task.attempt


def replay_task(context: ReplayContext, task: Task) -> ReplayedTask:
    """Run a task, reporting differences as they are found."""
    definition = context.definition
    segment = definition.plan.segments[task.segment]
    steps = steps_to_run(task, segment.steps)
    visit = context.recording.peek((context.names[steps[0]], task.path)) if steps else None
    report = visit.report if visit is not None else None
    exact = report if report is not None and _has_same_inputs(report, task) else None
    is_as_recorded = (
        exact is not None
        and not context.overrides
        and exact.pairing.equivalent.issuperset(steps)
        and task.deadline_s == exact.pairing.program.timeouts[exact.task.segment]
    )
    given = _breakpoint_edits(context, task, steps) if context.recording.has_breakpoint_pauses else {}
    if given:
        task, exact = _with_breakpoint_edits(context, task, given), None
    is_redacted = _is_redacted(context, task, report)
    task_context = ReplayTaskContext(context, task, exact, is_redacted=is_redacted)
    for visit in given.values():
        if visit.is_given:
            task_context.mark_matched(visit)
    if exact is not None and is_as_recorded and exact.interruption:
        for each in exact.visits:
            task_context.mark_matched(each)
        return ReplayedTask(
            task, renumber_result(context, task, exact), task_context.position, exact, is_interrupted=True
        )
    tokens = _task_context.set(task_context), current_attempt.set(task_context)
    try:
        result = _run(task_context)
    finally:
        _task_context.reset(tokens[0])
        current_attempt.reset(tokens[1])
    context.session.spend(_size(result))
    if task_context.interrupted_visit is not None:
        for each in task_context.interrupted_visit.report.visits:
            task_context.mark_matched(each)
        interrupted = task_context.interrupted_visit.report
        return ReplayedTask(
            task,
            renumber_result(context, task, interrupted),
            task_context.position,
            interrupted,
            is_interrupted=True,
        )
    if task_context.halt is not None:
        return ReplayedTask(
            task,
            result,
            task_context.position,
            None,
            ends_branch=True,
            has_reported=task_context.has_reported,
        )
    if exact is not None and is_as_recorded and is_redacted and not task_context.has_real_difference:
        for each in exact.visits:
            task_context.mark_matched(each)
        return ReplayedTask(
            task, renumber_result(context, task, exact, result.live), task_context.position, exact
        )
    result = _with_recorded_details(task_context, steps, result)
    report = (
        task_context.report
        if task_context.report is not None and _is_last_part(context, task_context.report, steps)
        else None
    )
    return ReplayedTask(
        task, result, task_context.position, report, waits_differently=task_context.waits_differently
    )


def _is_last_part(context: ReplayContext, report: RecordedAttempt, steps: Sequence[int]) -> bool:
    """Return whether these steps are the last part of a recorded task, which may now be split.

    Only the last part waits for the recorded turn, and counts as running until then.
    """
    last = report.visits[-1]
    step = context.numbers.get(report.pairing.names[last.step])
    return last.is_matched or step is None or step in steps


def _run(task_context: ReplayTaskContext) -> SegmentResult:
    """Run the steps of a task. Where a result or the shared state is masked, the recording fills the gap."""
    context, task, definition = task_context.context, task_context.task, task_context.context.definition
    if not task_context.has_masks:
        return run_segment_now(
            definition.instrumented or _instrument(definition), task, task_context.services
        )
    instrumented = definition.instrumented_with_masks or _instrument_with_masks(definition)
    plan, readable = make_runnable(context.session.decryptor.masks, instrumented, context.pairing.old, task)
    result = run_segment_now(plan, readable, task_context.services)
    taken = {
        edge
        for edge, source, port in plan.exits.get(task.segment, ())
        if port
        and source in result.outputs
        and took_port(context, plan.steps[source].id, port, codec.decode(result.outputs[source]), task.path)
    }
    state = result.state
    if readable.state is None and task.state is not None and (state or result.wait or result.spawn):
        state = task.state
    return with_fields(result, live=tuple(sorted({*result.live, *taken})), state=state)


def _instrument_with_masks(definition: ReplayDefinition) -> Plan:
    """Return the plan of `_instrument`, in which a step after a masked result runs if the recording took that port."""

    def following(step: StepPlan) -> StepPlan:
        def inputs_of(
            sources: Sequence[tuple[str, str | None]], results: Mapping[str, Value]
        ) -> list[Value] | None:
            task_context = _task_context.get()
            return step.inputs_of(
                with_recorded_ports(task_context.context, sources, results, task_context.task.path), results
            )

        return replace(step, inputs_of=inputs_of) if any(port for _, port in step.sources) else step

    plan = definition.instrumented or _instrument(definition)
    definition.instrumented_with_masks = replace(plan, steps=tuple(map(following, plan.steps)))
    return definition.instrumented_with_masks


def _instrument(definition: ReplayDefinition) -> Plan:
    """Return the plan with each step routed synchronously through `replay_step`. A wait is returned as a result."""

    def instrumented(step: StepPlan) -> StepPlan:
        def run(_: Step, inputs: Sequence[Any], state: RunState, services: Services) -> Any:
            return replay_step(_task_context.get(), step, inputs, state)

        own = step.step_type
        name, needs_data = (own.data_name, own.needs_data) if own is not None else ("", False)
        return replace(step, step_type=StepType(step.type, (), step.effect, run, name, needs_data=needs_data))

    definition.instrumented = replace(definition.plan, steps=tuple(map(instrumented, definition.plan.steps)))
    return definition.instrumented


def _breakpoint_edits(context: ReplayContext, task: Task, steps: Sequence[int]) -> dict[int, StepVisit]:
    """Return the steps whose input or result a user supplied at a breakpoint."""
    visits = {step: context.recording.peek((context.names[step], task.path)) for step in steps}
    return {step: visit for step, visit in visits.items() if visit and (visit.edited or visit.is_given)}


def _with_breakpoint_edits(context: ReplayContext, task: Task, given: dict[int, StepVisit]) -> Task:
    inputs, edited = dict(task.inputs), {}
    for step, visit in given.items():
        if visit.is_given:
            inputs[override_key(step)] = visit.report.task.inputs[override_key(visit.step)]
        elif visit.edited and isinstance(place := context.definition.program.paused_input_source(step), int):
            inputs[override_key(step)], edited[step] = visit.edited, place
    skipped = tuple([step for step, visit in given.items() if visit.is_given])
    return with_fields(task, inputs=inputs, stops=TaskBreakpoints(edited=edited, skipped=skipped))


def _has_same_inputs(report: RecordedAttempt, task: Task) -> bool:
    was, pairing = report.task, report.pairing
    return (
        pairing.segments.get(task.segment) == was.segment
        and pairing.has_same_inputs
        and was.stops is None
        and (task.state, task.context, task.item, task.resume)
        == (was.state, was.context, was.item, was.resume)
        and task.inputs == {pairing.new_numbers[step]: value for step, value in was.inputs.items()}
    )


def _is_redacted(context: ReplayContext, task: Task, report: RecordedAttempt | None) -> bool:
    masks = context.session.decryptor.masks
    if context.session.has_placeholders or not masks:
        return context.session.has_placeholders
    values = [*task.inputs.values(), task.state, task.context, task.item, task.resume]
    if report is not None:
        result = report.result
        values += [*result.outputs.values(), *(result.spawn.items if result.spawn else ())]
        values += [result.error.message.encode("utf-8", "replace")] if result.error else ()
    return has_mask(masks, values)


def _size(result: SegmentResult) -> int:
    values = [*result.outputs.values(), result.state or b"", *(result.spawn.items if result.spawn else ())]
    return sum(map(len, values))


def size_of(reports: Sequence[RecordedAttempt]) -> int:
    """Return the total size of the attempts' results, in bytes."""
    return sum([_size(each.result) for each in reports])


def _with_recorded_details(
    task_context: ReplayTaskContext, steps: Sequence[int], result: SegmentResult
) -> SegmentResult:
    """Add the details that are not recomputed: timings, usage, and the recorded form of a wait or failure."""
    context, task, error = task_context.context, task_context.task, result.error
    plan = context.definition.plan
    if error is not None and not task_context.is_failure_compared:
        _compare_failure(task_context, error)
    timings, end = {}, 0
    for step in steps:
        visit = task_context.visits.get(step)
        if step in result.timings:
            then = visit.report.result.timings.get(visit.step) if visit is not None else None
            timings[step] = then if then is not None and then[0] >= end else (end, then[1] if then else 0)
            end = sum(timings[step])
        elif step in task_context.visits or (error is not None and error.node in (None, plan.steps[step].id)):
            break
        elif (
            skipped := context.recording.peek((context.names[step], task.path))
        ) and skipped.kind == "skipped":
            task_context.mark_matched(skipped)
    usage = task_context.report.result.usage if task_context.report is not None else None
    result = with_fields(result, timings=timings, usage=usage)
    if task_context.as_recorded is None:
        return result
    then_ = renumber_result(context, task, task_context.as_recorded.report)
    if result.wait is not None and then_.wait is not None:
        return with_fields(result, wait=with_fields(then_.wait, step=result.wait.step))
    if error is not None and then_.error is not None and error.node == then_.error.node:
        return with_fields(result, error=then_.error)
    return result


def _compare_failure(task_context: ReplayTaskContext, error: StepError) -> None:
    """Compare a failure raised by the step loop itself: a limit, invalid inputs or an unencodable result."""
    definition = task_context.context.definition
    segment = definition.plan.segments[task_context.task.segment]
    step = definition.plan.steps[definition.numbers.get(error.node or "", anchor_of(segment))]
    visit = task_context.match_visit(step)
    was = None if visit is None else visit.report.result.error
    if visit is None or (visit.kind in ("unknown", "waits") and was is None):
        task_context.report_difference("other_result", step, text=f"would fail: {error.message}")
        return
    then = recorded_outcome(visit) if was is None or visit.kind == "gave" else failure_of(was)
    if found := diff_outcomes(then, failure_of(error), visit.report.pairing.renamed):
        task_context.report_difference("other_result", step, found)


def renumber_result(
    context: ReplayContext, task: Task, report: RecordedAttempt, live: Sequence[int] = ()
) -> SegmentResult:
    """Return a recorded result, renumbered for the new definition. `live` decides the edges of new ports."""
    result, pairing, plan = report.result, report.pairing, context.definition.plan
    numbers, own = [context.numbers.get(name) for name in pairing.names], plan.segments[task.segment].steps
    wait, spawn, error = result.wait, result.spawn, result.error
    if wait is not None:
        wait = with_fields(wait, step=own[0], name=wait.name and signal_name(pairing, wait.name))
    if error is not None and error.node is not None:
        ids = pairing.program.plan.step_ids
        at = numbers[ids.index(error.node)] if error.node in ids else None
        id = plan.steps[own[-1] if at is None else at].id
        prefix = f"error executing node {error.node}: "
        message = error.message.replace(
            prefix, f"error executing node {id}: ", error.message.startswith(prefix)
        )
        error = with_fields(error, node=id, message=message)
    outputs = {
        at: value for step, value in result.outputs.items() if (at := numbers[step]) is not None and at in own
    }
    if pairing.has_same_layout:
        live = result.live
    elif pairing.has_recorded_segments:
        exits = pairing.old.exits.get(report.task.segment, ())
        ports = {(numbers[source], handle): edge in result.live for edge, source, handle in exits}
        live = [
            edge
            for edge, source, handle in plan.exits.get(task.segment, ())
            if source in outputs and ports.get((source, handle), handle is None or edge in live)
        ]
    return with_fields(
        result,
        outputs=outputs,
        live=tuple(live),
        timings={
            at: took
            for step, took in result.timings.items()
            if (at := numbers[step]) is not None and at in own
        },
        error=error,
        wait=wait,
        spawn=spawn and with_fields(spawn, step=own[0]),
    )


def signal_name(pairing: DefinitionPairing, name: str) -> str:
    """Return a signal's new name. An unnamed approval waits for `approval:<step ID>`, which a rename changes."""
    kind, _, id = name.partition(":")
    return f"{kind}:{pairing.renamed[id]}" if kind == "approval" and id in pairing.renamed else name
