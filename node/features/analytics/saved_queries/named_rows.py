"""What queries, dashboards and goals share: rows under a tenant and a name."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import TypeVar

from node.coordinator.state.tables import Rows

TenantNameKey = tuple[str, str]  # (tenant, name)
K = TypeVar("K", bound=TenantNameKey)
R = TypeVar("R")


class TenantNamedRows(Rows[K, R]):
    """With the names of each tenant."""

    __slots__ = ("_names",)

    def __init__(self) -> None:
        super().__init__()
        self._names: dict[str, set[str]] = {}

    def __setitem__(self, key: K, row: R) -> None:
        super().__setitem__(key, row)
        self._names.setdefault(key[0], set()).add(key[1])

    def __delitem__(self, key: K) -> None:
        super().__delitem__(key)
        self._names[key[0]].remove(key[1])
        if not self._names[key[0]]:
            del self._names[key[0]]

    def load(self, rows: Iterable[tuple[K, R]]) -> None:
        """See Rows."""
        for key, row in rows:
            self[key] = row
        self.changed = {}

    def names(self, tenant: str) -> list[str]:
        """In their order."""
        return sorted(self._names.get(tenant, ()))

    def tenants(self) -> Collection[str]:
        """Those that have a row."""
        return self._names.keys()

    def check_invariants(self) -> None:
        """See Rows."""
        assert all(self._names.values())
        assert {(tenant, name) for tenant, names in self._names.items() for name in names} == set(self)
