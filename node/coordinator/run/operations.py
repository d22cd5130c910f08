"""What operators may do to one execution: which step can be skipped, and what a fork takes over."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from node.coordinator.state.journal import Entry, Kind, operation_of
from node.coordinator.state.program import Program
from node.coordinator.state.state import PHASE_MASK, Execution, Phase, Stage, scope_at
from workflow.state_uses import StateUse, first_carried, readers_of_inputs

if TYPE_CHECKING:
    from node.coordinator.run import commands as c

OPERATIONS_KEPT_MAX: Final = 16
"""Keys of operations that an execution remembers: repetitions come within seconds."""


def is_repetition(x: Execution, key: str) -> bool:
    """Was this operation carried out on it?"""
    return key != "" and x.operations is not None and key in x.operations


def remember(x: Execution, key: str) -> None:
    """It is carried out now."""
    if key:
        x.operations = [*(x.operations or ()), key][-OPERATIONS_KEPT_MAX:]


def asked(
    command: c.Pause | c.Resume | c.Terminate | c.Revive | c.SkipStep | c.Fork,
) -> dict[str, Any]:
    """Who wanted it, and why: for the history."""
    return {"by": command.by, "claimed_by": command.claimed_by, "reason": command.reason}


def segment_of(program: Program, step: int) -> int:
    """The segment that a step is in."""
    return program.segment_of(step)


def cannot_skip(x: Execution, program: Program, step: int, path: tuple[int, ...]) -> str | None:
    """Why a step of a live execution cannot be skipped now; None if it can."""
    name = program.plan.step_ids[step]
    if x.ending:
        return f"execution {x.id} is ending ({x.ending})"
    segment = segment_of(program, step)
    scope = scope_at(x, program, segment, path)
    at = "".join(f"[{index}]" for index in path)
    if scope is None:
        return f"step {name} does not run under the loop path {list(path)}; give `path` as the step's view has it"
    attempt = scope.attempts.get(segment)
    if attempt is None:
        phase = Phase(scope.phases[program.local[segment]] & PHASE_MASK)
        state = "has not been reached" if phase == Phase.UNRESOLVED else f"is {phase.name.lower()} already"
        return f"step {name}{at} {state}; only a step that waits or has failed is skipped"
    if scope.failed is not None:
        return f"the loop item of step {name}{at} has failed, and is ending"
    if attempt.stage == Stage.LOOP:
        return f"items of the loop {name}{at} run; skip steps inside it, with their path"
    if attempt.stage == Stage.DEAD:
        return f"step {name}{at} waits as a dead letter: resolve that"
    if attempt.stop is not None and attempt.stop.by:
        held = attempt.stop.step
        return (
            None
            if held == name
            else f"step {held}{at} is held at a breakpoint, in one task with {name}: skip or continue {held}"
        )
    return cannot_stand_in(program, segment, step, scope.outputs)


def cannot_stand_in(program: Program, segment: int, step: int, outputs: dict[int, bytes]) -> str | None:
    """Why no value may stand in for the result of this step; None if one may."""
    name, last = program.plan.step_ids[step], program.last_steps[segment]
    if step != program.segments[segment].steps[-1]:
        return f"step {name} runs in one task with {last}, which comes after it: skip {last}, or fork"
    why = program.cannot_resolve(segment, outputs)
    return None if why is None else f"step {name} cannot be skipped: {why}"


def forked(
    origin: Execution,
    program: Program,
    step: str,
    *,
    id: str,
    inputs: bytes | None,
    results: dict[str, bytes],
    state_uses: Sequence[StateUse] = (),
    trace: str = "",
) -> Execution | str:
    """What a fork takes over: results of all that is before `step`; or why it cannot be."""
    ids = program.plan.step_ids
    if step not in ids:
        return f"the workflow has no step {step!r}"
    segment = segment_of(program, ids.index(step))
    if program.scope_of[segment] != 0:
        loop = ids[program.segments[program.loop_of[program.scope_of[segment]]].steps[0]]
        return f"step {step} is inside the loop {loop}: fork from {loop}"
    kept = _before(origin, program, segment)
    if (
        program.level == 1
        and kept
        and any(s not in kept and _is_settled(origin, program, s) for s in _root(program))
    ):
        return (
            "at language level 1 steps share a state, which is kept for the point where the execution failed only: "
            "fork from there, or from the first step"
        )
    if program.level == 1 and kept and program.segments[segment].shared_state and origin.shared is None:
        return "the shared state of the steps is not kept any more: fork from the first step"
    needs_state = _needs_state(origin, program, kept, state_uses, inputs not in (None, origin.context))
    if isinstance(needs_state, str):
        return needs_state
    outputs = {s: origin.outputs[s] for k in kept for s in program.segments[k].steps if s in origin.outputs}
    for name, value in results.items():
        if name not in ids or ids.index(name) not in outputs:
            return f"step {name} is not before {step} with a result of its own: it cannot be given one"
        outputs[ids.index(name)] = value
    sources = {edge.index: edge.source_segment for edge in program.plan.edges}
    chosen = [e for e in origin.chosen or () if (sources[e] if e >= 0 else ~e) in kept]
    phases = bytearray(len(origin.phases))
    for k in kept:
        phases[program.local[k]] = origin.phases[program.local[k]]
    taken = (Kind.DONE, Kind.SKIPPED, Kind.RESOLVED)
    journal = [
        e
        for e in _cut_to(origin.journal, program, kept)
        if e.path == ()
        and (
            (e.kind in taken and e.segment in kept)
            or (e.kind == Kind.OPERATION and _skipped(e, program) in kept)
        )
    ]
    return replace(
        blank_fork(origin),
        id=id,
        phases=phases,
        outputs=outputs,
        context=inputs if inputs is not None else origin.context,
        journal=journal,
        shared=origin.shared if needs_state or (program.level == 1 and kept) else None,
        chosen=chosen or None,
        trace=trace,
        has_new_inputs=origin.has_new_inputs,
    )


def blank_fork(origin: Execution) -> Execution:
    """What every fork has of its origin, whatever it keeps."""
    return Execution(
        body=0,
        path=(),
        phases=bytearray(),
        unresolved=0,
        joins={},
        outputs={},
        attempts={},
        item=None,
        id="",
        number=0,
        plan=origin.plan,
        workflow_id=origin.workflow_id,
        workflow_version=origin.workflow_version,
        created_at=0.0,
        context=origin.context,
        priority=origin.priority,
        tags=origin.tags,
        tenant=origin.tenant,
        journal=[],
        timeout_s=origin.timeout_s,
        origin=origin.id,
        started_by=origin.started_by,
        by_admin=origin.by_admin,
    )


def _cut_to(journal: list[Entry], program: Program, kept: set[int]) -> Iterator[Entry]:
    """An entry from before a migration may be about steps of several segments: here, about those in `kept`."""
    segments = {program.plan.step_ids[step]: k for k in kept for step in program.segments[k].steps}
    for entry in journal:
        if entry.steps is None:
            yield entry
        elif steps := tuple([each for each in entry.steps if each[1] in segments]):
            yield replace(entry, segment=segments[steps[-1][1]], steps=steps)


def _needs_state(
    origin: Execution, program: Program, kept: set[int], uses: Sequence[StateUse], has_other_inputs: bool
) -> bool | str:
    """Whether a fork at level 2 takes the shared state of its origin; or why that is needed and will not do."""
    ids = program.plan.step_ids
    segments = {step: segment for segment in program.segments for step in segment.steps}
    ran = {step for step in origin.outputs if _is_settled(origin, program, segments[step].index)}
    before = [use for use in uses if segments[use.step].index in kept and use.step in ran]
    again = [use for use in uses if segments[use.step].index not in kept]
    carried = first_carried(before, again)
    if carried is None:
        return False
    writer = ids[carried.writer]
    need = f"step {ids[carried.reader]} reads {carried.name} as step {writer} has left it"
    if origin.shared is None or any(use.changes and use.step in ran for use in again):
        kept_for = "the point where an execution stands or has failed"
        return f"{need}, and shared state is kept only for {kept_for}: fork from {writer}"
    stale = [step for step in readers_of_inputs(before, again) if segments[step].shared_state]
    if has_other_inputs and stale:
        why = f"step {ids[stale[0]]} reads inputs as context, which that state has as they were"
        return f"{need}, and {why}: fork from {writer}"
    return True


def _skipped(entry: Entry, program: Program) -> int:
    """The segment of the step that an operator skipped; -1 for other operations."""
    about = operation_of(entry)
    if about["event"] != "step_skipped":
        return -1
    return segment_of(program, program.plan.step_ids.index(about["step"]))


def _root(program: Program) -> list[int]:
    return [segment for segment, body in enumerate(program.scope_of) if body == 0]


def _is_settled(x: Execution, program: Program, segment: int) -> bool:
    return x.phases[program.local[segment]] & PHASE_MASK in (Phase.DONE, Phase.SKIPPED)


def _before(x: Execution, program: Program, segment: int) -> set[int]:
    """Segments of the root that are settled, and follow neither this one nor one that is not settled."""
    again = {segment, *(s for s in _root(program) if not _is_settled(x, program, s))}
    stack = list(again)
    while stack:
        for edge in program.edges_out[stack.pop()]:
            if edge.target not in again:
                again.add(edge.target)
                stack.append(edge.target)
    return {s for s in _root(program) if s not in again}
