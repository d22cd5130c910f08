"""The rules for operator actions on one execution: which steps can be skipped, and what a fork inherits."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Sequence
from typing import Any, Final, Protocol

from msgspec.structs import replace

from node.coordinator.run.extension_points import pause_in
from node.coordinator.run.sagas.inheritance import compensated_refusal, compensated_steps, handler_refusal
from node.coordinator.run.sagas.races import decided_races
from node.coordinator.state.executions.execution import PHASE_MASK, Execution, SegmentPhase, Stage
from node.coordinator.state.executions.journal import EntryKind, JournalEntry, operation_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import is_compensated, scope_at
from node.coordinator.state.state import State
from node.language.analysis.state_uses import StateUse, first_state_dependency, readers_of_inputs

OPERATIONS_RETAINED_MAX: Final = 16
"""The number of operation keys that an execution remembers. Few are needed, as repetitions arrive within seconds."""


def is_repetition(x: Execution, key: str) -> bool:
    """Return whether the operation with this idempotency key was already applied to the execution."""
    return key != "" and x.operations is not None and key in x.operations


def remember_operation(x: Execution, key: str) -> None:
    """Remember the idempotency key of an operation that is being applied."""
    if key:
        x.operations = [*(x.operations or ()), key][-OPERATIONS_RETAINED_MAX:]


class Attributed(Protocol):
    """A command that names the user who requested it, and the reason."""

    @property
    def by(self) -> str: ...
    @property
    def claimed_by(self) -> str: ...
    @property
    def reason(self) -> str: ...


def attribution_of(command: Attributed) -> dict[str, Any]:
    """Return who requested the command and why, for the history."""
    return {"by": command.by, "claimed_by": command.claimed_by, "reason": command.reason}


def segment_of(program: Program, step: int) -> int:
    """Return the segment that contains a step."""
    return program.segment_of(step)


def start_again_command(x: Execution, program: Program) -> str:
    """Return the command that runs an execution's workflow again from the beginning, with the same inputs."""
    return f"thaiyyal-node executions fork {x.id} {shlex.quote(program.first_steps[program.roots[0][0]])}"


def ended_text(x: Execution) -> str:
    """Return the start of a message that refuses an operation on an ended execution. It names any successor."""
    if x.saga is not None and x.saga.restarted_as:
        return f"execution {x.id} has restarted as execution {x.saga.restarted_as}"
    return f"execution {x.id} is already {x.status}"


def cannot_skip(state: State, x: Execution, program: Program, step: int, path: tuple[int, ...]) -> str | None:
    """Return why a step of a live execution cannot be skipped now, or None if it can."""
    name = program.plan.step_ids[step]
    if x.ending:
        return f"execution {x.id} is ending ({x.ending})"
    segment = segment_of(program, step)
    scope = scope_at(x, program, segment, path)
    at = "".join(f"[{index}]" for index in path)
    if segment == program.function_segment:
        return (
            f"step {name} is the workflow function; skip one of its calls, using the `path` that `why` shows"
        )
    if scope is None and name in program.call_segments:
        return f"the function is not waiting for {name}{at}; give the number of the call as `path`, as `why` shows it"
    if scope is None:
        return f"step {name} is not running at the loop path {list(path)}; use the `path` that is shown for the step"
    attempt = scope.attempts.get(segment)
    if attempt is None:
        phase = SegmentPhase(scope.phases[program.local[segment]] & PHASE_MASK)
        status = (
            "has not been reached" if phase == SegmentPhase.UNRESOLVED else f"is already {phase.name.lower()}"
        )
        return f"step {name}{at} {status}; only a waiting or failed step can be skipped"
    if attempt.is_cancelled or (scope is x and x.failed is not None):
        return f"step {name}{at} has been cancelled, and is ending"
    if scope.failed is not None:
        return f"the loop item of step {name}{at} has failed, and is ending"
    if attempt.stage == Stage.LOOP:
        return f"items of the loop {name}{at} are running; skip the steps inside it, using their path"
    if attempt.stage == Stage.DEAD:
        return f"step {name}{at} is in the dead-letter queue; resolve the dead letter instead"
    if attempt.stop is not None and attempt.stop.by:
        paused_step = attempt.stop.step
        return (
            None
            if paused_step == name
            else (
                f"step {paused_step}{at} is paused at a {pause_in(state, attempt.stage).wait_kind}, in the same task "
                f"as {name}: skip or continue {paused_step}"
            )
        )
    return cannot_supply_result(program, segment, step, scope.outputs)


