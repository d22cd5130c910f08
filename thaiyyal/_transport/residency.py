"""Sends the requests of a tenant whose data must stay in a region to the nodes of that region.

A node elsewhere responds with 421 and their URLs. Only a configured address may name others, which rules out chains.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

OUTSIDE_REGION: Final = 421
_SHARED_PATHS: Final = tuple(
    f"/v1/{name}" for name in ("access", "cluster", "login", "regions", "sessions", "tenants")
)
"""The paths that any node may serve, even if it refuses the tenant."""


class TenantRegion:
    """Tracks which node receives the requests for each configured address. It performs no I/O."""

    def __init__(self) -> None:
        self._named: dict[str, list[str]] = {}
        self._accepting: set[str] = set()

    def target_of(self, address: str) -> str:
        """Return the node that receives the next request for this address."""
        return next(iter(self._named.get(address, ())), address)

    def redirect(self, address: str, named: Sequence[str]) -> None:
        """Use the named nodes instead of the address. With none, the address is asked again."""
        self._accepting.clear()
        self._named[address] = list(named)

    def failed(self, address: str) -> None:
        """Try the next named node. The address itself comes last, because it knows which nodes are up."""
        if named := self._named.get(address):
            named.append(named.pop(0))

    def accepted(self, target: str, path: str) -> None:
        """Record that a node has accepted a request with a body."""
        if target not in self._accepting and not path.startswith(_SHARED_PATHS):
            self._accepting.add(target)

    def may_refuse(self, target: str) -> bool:
        """Return whether the node may be in the wrong region, so that it must invite a body before it gets one."""
        return target not in self._accepting
