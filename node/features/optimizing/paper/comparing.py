"""A change is held against what was recorded: first that is replayed as it was, then with the change."""

from __future__ import annotations

import contextlib
import gc
import math
import statistics
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Final, NamedTuple

from msgspec.structs import replace

from node.errors import RequestInvalid
from node.features.optimizing.outline import Outline
from node.features.optimizing.paper import doubts
from node.features.optimizing.paper.arrivals import at_rate
from node.features.optimizing.paper.attempts import Attempts
from node.features.optimizing.paper.beside import Asked, Beside, read_beside
from node.features.optimizing.paper.cluster import Callee, TooMuch
from node.features.optimizing.paper.course import Course
from node.features.optimizing.paper.doubts import named, seconds
from node.features.optimizing.paper.flow import Flow
from node.features.optimizing.paper.load import Call, History, Service, services_of
from node.features.optimizing.paper.others import Others
from node.features.optimizing.paper.outcome import (
    EXECUTIONS_MIN,
    OFF_MAX,
    Change,
    Node,
    Outcome,
    Prediction,
    Verdict,
    attempts_beside_max,
    paper_workers_max,
    replayed_attempts_max,
    replayed_executions_max,
)
from node.features.optimizing.paper.ranges import Ended, figures_of, predicted
from node.features.optimizing.paper.recording import Recording
from node.features.optimizing.paper.stations import Stations
from node.features.optimizing.suggestion import DAYS
from node.inquiry import Tables
from workflow.definition import LoadError
from workflow.messages import ControlPlan

_TASKS_FOR_AN_ATTEMPT: Final = 3
"""A loop's item counts too, and a step that waits goes to a worker twice; a change may bring further attempts."""


class _NoAnswer(Exception):
    def __init__(self, verdict: Verdict, why: str) -> None:
        self.verdict, self.why = verdict, why


class _Replayed(NamedTuple):
    ended: list[Ended]
    calls: dict[str, list[Call]]
    attempts: Attempts


