"""Computes the state of an execution after one event. Pure."""

from __future__ import annotations

from functools import partial
from heapq import nsmallest
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from node.coordinator.engine import StepView
from node.features.debugging.recordings.changes import changes_at
from node.features.debugging.recordings.inspector import ExecutionInspector, ExecutionPosition
from node.features.debugging.recordings.iteration_results import iteration_results_at
from node.features.debugging.recordings.jobs import RecordingJob, RecordingReader
from node.features.debugging.recordings.ledger import LoopRound, enclosing_rounds, latest
from node.features.debugging.recordings.responses import ChildExecutionRef, RoundView, StateAtEvent
from node.features.debugging.recordings.status_at_event import compute_status_at
from node.features.debugging.recordings.step_values import values_of_step
from node.features.debugging.recordings.timeline import TimelineResult
from node.language import codec
from node.language.mocks.provided_results import GIVEN
from node.language.values import Value

ROUNDS_MAX: Final = 1000
"""The most rounds that one response lists. The same limit applies to children."""

_EMPTY: Final = codec.encode({})


class StateAtEventJob(RecordingJob[StateAtEvent], frozen=True, tag="ShowMoment"):
    """Computes the state after event `at` (default: the last event that can be shown).

    The round is that of the event, unless `path` or `step` selects another.
    """

    at: int | None = None
    path: tuple[int, ...] | None = None
    step: str | None = None
    lists_iterations: bool = False

    def execute(self, reader: RecordingReader) -> StateAtEvent:
        inspector = ExecutionInspector(reader, self.id)
        step_position = inspector.position(self.at, self.path, self.step)
        position = step_position
        if self.step is not None and (self.path is not None or step_position.round is None):
            # the step may be in an outer scope
            position = inspector.position(self.at, self.path, None, [self.step])
        timeline, seq = inspector.timeline, position.seq
        plan = inspector.base(seq).definition.plan
        found = {number: inspector.result(position, id) for number, id in enumerate(plan.step_ids)}
        results = {number: result for number, result in found.items() if result is not None}
        outputs = {number: result.value for number, result in results.items() if not result.path}
        view, signals = compute_status_at(timeline, seq, outputs)
        steps = view.steps or []
        if position.round is not None:
            steps = _with_summarized_steps(steps, results, plan.step_ids, plan.step_types)
            view = replace(
                view, steps=steps, node_results={each.step: each.value for each in results.values()}
            )
        step_values = None
        if self.step is not None:
            own = (each for each in steps if each.id == self.step and each.path == step_position.path)
            step_values = values_of_step(inspector, step_position, next(own, None))
        variables, state, unknown = _shared_state(inspector, position)
        rounds = [round for round in inspector.ledger.rounds if round.exists_at(seq)]
        changed, changed_more = changes_at(inspector, seq)
        return StateAtEvent(
            view=view,
            at=seq,
            event=timeline.events[seq - 1],
            events=len(timeline.events),
            last_event=timeline.last,
            exact_until=timeline.exact_until,
            path=position.path,
            item=inspector.item(ExecutionPosition(seq, position.round)),
            inputs=_inputs(inspector, position),
            variables=variables,
            state=state,
            unknown=unknown,
            signals=signals,
            rounds=[RoundView(each.loop, each.path, each.status(seq)) for each in _nearest(rounds, position)],
            rounds_total=len(rounds),
            children=_children(inspector, position),
            changed=changed,
            changed_more=changed_more,
            step_values=step_values,
            iterations=iteration_results_at(inspector, seq) if self.lists_iterations else None,
        )


def _with_summarized_steps(
    steps: list[StepView], results: dict[int, TimelineResult], ids: tuple[str, ...], types: tuple[str, ...]
) -> list[StepView]:
    """Add the steps of the selected rounds that the history only summarizes."""
    listed = {(step.id, step.path) for step in steps}
    summarized = [
        StepView(id=result.step, type=types[number], status="completed", path=result.path, attempt=1)
        for number, result in results.items()
        if (result.step, result.path) not in listed and result.how in ("ran", "given")
    ]
    numbers = {id: number for number, id in enumerate(ids)}
    return sorted(steps + summarized, key=lambda step: (numbers[step.id], step.path)) if summarized else steps


def _inputs(inspector: ExecutionInspector, position: ExecutionPosition) -> bytes:
    """Return the inputs as stored, or as a runner binds them if that changes their names."""
    stored, plan = inspector.base(position.seq).record.context or _EMPTY, inspector.plan(position)
    if plan is None or not (plan.definition.inputs or GIVEN in plan.definition.step_types):
        return stored
    given, bound = inspector.decrypt(stored), inspector.initial_state(position.seq).inputs
    return (
        stored
        if type(given) is not dict or given.keys() == bound.keys()
        else inspector.encode_for_response(bound)
    )


def _shared_state(
    inspector: ExecutionInspector, position: ExecutionPosition
) -> tuple[bytes, bytes, list[str]]:
    """Return the variables, the other shared state in use, and the names that cannot be reconstructed."""
    plan = inspector.plan(position)
    if inspector.write(position) is None and (plan is None or GIVEN not in plan.definition.step_types):
        return _EMPTY, _EMPTY, []
    shared = inspector.shared(position)
    others: dict[str, Value] = {
        name: getattr(shared.state, name) for name in sorted(shared.touched - shared.unknown - {"variables"})
    }
    return (
        inspector.encode_for_response(shared.state.variables),
        inspector.encode_for_response(others),
        sorted(shared.unknown),
    )


def _distance(selected: dict[LoopRound | None, int], round: LoopRound | None) -> tuple[bool, int]:
    """Return a sort key for the round's distance from the selected position.

    Rounds that can be selected directly from there come first, ordered by the difference in index.
    """
    return (
        (False, 0)
        if round is None
        else (round.outer not in selected, abs(round.path[-1] - selected.get(round.outer, 0)))
    )


def _selected_indexes(position: ExecutionPosition) -> dict[LoopRound | None, int]:
    """Map the position's round, and each enclosing scope, to the index of its selected inner round."""
    return {
        round: (*position.path, 0)[0 if round is None else len(round.path)]
        for round in enclosing_rounds(position.round)
    }


def _nearest(rounds: list[LoopRound], position: ExecutionPosition) -> list[LoopRound]:
    if len(rounds) > ROUNDS_MAX:
        # The distances form two runs, one descending and one ascending. `sorted` merges these in one pass, while they
        # are the worst case for a heap.
        rounds = sorted(rounds, key=partial(_distance, _selected_indexes(position)))[:ROUNDS_MAX]
    return sorted(rounds, key=attrgetter("path", "loop"))


def _children(inspector: ExecutionInspector, position: ExecutionPosition) -> list[ChildExecutionRef]:
    selected, found = _selected_indexes(position), []
    for (round, step), children in inspector.ledger.children.items():
        child = latest(children, position.seq)
        if child is not None and (round is None or round.exists_at(position.seq)):
            found.append(
                (_distance(selected, round), ChildExecutionRef(step, round.path if round else (), child[1]))
            )
    return [child for _, child in nsmallest(ROUNDS_MAX, found, key=lambda each: each[0])]
