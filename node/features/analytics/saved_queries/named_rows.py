"""Rows keyed by tenant and name, used for saved queries, dashboards and SLOs."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from node.coordinator.state.tables import Rows

TenantNameKey = tuple[str, str]  # (tenant, name)


class TenantNamedRows[K: TenantNameKey, R](Rows[K, R]):
    """Rows with an index of each tenant's names."""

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
        """Load and index stored rows, without recording them as changed."""
        for key, row in rows:
            self[key] = row
        self.changed = {}

    def names(self, tenant: str) -> list[str]:
        """Return the tenant's names in sorted order."""
        return sorted(self._names.get(tenant, ()))

    def tenants(self) -> Collection[str]:
        """Return the tenants that have at least one row."""
        return self._names.keys()

    def check_invariants(self) -> None:
        """Assert that the index matches the rows."""
        assert all(self._names.values())
        assert {(tenant, name) for tenant, names in self._names.items() for name in names} == set(self)
