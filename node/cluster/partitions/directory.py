"""The partition directory: the cluster's partitions, and the partition in which each tenant lives.

A *partition* is one Raft group with its own leader and stores. Every cluster has the partition `default`, which is not
listed in the directory. See docs/internals/adr/0065-partitions.md.
"""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from node.errors import Unavailable

DEFAULT_PARTITION: Final = "default"

Survival = Literal["node", "region"]


class Partition(Struct, frozen=True, array_like=True):
    """The settings of one partition. This is a stored row, so add new fields last, with defaults."""

    number: int  # never reused; identifies the partition in messages and on disk
    name: str
    home: str = ""  # the preferred region of its leader
    within: tuple[str, ...] = ()  # the only regions that may have its data; empty means all
    survive: Survival = "node"
    created_at: float = 0.0
    founder: str = ""  # the node that starts its log; "" once the log exists
    is_deleted: bool = False  # nodes delete their files only for such a row, never for a missing one
    first_voters: tuple[str, ...] = ()  # the least loaded nodes at its creation, best first
    is_missing: bool = False  # no node runs it, until its data is restored or recovered
    copy_id: str = ""  # identifies the restored or recovered copy that it started from

    def as_missing(self) -> Partition:
        """Return the row for a new cluster, in which no node may start an empty log for the partition."""
        return replace(self, is_missing=True, founder="", first_voters=(), copy_id="")

    def check_present(self) -> None:
        """Raise `Unavailable` if the partition's data is missing."""
        if self.is_missing:
            raise Unavailable(
                f"partition {self.name} has not been restored yet; an operator must run `thaiyyal-node cluster "
                f"restore` with its backup, or `thaiyyal-node cluster recover --partition {self.name}`"
            )

    def allows(self, region: str) -> bool:
        """Return whether nodes in this region may store and process the partition's data."""
        return not self.within or region in self.within

    @property
    def voting_region(self) -> str:
        """The only region whose nodes may vote, or "" if the voters can be in several."""
        return self.home if self.survive == "node" else ""


DEFAULT: Final = Partition(0, DEFAULT_PARTITION)


class TenantPlacement(Struct, frozen=True, array_like=True):
    """The partition of one tenant. This is a stored row, so add new fields last, with defaults."""

    partition: str = DEFAULT_PARTITION
    epoch: int = 0  # increases each time that the tenant changes its partition
    source: str = ""  # of a running move, including its clean-up
    target: str = ""
    move_epoch: int = 0  # of the newest attempt to move the tenant
    is_abandoning: bool = False


UNPLACED: Final = TenantPlacement()


class Directory(Struct, frozen=True, array_like=True):
    """A copy of the directory, as every node stores it."""

    partitions: dict[str, Partition] = {}  # by name, without deleted ones
    tenants: dict[str, TenantPlacement] = {}
    deleted: tuple[int, ...] = ()  # the numbers of deleted partitions

    def placement_of(self, tenant: str) -> TenantPlacement:
        """Return the placement of a tenant. A tenant that was never moved lives in `default`."""
        return self.tenants.get(tenant, UNPLACED)


def unknown_partition_text(name: str) -> str:
    """Return the message for a name that no partition has."""
    return f"there is no partition {name[:80]!r}; `thaiyyal-node cluster partitions list` lists them"
