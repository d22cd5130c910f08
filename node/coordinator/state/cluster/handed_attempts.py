"""Records the running attempts of a tenant that has moved to another partition.

Change this table only through node/coordinator/run/handover.py.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from node.coordinator.state.executions.execution import AttemptKey
from node.coordinator.state.tables import Rows, Table


class HandedAttempt(Struct, frozen=True, array_like=True):
    """An attempt that may have been running at one of the source's workers when its tenant was closed."""

    tenant: str
    key: AttemptKey
    outcome: bytes = b""  # only at the source: the encoded command that reports its end


class HandedAttempts(Rows[str, HandedAttempt]):
    """The attempts whose outcomes the source must still send, or that the target still waits for."""

    __slots__ = ("by_tenant",)

    def __init__(self) -> None:
        super().__init__()
        self.by_tenant: dict[str, dict[AttemptKey, HandedAttempt]] = {}

    def load(self, rows: Iterable[tuple[str, HandedAttempt]]) -> None:
        super().load(rows)
        for row in self.values():
            self.by_tenant.setdefault(row.tenant, {})[row.key] = row

    def find(self, tenant: str, key: AttemptKey) -> HandedAttempt | None:
        """Return the row of an attempt, or None."""
        rows = self.by_tenant.get(tenant)
        return None if rows is None else rows.get(key)

    def has(self, key: AttemptKey) -> bool:
        """Return whether the attempt has a row."""
        return bool(self) and _row_key(key) in self

    def put(self, row: HandedAttempt) -> None:
        """Add or replace a row."""
        self[_row_key(row.key)] = self.by_tenant.setdefault(row.tenant, {})[row.key] = row

    def remove(self, row: HandedAttempt) -> None:
        """Delete a row."""
        del self[_row_key(row.key)], self.by_tenant[row.tenant][row.key]
        if not self.by_tenant[row.tenant]:
            del self.by_tenant[row.tenant]


def _row_key(key: AttemptKey) -> str:
    return f"{key[0]} {key[1]} {'.'.join(map(str, key[2]))} {key[3]}"


HANDED_ATTEMPTS: Final = Table(
    "handed_attempts",
    "attempt TEXT, row BLOB",
    HandedAttempts,
    home="cluster",
    shared=False,
    at="handed",
    is_big=True,
)
