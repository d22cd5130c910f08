"""The stored state of erasures, and of the scrubs that remove erased keys from the disks.

    open ──▶ scrubbing ──▶ done          open: each key row is erased as soon as nothing blocks it
      └────▶ withdrawn                   scrubbing: all rows are erased, and so is the subject's digest

Scrubs are numbered. When a node applies the start of a scrub, it scrubs its disk and confirms the number. Its disk then
holds nothing that was erased before that start.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.cluster.moved_history import OLD_COPIES
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.row_movers import Arrival, RowMover
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table, VersionedRows
from node.features.privacy.protection.legal_holds import has_keys
from node.values.classified_format import ROW_BYTES, merge_classes
from node.values.key_row_format import KeyRow

OPEN, SCRUBBING, DONE, WITHDRAWN = "open", "scrubbing", "done", "withdrawn"
hosts_max: Final = 500
"""The maximum number of hosts that a receipt lists. The receipt says if there were more."""

ErasureKey = tuple[str, int]
"""The tenant and number of an erasure. Users see number 9 as `er-9`."""


class ErasureCounts(Struct, array_like=True, frozen=True):
    """Counts the data that an erasure has erased, or would erase."""

    executions: int = 0
    items: int = 0
    values: int = 0
    shared: int = 0  # how many of the above are about other people too
    classes: tuple[str, ...] = ()
    hosts: tuple[str, ...] = ()  # at most `hosts_max` + 1

    @property
    def rows(self) -> int:
        """The total number of key rows."""
        return self.executions + self.items + self.values

    def plus(self, id: bytes, row: KeyRow, owner: KeyRow) -> ErasureCounts:
        """Return the counts with one more key row, unless that row has no keys."""
        if not has_keys(row):
            return self
        is_item = len(id) > ROW_BYTES
        return ErasureCounts(
            self.executions + (not is_item and not row.kept),
            self.items + is_item,
            self.values + bool(row.kept),
            self.shared + row.is_shared,
            merge_classes(self.classes, owner.classes, row.parts),
            merge_classes(self.hosts, owner.hosts)[: hosts_max + 1],
        )


class ErasureBlockers(Struct, array_like=True, frozen=True):
    """The things that block an erasure, as of the leader's last check."""

    live: int = 0  # live executions
    until: float = 0.0  # when the last of them is terminated
    held: int = 0  # executions and key-value entries under legal hold
    holds: tuple[str, ...] = ()  # the names of the first few legal holds
    shared: int = 0  # rows about other people too, which it may not erase
    executions: tuple[str, ...] = ()  # the IDs of the oldest few live executions


class Erasure(Struct, array_like=True, frozen=True):
    """A tenant's request to erase the data of a person."""

    subject: bytes  # a digest; b"" once it is no longer needed to find rows
    why: str
    by: str
    key: str  # identifies retries of the request
    at: float
    now_at: float = 0.0  # when `now` was requested, or 0
    takes_shared: bool = False
    nodes: tuple[str, ...] = ()  # nodes that may have had a replica since the request
    status: str = OPEN
    left: ErasureBlockers = ErasureBlockers()
    gone: ErasureCounts = ErasureCounts()
    terminated: int = 0
    begun_at: float = 0.0  # once set, the erasure cannot be withdrawn
    erased_at: float = 0.0
    scrub: int = 0  # the number of the first scrub that covers it
    ended_at: float = 0.0
    was_restored: bool = False  # the cluster was restored meanwhile, so the counts may be too low
    receipt: str = ""
    # execution row -> (its data classes, the last item that has its own keys)
    parted: dict[bytes, tuple[str, bytes]] = {}


class ErasureTable(VersionedRows[ErasureKey, Erasure]):
    """The erasures of all tenants. Each tenant has its own sequence of numbers."""

    __slots__ = ("unfinished",)

    def __init__(self) -> None:
        super().__init__()
        self.unfinished: dict[ErasureKey, None] = {}
        """The erasures on which the leader still has to work."""

    def __setitem__(self, key: ErasureKey, erasure: Erasure) -> None:
        super().__setitem__(key, erasure)
        if erasure.subject or erasure.status == SCRUBBING:
            self.unfinished[key] = None
        else:
            self.unfinished.pop(key, None)

    def __delitem__(self, key: ErasureKey) -> None:
        super().__delitem__(key)
        self.unfinished.pop(key, None)

    def load(self, rows: Iterable[tuple[ErasureKey, Erasure]]) -> None:
        """Load stored rows, and rebuild `unfinished`."""
        for key, erasure in rows:
            self[key] = erasure
        self.changed = {}

    def numbers(self, tenant: str) -> list[int]:
        """Return the tenant's erasure numbers, oldest first."""
        return sorted(number for owner, number in self if owner == tenant)

    def in_status(self, key: ErasureKey, *statuses: str) -> Erasure:
        """Return an erasure. Raises `Refusal` if it does not exist or has none of these statuses."""
        erasure = self.get(key)
        if erasure is None:
            raise Refusal("not_found", f"there is no erasure er-{key[1]}")
        if erasure.status not in statuses:
            raise Refusal("conflict", f"er-{key[1]} is already {erasure.status}")
        return erasure

    def reset_after_recovery(self, now: float) -> None:
        """Record in each unfinished erasure that the cluster was restored."""
        for key in list(self.unfinished):
            self[key] = replace(self[key], was_restored=True)

    def check_invariants(self) -> None:
        """Assert that the subject and the receipt of each erasure match its status."""
        for erasure in self.values():
            assert erasure.status == WITHDRAWN or bool(erasure.subject) == (erasure.status == OPEN)
            assert bool(erasure.receipt) == (erasure.status == DONE)

    def target_version(self, tenant: str, name: str) -> object:
        """Return None, because the command itself refuses to change an erasure that has started."""
        return None


