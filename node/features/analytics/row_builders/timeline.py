"""Reconstructs an execution's attempts, waits and critical path from its journal.

`apply` schedules a step as soon as its last dependency ends, and journals the two events in that order. The entry
before a step is therefore the one that it waited for. Following these links back from the end gives the critical path,
without comparing clocks or counting parallel steps twice.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import Struct

from node.coordinator.run.lifecycle.loop_summaries import PROGRESS
from node.coordinator.state.executions.execution import Stage
from node.coordinator.state.executions.journal import EntryKind, JournalEntry, Steps, operation_of
from node.language.messages import ControlPlan

LIMIT_WAITS: Final = frozenset({"slot", "rate", "breaker", "gate"})
CLEANUP_WAIT: Final = "cleanup"
RETRY_WAITS: Final = frozenset({"backoff", "dead_letter", "retry"})
"""The waits that count as retry time. A wait that is in neither set is for an external event."""

_STATUS: Final = {
    EntryKind.DONE: "completed",
    EntryKind.ATTEMPT_FAILED: "retried",
    EntryKind.FAILED: "failed",
    EntryKind.DEAD: "dead_letter",
    EntryKind.STOPPED: "stopped",
}
_WAIT_BY_STATUS: Final = {"retried": "backoff", "dead_letter": "dead_letter"}
_WAIT_BY_STAGE: Final[dict[int, str]] = {
    Stage.SLOT: "slot",
    Stage.RATE: "rate",
    Stage.BREAKER: "breaker",
    Stage.HELD: "pause",
}
_SCHEDULED: Final = int(EntryKind.SCHEDULED)
_REACTION_S_MAX: Final = 1.0
"""A function's call that stops within this time after another one has ended was cancelled because of that."""

SpanKey = tuple[int | str, tuple[int, ...]]


class PlanLookup:
    """Per-segment lookup tables for a plan, built once for all its executions."""

    def __init__(self, plan: ControlPlan) -> None:
        segments = plan.segments
        loops = {each.body: each.index for each in segments if each.body is not None}
        self.steps = [tuple((step, plan.step_ids[step]) for step in each.steps) for each in segments]
        self.queues = [(each.policy and each.policy.queue) or "default" for each in segments]
        self.enclosing_loop = {each.index: loops[each.scope] for each in segments if each.scope in loops}
        self.function = next((each.index for each in segments if each.steps[0] == plan.code_step), -1)
        """The segment of the `code` step, or -1. It counts as a loop whose items are its calls."""
        self.calls = {segment for segment, loop in self.enclosing_loop.items() if loop == self.function}
        self.types = dict(zip(plan.step_ids, plan.step_types, strict=True))
        """The step types by step ID."""
        self.phases = dict(_phases(plan))
        """The phase of each handler step, and the index in its path that is not a loop item."""


def _phases(plan: ControlPlan) -> Iterator[tuple[str, tuple[str, int]]]:
    bodies, depths = {0: ("", 0)}, dict[int, int]()  # For a body outside handlers, the number is its depth.
    for segment in plan.segments:  # A body comes after its loop, or after the step that it compensates.
        if segment.scope not in bodies:
            undoes = plan.bodies[segment.scope - 1].undoes
            bodies[segment.scope] = ("finally", 0) if undoes is None else ("compensation", depths[undoes])
        phase, depth = bodies[segment.scope]
        if segment.body is not None:
            bodies[segment.body] = phase, depth if phase else depth + 1
        depths |= dict.fromkeys(segment.steps, depth)
        yield from ((plan.step_ids[step], (phase, depth)) for step in segment.steps if phase)


class WaitInterval(Struct, gc=False):
    """One period of waiting. `until` is 0 while the end is unknown."""

    what: str
    since: float
    until: float = 0.0
    name: str | None = None


class AttemptSpan(Struct):
    """One attempt of a group of steps that are sent to a worker together."""

    ready: JournalEntry  # The first journal entry that mentions the attempt.
    ready_at: float
    steps: Steps
    place: int  # The index in the journal.
    before: AttemptSpan | None  # The span that this one waited for.
    # None if it was still open when the execution ended, or its result was supplied.
    end: JournalEntry | None = None
    end_place: int = 0
    ended_at: float = 0.0
    status: str = "stopped"
    waits: list[WaitInterval] | None = None
    items: int | None = None  # The item count, for a loop.
    spawned_at: float = 0.0
    last_item: AttemptSpan | None = None
    is_summed: bool = False  # Some or all of the loop's items have no journal entries.
    is_stray: bool = False  # An item of a summarized loop, whose ready time is unknown.
    is_critical: bool = False
    calls_s: float | None = None  # For a `code` step, the time of its calls on the critical path.

    def add_wait(self, wait: WaitInterval) -> None:
        if self.waits is None:
            self.waits = [wait]
        else:
            self.waits.append(wait)