class Paper:
    """The runs of one version that ended in a period, read once for any number of changes. `payload`: its definition,
    or the outline of that; `control`: see Outline. `nodes`: the members of the cluster; without them a node has as many
    slots as it was seen to use. `beside`: the other work, where `tables` do not have all of it."""

    def __init__(
        self,
        tables: Tables,
        workflow: str,
        version: int,
        payload: bytes | Outline,
        since: float,
        until: float,
        *,
        control: ControlPlan | None = None,
        nodes: Sequence[Node] = (),
        beside: Beside | None = None,
        executions_max: int = replayed_executions_max,
        attempts_max: int = replayed_attempts_max,
    ) -> None:
        with _loading():
            self._recorded = Course(payload if isinstance(payload, Outline) else Outline(payload, control))
        asked = Asked(workflow, version, since, until, executions_max, attempts_max)
        with _without_collections():
            self._beside = beside or read_beside(tables, asked)
            self._recording = Recording(tables, asked, self._beside.first, self._recorded)
        self._nodes = nodes
        self._history = History(tables, workflow, since - DAYS * 86_400.0)
        self._follows_curves = True
        self._real = [
            Ended(each.accepted, each.duration_s, each.has_failed, each.attempts, at)
            for at, each in enumerate(self._recording.records)
        ]

    def what_if(self, change: Change) -> Outcome:
        """The same for the same rows. Raises RequestInvalid."""
        change.check()
        course = self._recorded
        if change.definition is not None:
            with _loading():
                course = Course(course.outline.other(change.definition))
        real = self._real
        outcome = Outcome("too_few", "", len(real), max(self._beside.count, len(real)))
        try:
            with _without_collections():
                self._check_count(change)
                outcome = replace(
                    outcome,
                    since=real[0].accepted,
                    until=real[-1].accepted,
                    workers=len(self._stations.last),
                    slots=sum(station.slots[-1][1] for station in self._stations.last),
                    recorded=figures_of(real),
                    never_ran=tuple(doubts.never_ran(self._recording, course, change.takes_s)),
                )
                base = self._as_it_was
                outcome = replace(outcome, replayed=figures_of(base.ended), off=self._off(base))
                self._check_likeness(outcome)
                return self._answer(outcome, change, course)
        except _NoAnswer as none:
            return replace(outcome, verdict=none.verdict, text=f"No answer: {none.why}.")

    @cached_property
    def _stations(self) -> Stations:
        stations = Stations(self._recording, self._recorded, self._beside, self._nodes)
        if stations.are_too_many:
            raise _NoAnswer(
                "unknown", f"there were more than {paper_workers_max} workers (limit: paper_workers_max)"
            )
        return stations

    @cached_property
    def _services(self) -> dict[str, Service]:
        return services_of(self._recording, self._recorded)

    @cached_property
    def _as_it_was(self) -> _Replayed:
        """Calls pile up when a service is slow for reasons of its own, too: then times do not follow their number."""
        base = self._replay(Change(), self._recorded)
        if abs(self._off(base)) > OFF_MAX and any(each.curve for each in self._services.values()):
            self._follows_curves = False
            return self._replay(Change(), self._recorded)
        return base

    def _off(self, base: _Replayed) -> float:
        real_s = figures_of(self._real).p95_s
        return figures_of(base.ended).p95_s / real_s - 1 if real_s else 0.0

    def _check_count(self, change: Change) -> None:
        count, of = len(self._real), self._beside.count
        if count * min(change.rate, 1.0) >= EXECUTIONS_MIN:
            return
        needed = math.ceil(EXECUTIONS_MIN / min(change.rate, 1.0))
        if of < needed:
            why = f"{count} executions of this version can be replayed, and it takes {needed}; ask about a longer time"
        else:
            why = (
                f"{count} of the {of:,} executions of this version can be replayed, and it takes {needed}: the others "
                "were cancelled, retried or forked, or have too many attempts, or too much other work beside them "
                "(limits: replayed_attempts_max, attempts_beside_max)"
            )
        raise _NoAnswer("too_few", why)

    def _check_likeness(self, outcome: Outcome) -> None:
        assert outcome.recorded is not None, "there are executions"
        assert outcome.replayed is not None, "they were replayed"
        if abs(outcome.off) > OFF_MAX:
            raise _NoAnswer(
                "unlike",
                f"the replay of what really happened gives a p95 of {seconds(outcome.replayed.p95_s)}, and "
                f"{seconds(outcome.recorded.p95_s)} were recorded: {abs(outcome.off) * 100:.0f} % off, where "
                f"{OFF_MAX * 100:.0f} % are allowed. Something that the tables do not show has decided, such as a busy "
                "leader, a paused queue, a quota, or work that has not ended yet; try another period",
            )

    def _answer(self, outcome: Outcome, change: Change, course: Course) -> Outcome:
        if course is not self._recorded and (
            why := doubts.why_not_recorded(self._recording, self._recorded, course)
        ):
            raise _NoAnswer("unknown", why)
        base = self._as_it_was
        new = base if change == Change() else self._replay(change, course)
        reached = new.attempts.without_times - base.attempts.without_times
        if lacking := [step for step in reached if doubts.takes_time(course, step)]:
            raise _NoAnswer("unknown", f"there are no times of {named(lacking)}, which never ran, and would")
        for step, service in self._services.items() if new is not base else ():
            if new.calls.get(step) and (
                why := doubts.why_beyond(
                    service, new.calls[step], self._history, self._recorded, course, change.beyond
                )
            ):
                raise _NoAnswer("beyond_load", why)
        prediction = predicted(self._real, base.ended, new.ended)
        assumes = tuple(self._assumes(change, course, new))
        text = _text(outcome, prediction, new.ended, base.ended, self._beside.is_cut)
        return replace(outcome, verdict="answered", text=text, prediction=prediction, assumes=assumes)

    def _replay(self, change: Change, course: Course) -> _Replayed:
        recording, stations = self._recording, self._stations
        arrivals = at_rate([each.accepted for each in self._real], change.rate)
        attempts = Attempts(recording, self._recorded, course, change.takes_s)
        callees = {
            step: Callee(service.curve if self._follows_curves else None)
            for step, service in self._services.items()
        }
        tasks_max = _TASKS_FOR_AN_ATTEMPT * replayed_attempts_max + attempts_beside_max
        others = Others(self._beside, stations, stations.changed(change), tasks_max)
        flow = Flow(recording, self._recorded, course, others, attempts, callees, stations)
        try:
            runs = flow.replay([(at, recording.records[which]) for at, which in arrivals])
        except TooMuch as what:
            raise _NoAnswer("unknown", f"that is more than {what}; ask about a shorter time") from None
        if any(math.isinf(run.ended) for run in runs):
            ours = [task.ready for task in others.cluster.untaken if task.ready.execution.number >= 0]
            steps = named({each.program.last_steps[each.attempt.segment] for each in ours})
            why = f"none of these workers has the queue, the labels or the resources that {steps} asks for"
            raise _NoAnswer("unknown", why if steps else "some executions would wait for ever")
        ended = [
            Ended(run.accepted, run.ended - run.accepted, run.has_failed, run.attempts, which)
            for run, (_, which) in zip(runs, arrivals, strict=True)
        ]
        return _Replayed(ended, {step: callee.calls for step, callee in callees.items()}, attempts)

    def _assumes(self, change: Change, course: Course, new: _Replayed) -> Iterator[str]:
        if change.slots is not None or change.workers is not None or change.rate > 1:
            yield "each slot is as quick as the recorded ones, and the leader keeps up"
        if change.slots is None and not all(station.is_known for station in self._stations.last):
            yield "a node has no more slots than it was seen to use"
        if self._beside.others:
            yield "other work comes as it came, and takes as long"
        if course is not self._recorded:
            yield from doubts.of_definition(self._recording, self._recorded, course)
        yield from doubts.of_services(self._services, new.calls)
        if slower := [step for step, each in self._services.items() if each.curve and self._follows_curves]:
            yield f"{named(slower)}: slower with more calls at once, as was recorded"
        if self._recording.summed:
            yield f"{named(self._recording.summed)}: all items take the same time, as the history has summed them up"
        if keyed := [
            step for step, leg in course.leg_of.items() if leg.limits.unknown and step == leg.steps[-1]
        ]:
            yield f"{named(keyed)}: waits for its limit as long as it did, since keys are not recorded"
        if course.gate.unknown:
            yield "executions wait for their limit as long as they did, since keys are not recorded"
        for steps, text in (
            (new.attempts.without_times, "no time, having never run"),
            (new.attempts.never_again, "further attempts fail as the last did, since none was recorded"),
            (new.attempts.hung, "what its timeout has ended would have gone on hanging"),
        ):
            if steps:
                yield f"{named(steps)}: {text}"