def cannot_supply_result(program: Program, segment: int, step: int, outputs: dict[int, bytes]) -> str | None:
    """Return why a supplied value cannot replace this step's result, or None if it can."""
    name, last = program.plan.step_ids[step], program.last_steps[segment]
    if step != program.segments[segment].steps[-1]:
        return f"step {name} runs in the same task as {last}, which comes after it: skip {last}, or fork the execution"
    why = program.cannot_resolve(segment, outputs)
    return None if why is None else f"step {name} cannot be skipped: {why}"


def build_fork(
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
    """Return a fork that inherits all results before `step`, or the reason why that is impossible."""
    ids = program.plan.step_ids
    if step not in ids:
        return f"the workflow has no step {step!r}"
    segment = segment_of(program, ids.index(step))
    if refusal := handler_refusal(program, step):
        return refusal
    if program.scope_of[segment] != 0:
        loop = ids[program.segments[program.loop_of[program.scope_of[segment]]].steps[0]]
        return f"step {step} is inside the loop {loop}: fork from {loop}"
    inherited = _inherited_segments(origin, program, segment)
    if is_compensated(origin) and segment in program.roots[0] and program.first_steps[segment] == step:
        inherited = set()  # It starts again from the beginning, including any other first steps.
    if refusal := _saga_refusal(origin, program, segment, inherited, results):
        return refusal
    if (
        program.language_version == 1
        and inherited
        and any(s not in inherited and _is_settled(origin, program, s) for s in _root(program))
    ):
        return (
            "in language version 1, steps share state that is stored only for the point where the execution failed: "
            "fork from there, or from the first step"
        )
    if (
        program.language_version == 1
        and inherited
        and program.segments[segment].shared_state
        and origin.shared is None
    ):
        return "the shared state of the steps is no longer stored: fork from the first step"
    needs_state = _needs_state(origin, program, inherited, state_uses, inputs not in (None, origin.context))
    if isinstance(needs_state, str):
        return needs_state
    outputs = {
        s: origin.outputs[s] for k in inherited for s in program.segments[k].steps if s in origin.outputs
    }
    for name, value in results.items():
        if name not in ids or ids.index(name) not in outputs:
            return (
                f"the result of step {name} cannot be replaced: it must come before {step} and have a result of its "
                "own"
            )
        outputs[ids.index(name)] = value
    sources = {edge.index: edge.source_segment for edge in program.plan.edges}
    chosen = [e for e in origin.chosen or () if (sources[e] if e >= 0 else ~e) in inherited]
    phases = bytearray(len(origin.phases))
    for k in inherited:
        phases[program.local[k]] = origin.phases[program.local[k]]
    taken = (EntryKind.DONE, EntryKind.SKIPPED, EntryKind.RESOLVED)
    journal = [
        e
        for e in _restrict_entries(origin.journal, program, inherited)
        if e.path == ()
        and (
            (e.kind in taken and e.segment in inherited)
            or (e.kind == EntryKind.OPERATION and _skipped_segment(e, program) in inherited)
        )
    ]
    return replace(
        blank_fork(origin),
        id=id,
        phases=phases,
        outputs=outputs,
        context=inputs if inputs is not None else origin.context,
        journal=journal,
        shared=origin.shared if needs_state or (program.language_version == 1 and inherited) else None,
        chosen=chosen or None,
        trace=trace,
        has_new_inputs=origin.has_new_inputs,
    )


def blank_fork(origin: Execution) -> Execution:
    """Return an execution with only the fields that every fork copies from its origin."""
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
        business_key=origin.business_key,
        skips_failure_handler=origin.skips_failure_handler,
    )


