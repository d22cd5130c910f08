"""The commands that bring a restored or recovered partition into the directory, and its tenants into line with it."""

from __future__ import annotations

from msgspec.structs import replace

from node.cluster.partitions.directory import (
    DEFAULT_PARTITION,
    UNPLACED,
    Directory,
    Partition,
    TenantPlacement,
)
from node.coordinator.run.handover import change_home, settle_attempts
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.features.partitions.directory.state import (
    PARTITIONS,
    PLACEMENTS,
    announce_change,
    check_can_add,
    find_partition,
)
from node.features.partitions.moves.parts import IMPORTS
from node.features.partitions.moves.state import DEPARTURES, MOVES, MoveRecord
from node.features.partitions.recovery.settlement import copy_of, settled_home


class SettleTenant(InternalCommand, frozen=True, tag=600):
    """Serve a tenant or give up its copy, because the directory has a newer epoch for it. This ends any move."""

    is_part_of_move = True
    tenant: str
    epoch: int
    is_here: bool

    def apply(self, t: Transition) -> None:
        state, copy = t.state, copy_of(t.state, self.tenant)
        home = settled_home(copy, self.epoch, is_here=self.is_here)
        if home is None:
            return
        DEPARTURES.of(state).drop(self.tenant)
        IMPORTS.of(state).drop(self.tenant)
        # No other partition will report these attempts.
        if copy is not None and copy.home.phase != "closed":
            settle_attempts(t, self.tenant, is_served=home.is_served, are_lost=True)
        change_home(t, self.tenant, home)
        state.tenant_homes[self.tenant] = home
        if home.is_served and self.tenant not in t.fx.homes:
            t.fx.homes += (self.tenant,)
        announce_change(state)


def settle_commands(state: State, partition: str, directory: Directory) -> list[SettleTenant]:
    """Return the commands that make a partition agree with the directory."""
    return [
        SettleTenant(tenant, placement.epoch, is_here)
        for tenant, placement in directory.tenants.items()
        if (is_here := placement.partition == partition)
        or partition == DEFAULT_PARTITION
        or tenant in state.tenant_homes
        if settled_home(copy_of(state, tenant), placement.epoch, is_here=is_here) is not None
    ]


class RestoreDirectory(InternalCommand, frozen=True, tag=601):
    """Mark every other partition as missing, and correct the placements, before a new cluster starts."""

    is_part_of_move = True
    placements: dict[str, TenantPlacement]

    def apply(self, t: Transition) -> None:
        rows = PARTITIONS.of(t.state)
        for number, row in list(rows.items()):
            rows[number] = row.as_missing()
        _store_placements(t, self.placements)


class AdoptPartition(Command, frozen=True, tag=602):
    """Give a staged copy a new number. It stays missing, so that no node starts it before its folder is renamed.

    `partition.number` is the number that it replaces, or 0. `placements` has the expected and the new value of each.
    """

    is_part_of_move = True
    partition: Partition
    placements: dict[str, tuple[TenantPlacement, TenantPlacement]]

    def apply(self, t: Transition) -> None:
        rows, current = PARTITIONS.of(t.state), find_partition(t.state, self.partition.name)
        placements = PLACEMENTS.of(t.state)
        if (current.number if current else 0) != self.partition.number or any(
            placements.get(tenant, UNPLACED) != before for tenant, (before, _) in self.placements.items()
        ):
            raise Refusal("conflict", "the partition directory has changed")
        if current is None:
            check_can_add(t.state, self.partition.name)
        number = max(rows, default=0) + 1
        rows.drop(self.partition.number)  # Without a row, nodes stop the old partition and leave its files.
        rows[number] = replace(self.partition.as_missing(), number=number, copy_id=self.partition.copy_id)
        _store_placements(t, {tenant: after for tenant, (_, after) in self.placements.items()})

    def audit_description(self) -> AuditDescription:
        return AuditDescription(
            "adoptPartition", self.partition.name, f"replaces number {self.partition.number}", True
        )


class StartAdoptedPartition(InternalCommand, frozen=True, tag=603):
    """Let the nodes start an adopted partition."""

    number: int

    def apply(self, t: Transition) -> None:
        rows = PARTITIONS.of(t.state)
        if (row := rows.get(self.number)) is not None:
            rows[self.number] = replace(row, is_missing=False)
            announce_change(t.state)


def _store_placements(t: Transition, placements: dict[str, TenantPlacement]) -> None:
    moves = MOVES.of(t.state)
    for tenant, placement in placements.items():
        PLACEMENTS.of(t.state)[tenant] = placement
        if placement.target:
            moves[tenant] = MoveRecord(placement.source, placement.target, t.now)
        elif tenant in moves and not moves[tenant].ended_at:
            del moves[tenant]
    announce_change(t.state)
