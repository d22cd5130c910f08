"""What any node knows of the cluster's step packages. The leader has each one look again after a change, and when it
has reported (node/features/packages/spreading.py): nobody polls."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from node.cluster.rpc.queries import LeaderCaller, Query
from node.coordinator.state.resources.packages import PACKAGES_LEVEL, PackageCatalog, StoredPackage, Wheel
from node.errors import NotFound, ThaiyyalError

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_PATIENCE_S: Final = 2.0


class PackageRevisions(Query[dict[str, str]], frozen=True, tag=1):
    """By pin."""

    method = "engine.packages"
    asked_by = "any node"

    async def execute(self, leader: Coordinator) -> dict[str, str]:
        return {pin: row.revision for pin, row in leader.state.packages.items()}


class GetPackage(Query[StoredPackage | None], frozen=True, tag=2):
    """One at a time: all of them may be more than a message holds."""

    method = "engine.packages"
    asked_by = "any node"
    pin: str

    async def execute(self, leader: Coordinator) -> StoredPackage | None:
        return leader.state.packages.get(self.pin)


class PackageCache:
    """`rows` and `known` are what was heard last, and the same objects until that changes."""

    def __init__(
        self, ask: LeaderCaller | None = None, level: Callable[[], int] = lambda: PACKAGES_LEVEL
    ) -> None:
        """Without somebody to ask it stays empty."""
        self._call_leader = ask
        self._level = level
        self._fetching = asyncio.Lock()
        self.rows: Mapping[str, StoredPackage] = {}
        self.known = PackageCatalog()
        self.unpacked: Callable[[], Mapping[str, Sequence[Wheel]]] = dict
        """What this node has, by pin; a package's own wheel is the first."""

    async def shelf(self) -> PackageCatalog:
        """As the leader has it; when none answers soon, as it was."""
        with suppress(ThaiyyalError, TimeoutError):
            async with asyncio.timeout(_PATIENCE_S):
                await self.refresh()
        return self.known

    async def row(self, pin: str) -> StoredPackage:
        """Asks only for one that is not known. Raises NotFound, Unavailable."""
        if pin not in self.rows:
            await self.refresh()
        if pin not in self.rows:
            raise package_not_found(pin)
        return self.rows[pin]

    async def refresh(self) -> None:
        """Raises Unavailable."""
        if self._call_leader is None or self._level() < PACKAGES_LEVEL:
            return
        if self._has(await self._call_leader(PackageRevisions())):
            return
        async with self._fetching:
            revisions = await self._call_leader(
                PackageRevisions()
            )  # whoever had the lock may know newer ones
            if self._has(revisions):
                return
            rows = {}
            for pin, revision in revisions.items():
                row = self.rows.get(pin)
                if row is None or row.revision != revision:
                    row = await self._call_leader(GetPackage(pin))
                if row is not None:
                    rows[pin] = row
            self.rows, self.known = rows, PackageCatalog(row.described for row in rows.values())

    def _has(self, revisions: dict[str, str]) -> bool:
        return revisions == {pin: row.revision for pin, row in self.rows.items()}


def package_not_found(name: str) -> NotFound:
    """`name` may be a pin."""
    return NotFound(
        f"the cluster has no package {name[:200]}; `thaiyyal-node packages list` shows those it has"
    )
