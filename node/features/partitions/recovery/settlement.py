"""Decides where each tenant lives, when copies of the partitions and of the directory are from different moments.

The newest complete copy of a tenant wins, and gets a new epoch in the directory. Each partition then compares its own
rows with the directory (`settled_home`), and deletes the copies that have lost. All functions are pure.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from node.cluster.partitions.directory import DEFAULT_PARTITION, Directory, TenantPlacement
from node.coordinator.state.cluster.tenant_homes import TenantHome
from node.coordinator.state.state import State
from node.features.partitions.moves.state import DEPARTURES


class TenantCopy(Struct, frozen=True, array_like=True):
    """The status of a tenant in one partition."""

    home: TenantHome
    is_complete: bool


TenantCopies = dict[str, TenantCopy]
_NEVER_MOVED: Final = TenantCopy(TenantHome(0, "open"), True)


class Settlement(NamedTuple):
    """The placements that must change, and the tenants that lose data."""

    changes: dict[str, TenantPlacement]
    lost: list[str]  # the directory places them in one of the partitions, and none has a complete copy
    replaced: list[str]  # a newer copy replaces the one in a partition that was not compared

    def applied_to(self, directory: Directory) -> Directory:
        """Return the directory with the changed placements."""
        return replace(directory, tenants={**directory.tenants, **self.changes})


def copy_of(state: State, tenant: str) -> TenantCopy | None:
    """Return the status of a tenant, or None if it has never moved to or from this partition."""
    home, departure = state.tenant_homes.get(tenant), DEPARTURES.of(state).get(tenant)
    if home is None:
        return None
    is_intact = home.phase == "released" and departure is not None and departure.phase == "released"
    return TenantCopy(home, home.phase in ("open", "closed") or is_intact)


def copies_in(state: State) -> TenantCopies:
    """Return the status of each tenant that has moved to or from this partition."""
    return {tenant: copy for tenant in state.tenant_homes if (copy := copy_of(state, tenant)) is not None}


def settle(directory: Directory, partitions: Mapping[str, TenantCopies]) -> Settlement:
    """Compare the directory with the restored or recovered partitions. The other partitions may be running."""
    found = Settlement({}, [], [])
    for tenant in sorted(set(directory.tenants).union(*partitions.values())):
        copies = {name: each[tenant] for name, each in partitions.items() if tenant in each}
        if DEFAULT_PARTITION in partitions:
            copies.setdefault(DEFAULT_PARTITION, _NEVER_MOVED)
        before = directory.placement_of(tenant)
        after, is_lost = _settle_tenant(before, copies, partitions, directory)
        if is_lost:
            found.lost.append(tenant)
        if before.partition not in partitions and after.partition != before.partition:
            found.replaced.append(tenant)
        if after != before:
            found.changes[tenant] = after
    return found


def _settle_tenant(
    before: TenantPlacement, copies: dict[str, TenantCopy], compared: Collection[str], directory: Directory
) -> tuple[TenantPlacement, bool]:
    """Return a tenant's placement, and whether it starts empty there."""
    arrivals = {
        name: copy.home.arrived_in
        for name, copy in copies.items()
        if copy.is_complete and not _is_up_to_source(copy.home, before, copies)
    }
    owner, newest = before.partition, max(arrivals, key=arrivals.__getitem__, default=None)
    if newest is not None and arrivals[newest] > before.epoch:
        owner = newest
    epoch = max(before.epoch, before.move_epoch, *(copy.home.epoch for copy in copies.values()))
    if owner not in compared:
        source = copies.get(before.source, _NEVER_MOVED).home
        if before.source in compared and (source.epoch, source.phase) != (before.move_epoch, "released"):
            return TenantPlacement(
                owner, epoch + 1, move_epoch=epoch + 1
            ), False  # It would never end its move.
        return before if before.target else replace(before, move_epoch=epoch), False
    home = copies[owner].home if owner in copies else TenantHome(0, "refused")
    has_target = home.other in (DEFAULT_PARTITION, *directory.partitions) and home.other not in compared
    if home.phase in ("closed", "released") and home.epoch == epoch > before.epoch and has_target:
        # The move continues, and its driver asks the target how it has ended.
        return TenantPlacement(
            owner, home.arrived_in, source=owner, target=home.other, move_epoch=epoch
        ), False
    if owner == before.partition and home.is_served and home.arrived_in == before.epoch and not before.target:
        return replace(before, move_epoch=epoch), False
    if owner not in arrivals:
        owner = newest or owner
    return TenantPlacement(owner, epoch + 1, move_epoch=epoch + 1), newest is None


def _is_up_to_source(home: TenantHome, placement: TenantPlacement, copies: dict[str, TenantCopy]) -> bool:
    """Return whether a target has opened a tenant that its source has resumed, or may still resume."""
    if not home.is_unconfirmed or home.epoch <= placement.epoch:
        return False
    if (source := copies.get(home.other)) is not None:
        return source.home.is_served and source.home.epoch >= home.epoch
    return placement.move_epoch >= home.epoch


def settled_home(copy: TenantCopy | None, epoch: int, *, is_here: bool) -> TenantHome | None:
    """Return the row that a partition needs for a tenant that has the given epoch in the directory, or None.

    A move never lets the directory get ahead of a partition that has the tenant, so the result is always None without
    a restore or a recovery, however old the copy of the directory is. An incomplete copy is deleted first.
    """
    home = (copy or _NEVER_MOVED).home
    if home.is_purged:
        return TenantHome(epoch, "open", arrived_in=epoch) if is_here and home.epoch <= epoch else None
    if home.epoch >= epoch:
        return None
    if is_here and (copy is None or copy.is_complete):
        return TenantHome(epoch, "open", arrived_in=epoch)
    return TenantHome(epoch, "refused", arrived_in=home.arrived_in)
