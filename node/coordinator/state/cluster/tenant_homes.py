"""Records which tenants this partition serves.

The directory (node/cluster/partitions/directory.py) only routes requests, and a node's copy of it can be outdated.
This table is part of each partition's own log. Change it only through node/coordinator/run/handover.py.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, Literal

from msgspec import Struct

from node.authorization.caller import NO_EPOCH, Caller
from node.coordinator.state.tables import Rows, Table
from node.errors import WrongPartition

Phase = Literal["open", "closed", "released", "incoming", "refused"]
"""A source goes from `open` to `closed`, and then to `released` or back to `open`. A target goes from `incoming` to
`open` or `refused`.
"""


class TenantHome(Struct, frozen=True, array_like=True):
    """The status of a tenant that has taken part in a move. This is a stored row, so add new fields last."""

    epoch: int  # of the newest move that this partition has recorded
    phase: Phase
    other: str = ""  # the other partition of that move
    is_purged: bool = False  # the data of a `released` or `refused` tenant has been deleted
    arrived_in: int = 0  # the epoch of the last arrival; `change_home` maintains it
    is_unconfirmed: bool = (
        False  # it has been opened here, but an operator could still recover it at the source
    )

    @property
    def is_served(self) -> bool:
        """Whether this partition serves the tenant."""
        return self.phase == "open"


_NEVER_MOVED: Final = TenantHome(0, "open")


class TenantHomes(Rows[str, TenantHome]):
    """The tenants that have taken part in a move. The partition serves a tenant that has no row."""

    __slots__ = ("fenced", "unconfirmed", "unserved")

    def __init__(self) -> None:
        super().__init__()
        self.fenced: set[str] = set()
        """The tenants that may have data here, but are not served. Nothing may act on that data."""
        self.unserved: set[str] = set()
        """The tenants in `fenced`, and those that have been purged."""
        self.unconfirmed: set[str] = set()
        """The served tenants whose tasks and background work must wait, because their source has not released them."""

    def __setitem__(self, tenant: str, home: TenantHome) -> None:
        super().__setitem__(tenant, home)
        self._index(tenant, home)

    def __delitem__(self, tenant: str) -> None:
        super().__delitem__(tenant)
        self.fenced.discard(tenant)
        self.unserved.discard(tenant)
        self.unconfirmed.discard(tenant)

    def load(self, rows: Iterable[tuple[str, TenantHome]]) -> None:
        super().load(rows)
        for tenant, home in self.items():
            self._index(tenant, home)

    def _index(self, tenant: str, home: TenantHome) -> None:
        (self.unserved.discard if home.is_served else self.unserved.add)(tenant)
        (self.fenced.discard if home.is_served or home.is_purged else self.fenced.add)(tenant)
        (self.unconfirmed.add if home.is_unconfirmed else self.unconfirmed.discard)(tenant)

    def serves(self, tenant: str) -> bool:
        """Return whether this partition serves the tenant."""
        return tenant not in self.unserved

    def counted_elsewhere(self) -> set[str]:
        """Return the tenants whose rows here are copies. The source of a move counts a tenant until the release."""
        return {tenant for tenant in self.fenced if self[tenant].phase != "closed"} | self.unconfirmed

    def imports(self) -> set[tuple[str, int]]:
        """Return the tenants that are being copied to this partition, with the epochs of their moves."""
        return {(tenant, self[tenant].epoch) for tenant in self.fenced if self[tenant].phase == "incoming"}

    def has_unopened(self) -> bool:
        """Return whether a tenant is incoming, or has been refused and not purged yet."""
        return any(self[tenant].phase in ("incoming", "refused") for tenant in self.fenced)

    def check_tenant(self, tenant: str) -> None:
        """Raise `WrongPartition` unless this partition serves the tenant."""
        if not self.serves(tenant):
            raise WrongPartition(moved_text(tenant))

    def check_caller(self, caller: Caller | None) -> None:
        """Raise `WrongPartition` unless this partition serves the caller's tenant, in the epoch of the call.

        An older epoch belongs to an earlier stay of the tenant. A newer one means that this replica is behind.
        """
        if caller is None or (caller.epoch < 0 and caller.epoch != NO_EPOCH):
            return
        home = self.get(caller.tenant, _NEVER_MOVED)
        if not home.is_served or not (
            caller.epoch == NO_EPOCH or home.arrived_in <= caller.epoch <= home.epoch
        ):
            raise WrongPartition(moved_text(caller.tenant))


def moved_text(tenant: str) -> str:
    """Return the message for a request that has reached a partition that does not serve its tenant."""
    return f"tenant {tenant} is moving or has moved to another partition; the request was not accepted"


TENANT_HOMES: Final = Table(
    "tenant_homes", "name TEXT, row BLOB", TenantHomes, home="cluster", shared=False, at="tenant_homes"
)
