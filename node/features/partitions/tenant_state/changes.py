"""Tracks which rows of a tenant have changed since they were last read, on the leader of the source."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Any

from node.coordinator.state.state import State
from node.features.partitions.tenant_state.movers import movers_of

RowKey = tuple[str, Any]
"""(table name, key)"""


class ChangedRows:
    """Collects the keys of a tenant's changed rows until `close`. Without an instance, changes cost nothing extra."""

    def __init__(self, state: State, tenant: str) -> None:
        self._state = state
        self._tenant = tenant
        self._movers = movers_of(state)
        self._changed: dict[RowKey, None] = {}
        # only for tables in which a deleted row's key does not show its tenant
        self._sent: set[RowKey] = set()
        self._unwatch = [
            mover.watch(state, tenant, partial(self._add, name)) for name, mover in self._movers.items()
        ]

    def _add(self, name: str, key: Any) -> None:
        self._changed[name, key] = None

    def close(self) -> None:
        """Stop tracking changes."""
        while self._unwatch:
            self._unwatch.pop()()

    def record_sent(self, keys: Iterable[RowKey]) -> None:
        """Record that the target may have these rows."""
        self._sent.update(key for key in keys if self._movers[key[0]].row_owner is not None)

    def count(self) -> int:
        """Return the number of the tenant's changed rows, and forget those of other tenants."""
        self._changed = {key: None for key in self._changed if self._is_tenants(key)}
        return len(self._changed)

    def take(self) -> list[RowKey]:
        """Return and forget the keys of the tenant's changed rows."""
        changed, self._changed = self._changed, {}
        return list(filter(self._is_tenants, changed))

    def _is_tenants(self, key: RowKey) -> bool:
        mover = self._movers[key[0]]
        return mover.row_owner is None or key in self._sent or mover.has(self._state, key[1], self._tenant)
