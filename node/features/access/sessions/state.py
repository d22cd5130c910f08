"""The replicated tables of console sessions and revoked JWTs. They hold only hashes, which cannot be used
to log in.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table

IDLE_S: Final = 3600.0
"""A session that is not renewed for this long expires."""
LIFETIME_S: Final = 12 * 3600.0
"""A session expires this long after the login, however often it is renewed."""
sessions_per_token_max: Final = 100
"""Maximum sessions of one credential. A further login ends the session that has been idle for longest."""
sessions_max: Final = 10_000
"""Maximum sessions of the cluster. Further logins are rejected."""
revoked_jwts_max: Final = 20_000
"""Maximum revoked JWTs that have not expired yet. Further revocations are rejected."""


class ConsoleSession(Struct, array_like=True, frozen=True):
    """One login to the console. `token_id` is the API token that logged in, or "" for the local credential."""

    token_id: str
    created_at: float
    renewed_at: float

    @property
    def expires_at(self) -> float:
        """Return the time at which the session expires unless it is renewed."""
        return min(self.renewed_at + IDLE_S, self.created_at + LIFETIME_S)


class ConsoleSessions(Rows[str, ConsoleSession]):
    """The sessions, keyed by the SHA-256 of their token."""

    __slots__ = ()

    def create(self, digest: str, token_id: str, now: float) -> ConsoleSession:
        """Add a session, and delete the expired ones. Raises Refusal if the table is full."""
        if (known := self.get(digest)) is not None:
            return known
        for key in [key for key, each in self.items() if each.expires_at <= now]:
            del self[key]
        own = [(each.renewed_at, key) for key, each in self.items() if each.token_id == token_id]
        if len(own) >= sessions_per_token_max:
            del self[min(own)[1]]
        if len(self) >= sessions_max:
            raise Refusal("overloaded", f"the cluster has {len(self)} console sessions", limit="sessions_max")
        session = self[digest] = ConsoleSession(token_id, now, now)
        return session

    def renew(self, digest: str, now: float) -> ConsoleSession | None:
        """Restart the idle timeout. Return None if the session has ended."""
        known = self.get(digest)
        if known is None or known.expires_at <= now:
            return None
        session = self[digest] = replace(known, renewed_at=now)
        return session


SESSIONS: Final = Table(
    "sessions", "digest TEXT, row BLOB", ConsoleSessions, home="cluster", shared=True, is_copied=False
)
REVOKED_JWTS: Final = Table(
    "revoked_jwts", "digest TEXT, expires_at REAL", Rows[str, float], home="cluster", shared=True
)


class CreateSession(Command, frozen=True, tag=491):
    """Start a session for the holder of an API token."""

    is_shared = True
    digest: str
    token_id: str

    def apply(self, context: ApplyContext) -> ConsoleSession:
        return SESSIONS.of(context.state).create(self.digest, self.token_id, context.now)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("createSession", "")


class RenewSession(InternalCommand, frozen=True, tag=492):
    """Restart the idle timeout of a session."""

    is_shared = True
    digest: str

    def apply(self, context: ApplyContext) -> ConsoleSession | None:
        return SESSIONS.of(context.state).renew(self.digest, context.now)


class EndSession(Command, frozen=True, tag=493):
    """End a session. With `jwt_ttl_s`, the digest is that of a JWT, which is rejected for so many seconds."""

    is_shared = True
    digest: str
    jwt_ttl_s: float = 0.0

    def apply(self, context: ApplyContext) -> None:
        if not self.jwt_ttl_s:
            SESSIONS.of(context.state).drop(self.digest)
            return
        revoked = REVOKED_JWTS.of(context.state)
        for key in [key for key, expires_at in revoked.items() if expires_at <= context.now]:
            del revoked[key]
        if len(revoked) >= revoked_jwts_max:
            text = f"{len(revoked)} revoked JWTs have not expired yet"
            raise Refusal("overloaded", text, limit="revoked_jwts_max")
        revoked[self.digest] = context.now + self.jwt_ttl_s

    def audit_description(self) -> AuditDescription:
        return AuditDescription("endSession", "")
