"""The tables of the partition directory, and the commands that change them. Only `default` applies these commands."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.cluster.partitions.directory import (
    DEFAULT_PARTITION,
    Directory,
    Partition,
    TenantPlacement,
    unknown_partition_text,
)
from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table

partitions_max: Final = 64
"""Maximum partitions besides `default`. Every node keeps some files, threads and connections open for each."""
placed_tenants_max: Final = 100_000
"""Maximum tenants that have been moved. Every node holds their names in memory."""
deleted_partitions_max: Final = 1_000
"""Maximum deleted partitions that are remembered, so that a node that was down deletes their files."""

PARTITIONS: Final = Table(
    "partitions", "number INTEGER, row BLOB", Rows[int, Partition], home="cluster", shared=False
)
PLACEMENTS: Final = Table(
    "tenant_placements", "name TEXT, row BLOB", Rows[str, TenantPlacement], home="cluster", shared=False
)


def directory_of(state: State) -> Directory:
    """Return a copy of the directory in this state."""
    rows = PARTITIONS.of(state).values()
    return Directory(
        {row.name: row for row in rows if not row.is_deleted},
        dict(sorted(PLACEMENTS.of(state).items())),  # Nodes compare hashes, and a restart changes the order.
        tuple(sorted(row.number for row in rows if row.is_deleted)),
    )


def find_partition(state: State, name: str) -> Partition | None:
    """Return the partition with this name, or None. `default` has no row."""
    return next(
        (row for row in PARTITIONS.of(state).values() if row.name == name and not row.is_deleted), None
    )


def require_partition(state: State, name: str) -> Partition:
    """Return the partition with this name, or raise `Refusal`."""
    found = find_partition(state, name)
    if found is None:
        raise Refusal("not_found", unknown_partition_text(name))
    return found


def check_can_add(state: State, name: str) -> None:
    """Raise `Refusal` if the name is taken, or if the cluster has the maximum number of partitions."""
    if name == DEFAULT_PARTITION or find_partition(state, name) is not None:
        raise Refusal("conflict", f"the partition {name} already exists")
    if sum(not row.is_deleted for row in PARTITIONS.of(state).values()) >= partitions_max:
        text = f"the cluster already has {partitions_max} partitions besides `default`; delete one first"
        raise Refusal("overloaded", text, limit="partitions_max")


def announce_change(state: State) -> None:
    """Wake the services that send the directory to the nodes. Call this after each change to the tables."""
    state.membership.revision += 1


class CreatePartition(Command, frozen=True, tag=511):
    """Add a partition. The command assigns its number and creation time."""

    partition: Partition

    def apply(self, at: ApplyContext) -> Partition:
        check_can_add(at.state, self.partition.name)
        rows = PARTITIONS.of(at.state)
        created = replace(self.partition, number=max(rows, default=0) + 1, created_at=at.now)
        rows[created.number] = created
        announce_change(at.state)
        return created

    def audit_description(self) -> AuditDescription:
        return AuditDescription("createPartition", self.partition.name, " ".join(self.partition.within), True)


class RecordPartitionFounded(InternalCommand, frozen=True, tag=512):
    """Record that a partition's log exists, so that no node ever starts a second one."""

    number: int

    def apply(self, at: ApplyContext) -> None:
        rows = PARTITIONS.of(at.state)
        if (row := rows.get(self.number)) is not None and row.founder:
            rows[self.number] = replace(row, founder="")
            announce_change(at.state)


class DeletePartition(Command, frozen=True, tag=513):
    """Delete a partition that has no tenants."""

    name: str
    audit_log: str = ""  # describes the end of the partition's audit log, for that of `default`

    def apply(self, at: ApplyContext) -> None:
        if self.name == DEFAULT_PARTITION:
            raise Refusal(
                "conflict", "the partition `default` cannot be deleted: it has the cluster's shared data"
            )
        row, rows = require_partition(at.state, self.name), PARTITIONS.of(at.state)
        for name, each in PLACEMENTS.of(at.state).items():
            if self.name in (each.source, each.target):
                text = f"the tenant {name} is moving from {each.source} to {each.target}; wait for that move"
                raise Refusal("conflict", text)
        tenants = sorted(
            name for name, each in PLACEMENTS.of(at.state).items() if each.partition == self.name
        )
        if tenants:
            names = ", ".join(tenants[:5]) + (f" and {len(tenants) - 5} more" if tenants[5:] else "")
            raise Refusal(
                "conflict",
                f"the partition {self.name} still has tenants ({names}); move each with "
                "`thaiyyal-node tenants move TENANT --to PARTITION`",
            )
        rows[row.number] = replace(row, is_deleted=True)
        deleted = sorted(number for number, each in rows.items() if each.is_deleted)
        if len(deleted) > deleted_partitions_max:
            del rows[deleted[0]]
        announce_change(at.state)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deletePartition", self.name, self.audit_log, True)
