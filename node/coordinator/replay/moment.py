"""An execution as it was after one event. Pure."""

from __future__ import annotations

from functools import partial
from heapq import nsmallest
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from node.coordinator.engine import StepView
from node.coordinator.replay.answers import Child, Moment, RoundView
from node.coordinator.replay.changes import changes_at
from node.coordinator.replay.jobs import Job, Reading
from node.coordinator.replay.ledger import Round, latest, outwards
from node.coordinator.replay.sight import Place, Sight
from node.coordinator.replay.standing import standing_at
from node.coordinator.replay.step_values import values_of_step
from node.coordinator.replay.timeline import Result
from workflow import codec
from workflow.trials.given import GIVEN
from workflow.values import Value

ROUNDS_MAX: Final = 1000
"""That one answer lists; as many children."""

_EMPTY: Final = codec.encode({})


class ShowMoment(Job[Moment], frozen=True):
    """After event `at`, or the last that can be shown; in the round of that event, unless `path` or `step` mean
    another."""

    at: int | None = None
    path: tuple[int, ...] | None = None
    step: str | None = None

    def answer(self, reading: Reading) -> Moment:
        sight = Sight(reading, self.id)
        of_step = sight.place(self.at, self.path, self.step)
        place = of_step
        if self.step is not None and (self.path is not None or of_step.round is None):
            place = sight.place(self.at, self.path, None, [self.step])  # the step may stand further out
        timeline, seq = sight.timeline, place.seq
        plan = sight.base(seq).definition.plan
        found = {number: sight.result(place, id) for number, id in enumerate(plan.step_ids)}
        results = {number: result for number, result in found.items() if result is not None}
        outputs = {number: result.value for number, result in results.items() if not result.path}
        view, signals = standing_at(timeline, seq, outputs)
        steps = view.steps or []
        if place.round is not None:
            steps = _with_untold(steps, results, plan.step_ids, plan.step_types)
            view = replace(
                view, steps=steps, node_results={each.step: each.value for each in results.values()}
            )
        step_values = None
        if self.step is not None:
            own = (each for each in steps if each.id == self.step and each.path == of_step.path)
            step_values = values_of_step(sight, of_step, next(own, None))
        variables, state, unknown = _shared(sight, place)
        rounds = [round for round in sight.ledger.rounds if round.is_there(seq)]
        changed, changed_more = changes_at(sight, seq)
        return Moment(
            view=view,
            at=seq,
            event=timeline.events[seq - 1],
            events=len(timeline.events),
            last_event=timeline.last,
            exact_until=timeline.exact_until,
            path=place.path,
            item=sight.item(Place(seq, place.round)),
            inputs=_inputs(sight, place),
            variables=variables,
            state=state,
            unknown=unknown,
            signals=signals,
            rounds=[RoundView(each.loop, each.path, each.status(seq)) for each in _nearest(rounds, place)],
            rounds_total=len(rounds),
            children=_children(sight, place),
            changed=changed,
            changed_more=changed_more,
            step_values=step_values,
        )


def _with_untold(
    steps: list[StepView], results: dict[int, Result], ids: tuple[str, ...], types: tuple[str, ...]
) -> list[StepView]:
    """With those of the rounds looked into that the history has summed up."""
    listed = {(step.id, step.path) for step in steps}
    untold = [
        StepView(id=result.step, type=types[number], status="completed", path=result.path, attempt=1)
        for number, result in results.items()
        if (result.step, result.path) not in listed and result.how in ("ran", "given")
    ]
    numbers = {id: number for number, id in enumerate(ids)}
    return sorted(steps + untold, key=lambda step: (numbers[step.id], step.path)) if untold else steps


def _inputs(sight: Sight, place: Place) -> bytes:
    """As they are stored, unless a runner makes others of them."""
    stored, plan = sight.base(place.seq).record.context or _EMPTY, sight.plan(place)
    if plan is None or not (plan.definition.inputs or GIVEN in plan.definition.step_types):
        return stored
    given, bound = sight.opened(stored), sight.first_state(place.seq).inputs
    return stored if type(given) is not dict or given.keys() == bound.keys() else sight.shown(bound)


def _shared(sight: Sight, place: Place) -> tuple[bytes, bytes, list[str]]:
    """The variables; what else steps have touched; and which of them cannot be worked out."""
    plan = sight.plan(place)
    if sight.write(place) is None and (plan is None or GIVEN not in plan.definition.step_types):
        return _EMPTY, _EMPTY, []
    shared = sight.shared(place)
    others: dict[str, Value] = {
        name: getattr(shared.state, name) for name in sorted(shared.touched - shared.unknown - {"variables"})
    }
    return sight.shown(shared.state.variables), sight.shown(others), sorted(shared.unknown)


def _distance(around: dict[Round | None, int], round: Round | None) -> tuple[bool, int]:
    """From the place looked at: first those that can be chosen from there, by their number."""
    return (
        (False, 0)
        if round is None
        else (round.outer not in around, abs(round.path[-1] - around.get(round.outer, 0)))
    )


def _around(place: Place) -> dict[Round | None, int]:
    """For the round of the place and each around it: which of its rounds is looked into."""
    return {
        round: (*place.path, 0)[0 if round is None else len(round.path)] for round in outwards(place.round)
    }


def _nearest(rounds: list[Round], place: Place) -> list[Round]:
    if len(rounds) > ROUNDS_MAX:
        # They are in two runs, towards the place and away from it: that is merged at once, and a heap's worst case.
        rounds = sorted(rounds, key=partial(_distance, _around(place)))[:ROUNDS_MAX]
    return sorted(rounds, key=attrgetter("path", "loop"))


def _children(sight: Sight, place: Place) -> list[Child]:
    around, found = _around(place), []
    for (round, step), children in sight.ledger.children.items():
        child = latest(children, place.seq)
        if child is not None and (round is None or round.is_there(place.seq)):
            found.append((_distance(around, round), Child(step, round.path if round else (), child[1])))
    return [child for _, child in nsmallest(ROUNDS_MAX, found, key=lambda each: each[0])]
