"""The history of an execution: compact entries while it lives, `ExecutionEvent`s when somebody reads.

An entry is one transition; a reader sees one event per step in it. `seq` is the event's place in the expansion, which
is a pure function of the entries and the plan: it counts from 1 without gaps, and never changes once it was seen.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import IntEnum
from typing import Any, Final

import msgspec
from msgspec import Struct

from node.coordinator.engine import ExecutionEvent, usage_object
from node.coordinator.state.cost.usage import decode_usage
from node.language.messages import ControlPlan, StepError, Usage
from node.values.encrypted_format import ENCRYPTED_TEXT_MARKER


class EntryKind(IntEnum):
    """What an entry records. Numbers are on disk: never reused, only added."""

    ACCEPTED = 1
    SCHEDULED = 2  # a segment became ready
    DONE = 3  # a segment completed
    SKIPPED = 4
    WAITING = 5  # `text` says for what, `number` until when (0: no end)
    FIRED = 6
    SIGNALLED = 7  # `text` is the signal's name
    ATTEMPT_FAILED = 8  # another attempt follows; `number` is when
    FAILED = 9  # a step failed for good
    CANCELLING = 10  # `text` is the reason
    STOPPED = 11  # an attempt ended without a result because its execution is ending
    FINISHED = 12  # `text` is the final status
    LOOP = 13  # bodies were spawned; `number` is how many
    OPERATION = 14  # what an operator did; `text` is JSON: {"event", "by", "reason", …}
    DEAD = 40  # a step waits as a dead letter; `text` is its id, `number` the duration
    REDRIVEN = (
        41  # `text` is the id of the letter, `number` the new generation; negative: with an edited input
    )
    RESOLVED = 42  # a given value stands in for the outcome; `text` is the id of the letter
    PURGED = 43  # `text` is the id of the letter, `number` 1: by its age
    NO_LETTER = 44  # the policy asks for a dead letter, and there are too many; `number` is how many


Steps = tuple[tuple[int, str], ...]
"""(number in the entry's timings, id) of each."""
Waits = tuple[tuple[int, float, float], ...]
"""(stage, since, until) of each time that an attempt has waited for what no entry tells the end of."""
MIGRATED: Final = "execution_migrated"


class JournalEntry(Struct, frozen=True, array_like=True, gc=False):
    """One transition. `timings` is an encoded dict: step -> (start offset µs, duration µs) within the attempt."""

    kind: int
    at: float
    segment: int = -1
    path: tuple[int, ...] = ()
    attempt: int = 0
    timings: bytes | None = None
    error: StepError | None = None
    text: str | None = None
    number: float = 0.0
    usage: bytes | None = None  # encoded: of the attempt that ended, and of its waits before
    steps: Steps | None = (
        None  # after a migration: whom it is about; `segment` is then the nearest one, or -1
    )
    node: str | None = None  # that has run the attempt which ended; from feature level 13 on, as the next
    waits: Waits | None = None


encode_timings: Final = msgspec.msgpack.Encoder().encode
_encode_about: Final = msgspec.json.Encoder().encode
_decode_about: Final = msgspec.json.Decoder(dict[str, Any]).decode
_decode_timings: Final = msgspec.msgpack.Decoder(dict[int, tuple[int, int]]).decode


_NO_USAGE: Final[dict[str, Any]] = {}


def timings_of(entry: JournalEntry) -> dict[int, tuple[int, int]]:
    """Decoded timings of an entry, empty if it has none."""
    return _decode_timings(entry.timings) if entry.timings is not None else {}


def steps_of(entry: JournalEntry, plan: ControlPlan) -> Steps:
    """Those that an entry is about. The plan need not have them: the execution may have migrated since."""
    if entry.steps is not None or entry.segment < 0:
        return entry.steps or ()
    return tuple([(step, plan.step_ids[step]) for step in plan.segments[entry.segment].steps])


def operation_entry(at: float, /, event: str, *, path: tuple[int, ...] = (), **about: Any) -> JournalEntry:
    """What an operator did. Empty texts are left out; `step` is the id of a step. What begins with _ is not shown."""
    fields = {"event": event} | {name: value for name, value in about.items() if value not in ("", None)}
    return JournalEntry(EntryKind.OPERATION, at, path=path, text=_encode_about(fields).decode())


def operation_of(entry: JournalEntry) -> dict[str, Any]:
    """What `operation_entry` was given; a copy."""
    return _decode_about(entry.text or "{}")


def expand(entries: Sequence[JournalEntry], plan: ControlPlan) -> Iterator[ExecutionEvent]:
    """Every event of these entries, oldest first, `seq` from 1."""
    return JournalExpander(plan).feed(entries)


class JournalExpander:
    """Expands entries as they come; keeps only its place, so following a live execution costs what is new."""

    __slots__ = ("_ids", "_plan", "_seq", "entries_read")

    def __init__(self, plan: ControlPlan) -> None:
        self._plan = plan
        self._ids: frozenset[str] | None = None  # of its steps; made when it is asked for
        self._seq = 0
        self.entries_read = 0

    def switch_plan(self, plan: ControlPlan) -> None:
        """The execution has migrated: entries from here on are of this plan."""
        self._plan, self._ids = plan, None

    def feed(self, entries: Sequence[JournalEntry]) -> Iterator[ExecutionEvent]:
        """Events of `entries[self.entries_read:]`."""
        while self.entries_read < len(entries):
            entry = entries[self.entries_read]
            self.entries_read += 1
            yield from self._events(entry)

    def _events(self, entry: JournalEntry) -> Iterator[ExecutionEvent]:
        kind = entry.kind
        if kind == EntryKind.DONE:
            yield from self._done(entry)
        elif kind == EntryKind.ACCEPTED:
            about = {} if entry.text is None else {"parent": entry.text}
            yield self._event(entry, "execution_accepted", detail=about)
            yield self._event(entry, "execution_started")
        elif kind == EntryKind.SCHEDULED:
            names = [id for _, id in steps_of(entry, self._plan)]
            yield self._event(entry, "step_scheduled", step=self._first(entry), detail={"steps": names})
        elif kind == EntryKind.SKIPPED:
            for _, id in steps_of(entry, self._plan):
                yield self._event(entry, "step_skipped", step=id)
        elif kind == EntryKind.WAITING:
            detail: dict[str, Any] = {"waits_for": entry.text}
            if entry.number:
                detail["until"] = entry.number
            yield self._event(entry, "step_waiting", step=self._first(entry), detail=detail)
        elif kind == EntryKind.LOOP:
            detail = {"waits_for": "loop", "items": int(entry.number)}
            yield self._event(entry, "step_waiting", step=self._first(entry), detail=detail)
        elif kind == EntryKind.FIRED:
            yield self._event(entry, "timer_fired", step=self._first(entry))
        elif kind == EntryKind.SIGNALLED:
            yield self._event(entry, "signal_received", detail={"name": entry.text})
        elif kind == EntryKind.ATTEMPT_FAILED:
            detail = _error_detail(entry.error)
            if entry.number:
                detail["retry_at"] = entry.number
            detail |= _usage_detail(entry)
            yield self._event(entry, "attempt_failed", step=self._failed_step(entry), detail=detail)
        elif kind == EntryKind.FAILED:
            yield from self._events_before_failure(entry)
            detail = _error_detail(entry.error) | _usage_detail(entry)
            yield self._event(entry, "step_failed", step=self._failed_step(entry), detail=detail)
        elif kind == EntryKind.CANCELLING:
            yield self._event(entry, "execution_cancelling", detail={"reason": entry.text or ""})
        elif kind == EntryKind.FINISHED:
            yield self._event(entry, f"execution_{entry.text}", detail=_error_detail(entry.error))
        elif kind == EntryKind.OPERATION:
            about = {field: value for field, value in operation_of(entry).items() if field[0] != "_"}
            name = about.pop("event", "operation")
            about_step = about.pop("step", None)
            yield self._event(entry, name, step=about_step, detail=about)
        elif kind >= EntryKind.DEAD:
            yield from self._dead_letter(entry)
        # STOPPED says nothing to a reader beyond the execution's own end

    def _dead_letter(self, entry: JournalEntry) -> Iterator[ExecutionEvent]:
        about: dict[str, Any] = {"dead_letter": entry.text}
        kind = entry.kind
        if kind == EntryKind.DEAD:
            yield from self._events_before_failure(entry)
            detail = about | _error_detail(entry.error) | _usage_detail(entry)
            yield self._event(entry, "step_dead_lettered", step=self._failed_step(entry), detail=detail)
        elif kind == EntryKind.REDRIVEN:
            about |= {"generation": int(abs(entry.number)), "edited": entry.number < 0}
            yield self._event(entry, "dead_letter_redriven", step=self._failed_step(entry), detail=about)
        elif kind == EntryKind.RESOLVED:
            yield self._event(entry, "dead_letter_resolved", step=self._failed_step(entry), detail=about)
        elif kind == EntryKind.PURGED:
            about["by_age"] = entry.number == 1
            yield self._event(entry, "dead_letter_purged", step=self._failed_step(entry), detail=about)
        elif kind == EntryKind.NO_LETTER:
            detail = {"limit": "dead_letters.count_max", "dead_letters": int(entry.number)}
            yield self._event(entry, "dead_letter_refused", step=self._failed_step(entry), detail=detail)

    def _done(self, entry: JournalEntry) -> Iterator[ExecutionEvent]:
        timings, ids = timings_of(entry), dict(steps_of(entry, self._plan))
        ran = [step for step in ids if step in timings]
        ran.sort(key=lambda step: timings[step])
        for step in ran:
            yield from self._step_events(
                entry, ids[step], *timings[step], usage=_usage_detail(entry) if step == ran[-1] else {}
            )
        for step, id in ids.items():
            if step not in timings:
                yield self._event(entry, "step_skipped", step=id)

    def _events_before_failure(self, entry: JournalEntry) -> Iterator[ExecutionEvent]:
        """Steps of the same task as the one that has failed."""
        ids, failed = dict(steps_of(entry, self._plan)), self._failed_step(entry)
        for step, (start, duration) in sorted(timings_of(entry).items(), key=lambda item: item[1]):
            if step in ids and ids[step] != failed:
                yield from self._step_events(entry, ids[step], start, duration)

    def _step_events(
        self, entry: JournalEntry, step: str, start: int, duration: int, usage: dict[str, Any] = _NO_USAGE
    ) -> Iterator[ExecutionEvent]:
        """`usage`: of the whole task, told with the last step of it."""
        began = entry.at - entry.number + start / 1e6
        yield self._event(entry, "step_started", step=step, at=began)
        detail = {"duration_us": duration} | usage
        yield self._event(entry, "step_completed", step=step, at=began + duration / 1e6, detail=detail)

    def _first(self, entry: JournalEntry) -> str | None:
        steps = steps_of(entry, self._plan)
        return steps[0][1] if steps else None

    def _failed_step(self, entry: JournalEntry) -> str | None:
        blamed = entry.error.node if entry.error is not None else None
        if self._ids is None:
            self._ids = frozenset(self._plan.step_ids)
        if blamed is not None and (entry.steps is not None or blamed in self._ids):
            return blamed
        steps = steps_of(entry, self._plan)
        return steps[-1][1] if steps else None

    def _event(
        self,
        entry: JournalEntry,
        kind: str,
        *,
        step: str | None = None,
        at: float | None = None,
        detail: dict[str, Any] | None = None,
    ) -> ExecutionEvent:
        self._seq += 1
        return ExecutionEvent(
            seq=self._seq,
            time=entry.at if at is None else at,
            type=kind,
            step=step,
            path=entry.path,
            attempt=entry.attempt or None,
            detail={} if detail is None else detail,
        )


def measured_usage(encoded: bytes | None) -> Usage | None:
    """The usage of an entry or an attempt. None where no runner has told any: of a lost attempt the coordinator knows
    only what it occupied."""
    usage = None if encoded is None else decode_usage(encoded)
    return None if usage is None or (usage.occupied and usage == Usage(occupied=usage.occupied)) else usage


def _usage_detail(entry: JournalEntry) -> dict[str, Any]:
    usage = measured_usage(entry.usage)
    return {} if usage is None else {"usage": usage_object(usage)}


def _error_detail(error: StepError | None) -> dict[str, Any]:
    if error is None:
        return {}
    where = {"place": error.place, "item": error.item}
    return {"code": error.code, "message": error.message} | {
        name: text for name, text in where.items() if text
    }


def format_step_error(error: StepError) -> str:
    """The message, for people who see nothing else of the error. A sealed item would leave no room for it."""
    item = f" ({error.item})" if error.item and ENCRYPTED_TEXT_MARKER not in error.item else ""
    return f"{error.place}{item}: {error.message}" if error.place else error.message
