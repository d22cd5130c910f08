"""Caches the roles and groups from each SSO user's most recent login.

An issuer cannot be queried about an absent user. Each node therefore reports the logins that it sees to the leader, and
pending change requests store the claims that they need in their rows.
"""

from __future__ import annotations

from typing import Final

from cachetools import LRUCache
from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import Caller
from node.authorization.permissions import role_in

_KNOWN_MAX: Final = 10_000  # Cached users. The least recently seen one is evicted.


class LoginClaims(Struct, frozen=True, array_like=True):
    """A user's claims as of `issued_at`. `roles` maps a tenant, or `*` for all, to a role, and may be empty."""

    subject: str
    roles: dict[str, str]
    groups: tuple[str, ...]
    issued_at: float


class LoginCache:
    """One replica's in-memory cache of the latest claims of each user."""

    def __init__(self) -> None:
        self._newest: LRUCache[str, LoginClaims] = LRUCache(_KNOWN_MAX)

    def record(self, login: LoginClaims) -> None:
        """Store the claims unless newer ones are known, so that an old but valid token cannot restore a role."""
        known = self._newest.get(login.subject)
        if known is None or known.issued_at <= login.issued_at:
            self._newest[login.subject] = login

    def get(self, subject: str) -> LoginClaims | None:
        """Return the user's claims, or None if this leader has not seen the user."""
        return self._newest.get(subject)

    def known(self) -> list[LoginClaims]:
        """Return the claims of all users that this leader has seen."""
        return list(self._newest.values())

    def with_latest_claims(self, caller: Caller) -> Caller:
        """Return an earlier caller with the role and groups of their most recent known login."""
        login = self._newest.get(caller.subject)
        if login is None or login.issued_at < caller.issued_at:
            return caller
        role, everywhere = role_in(login.roles, caller.tenant)
        return replace(
            caller, role=role, everywhere=everywhere, groups=login.groups, issued_at=login.issued_at
        )
