"""Decides which steps of a replay depend on masked values, and lets the other steps run despite the masks.

A caller who may not read personal data gets masks in its place. The steps that read none of it are compared as usual.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from msgspec.structs import replace as with_fields

from node.features.debugging.replay.context import ReplayContext
from node.features.debugging.replay.recording_index import Path, StepVisit
from node.language import codec
from node.language.messages import Task
from node.language.plan import Plan, StepPlan
from node.language.steps.base import RunState
from node.language.values import Value


def has_mask(masks: Collection[str], values: Iterable[bytes | None]) -> bool:
    """Return whether one of the encoded values contains one of the masks."""
    return any(mask.encode() in value for value in values if value for mask in masks)


def is_mask(masks: Collection[str], value: Value) -> bool:
    """Return whether the whole value is a mask."""
    return type(value) is str and value in masks


def reads_masks(context: ReplayContext, step: StepPlan, state: RunState) -> bool:
    """Return whether the step may read a mask. The shared state counts, because it has the classes of all inputs."""
    return context.definition.flows[step.index].reads.state or has_mask(
        context.session.decryptor.masks, [_values_read(context, step, state)]
    )


def has_masked_outcome(masks: Collection[str], visit: StepVisit) -> bool:
    """Return whether the recorded result, error or loop items of a step contain a mask."""
    result = visit.report.result
    values = [result.outputs.get(visit.step), *(result.spawn.items if result.spawn else ())]
    if result.error is not None and visit.kind != "gave":
        values.append(result.error.message.encode("utf-8", "replace"))
    return has_mask(masks, values)


def reads_the_same(context: ReplayContext, step: StepPlan, state: RunState, recorded: RunState) -> bool:
    """Return whether all values that the step reads are the recorded ones."""
    return _values_read(context, step, state) == _values_read(context, step, recorded)


def _values_read(context: ReplayContext, step: StepPlan, state: RunState) -> bytes:
    plan, reads = context.definition.plan, context.definition.flows[step.index].reads
    names = state.inputs if reads.inputs is None else sorted(reads.inputs)
    values = [
        [state.inputs.get(name) for name in names],
        [state.results.get(plan.steps[index].id) for index in sorted(reads.steps)],
        state.loop if reads.item else None,
        state.resumed if step.effect == "wait" else None,
    ]
    return codec.encode(values)


def make_runnable(masks: Collection[str], plan: Plan, recorded: Plan, task: Task) -> tuple[Plan, Task]:
    """Return the plan and the task without what would make the task fail before its first step.

    A masked shared state cannot be decoded. A masked input no longer fits its declaration, which is dropped if it is
    the one that the real value has passed in the `recorded` plan.
    """
    if not masks:
        return plan, task
    if task.state is not None and is_mask(masks, codec.decode(task.state)):
        task = with_fields(task, state=None)
    declared, passed = plan.definition.inputs, recorded.definition.inputs
    given = codec.decode(task.context) if declared and task.context is not None else None
    if type(given) is not dict:
        return plan, task
    checked = {
        name: spec
        for name, spec in declared.items()
        if not is_mask(masks, given.get(name)) or spec != passed.get(name)
    }
    return replace(plan, definition=replace(plan.definition, inputs=checked)), task


def with_recorded_ports(
    context: ReplayContext,
    sources: Sequence[tuple[str, str | None]],
    results: Mapping[str, Value],
    path: Path,
) -> list[tuple[str, str | None]]:
    """Return the sources of a step, without the ports that the recording shows were taken by a masked result."""
    return [
        (source, None if port and took_port(context, source, port, results.get(source), path) else port)
        for source, port in sources
    ]


def took_port(context: ReplayContext, source: str, port: str, result: Value, path: Path) -> bool:
    """Return whether the result of the step `source` is a mask, and took this port in the recording."""
    if not is_mask(context.session.decryptor.masks, result) or source not in context.definition.numbers:
        return False
    visits = context.recording.visits
    gave = [
        each
        for each in visits.get((context.names[context.definition.numbers[source]], path), ())
        if each.kind == "gave"
    ]
    if not gave:
        return False
    visit = next((each for each in reversed(gave) if each.is_matched), gave[-1])
    report, old = visit.report, visit.report.pairing.old
    exits = old.exits.get(report.task.segment, ())
    if any(each[1:] == (visit.step, port) and each[0] in report.result.live for each in exits):
        return True
    only_edge = [(old.steps[visit.step].id, port)]
    return any(
        each.kind != "skipped"
        for step in old.steps
        if list(step.sources) == only_edge
        for each in visits.get((report.pairing.names[step.index], path), ())
    )
