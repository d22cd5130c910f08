"""What is replicated of triggers."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final
from zlib import crc32

from msgspec import Struct, field
from msgspec.structs import replace

from node.coordinator.state.cluster.members import PauseInfo
from node.coordinator.state.resources.packages import PackageCatalog
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table
from node.features.triggers.message_triggers.ledger import PartitionLedger
from node.features.triggers.rows import SCHEDULE_PROGRESS, Key, PerScheduleRows
from node.language.packages.descriptions import PackageDescription

TRIGGERS_MAX: Final = 10_000
"""Of a cluster."""
PARTITIONS_PER_TRIGGER_MAX: Final = 1024
"""They are shown in one answer."""
PARTITIONS_MAX: Final = 50_000
"""Of a cluster: its leader looks at each when a node comes or goes."""
RECENT_REJECTIONS_MAX: Final = 10

PartitionKey = tuple[str, str, str]
"""(tenant, name of the schedule, partition)"""
_IN_DOUBT: Final = "the cluster has begun again from a copy, and messages since then may start a second time"


class MessageTrigger(Struct, array_like=True, frozen=True, kw_only=True):
    """Of a schedule that messages start. Belongs to the slice of its schedule."""

    type: str
    pin: str
    has_positions: bool
    has_partitions: bool
    queue: str
    labels: dict[str, str]
    begin: str  # of the partitions that it has at first
    known_as: str  # `TriggerContext.name`; it stays
    stamp: int = 0  # grows whenever it has to be read anew
    is_listed: bool = False  # it has got its first partitions
    is_in_doubt: bool = False  # as if paused
    moved_by: str = ""  # the last request to begin elsewhere, which counts once


class RejectedMessage(Struct, array_like=True, frozen=True):
    """A message that has become a failed execution."""

    at: float
    execution_id: str
    reason: str


class TriggerPartition(Struct, array_like=True):
    """Changed in place. Belongs to the slice of its own key (`slice_of`), as do the executions that it starts."""

    begin: str  # while it has no position
    ledger: PartitionLedger = field(default_factory=PartitionLedger)
    holder: str = ""  # the node that has opened the reading
    stamp: int = 0  # of the trigger, then
    is_gone: bool = False  # its server does not name it now
    messages: int = 0  # that were taken, refused ones too
    refused: int = 0
    repeated: int = 0
    last_refused: tuple[RejectedMessage, ...] = ()


def slice_of(key: PartitionKey) -> str:
    """As ids of executions begin."""
    return f"{crc32('/'.join(key).encode()) & 0xFF:02x}"


def _ignore_change() -> None:
    """Only a leader listens."""


class MessageTriggerRows(Rows[Key, MessageTrigger]):
    """`tell` is called when there is something else to be read: it may note that, no more."""

    __slots__ = ("on_change",)

    def __init__(self) -> None:
        super().__init__()
        self.on_change: Callable[[], None] = _ignore_change

    def __setitem__(self, key: Key, row: MessageTrigger) -> None:
        super().__setitem__(key, row)
        self.on_change()

    def __delitem__(self, key: Key) -> None:
        super().__delitem__(key)
        self.on_change()

    def dependents_of(
        self, package: PackageDescription, others: PackageCatalog
    ) -> Iterable[tuple[str, str, str]]:
        """See Rows."""
        return [(key[0], "schedule", key[1]) for key, row in sorted(self.items()) if row.pin == package.pin]

    def reset_after_recovery(self) -> None:
        """See Rows. Positions have gone back with everything else."""
        for key, row in list(self.items()):
            self[key] = replace(row, is_in_doubt=True)


class PartitionRows(PerScheduleRows[PartitionKey, TriggerPartition]):
    """By name; a trigger without partitions has one, ""."""

    def for_update(self, key: PartitionKey) -> TriggerPartition:
        """A row that is there."""
        self.changed[key] = None
        return self[key]


TRIGGERS: Final = Table(
    "schedule_triggers", "tenant TEXT, name TEXT, row BLOB", MessageTriggerRows, home="slice"
)
PARTITIONS: Final = Table(
    "schedule_partitions",
    "tenant TEXT, name TEXT, part TEXT, row BLOB",
    PartitionRows,
    home="slice",
    is_big=True,
)


def paused_of(state: State, key: Key) -> PauseInfo | None:
    """Of any schedule."""
    paused, trigger = SCHEDULE_PROGRESS.of(state)[key].paused, TRIGGERS.of(state).get(key)
    if paused is None and trigger is not None and trigger.is_in_doubt:
        return PauseInfo(state.now, "recovery", _IN_DOUBT)
    return paused