class ScrubState(Struct, array_like=True, frozen=True):
    """The cluster-wide progress of scrubs."""

    number: int = 0  # the latest scrub that has started
    begun_at: float = 0.0
    due: float = 0.0  # when the next scrub starts; 0 if none is needed
    confirmed: dict[str, tuple[int, float]] = {}  # node -> (its last scrub, the time or 0 if it had no keys)

    def last_confirmed_by(self, node: str) -> int:
        """Return the number of the last scrub that the node has confirmed."""
        return self.confirmed.get(node, (0, 0.0))[0]

    def has_confirmed(self, node: str, number: int) -> bool:
        """Return whether the node has confirmed this scrub or a later one."""
        return self.last_confirmed_by(node) >= number


class ScrubTable(Rows[int, ScrubState]):
    """A table with a single row, which exists once the first scrub is scheduled."""

    __slots__ = ()

    @property
    def last(self) -> ScrubState:
        """The single row, or an empty one."""
        return self.get(1) or ScrubState()

    def schedule(self, due: float) -> int:
        """Schedule the next scrub for `due` at the latest, and return its number."""
        if not 0.0 < self.last.due <= due:
            self[1] = replace(self.last, due=due)
        return self.last.number + 1

    def start(self, now: float, nodes: Iterable[str]) -> int:
        """Start a scrub and return its number. Only the confirmations of `nodes` are retained."""
        known = self.last.confirmed
        self[1] = ScrubState(self.last.number + 1, now, 0.0, {id: known[id] for id in nodes if id in known})
        return self.last.number

    def confirm(self, node: str, number: int, now: float) -> None:
        """Record that a node has scrubbed its disk."""
        if number <= self.last.number and not self.last.has_confirmed(node, number):
            self[1] = replace(self.last, confirmed=self.last.confirmed | {node: (number, now)})

    def reset_after_recovery(self, now: float) -> None:
        """Clear the confirmations after a restore. The disks are different, even if the node names are the same."""
        if self:
            self[1] = replace(self.last, confirmed={})


def replica_nodes(state: State) -> tuple[str, ...]:
    """Return the members that may have a replica: current, standby and former voters."""
    return tuple(sorted(id for id, member in state.membership.members.items() if member.role == "voter"))


def is_scrubbed(state: State, number: int) -> bool:
    """Return whether all replica nodes have confirmed the scrub. False while a restored cluster has no members."""
    scrub = SCRUBS.of(state).last
    return (
        scrub.number >= number
        and min(map(scrub.last_confirmed_by, replica_nodes(state)), default=0) >= number
    )


def old_copies_of(state: State, tenant: str) -> tuple[str, ...]:
    """Return the partitions that may still have the tenant's data and keys on their disks, because of a move."""
    return tuple(sorted(partition for owner, partition in OLD_COPIES.of(state) if owner == tenant))


class _ErasureMover(RowMover[ErasureKey, Erasure]):
    def complete(self, state: State, arrival: Arrival) -> None:
        """Make unfinished erasures wait for a scrub of this partition, whose log may contain the erased keys."""
        erasures = ERASURES.of(state)
        for key in sorted(key for key in erasures.unfinished if key[0] == arrival.tenant):
            erasure = erasures[key]
            if erasure.status == SCRUBBING:
                due = state.now if erasure.now_at else erasure.erased_at + state.limits.data.scrub_after_s
                erasures[key] = replace(erasure, scrub=SCRUBS.of(state).schedule(due))


ERASURES: Final = Table(
    "erasures",
    "tenant TEXT, number INTEGER, row BLOB",
    ErasureTable,
    home="tenant",
    mover=_ErasureMover("at"),
)
SCRUBS: Final = Table("scrubs", "one INTEGER, row BLOB", ScrubTable, home="cluster", shared=False)