def _restrict_entries(
    journal: list[JournalEntry], program: Program, inherited: set[int]
) -> Iterator[JournalEntry]:
    """Restrict entries from before a migration, which may span several segments, to the steps in `inherited`."""
    segments = {program.plan.step_ids[step]: k for k in inherited for step in program.segments[k].steps}
    for entry in journal:
        if entry.steps is None:
            yield entry
        elif steps := tuple([each for each in entry.steps if each[1] in segments]):
            yield replace(entry, segment=segments[steps[-1][1]], steps=steps)


def _needs_state(
    origin: Execution, program: Program, inherited: set[int], uses: Sequence[StateUse], has_other_inputs: bool
) -> bool | str:
    """Return whether a fork at language version 2 inherits its origin's shared state.

    If the state is needed but unusable, return the reason as a string.
    """
    ids = program.plan.step_ids
    segments = {step: segment for segment in program.segments for step in segment.steps}
    ran = {step for step in origin.outputs if _is_settled(origin, program, segments[step].index)}
    before = [use for use in uses if segments[use.step].index in inherited and use.step in ran]
    again = [use for use in uses if segments[use.step].index not in inherited]
    carried = first_state_dependency(before, again)
    if carried is None:
        return False
    writer = ids[carried.writer]
    need = f"step {ids[carried.reader]} reads {carried.name}, which step {writer} wrote"
    if origin.shared is None or any(use.changes and use.step in ran for use in again):
        stored_for = "the point that an execution has reached or failed at"
        return f"{need}, and shared state is stored only for {stored_for}: fork from {writer}"
    stale = [step for step in readers_of_inputs(before, again) if segments[step].shared_state]
    if has_other_inputs and stale:
        why = f"step {ids[stale[0]]} reads inputs as context, and that state still has the old inputs"
        return f"{need}, and {why}: fork from {writer}"
    return True


def _skipped_segment(entry: JournalEntry, program: Program) -> int:
    """Return the segment of the step that an operator skipped, or -1 for any other operation."""
    about = operation_of(entry)
    if about["event"] != "step_skipped":
        return -1
    return segment_of(program, program.plan.step_ids.index(about["step"]))


def _root(program: Program) -> list[int]:
    return [segment for segment, body in enumerate(program.scope_of) if body == 0]


def _is_settled(x: Execution, program: Program, segment: int) -> bool:
    return x.phases[program.local[segment]] & PHASE_MASK in (SegmentPhase.DONE, SegmentPhase.SKIPPED)


def _inherited_segments(x: Execution, program: Program, segment: int) -> set[int]:
    """Return the settled root segments that are downstream of neither `segment` nor an unsettled one.

    The losers of a race run again only if its winner does. A `restart` step always runs again.
    """
    races = decided_races(program, x)
    stack = [segment, *program.restarts, *(s for s in _root(program) if not _is_settled(x, program, s))]
    again: set[int] = set()
    while stack:
        at = stack.pop()
        if at not in again and not any(at in race.losers and race.winner not in again for race in races):
            again.add(at)
            stack += [edge.target for edge in program.edges_out[at]]
            stack += [loser for race in races if race.winner == at for loser in race.losers]
    return {s for s in _root(program) if s not in again}


def _saga_refusal(
    x: Execution, program: Program, segment: int, inherited: set[int], given: Collection[str]
) -> str:
    """Return why a fork cannot start at a race's loser, or cannot inherit a compensated step. Otherwise return ""."""
    names, losers = program.first_steps, set[int]()
    for race in decided_races(program, x):
        if segment in inherited and segment in race.losers:
            return (
                f"step {names[segment]} lost the race {names[race.race]}, which stays decided: fork from its winner, "
                f"{program.last_steps[race.winner]}, to run the race again"
            )
        losers.update(race.losers if race.winner in inherited else ())
    was_compensated = compensated_steps(x, program)
    for at in sorted(inherited - losers) if is_compensated(x) else ():
        body = program.segments[at].body
        for id in [names[at], *(program.steps_in(body) if body is not None else ())]:
            if was_compensated(id, None) and names[at] not in given:
                return compensated_refusal(id, names[at], program)
    return ""
