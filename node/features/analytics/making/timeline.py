"""What a journal says of time: each attempt with its waits, and which of them the execution has waited for.

`apply` opens a step in the moment in which the last thing that it needs has ended, and writes both down in that order.
So what stands before a step in the journal is what it has waited for, and following that from the end gives the
critical path: no clocks are compared, and parallel steps do not count twice.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from node.coordinator.run.rounds import PROGRESS
from node.coordinator.state.journal import Entry, Kind, Steps, operation_of
from node.coordinator.state.state import Stage
from workflow.messages import ControlPlan

LIMITS: Final = frozenset({"slot", "rate", "breaker", "gate"})
AGAIN: Final = frozenset({"backoff", "dead_letter", "retry"})
"""All other waits are for something outside."""

_STATUS: Final = {
    Kind.DONE: "completed",
    Kind.ATTEMPT_FAILED: "retried",
    Kind.FAILED: "failed",
    Kind.DEAD: "dead_letter",
    Kind.STOPPED: "stopped",
}
_GOES_ON: Final = {"retried": "backoff", "dead_letter": "dead_letter"}
_OF_STAGE: Final[dict[int, str]] = {
    Stage.SLOT: "slot",
    Stage.RATE: "rate",
    Stage.BREAKER: "breaker",
    Stage.HELD: "pause",
}
_SCHEDULED: Final = int(Kind.SCHEDULED)

Key = tuple[int | str, tuple[int, ...]]


class Layout:
    """What is looked up in a plan, by segment; made once for all its executions."""

    def __init__(self, plan: ControlPlan) -> None:
        segments = plan.segments
        loops = {each.body: each.index for each in segments if each.body is not None}
        self.steps = [tuple((step, plan.step_ids[step]) for step in each.steps) for each in segments]
        self.queues = [(each.policy and each.policy.queue) or "default" for each in segments]
        self.loop_around = {each.index: loops[each.scope] for each in segments if each.scope in loops}
        self.types = dict(zip(plan.step_ids, plan.step_types, strict=True))
        """By the id of a step."""


class Wait(Struct, gc=False):
    """`until` is 0 while its end is not known."""

    what: str
    since: float
    until: float = 0.0
    name: str | None = None


class Span(Struct):
    """One attempt of the steps that go to a worker together."""

    ready: Entry  # or whatever has first told of it
    ready_at: float
    steps: Steps
    place: int  # in the journal
    before: Span | None  # what it has waited for
    end: Entry | None = None  # None: it was open when all ended, or was given a result
    end_place: int = 0
    ended_at: float = 0.0
    status: str = "stopped"
    waits: list[Wait] | None = None
    items: int | None = None  # of a loop
    spawned_at: float = 0.0
    last_item: Span | None = None
    is_summed: bool = False  # its items have left no entries, or not all of them
    is_stray: bool = False  # of such an item: when it became ready is not known
    is_critical: bool = False

    def wait(self, wait: Wait) -> None:
        """One more."""
        if self.waits is None:
            self.waits = [wait]
        else:
            self.waits.append(wait)


class Timeline:
    """Of one journal. `spans` are in the order in which they became ready; `waits` are those of the whole execution."""

    __slots__ = ("_failed", "_free_since", "_last", "_layout", "_loops", "_open", "retries", "spans", "waits")

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self._open: dict[Key, Span] = {}
        self._failed: dict[Key, Span] = {}  # and it is not known yet how they go on
        self._loops: dict[Key, Span] = {}  # that have spawned their items
        self._last: Span | None = None
        self._free_since = 0.0  # nothing has been scheduled since then
        self.spans: list[Span] = []
        self.waits: list[Wait] = []
        self.retries = -1

    def read(self, entries: Sequence[Entry], accepted_at: float) -> None:
        """What a fork has of its origin does not count: that is older than itself, or, if both are of one moment, has
        ended before anything was scheduled."""
        self._free_since = accepted_at
        for place, entry in enumerate(entries):
            if entry.at < accepted_at or (
                not self.spans and entry.at == accepted_at and entry.kind in _STATUS
            ):
                continue
            if entry.kind == _SCHEDULED:
                self._schedule(entry, place)
            elif entry.kind in _STATUS:
                self._end(entry, place)
            elif entry.kind != Kind.ACCEPTED:
                self._other(entry, place)
        self._mark_critical()

    def _key(self, entry: Entry) -> Key:
        return (entry.segment if entry.segment >= 0 or not entry.steps else entry.steps[-1][1]), entry.path

    def _span(self, entry: Entry, place: int, ready_at: float, before: Span | None) -> Span:
        steps = (
            entry.steps if entry.steps is not None or entry.segment < 0 else self._layout.steps[entry.segment]
        )
        span = Span(entry, ready_at, steps or (), place, before)
        self.spans.append(span)
        return span

    def _schedule(self, entry: Entry, place: int) -> None:
        key, before = self._key(entry), self._last
        if self._free_since:
            self._wait_as_whole(entry.at)
        if self._failed and key in self._failed:
            before = self._go_on(key, entry.at)
        if key in self._open:  # it was left without a word: by a migration, or with its loop
            self._close(key, entry.at, place)
        self._open[key] = self._span(entry, place, entry.at, before)

    def _wait_as_whole(self, at: float) -> None:
        if at > self._free_since:
            self.waits.append(Wait("retry" if self.retries >= 0 else "gate", self._free_since, at))
        self._free_since = 0.0

    def _go_on(self, key: Key, at: float) -> Span:
        span = self._failed.pop(key)
        if at > span.ended_at:
            span.wait(Wait(_GOES_ON[span.status], span.ended_at, at))
        return span

    def _end(self, entry: Entry, place: int) -> None:
        key = self._key(entry)
        span = self._open.pop(key, None)
        if span is None:
            if key in self._failed and not self._failed[key].is_stray and entry.usage is None:
                self._become_last(self._go_on(key, entry.at), entry)  # no further attempt has begun
                return
            due = self._failed[key].end if key in self._failed else None
            ready_at = min(due.number, entry.at) if due and due.kind == Kind.ATTEMPT_FAILED else 0.0
            if due is not None:
                self._go_on(key, ready_at or entry.at)
            span = self._span(entry, place, ready_at or entry.at, None)
            span.is_stray = True
        elif entry.steps is not None:
            span.steps = entry.steps
        span.end, span.end_place, span.ended_at = entry, place, entry.at
        span.status = _STATUS[entry.kind]  # type: ignore[index]
        if entry.waits:
            _take_recorded(span, entry)
        if not span.is_stray:
            self._become_last(span, entry)
        if entry.kind == Kind.ATTEMPT_FAILED and not entry.number and not span.is_stray:
            self._open[key] = self._span(entry, place, entry.at, span)  # lost, and ready again at once
        elif span.status in _GOES_ON:
            self._failed[key] = span

    def _become_last(self, span: Span, entry: Entry) -> None:
        last = self._last
        has_failed = last is not None and last.status in ("failed", "dead_letter")
        if entry.kind == Kind.STOPPED and last is not None and has_failed and _goes_on_at(last) == entry.at:
            return  # it is stopped because that has failed
        self._last = span
        while loop := self._loop_around(span):
            loop.last_item = span
            if not loop.ended_at:
                break
            self._last = span = loop  # it was stopped before its items

    def _loop_around(self, span: Span) -> Span | None:
        segment, path = span.ready.segment, span.ready.path
        return self._loops.get((self._layout.loop_around.get(segment, -1), path[:-1])) if path else None

    def _other(self, entry: Entry, place: int) -> None:
        kind, key = entry.kind, self._key(entry)
        span = self._open.get(key)
        if kind == Kind.FINISHED:
            self._finish(entry, place)
        elif kind == Kind.OPERATION:
            self._operation(entry, place)
        elif kind == Kind.RESOLVED and key in self._failed:
            self._become_last(self._go_on(key, entry.at), entry)
        elif span is None:
            return
        elif kind == Kind.WAITING:
            _end_wait(span, entry.at)
            what, _, name = (entry.text or "").partition(" ")
            is_named = what in ("signal", "child", "breakpoint")
            span.wait(
                Wait(
                    what if is_named or what == "rate" else "timer", entry.at, 0.0, name if is_named else None
                )
            )
        elif kind == Kind.FIRED:
            _end_wait(span, entry.at)
        elif kind == Kind.LOOP:
            span.items = (span.items or 0) + int(entry.number)
            self._loops[key] = span
            span.spawned_at = span.spawned_at or entry.at
            self._last = span if span.last_item is None else span.last_item

    def _operation(self, entry: Entry, place: int) -> None:
        about = operation_of(entry)
        event = about.get("event")
        if event not in (PROGRESS, "step_skipped"):
            return

        def is_meant(key: Key, span: Span) -> bool:
            return key[1] == entry.path and any(id == about.get("step") for _, id in span.steps)

        for key, span in list(self._open.items()):
            if is_meant(key, span) and event == PROGRESS:
                span.is_summed = True
            elif is_meant(key, span):
                self._become_last(self._close(key, entry.at, place), span.ready)
        for key, span in list(self._failed.items()):
            if is_meant(key, span) and event != PROGRESS:
                self._become_last(self._go_on(key, entry.at), span.ready)

    def _close(self, key: Key, at: float, place: int) -> Span:
        span = self._open.pop(key)
        span.ended_at, span.end_place = at, place
        return span

    def _finish(self, entry: Entry, place: int) -> None:
        if self._free_since:
            self._wait_as_whole(entry.at)
        is_cut_off = self._last is None or _goes_on_at(self._last) < entry.at
        left = [self._go_on(key, entry.at) for key in list(self._failed)] if self._failed else []
        left += [self._close(key, entry.at, place) for key in list(self._open)]
        if is_cut_off:
            for span in [span for span in left if not span.is_stray]:
                self._become_last(span, entry)
        self._free_since = entry.at
        self.retries += 1

    def _mark_critical(self) -> None:
        span = self._last
        while span is not None:
            if not span.is_critical and span.last_item is not None:
                span.is_critical, span = True, span.last_item  # its first item leads back to it
            else:
                span.is_critical, span = True, span.before


def _goes_on_at(span: Span) -> float:
    return max([span.ended_at, *(wait.until for wait in span.waits or ())])


def _end_wait(span: Span, at: float) -> None:
    if span.waits and not span.waits[-1].until:
        span.waits[-1].until = at


def _take_recorded(span: Span, entry: Entry) -> None:
    told = {wait.since: wait for wait in span.waits or () if wait.name is not None}
    for stage, since, until in entry.waits or ():
        if stage in _OF_STAGE:
            span.wait(Wait(_OF_STAGE[stage], since, until))
        elif since in told:
            told[since].until = until
