"""The replicated tables of schedules, and their row types.

`ScheduleProgress.mark` is a watermark in local time: all scheduled times up to it are decided. Each decision states the
watermark that it was computed from, and has no effect if another decision has moved the watermark first.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import inf
from typing import Any, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.cluster.members import PauseInfo
from node.coordinator.state.tables import PackedRows, Rows, Table
from node.coordinator.state.timers import ROW_TIMER, TimerKey, TimerSet
from node.features.triggers.message_triggers.ledger import LedgerStep
from node.features.triggers.recurrence.watermarks import Watermark

NAME: Final = "schedules"
_SOON_S: Final = 60.0
"""The time within which a new leader has set all its alarms."""
_SOON_CHUNK_SIZE, _LATER_CHUNK_SIZE = 1000, 400
"""The rows scanned per chunk in the two passes that set alarms. The first pass sets only the few imminent ones."""
Key = tuple[str, str]
"""(tenant, name)"""
Period = tuple[float, float]
"""The Unix times (since, until]."""


class Schedule(Struct, array_like=True, frozen=True, gc=False):
    """A schedule's definition, with the fields that `apply` needs. It belongs to the slice of its tenant and name."""

    definition: bytes  # JSON, without `inputs`
    inputs: bytes  # Encoded, possibly encrypted. Empty if there are none.
    revision: int
    changed_at: float
    changed_by: str
    workflow: str
    after: tuple[str, ...]
    tell: str  # The failure handler, or "". It can contain `@`.
    pause_after: int  # 0: never
    calendar: str = ""
    event: str = ""  # The event type that starts the schedule.
    hook: bytes = b""  # The secret token in the webhook URL. Encoded, possibly encrypted.
    connection: str = ""  # The connection of the message trigger.
    is_webhook: bool = False  # It was saved through /v1/webhooks, not only as a schedule with `"hook": true`.


class ScheduleLogEntry(Struct, array_like=True, frozen=True, gc=False):
    """The outcome of one scheduled time, or of `count` consecutive times with the same outcome.

    Entries are retained in history.db for as long as executions.
    """

    what: str  # started, skipped or missed; refused for a rejected delivery or message; see `TriggerStart.joins`
    time: float  # The scheduled time.
    until: float  # The last scheduled time of a merged entry.
    count: int = 1
    reason: str = ""
    execution_id: str = ""
    since: float = 0.0  # The start of the period that the run covers.
    status: str = ""  # The final status of the run.
    ended_at: float = 0.0
    batch: str = ""  # The ID of the run's backfill.
    by: str = ""  # The user who requested the run. Empty for an automatic run.
    delivery: str = ""  # The ID of the webhook delivery.


class ScheduleProgress(Struct, array_like=True, frozen=True, gc=False):
    """A schedule's watermark, next time and recent results. It belongs to the slice of its tenant and name."""

    mark: Watermark
    start: float  # The Unix time at which the next run may start, or 0 if there is none.
    time: float  # The scheduled time of the next run.
    rules: str  # The version of the time zone rules that gave these times. Empty after a restore from a copy.
    since: float  # The scheduled time of the last started run. Initially, the time before the first run.
    number: int  # The number of the last log entry.
    open: ScheduleLogEntry | None = None  # The last log entry, while others can still be merged into it.
    paused: PauseInfo | None = None
    failures: int = 0  # The number of consecutive failures.
    took_s: tuple[float, ...] = ()  # The durations of the last completed runs.
    told_late: float = 0.0  # The last scheduled time that was reported as late without having started.
    last: ScheduleLogEntry | None = None  # The most recently started run.
    # The following fields are set from feature level 21 on. See runs/periods.py.
    gaps: tuple[Period, ...] = ()  # The periods before `since` that no run covers.
    tracked_from: float | None = (
        None  # `gaps` is complete after this time. None if no run reads `schedule.since`.
    )
    backfilled: tuple[Period, ...] = ()  # The periods before `tracked_from` that belong to requested runs.


class IncompleteRun(Struct, array_like=True, frozen=True):
    """A scheduled time without a completed run, which blocks dependents. It belongs to the slice of its schedule."""

    what: str  # missed, or the status of its run
    since: float
    execution_id: str
    # The first of consecutive missed times that end at the row's time. 0 for a single time.
    first: float = 0.0


class Backfill(Struct, array_like=True, frozen=True):
    """A backfill, which moves its own watermark through past times. It belongs to the slice of its schedule."""

    first: float
    last: float
    mark: Watermark
    most: int  # The concurrency limit.
    again: bool  # Whether times that have a completed run are run again.
    by: str
    created_at: float
    planned: int = 0  # The number of runs to start.
    started: int = 0
    left_out: int = 0
    completed: int = 0
    failed: int = 0
    status: str = "running"  # running, paused, done, cancelled
    since: float = 0.0  # The start of the period that the next run covers.


class DeliveryResponse(Struct, array_like=True, frozen=True):
    """The response to a delivery. Its content is not stored, but can be built again from its `source`."""

    status: int
    source: str = ""  # "accepted", "step" or "result". Empty if only the status is known.


class WebhookDelivery(Struct, array_like=True, frozen=True):
    """A recent webhook delivery, stored for replay. It belongs to the slice of its schedule."""

    at: float
    event: bytes  # Encoded, possibly encrypted. Empty if it was not stored, or has been deleted.
    reason: str = ""  # Why it was rejected or skipped.
    # The following fields have their defaults in rows of release 0.22.0.
    method: str = ""
    execution_id: str = ""
    response: DeliveryResponse | None = None  # None while the sender waits.
    workflow: str = ""  # The workflow that the delivery was meant for.
    lacks_body: bool = False  # It was rejected before its body was read.


