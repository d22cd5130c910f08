"""What is kept of erasures, and of the scrubs that take erased keys off the disks.

    open ──▶ scrubbing ──▶ done          open: rows go as soon as nothing is in their way
      └────▶ withdrawn                   scrubbing: all are gone, and so is the subject's digest

Scrubs are numbered. A node that has applied the beginning of one scrubs its disk and confirms that number: nothing that
was erased before the beginning is there any more.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.privacy.key_rows import KeyRow
from node.coordinator.state.privacy.legal_holds import has_keys
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table
from node.values.classified_format import ROW_BYTES, merge_classes

OPEN, SCRUBBING, DONE, WITHDRAWN = "open", "scrubbing", "done", "withdrawn"
hosts_max: Final = 500
"""That one receipt names; it says when there were more."""

ErasureKey = tuple[str, int]
"""(tenant, number): people see er-9."""


class ErasureCounts(Struct, array_like=True, frozen=True):
    """What has gone, or would."""

    executions: int = 0
    items: int = 0
    values: int = 0
    shared: int = 0  # of all these: about other people too
    classes: tuple[str, ...] = ()
    hosts: tuple[str, ...] = ()  # one more than `hosts_max` at most

    @property
    def rows(self) -> int:
        """Of all kinds."""
        return self.executions + self.items + self.values

    def plus(self, id: bytes, row: KeyRow, owner: KeyRow) -> ErasureCounts:
        """With one more, if it has keys."""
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
    """What is in the way of an erasure, as the leader has seen it last."""

    live: int = 0  # executions
    until: float = 0.0  # when the last of them is terminated
    held: int = 0  # executions and kept values
    holds: tuple[str, ...] = ()  # some of their names
    shared: int = 0  # rows about others too, which it may not take


class Erasure(Struct, array_like=True, frozen=True):
    """A request to erase a person. It belongs to its tenant."""

    subject: bytes  # a digest; b"" once no row has to be found by it
    why: str
    by: str
    key: str  # of its repetitions
    at: float
    now_at: float = 0.0  # since when it is not to wait
    takes_shared: bool = False
    nodes: tuple[str, ...] = ()  # that may have had a replica meanwhile
    status: str = OPEN
    left: ErasureBlockers = ErasureBlockers()
    gone: ErasureCounts = ErasureCounts()
    terminated: int = 0
    begun_at: float = 0.0  # from then on it cannot be withdrawn
    erased_at: float = 0.0
    scrub: int = 0  # the first one that counts for it
    ended_at: float = 0.0
    was_restored: bool = False  # the cluster began again meanwhile: more may have gone than it has counted
    receipt: str = ""
    parted: dict[
        bytes, tuple[str, bytes]
    ] = {}  # batch -> (its classes, up to which item have their own keys)


class ErasureTable(Rows[ErasureKey, Erasure]):
    """Of all tenants, each with its own numbers."""

    __slots__ = ("unfinished",)

    def __init__(self) -> None:
        super().__init__()
        self.unfinished: dict[ErasureKey, None] = {}
        """Those that the leader has work with."""

    def __setitem__(self, key: ErasureKey, erasure: Erasure) -> None:
        super().__setitem__(key, erasure)
        if erasure.subject or erasure.status == SCRUBBING:
            self.unfinished[key] = None
        else:
            self.unfinished.pop(key, None)

    def load(self, rows: Iterable[tuple[ErasureKey, Erasure]]) -> None:
        """See Rows."""
        for key, erasure in rows:
            self[key] = erasure
        self.changed = {}

    def numbers(self, tenant: str) -> list[int]:
        """Oldest first."""
        return sorted(number for owner, number in self if owner == tenant)

    def in_status(self, key: ErasureKey, *statuses: str) -> Erasure:
        """Raises Refusal for one that is in another."""
        erasure = self.get(key)
        if erasure is None:
            raise Refusal("not_found", f"there is no erasure er-{key[1]}")
        if erasure.status not in statuses:
            raise Refusal("conflict", f"er-{key[1]} is {erasure.status} already")
        return erasure

    def reset_after_recovery(self) -> None:
        """See Rows."""
        for key in list(self.unfinished):
            self[key] = replace(self[key], was_restored=True)

    def check_invariants(self) -> None:
        """See Rows."""
        for erasure in self.values():
            assert erasure.status == WITHDRAWN or bool(erasure.subject) == (erasure.status == OPEN)
            assert bool(erasure.receipt) == (erasure.status == DONE)


class ScrubState(Struct, array_like=True, frozen=True):
    """Where the scrubs stand. It belongs to the cluster."""

    number: int = 0  # of the last one that has begun
    begun_at: float = 0.0
    due: float = 0.0  # of the next one; 0: none is needed
    confirmed: dict[str, tuple[int, float]] = {}  # node -> (its last one, when; 0: it had no keys)

    def last_confirmed_by(self, node: str) -> int:
        """The last one that the node has confirmed."""
        return self.confirmed.get(node, (0, 0.0))[0]

    def has_confirmed(self, node: str, number: int) -> bool:
        """Has the node confirmed this one, or a later one?"""
        return self.last_confirmed_by(node) >= number


class ScrubTable(Rows[int, ScrubState]):
    """One row, from the first scrub on."""

    __slots__ = ()

    @property
    def last(self) -> ScrubState:
        """That row."""
        return self.get(1) or ScrubState()

    def schedule(self, due: float) -> int:
        """The number of the next one, which begins then at the latest."""
        if not 0.0 < self.last.due <= due:
            self[1] = replace(self.last, due=due)
        return self.last.number + 1

    def start(self, now: float, nodes: Iterable[str]) -> int:
        """Its number. Only what these nodes have confirmed is kept."""
        known = self.last.confirmed
        self[1] = ScrubState(self.last.number + 1, now, 0.0, {id: known[id] for id in nodes if id in known})
        return self.last.number

    def confirm(self, node: str, number: int, now: float) -> None:
        """It has scrubbed its disk."""
        if number <= self.last.number and not self.last.has_confirmed(node, number):
            self[1] = replace(self.last, confirmed=self.last.confirmed | {node: (number, now)})

    def reset_after_recovery(self) -> None:
        """See Rows. The disks are others, whatever their nodes are called."""
        if self:
            self[1] = replace(self.last, confirmed={})


def replica_nodes(state: State) -> tuple[str, ...]:
    """The members that may have a replica: those that vote, could, or did."""
    return tuple(sorted(id for id, member in state.membership.members.items() if member.role == "voter"))


def is_scrubbed(state: State, number: int) -> bool:
    """Have all confirmed this scrub? After a restore there is a moment without members."""
    scrub = SCRUBS.of(state).last
    return (
        scrub.number >= number
        and min(map(scrub.last_confirmed_by, replica_nodes(state)), default=0) >= number
    )


ERASURES: Final = Table("erasures", "tenant TEXT, number INTEGER, row BLOB", ErasureTable, home="tenant")
SCRUBS: Final = Table("scrubs", "one INTEGER, row BLOB", ScrubTable, home="cluster")
