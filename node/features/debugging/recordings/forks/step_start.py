"""Finds where a fork from a step starts: the latest progress of its source, without that step.

The steps downstream need no attention here, because `ResultReuse` reaches a step only through reused results.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

from node.coordinator.run.approvals.decisions import signal_steps_in
from node.coordinator.run.sagas.inheritance import compensated_steps
from node.errors import Conflict
from node.features.debugging.recordings.forks.graph import DefinitionGraph, StepInRound, format_step_in_round
from node.features.debugging.recordings.forks.source_progress import GraphLookup, SourceProgress, is_within
from node.features.debugging.recordings.timeline import Timeline

_START_EVENTS: Final = frozenset(
    {"step_started", "step_waiting", "step_failed", "step_skipped", "attempt_failed", "step_dead_lettered"}
)


def event_before_step(timeline: Timeline, place: StepInRound) -> int:
    """Return the event before the step started. If it never started, return the event that scheduled it.

    For a top-level step that the source has not reached, return the last event.
    """
    ready, program = 0, timeline.definition.program
    for event in timeline.events:
        if event.path == place[1] and event.step == place[0] and event.type in _START_EVENTS:
            return event.seq - 1
        if event.path == place[1] and event.type == "step_scheduled" and place[0] in event.detail["steps"]:
            ready = ready or event.seq
    if ready:
        return ready
    ids = program.plan.step_ids
    if place[0] in ids and not place[1] and not program.scope_of[program.segment_of(ids.index(place[0]))]:
        return len(timeline.events)
    raise Conflict(
        f"the history does not show that {format_step_in_round(place)} started: specify the event with `at`"
    )


def progress_without_step(
    timeline: Timeline, place: StepInRound, at: int, flow_of: GraphLookup
) -> SourceProgress:
    """Return the progress that a fork from `place` continues. `at` is the event before that step started.

    Results from after that event count too, unless they were compensated or would decide a race against the step.
    """
    before = SourceProgress.at_event(timeline, at, flow_of)
    if before.flow.program.language_version == 1:  # Each step depends on the previous one.
        return before
    past = SourceProgress.at_event(timeline, timeline.last, flow_of)
    past.add_supplied_results(timeline.record)
    flow = past.flow
    if place[0] not in flow.numbers or len(flow.enclosing_loops(place[0])) != len(place[1]):
        return before  # A migration has removed or moved the step.
    was_compensated = compensated_steps(timeline.record, timeline.definition.program)
    rivals = set(_rivals(flow, place))
    later = {each for each in past.settled if each not in before.settled and each[0] in flow.numbers}
    again = {each for each in later if was_compensated(*each) or not rivals.isdisjoint(_around(flow, each))}
    _drop_iterations(past, place)
    _forget(past, before, {place, *again})
    downstream = {
        (flow.ids[step], path)
        for id, path in _around(flow, place)
        for step in flow.program.downstream_steps(flow.numbers[id])
    }
    reused = [each for each in later & past.settled.keys() if downstream.isdisjoint(_around(flow, each))]
    past.signals = _unread_signals(timeline, before, {id for id, _ in reused})
    return past


def _around(flow: DefinitionGraph, place: StepInRound) -> list[StepInRound]:
    """Return the loops that enclose a step, outermost first, and then the step."""
    return [(id, place[1][:depth]) for depth, id in enumerate([*flow.enclosing_loops(place[0]), place[0]])]


def _rivals(flow: DefinitionGraph, place: StepInRound) -> Iterator[StepInRound]:
    """Yield the steps that lead to the same race as the step, or as a loop around it."""
    program = flow.program
    for id, path in _around(flow, place) if program.races else ():
        races = program.downstream_steps(flow.numbers[id]).intersection(
            [program.segments[race].steps[0] for race in program.races]
        )
        for segment in flow.scopes[flow.segment_of[id].scope] if races else ():
            if segment is not flow.segment_of[id] and races & program.downstream_steps(segment.steps[-1]):
                yield from [(flow.ids[step], path) for step in segment.steps]


def _drop_iterations(past: SourceProgress, place: StepInRound) -> None:
    """If the step is a loop, remove its items and everything that ran in it."""
    flow, segment = past.flow, past.flow.segment_of[place[0]]
    if (body := flow.loop_in(segment)) is None or flow.ids[segment.steps[0]] != place[0]:
        return
    inside = {place[0], *flow.program.steps_in(body)}
    for table in (past.settled, past.partial_results, past.spawned, past.ended, past.in_progress):
        for each in [each for each in table if each[0] in inside and is_within(each[1], place[1])]:
            del table[each]


def _forget(past: SourceProgress, before: SourceProgress, places: Collection[StepInRound]) -> None:
    """Make these steps run again, with the pure steps of their tasks. The loops around them become unfinished."""
    flow = past.flow
    for place in places:
        (id, path), segment = place, flow.segment_of[place[0]]
        ids = [flow.ids[step] for step in segment.steps]
        for each in ids[: ids.index(id)]:
            known = past.settled.pop((each, path), None) if flow.effect_of(each) == "pure" else None
            if known is not None and known.value is not None:
                past.partial_results[each, path] = known.value
        for each in ids[ids.index(id) :]:
            past.settled.pop((each, path), None)
            past.partial_results.pop((each, path), None)
        if (main := flow.main_step(segment)) in ids[ids.index(id) :]:
            past.in_progress.pop((main, path), None)
            if (main, path) in before.in_progress:
                past.in_progress[main, path] = before.in_progress[main, path]
        for loop in _around(flow, place)[:-1]:
            past.reopen_round(loop, path[len(loop[1])])


def _unread_signals(
    timeline: Timeline, before: SourceProgress, finished_later: Collection[str]
) -> dict[str, list[bytes]]:
    """Return the signals that were unread before the step, except those that a reused step may have read since."""
    if not before.signals:
        return {}
    awaited = signal_steps_in(timeline.definition.program, timeline.definition.payload) or ()
    readers = [each for each in awaited if each.step in finished_later]
    return {
        name: values
        for name, values in before.signals.items()
        if not any(each.may_wait_for(name) for each in readers)
    }