def _text(
    outcome: Outcome, prediction: Prediction, ended: list[Ended], before: list[Ended], is_cut: bool
) -> str:
    assert outcome.recorded is not None, "there are executions"
    assert outcome.replayed is not None, "they were replayed"
    p95, failed = prediction.p95_s, (outcome.replayed.failed, prediction.figures.failed)
    which = f"{outcome.executions:,} executions"
    if outcome.executions < outcome.executions_all:
        which = f"{'the last ' * is_cut}{outcome.executions:,} of {outcome.executions_all:,} executions"
    text = f"p95 {seconds(outcome.recorded.p95_s)} -> {seconds(p95.low)} to {seconds(p95.high)}"
    text += f", by a replay of {which}."
    if abs(failed[1] - failed[0]) >= 0.0005:
        text += f" {failed[1] * 100:.1f} % would fail, in place of {failed[0] * 100:.1f} %."
    if _falls_behind(ended) and not _falls_behind(before):
        text += " It would not keep up: the longer this load lasts, the longer executions take."
    return text


def _falls_behind(ended: list[Ended]) -> bool:
    quarters = [ended[len(ended) * at // 4 : len(ended) * (at + 1) // 4] for at in range(4)]
    means = [statistics.fmean(each.duration_s for each in some) for some in quarters]
    return means == sorted(means) and means[3] > 3 * means[0]


@contextlib.contextmanager
def _loading() -> Iterator[None]:
    try:
        yield
    except LoadError as error:
        raise RequestInvalid(error.text, code=error.code, status=422) from error


@contextlib.contextmanager
def _without_collections() -> Iterator[None]:
    """Hundreds of thousands of objects stay until the end: looking through them again and again doubles the time."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()
