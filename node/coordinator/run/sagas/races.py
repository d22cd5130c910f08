"""Decides a `race` step, and finds the steps that have lost it."""

from __future__ import annotations

from typing import NamedTuple

from node.coordinator.run.sagas.cancellation import cancel_part
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import PHASE_MASK, Execution, Scope, SegmentPhase
from node.coordinator.state.executions.program import Program
from node.language import codec


def decide_race(t: Transition, x: Execution, program: Program, scope: Scope, race: int, winner: int) -> None:
    """Give a race that has just been opened its winner, and cancel the losers."""
    attempt = scope.attempts.get(race)
    if attempt is None or attempt.is_cancelled or attempt.resume is not None:
        return  # The race has itself lost another one, or it was decided before a retry.
    attempt.resume = codec.encode(program.last_steps[winner])
    t.count_bytes(x, len(attempt.resume))
    cancel_part(t, x, program, scope, losers_of(program, race, winner))


def losers_of(program: Program, race: int, winner: int) -> list[int]:
    """Return the other inputs of the race, and the segments that lead only to them, in ascending order.

    Error ports do not count as leading elsewhere. The segments that the winner depends on never lose.
    """
    needed, lost = {winner}, {race}
    for segment in reversed(range(race)):  # Edges lead from lower to higher numbers.
        edges, errors = program.edges_out[segment], program.segments[segment].error_edges
        if segment == winner or any(edge.target in needed for edge in edges):
            needed.add(segment)
            continue
        flows = [edge for edge in edges if edge.flow]
        leads_elsewhere = any(
            edge.target not in lost and (edge.live_by_default or edge.number not in errors) for edge in flows
        )
        if any(edge.target == race or (edge.target in lost and not leads_elsewhere) for edge in flows):
            lost.add(segment)
    return sorted(lost - {race})


class DecidedRace(NamedTuple):
    """The segments of a race that has a winner."""

    race: int
    winner: int
    losers: list[int]


def decided_races(program: Program, scope: Scope) -> list[DecidedRace]:
    """Return the races of a scope that a completed segment has reached, as `reopen` would decide them."""
    chosen, winners = frozenset(scope.chosen or ()), dict[int, int]()
    for source, body in enumerate(program.scope_of if program.races else ()):
        if body == scope.body and scope.phases[program.local[source]] & PHASE_MASK == SegmentPhase.DONE:
            for edge in program.edges_out[source]:
                is_live = (edge.live_by_default and ~source not in chosen) or edge.number in chosen
                if edge.flow and is_live and edge.target in program.races:
                    winners.setdefault(edge.target, source)
    found = [DecidedRace(race, winner, losers_of(program, race, winner)) for race, winner in winners.items()]
    # A race that has itself lost another one may have been cancelled before anything arrived.
    return [
        each
        for each in found
        if scope.phases[program.local[each.race]] & PHASE_MASK != SegmentPhase.SKIPPED
        or all(scope.phases[program.local[at]] & PHASE_MASK >= SegmentPhase.DONE for at in each.losers)
    ]
