"""The last known role and groups of users who log in through SSO or with a client certificate.

The cluster cannot ask an issuer about a user who is not making a request. It needs this table to authorize the starts
that happen later on that user's behalf (node/coordinator/leader/admission/deferred_starts.py).
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from node.coordinator.state.tables import Rows, Table

principals_max: Final = 10_000
"""Maximum rows of all tenants together. When the table is full, the oldest tenth is deleted."""


class Principal(Struct, array_like=True, frozen=True):
    """The attributes of one user in one tenant. `issued_at` is when the issuer stated them, or 0 for a certificate."""

    role: str
    everywhere: bool
    groups: tuple[str, ...]
    issued_at: float
    stored_at: float = 0.0


class Principals(Rows[tuple[str, str], Principal]):
    """The table, keyed by tenant and subject."""

    __slots__ = ()

    def put(self, key: tuple[str, str], row: Principal) -> None:
        """Store a row, and delete the oldest rows if the table is full."""
        self[key] = row
        if len(self) > principals_max:
            for _, old in sorted((each.stored_at, key) for key, each in self.items())[: principals_max // 10]:
                del self[old]


PRINCIPALS: Final = Table(
    "principals", "tenant TEXT, subject TEXT, row BLOB", Principals, home="tenant", at="rights.principals"
)
