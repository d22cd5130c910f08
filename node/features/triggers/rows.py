"""What is replicated of schedules: the rows of their tables, and what holds between them.

`Place` has how far a schedule is. Its `mark` says, on the local calendar, up to which due time all is decided: whoever
decides about the next one says which mark he goes on from, and changes nothing if another was faster.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import inf
from typing import Any, Final, TypeVar

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.cluster.members import PauseInfo
from node.coordinator.state.effects import ROW_TIMER, TimerKey, TimerSet
from node.coordinator.state.tables import PackedRows, Rows, Table
from node.features.triggers.message_triggers.ledger import LedgerStep
from node.features.triggers.recurrence.watermarks import Watermark

NAME: Final = "schedules"
_SOON_S: Final = 60.0
"""A new leader has all of its alarms by then."""
_SOON_CHUNK_SIZE, _LATER_CHUNK_SIZE = 1000, 400
"""Places in one part of the alarms: few of the first ones come soon, and all the others are set."""
Key = tuple[str, str]
"""(tenant, name)"""
K = TypeVar("K", bound=tuple[Any, ...])
R = TypeVar("R")


class Schedule(Struct, array_like=True, frozen=True, gc=False):
    """What somebody has written, and of it what `apply` needs. Belongs to the slice of its tenant and name."""

    definition: bytes  # JSON, without `inputs`
    inputs: bytes  # encoded, perhaps sealed; b"": none
    revision: int
    changed_at: float
    changed_by: str
    workflow: str
    after: tuple[str, ...]
    tell: str  # "": nobody; with `@` from feature level 10 on
    pause_after: int  # 0: never
    calendar: str = ""
    event: str = ""  # the type of events that start it
    hook: bytes = b""  # the part of its address that nobody guesses: encoded, perhaps sealed
    connection: str = ""  # of its trigger


class ScheduleLogEntry(Struct, array_like=True, frozen=True, gc=False):
    """A decision about a due time, or `count` equal ones in a row. In history.db for as long as executions."""

    what: str  # started, skipped, missed; refused, of what a hook was sent or a trigger has read
    time: float  # the due time
    until: float  # the last one of several
    count: int = 1
    reason: str = ""
    execution_id: str = ""
    since: float = 0.0  # of a run: it covers the time from then on
    status: str = ""  # of a run: how it has ended
    ended_at: float = 0.0
    batch: str = ""  # the backfill that it is of
    by: str = ""  # who asked for it; "": it was due
    delivery: str = ""  # what a hook was sent


class ScheduleProgress(Struct, array_like=True, frozen=True, gc=False):
    """How far a schedule is. Belongs to the slice of its tenant and name."""

    mark: Watermark
    start: float  # when the next due time may start, in Unix seconds; 0: there is none
    time: float  # that due time itself
    rules: str  # version of the rules of time zones by which these were computed; "": see Places.begin_again
    since: float  # due time of the last run that was started; at first, the due time before
    number: int  # of the last line of its log
    open: ScheduleLogEntry | None = None  # the last line, while it may still grow
    paused: PauseInfo | None = None
    failures: int = 0  # in a row
    took_s: tuple[float, ...] = ()  # the last runs that completed
    told_late: float = 0.0  # the due time of which was told that it is late, though nothing had started
    last: ScheduleLogEntry | None = None  # the newest run that was started


class IncompleteRun(Struct, array_like=True, frozen=True):
    """A due time without a completed run: those that come after it wait. Belongs to the slice of its schedule."""

    what: str  # missed, or the status of its run
    since: float
    execution_id: str
    first: float = 0.0  # of several that were missed in a row, up to the time of the row; 0: it is one


class Backfill(Struct, array_like=True, frozen=True):
    """A second mark, over the past. Belongs to the slice of its schedule."""

    first: float
    last: float
    mark: Watermark
    most: int  # runs at once
    again: bool  # also due times that have a completed run
    by: str
    created_at: float
    planned: int = 0  # due times in it
    started: int = 0
    left_out: int = 0
    completed: int = 0
    failed: int = 0
    status: str = "running"  # running, paused, done, cancelled
    since: float = 0.0  # the due time before the next one


class WebhookDelivery(Struct, array_like=True, frozen=True):
    """What a hook was sent, one of the last: to be taken again. Belongs to the slice of its schedule."""

    at: float
    event: bytes  # encoded, perhaps sealed; b"": it was too big to keep
    reason: str = ""  # why it was refused


class CalendarRow(Struct, array_like=True, frozen=True):
    """Which days are closed, as JSON. Belongs to its tenant."""

    definition: bytes
    revision: int
    changed_at: float
    changed_by: str


class SchedulePosition(Struct, array_like=True, frozen=True):
    """Where a schedule is after a decision."""

    mark: Watermark
    start: float
    time: float
    rules: str


class RunClaim(Struct, array_like=True, frozen=True):
    """What `commands.Start` says of a run. `before`: the mark that it goes on from; None: it is asked for, not due."""

    before: Watermark | None
    moved: SchedulePosition | None
    by: str = ""
    delivery: str = ""
    event: bytes = b""  # what that was, to be kept; perhaps sealed
    step: LedgerStep | None = None  # of a trigger


class ScheduleProgressRows(PackedRows[Key, ScheduleProgress]):
    """How far each schedule is."""

    __slots__ = ()

    decoder = msgspec.msgpack.Decoder(ScheduleProgress)

    def timers(self, now: float) -> Iterable[Sequence[TimerSet]]:
        """See Rows."""
        soon, keys = now + _SOON_S, list(self)
        for after, until, count in ((0.0, soon, _SOON_CHUNK_SIZE), (soon, inf, _LATER_CHUNK_SIZE)):
            for first in range(0, len(keys), count):
                yield [
                    timer_of(key, progress.start)
                    for key in keys[first : first + count]
                    if (progress := self.get(key)) is not None and after < progress.start <= until
                ]

    def reset_after_recovery(self) -> None:
        """See Rows. What was due since may have run, so a leader looks at each schedule before it starts anything."""
        for key, progress in list(self.items()):
            if progress.start:
                self[key] = replace(progress, rules="")


class PerScheduleRows(Rows[K, R]):
    """Rows of schedules: (tenant, name, what tells them apart)."""

    __slots__ = ("_by_schedule",)

    def __init__(self) -> None:
        super().__init__()
        self._by_schedule: dict[Key, dict[Any, None]] = {}

    def __setitem__(self, key: K, row: R) -> None:
        self._by_schedule.setdefault(key[:2], {})[key[2]] = None
        super().__setitem__(key, row)

    def __delitem__(self, key: K) -> None:
        super().__delitem__(key)
        del self._by_schedule[key[:2]][key[2]]
        if not self._by_schedule[key[:2]]:
            del self._by_schedule[key[:2]]

    def load(self, rows: Iterable[tuple[K, R]]) -> None:
        """See Rows."""
        super().load(rows)
        for key in self:
            self._by_schedule.setdefault(key[:2], {})[key[2]] = None

    def keys_for(self, key: Key) -> list[Any]:
        """What its rows are called, in order."""
        return sorted(self._by_schedule.get(key, ()))

    def check_invariants(self) -> None:
        """See Rows."""
        assert {(*key, each) for key, rows in self._by_schedule.items() for each in rows} == set(self)


class IncompleteRunRows(PerScheduleRows[tuple[str, str, float], IncompleteRun]):
    """By due time."""


class DeliveryRows(PerScheduleRows[tuple[str, str, str], WebhookDelivery]):
    """By id, which sorts by age."""


class BackfillRows(PerScheduleRows[tuple[str, str, str], Backfill]):
    """By id, which sorts by age. `running`: those that a leader looks after; most have ended."""

    __slots__ = ("running",)

    def __init__(self) -> None:
        super().__init__()
        self.running: dict[tuple[str, str, str], None] = {}

    def __setitem__(self, key: tuple[str, str, str], row: Backfill) -> None:
        if row.status == "running":
            self.running[key] = None
        else:
            self.running.pop(key, None)
        super().__setitem__(key, row)

    def __delitem__(self, key: tuple[str, str, str]) -> None:
        super().__delitem__(key)
        self.running.pop(key, None)

    def load(self, rows: Iterable[tuple[tuple[str, str, str], Backfill]]) -> None:
        """See Rows."""
        super().load(rows)
        self.running = {key: None for key, row in self.items() if row.status == "running"}

    def reset_after_recovery(self) -> None:
        """See Rows. Nobody knows how far they came."""
        for key in list(self.running):
            self[key] = replace(self[key], status="paused")

    def check_invariants(self) -> None:
        """See Rows."""
        super().check_invariants()
        assert set(self.running) == {key for key, row in self.items() if row.status == "running"}


def timer_of(key: Key, start: float) -> TimerSet:
    """The leader is told when the next due time may start: by the wall clock, as people mean it."""
    return TimerSet(TimerKey(f"{NAME}/{key[0]}/{key[1]}", ROW_TIMER, (), 0), start, True)


def key_of_timer(row: str) -> Key:
    """The schedule of a timer that has rung."""
    tenant, _, name = row.partition("/")
    return tenant, name


decode_log_entry: Final = msgspec.msgpack.Decoder(ScheduleLogEntry).decode


def log_number_at(now: float) -> int:
    """What a line that is written now is called at least: those of an earlier schedule of this name are behind. It had
    up to a thousand in one entry of the log, and entries are more than a millisecond apart."""
    return int(now * 1_000_000)


def log_owner_of(key: Key) -> str:
    """Whose lines these are in history.db."""
    return f"{NAME}/{key[0]}/{key[1]}"


SCHEDULE_PROGRESS: Final = Table(
    "schedule_places", "tenant TEXT, name TEXT, row BLOB", ScheduleProgressRows, home="slice"
)
INCOMPLETE_RUNS: Final = Table(
    "schedule_unsettled", "tenant TEXT, name TEXT, time REAL, row BLOB", IncompleteRunRows, home="slice"
)
BACKFILLS: Final = Table(
    "schedule_backfills",
    "tenant TEXT, name TEXT, id TEXT, row BLOB",
    BackfillRows,
    home="slice",
)
DELIVERIES: Final = Table(
    "schedule_deliveries",
    "tenant TEXT, name TEXT, id TEXT, row BLOB",
    DeliveryRows,
    home="slice",
)
CALENDARS: Final = Table(
    "calendars", "tenant TEXT, name TEXT, row BLOB", Rows[Key, CalendarRow], home="tenant"
)
