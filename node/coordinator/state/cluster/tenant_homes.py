"""Records which tenants have left this partition.

The directory (node/cluster/partitions/directory.py) only routes requests, and a node's copy of it can be outdated.
This table decides whether a partition serves a tenant. It is part of each partition's own log.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from node.caller import ANY_EPOCH, Caller
from node.coordinator.state.tables import Rows, Table
from node.errors import WrongPartition


class TenantHome(Struct, frozen=True, array_like=True):
    """The status of a tenant that has arrived in this partition or has left it."""

    epoch: int
    is_served: bool


class TenantHomes(Rows[str, TenantHome]):
    """The tenants that have arrived or left. The partition serves a tenant that has no row."""

    __slots__ = ()

    def serves(self, tenant: str) -> bool:
        """Return whether this partition serves the tenant."""
        home = self.get(tenant)
        return home is None or home.is_served

    def check_caller(self, caller: Caller | None) -> None:
        """Raise `WrongPartition` if the call concerns a tenant that this partition does not serve."""
        if self and caller is not None and caller.epoch != ANY_EPOCH and not self.serves(caller.tenant):
            raise WrongPartition(moved_text(caller.tenant))


def moved_text(tenant: str) -> str:
    """Return the message for a request that has reached a partition that does not serve its tenant."""
    return f"tenant {tenant} has moved to another partition; the request was not accepted"


TENANT_HOMES: Final = Table(
    "tenant_homes", "name TEXT, row BLOB", TenantHomes, home="cluster", at="tenant_homes"
)