class CalendarRow(Struct, array_like=True, frozen=True):
    """A stored calendar with its JSON definition. It belongs to its tenant."""

    definition: bytes
    revision: int
    changed_at: float
    changed_by: str


class SchedulePosition(Struct, array_like=True, frozen=True):
    """The watermark and the next time of a schedule after a decision."""

    mark: Watermark
    start: float
    time: float
    rules: str


class RunClaim(Struct, array_like=True, frozen=True):
    """The schedule-specific part of a `commands.Start`.

    `before` is the expected watermark. It is None if a request, not a scheduled time, caused the run.
    """

    before: Watermark | None
    moved: SchedulePosition | None
    by: str = ""
    delivery: str = ""
    event: bytes = b""  # The content of the delivery to store, possibly encrypted.
    step: LedgerStep | None = None  # Set only for a message trigger.
    method: str = ""  # Set only for a new webhook delivery, like the next two. See `WebhookDelivery`.
    response: DeliveryResponse | None = None
    workflow: str = ""
    reads_since: bool = False  # The run's inputs use `schedule.since`.


class ScheduleProgressRows(PackedRows[Key, ScheduleProgress]):
    """The progress rows of all schedules."""

    __slots__ = ()

    decoder = msgspec.msgpack.Decoder(ScheduleProgress)

    def timers(self, now: float) -> Iterable[Sequence[TimerSet]]:
        """Yield the alarms of all schedules in chunks, with the imminent ones first."""
        soon, keys = now + _SOON_S, list(self)
        for after, until, count in ((0.0, soon, _SOON_CHUNK_SIZE), (soon, inf, _LATER_CHUNK_SIZE)):
            for first in range(0, len(keys), count):
                yield [
                    timer_of(key, progress.start)
                    for key in keys[first : first + count]
                    if (progress := self.get(key)) is not None and after < progress.start <= until
                ]

    def tenant_of_records(self, owner: str) -> str | None:
        """Return the tenant of a schedule's log, which outlives the schedule."""
        return owner.split("/")[1] if owner.startswith(f"{NAME}/") else None

    def reset_after_recovery(self, now: float) -> None:
        """Flag all schedules as in doubt after a restore.

        Times since the copy was made may already have run, so the leader checks each schedule before it starts
        anything.
        """
        for key, progress in list(self.items()):
            if progress.start:
                self[key] = replace(progress, rules="")


class PerScheduleRows[K: tuple[Any, ...], R](Rows[K, R]):
    """Rows with the key (tenant, schedule name, subkey), indexed by schedule."""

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
        super().load(rows)
        for key in self:
            self._by_schedule.setdefault(key[:2], {})[key[2]] = None

    def schedules(self) -> list[Key]:
        """Return the keys of the schedules that have rows, in no particular order."""
        return list(self._by_schedule)

    def keys_for(self, key: Key) -> list[Any]:
        """Return the sorted subkeys of a schedule's rows."""
        return sorted(self._by_schedule.get(key, ()))

    def check_invariants(self) -> None:
        assert {(*key, each) for key, rows in self._by_schedule.items() for each in rows} == set(self)


class IncompleteRunRows(PerScheduleRows[tuple[str, str, float], IncompleteRun]):
    """The incomplete runs of each schedule, by scheduled time."""


class DeliveryRows(PerScheduleRows[tuple[str, str, str], WebhookDelivery]):
    """The stored deliveries of each schedule, by ID. IDs sort by age."""


class ResentDeliveryRows(PerScheduleRows[tuple[str, str, str], float]):
    """The time at which each delivery was resent, by its ID. These rows outlast those of `DeliveryRows`."""


class BackfillRows(PerScheduleRows[tuple[str, str, str], Backfill]):
    """The backfills of each schedule, by ID. Most have ended, so `running` indexes those that the leader drives."""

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
        super().load(rows)
        self.running = {key: None for key, row in self.items() if row.status == "running"}

    def reset_after_recovery(self, now: float) -> None:
        """Pause the running backfills after a restore, because their real progress is unknown."""
        for key in list(self.running):
            self[key] = replace(self[key], status="paused")

    def check_invariants(self) -> None:
        super().check_invariants()
        assert set(self.running) == {key for key, row in self.items() if row.status == "running"}


def timer_of(key: Key, start: float) -> TimerSet:
    """Return the alarm for a schedule's next start. It follows the wall clock, as users expect."""
    return TimerSet(TimerKey(f"{NAME}/{key[0]}/{key[1]}", ROW_TIMER, (), 0), start, True)


def key_of_timer(row: str) -> Key:
    """Return the key of the schedule whose alarm has fired."""
    tenant, _, name = row.partition("/")
    return tenant, name


decode_log_entry: Final = msgspec.msgpack.Decoder(ScheduleLogEntry).decode


def log_number_at(now: float) -> int:
    """Return the lowest number for a log entry that is written now.

    It is higher than all numbers of a deleted schedule with the same name: one Raft log entry uses at most a thousand
    numbers, and such entries are more than a millisecond apart.
    """
    return int(now * 1_000_000)


def log_owner_of(key: Key) -> str:
    """Return the owner under which a schedule's log is stored in history.db."""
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
RESENT_DELIVERIES: Final = Table(
    "schedule_resent_deliveries", "tenant TEXT, name TEXT, id TEXT, at REAL", ResentDeliveryRows, home="slice"
)
CALENDARS: Final = Table(
    "calendars", "tenant TEXT, name TEXT, row BLOB", Rows[Key, CalendarRow], home="tenant"
)
