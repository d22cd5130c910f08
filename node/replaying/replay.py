"""The replay of one execution and its children. It blocks, sends nothing, and waits for nothing."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property
from types import MappingProxyType
from typing import Final

from node.bundles.reading import ReadingOfBundle
from node.coordinator.replay.jobs import Reading
from node.coordinator.replay.source import Source
from node.coordinator.replay.timeline import Timeline, Turn
from node.errors import Forbidden, NotFound, ThaiyyalError
from node.replaying.change import Change
from node.replaying.course import Course, Ended
from node.replaying.editions import NotReplayed, Pairing, edition_of
from node.replaying.findings import Position
from node.replaying.opening import Opener
from node.replaying.own_recording import source_of
from node.replaying.past import Past
from node.replaying.scene import Scene, Trying
from node.replaying.starting import start_of
from node.replaying.tasks import size_of
from node.replaying.verdicts import Outcome, Verdict
from workflow.steps.base import StepType
from workflow.trials.given import GIVEN

depth_max: Final = 32
"""Of children below children."""
_NO_TYPES: Final[Mapping[str, StepType]] = MappingProxyType({})


class _NotRecorded(NotReplayed):
    pass


class Replayed:
    """What has come of a replay."""

    def __init__(self, verdict: Verdict, courses: Mapping[str, Course]) -> None:
        self.verdict = verdict
        self._courses = courses

    def sources(self) -> dict[str, Source]:
        """The replay's own recordings, under the ids of the executions; none of one that has not begun."""
        return dict(self._sources)

    @cached_property
    def _sources(self) -> dict[str, Source]:
        return {id: source_of(course) for id, course in self._courses.items() if hasattr(course, "x")}


def replay(
    reading: Reading,
    id: str,
    change: Change,
    *,
    step_types: Mapping[str, StepType] = _NO_TYPES,
    stand_ins: bool = False,
) -> Replayed:
    """`step_types`: today's functions; only the pure ones are called. `stand_ins`: not all values are the real ones.

    Raises what `reading.timeline(id)` does."""
    timeline = reading.timeline(id)
    replaying = _Replaying(Trying(reading, change, step_types, stand_ins, Opener(reading)))
    findings, record = replaying.trying.findings, timeline.record
    outcome: Outcome
    try:
        replaying.run(timeline, change.workflow, ())
        outcome, why = findings.outcome(), "; ".join(findings.remarks)
    except NotReplayed as error:
        outcome, why = "not_recorded" if isinstance(error, _NotRecorded) else "not_replayed", str(error)
    except ThaiyyalError as error:
        outcome, why = "not_replayed", error.message
    differences = findings.differences()
    verdict = Verdict(
        execution=id,
        workflow_id=record.workflow_id,
        version=record.workflow_version,
        outcome=outcome,
        differences=differences,
        differences_more=len(findings) - len(differences),
        why=why,
        renamed=findings.renamed,
        not_run=tuple(findings.not_run),
        answered=tuple(findings.answered),
        is_partial=not record.status,
    )
    return Replayed(verdict, replaying.courses)


class _Replaying:
    def __init__(self, trying: Trying) -> None:
        self.trying = trying
        self.courses: dict[str, Course] = {}
        self._depth = 0

    def run(self, timeline: Timeline, payload: bytes | None, around: Position) -> Ended:
        trying, definition = self.trying, timeline.definition
        _check(timeline)
        old = trying.reading.plan(definition.payload)
        if GIVEN in old.definition.step_types:
            raise NotReplayed("it is a trial: its steps were given their results")
        language = trying.reading.bundle.language if isinstance(trying.reading, ReadingOfBundle) else None
        edition = edition_of(payload or definition.payload, old, definition.plan, language, trying.step_types)
        pairing = edition.pairing(old, definition.program)
        pairings = {id(definition): pairing}

        def pairing_of(turn: Turn) -> Pairing:
            then = turn.base.definition
            if id(then) not in pairings:
                pairings[id(then)] = edition.pairing(trying.reading.plan(then.payload), then.program)
            return pairings[id(then)]

        start = start_of(timeline, pairing, trying.opener)
        past = Past(timeline, start or 0, pairing_of, trying.opener)
        trying.tasks_allowed += 2 * len(timeline.turns)
        trying.bytes_allowed += 2 * size_of(list(past.reports.values()))
        if not around:
            trying.findings.renamed |= pairing.renamed
        course = Course(Scene(trying, edition, pairing, past, around), start, self._child)
        self.courses[timeline.record.id] = course
        return course.run()

    def _child(self, id: str, around: Position) -> Ended | None:
        """None: its step is answered from the parent's recording."""
        if id in self.courses or self._depth >= depth_max:
            raise NotReplayed(f"its children are their own, or more than {depth_max} deep (limit depth_max)")
        findings, changed, payload = self.trying.findings, self.trying.change.children, None
        self._depth += 1
        try:
            timeline = self.trying.reading.timeline(id)
            payload = changed.get(timeline.record.workflow_id)
            return self.run(timeline, payload, around)
        except (NotFound, Forbidden, _NotRecorded) as error:
            why = str(error) if isinstance(error, _NotRecorded) else "it cannot be read"
            if payload is not None or (changed and not isinstance(error, _NotRecorded)):
                raise _NotRecorded(f"its child {id}: {why}") from None
            findings.not_run["sub_workflow"] = None
            if len(findings.remarks) < 3:
                findings.remarks[f"its child {id} is not replayed: {why}"] = None
            return None
        finally:
            self._depth -= 1


def _check(timeline: Timeline) -> None:
    if timeline.exact_until is not None:
        raise _NotRecorded(f"from event {timeline.exact_until} on its recording does not make its history")
    if not timeline.turns:
        raise _NotRecorded("it has no recording")
    if timeline.last < len(timeline.events):
        raise _NotRecorded("over recordings.execution_bytes_max, or cut otherwise: its recording ends early")
    if not timeline.definition.payload:
        raise _NotRecorded("its definition is not kept any more")