class JournalTimeline:
    """The timeline of one journal.

    `spans` are in the order in which they became ready. `waits` are the periods in which the whole execution waited.
    """

    __slots__ = (
        "_failed",
        "_has_cleanup",
        "_idle_since",
        "_last",
        "_layout",
        "_loops",
        "_open",
        "retries",
        "spans",
        "waits",
    )

    def __init__(self, layout: PlanLookup, *, has_cleanup: bool = False) -> None:
        self._layout = layout
        self._has_cleanup = has_cleanup
        self._open: dict[SpanKey, AttemptSpan] = {}
        self._failed: dict[SpanKey, AttemptSpan] = {}  # Failed attempts whose follow-up is not known yet.
        self._loops: dict[SpanKey, AttemptSpan] = {}  # Loops that have spawned their items.
        self._last: AttemptSpan | None = None
        self._idle_since = 0.0  # Nothing has been scheduled since this time.
        self.spans: list[AttemptSpan] = []
        self.waits: list[WaitInterval] = []
        self.retries = -1

    def read(self, entries: Sequence[JournalEntry], accepted_at: float) -> None:
        """Build the timeline from journal entries.

        Entries that a fork inherited are skipped. They are older than the fork, or have the same timestamp and end an
        attempt before anything was scheduled.
        """
        self._idle_since = accepted_at
        for position, entry in enumerate(entries):
            if entry.at < accepted_at or (
                not self.spans and entry.at == accepted_at and entry.kind in _STATUS
            ):
                continue
            if entry.kind == _SCHEDULED:
                self._schedule(entry, position)
            elif entry.kind in _STATUS:
                self._end(entry, position)
            elif entry.kind != EntryKind.ACCEPTED:
                self._handle_other_entry(entry, position)
        self._mark_critical()
        if self._layout.calls:
            self._measure_calls()

    def _key(self, entry: JournalEntry) -> SpanKey:
        return (entry.segment if entry.segment >= 0 or not entry.steps else entry.steps[-1][1]), entry.path

    def _span(
        self, entry: JournalEntry, position: int, ready_at: float, before: AttemptSpan | None
    ) -> AttemptSpan:
        steps = (
            entry.steps if entry.steps is not None or entry.segment < 0 else self._layout.steps[entry.segment]
        )
        span = AttemptSpan(entry, ready_at, steps or (), position, before)
        self.spans.append(span)
        return span

    def _schedule(self, entry: JournalEntry, position: int) -> None:
        if entry.segment in self._layout.calls:
            self._count_call(entry)
        key, before = self._key(entry), self._last
        if self._idle_since:
            self._add_execution_wait(entry.at)
        elif self._has_cleanup:
            self._add_cleanup_wait(entry.at)
        if self._failed and key in self._failed:
            before = self._end_retry_wait(key, entry.at)
        if key in self._open:  # A migration or its loop abandoned it without a journal entry.
            self._close(key, entry.at, position)
        self._open[key] = self._span(entry, position, entry.at, before)

    def _count_call(self, entry: JournalEntry) -> None:
        key = self._layout.function, ()
        function = self._open.get(key)
        if function is None or self._key(entry) in self._failed:
            return
        if function.items is None:
            self._last = self._loops[key] = function
        function.items = (function.items or 0) + 1

    def _measure_calls(self) -> None:
        layout = self._layout
        calls = [each for each in self.spans if each.is_critical and each.ready.segment in layout.calls]
        for span in [each for each in self.spans if each.ready.segment == layout.function]:
            span.calls_s = sum(
                max(min(_resumed_at(each), span.ended_at) - max(each.ready_at, span.ready_at), 0.0)
                for each in calls
            )

    def _add_execution_wait(self, at: float) -> None:
        if at > self._idle_since:
            self.waits.append(WaitInterval("retry" if self.retries >= 0 else "gate", self._idle_since, at))
        self._idle_since = 0.0

    def _add_cleanup_wait(self, at: float) -> None:
        """Record the time in which no step was open, because the cleanup waited for a child or a person."""
        if self._last is not None and not self._open and not self._failed and _resumed_at(self._last) < at:
            self.waits.append(WaitInterval(CLEANUP_WAIT, _resumed_at(self._last), at))

    def _end_retry_wait(self, key: SpanKey, at: float) -> AttemptSpan:
        span = self._failed.pop(key)
        if at > span.ended_at:
            span.add_wait(WaitInterval(_WAIT_BY_STATUS[span.status], span.ended_at, at))
        return span

    def _end(self, entry: JournalEntry, position: int) -> None:
        key = self._key(entry)
        span = self._open.pop(key, None)
        if span is None:
            if key in self._failed and not self._failed[key].is_stray and entry.usage is None:
                self._set_last(self._end_retry_wait(key, entry.at), entry)  # No further attempt started.
                return
            due = self._failed[key].end if key in self._failed else None
            ready_at = min(due.number, entry.at) if due and due.kind == EntryKind.ATTEMPT_FAILED else 0.0
            if due is not None:
                self._end_retry_wait(key, ready_at or entry.at)
            span = self._span(entry, position, ready_at or entry.at, None)
            span.is_stray = True
        elif entry.steps is not None:
            span.steps = entry.steps
        span.end, span.end_place, span.ended_at = entry, position, entry.at
        span.status = _STATUS[entry.kind]  # type: ignore[index]
        if entry.waits:
            _add_recorded_waits(span, entry)
        if not span.is_stray:
            self._set_last(span, entry)
        if entry.kind == EntryKind.ATTEMPT_FAILED and not entry.number and not span.is_stray:
            # A lost attempt is ready again immediately.
            self._open[key] = self._span(entry, position, entry.at, span)
        elif span.status in _WAIT_BY_STATUS:
            self._failed[key] = span

    def _set_last(self, span: AttemptSpan, entry: JournalEntry) -> None:
        last = self._last
        if (
            last is not None
            and last.status in ("failed", "dead_letter")
            and entry.kind == EntryKind.STOPPED
            and _resumed_at(last) == entry.at
        ):
            return  # This span was stopped because the last one failed.
        if (
            last is not None
            and entry.kind == EntryKind.STOPPED
            and entry.segment in self._layout.calls
            and entry.at - _resumed_at(last) < _REACTION_S_MAX
        ):
            return  # The function did not wait for this call, which may be the timer of a timeout.
        self._last = span
        while loop := self._enclosing_loop(span):
            loop.last_item = span
            if not loop.ended_at:
                break
            self._last = span = loop  # The loop was stopped before its items.

    def _enclosing_loop(self, span: AttemptSpan) -> AttemptSpan | None:
        segment, path = span.ready.segment, span.ready.path
        return self._loops.get((self._layout.enclosing_loop.get(segment, -1), path[:-1])) if path else None

    def _handle_other_entry(self, entry: JournalEntry, position: int) -> None:
        kind, key = entry.kind, self._key(entry)
        span = self._open.get(key)
        if kind == EntryKind.FINISHED:
            self._finish(entry, position)
        elif kind == EntryKind.OPERATION:
            self._operation(entry, position)
        elif kind == EntryKind.RESOLVED and key in self._failed:
            self._set_last(self._end_retry_wait(key, entry.at), entry)
        elif span is None:
            return
        elif kind == EntryKind.WAITING:
            _end_wait(span, entry.at)
            what, _, name = (entry.text or "").partition(" ")
            is_named = what in ("signal", "child", "breakpoint")
            span.add_wait(
                WaitInterval(
                    what if is_named or what == "rate" else "timer", entry.at, 0.0, name if is_named else None
                )
            )
        elif kind == EntryKind.FIRED:
            _end_wait(span, entry.at)
        elif kind == EntryKind.LOOP:
            span.items = (span.items or 0) + int(entry.number)
            self._loops[key] = span
            span.spawned_at = span.spawned_at or entry.at
            self._last = span if span.last_item is None else span.last_item

    def _operation(self, entry: JournalEntry, position: int) -> None:
        about = operation_of(entry)
        event = about.get("event")
        if event not in (PROGRESS, "step_skipped"):
            return

        def matches(key: SpanKey, span: AttemptSpan) -> bool:
            return key[1] == entry.path and any(id == about.get("step") for _, id in span.steps)

        for key, span in list(self._open.items()):
            if matches(key, span) and event == PROGRESS:
                span.is_summed = True
            elif matches(key, span):
                self._set_last(self._close(key, entry.at, position), span.ready)
        for key, span in list(self._failed.items()):
            if matches(key, span) and event != PROGRESS:
                self._set_last(self._end_retry_wait(key, entry.at), span.ready)

    def _close(self, key: SpanKey, at: float, position: int) -> AttemptSpan:
        span = self._open.pop(key)
        span.ended_at, span.end_place = at, position
        return span

    def _finish(self, entry: JournalEntry, position: int) -> None:
        if self._idle_since:
            self._add_execution_wait(entry.at)
        elif self._has_cleanup:
            self._add_cleanup_wait(entry.at)
        is_cut_off = self._last is None or _resumed_at(self._last) < entry.at
        left = [self._end_retry_wait(key, entry.at) for key in list(self._failed)] if self._failed else []
        if self._open:
            left += [self._close(key, entry.at, position) for key in list(self._open)]
        if is_cut_off:
            for span in [span for span in left if not span.is_stray]:
                self._set_last(span, entry)
        self._idle_since = entry.at
        self.retries += 1

    def _mark_critical(self) -> None:
        span = self._last
        while span is not None:
            if not span.is_critical and span.last_item is not None:
                span.is_critical, span = True, span.last_item  # The loop's first item leads back to the loop.
            else:
                span.is_critical, span = True, span.before


def _resumed_at(span: AttemptSpan) -> float:
    return max([span.ended_at, *(wait.until for wait in span.waits)]) if span.waits else span.ended_at


def _end_wait(span: AttemptSpan, at: float) -> None:
    if span.waits and not span.waits[-1].until:
        span.waits[-1].until = at


def _add_recorded_waits(span: AttemptSpan, entry: JournalEntry) -> None:
    named_waits = {wait.since: wait for wait in span.waits or () if wait.name is not None}
    for stage, since, until in entry.waits or ():
        if stage in _WAIT_BY_STAGE:
            span.add_wait(WaitInterval(_WAIT_BY_STAGE[stage], since, until))
        elif since in named_waits:
            named_waits[since].until = until
