"""The commands with which a partition copies the shared data of `default`."""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.commands import InternalCommand
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table
from node.features.partitions.shared_data.tables import shared_tables

_READER_GRACE_S: Final = 60.0  # lets running requests finish reading a replaced payload


class _Confirmations(Rows[int, float]):
    """One row, with the Unix time at which `default` last confirmed this partition's copy."""

    __slots__ = ()

    def reset_after_recovery(self, now: float) -> None:
        """Distrust the copy, which may lack revocations."""
        self.drop(1)


CONFIRMED: Final = Table(
    "shared_data_confirmed",
    "one INTEGER, at REAL",
    _Confirmations,
    home="cluster",
    shared=False,
    is_copied=False,
)


def confirmed_at(state: State) -> float:
    """Return the Unix time of the last recorded confirmation, or 0."""
    return CONFIRMED.of(state).get(1, 0.0)


class ConfirmSharedData(InternalCommand, frozen=True, tag=522):
    """Record that the tables without payloads have every change that `default` made before the Unix time `wall`."""

    wall: float

    def apply(self, at: ApplyContext) -> None:
        CONFIRMED.of(at.state)[1] = self.wall


class CopySharedRows(InternalCommand, frozen=True, tag=520):
    """Write and delete rows of a shared table. A row is given as its stored columns, and a deletion as its key."""

    table: str
    rows: list[tuple[Any, ...]]

    def apply(self, at: ApplyContext) -> None:
        state = at.state
        if (shared := shared_tables(state).get(self.table)) is None:
            return
        for key, row in map(shared.unpack, self.rows):
            before = shared.table.of(state).get(key)
            if row is None and (before is None or shared.sharing.is_needed(state, key)):
                continue
            payloads = () if row is None else shared.sharing.payloads(row)
            if not all((found := state.payloads.rows.get(each)) and found.stored for each in payloads):
                raise Refusal("payload_unknown", f"a payload of the table {self.table} has expired")
            state.payloads.load_references(payloads)
            if before is not None:
                state.payloads.release(shared.sharing.payloads(before), at.now + _READER_GRACE_S)
            shared.sharing.write(shared.table, state, key, row)


class CopyMembers(InternalCommand, frozen=True, tag=521):
    """Add, update and remove members as `default` has done.

    A member that is still up in this partition is not removed, because the loss of its tasks must be committed first.
    """

    members: list[ClusterMember]
    removed: list[str]

    def apply(self, at: ApplyContext) -> None:
        membership = at.state.membership
        for id in self.removed:
            if (known := membership.members.get(id)) is not None and not known.up:
                membership.remove(id, at.now, at.state.limits.members)
        for member in self.members:
            if member.id not in membership.removed:
                membership.members[member.id] = merged_member(membership.members.get(member.id), member)
                membership.revision += 1


def merged_member(local: ClusterMember | None, shared: ClusterMember) -> ClusterMember:
    """Combine what a member has reported to this partition with what operators have set in `default`."""
    if local is None or not local.up:
        return replace(shared, up=False)
    return replace(
        local,
        draining=shared.draining,
        gone_by=shared.gone_by,
        keeps_vote=shared.keeps_vote,
        paused=shared.paused,
    )
