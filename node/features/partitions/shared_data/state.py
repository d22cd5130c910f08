"""The commands with which a partition copies the shared data of `default`."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from node.coordinator.interface.members import ClusterMember
from node.coordinator.interface.state import ApplyContext
from node.coordinator.interface.tables import InternalCommand
from node.feature_levels import LEVEL_0_23
from node.features.partitions.shared_data.tables import key_of, table_named


class CopySharedRows(InternalCommand, frozen=True, tag=520):
    """Write and delete rows of a shared table. Rows and keys are given as their stored columns."""

    feature_level = LEVEL_0_23
    table: str
    put: list[tuple[Any, ...]]
    deleted: list[tuple[Any, ...]]

    def apply(self, at: ApplyContext) -> None:
        table = table_named(at.state, self.table)
        if table is None:
            return
        rows = table.of(at.state)
        for columns in self.deleted:
            rows.drop(key_of(table, columns))
        for columns in self.put:
            rows[key_of(table, columns)] = table.unpack(columns[table.keys :])


class CopyMembers(InternalCommand, frozen=True, tag=521):
    """Add, update and remove members as `default` has done.

    A member that is still up in this partition is not removed, because the loss of its tasks must be committed first.
    """

    feature_level = LEVEL_0_23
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
    return replace(local, draining=shared.draining, gone_by=shared.gone_by, paused=shared.paused)
