"""The session queries and mutations that any node can send to the leader."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.cluster.rpc.queries import Mutation, Query
from node.features.access.sessions import state as commands
from node.features.access.sessions.state import REVOKED_JWTS, SESSIONS, ConsoleSession

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class FindSession(Query[ConsoleSession | None], frozen=True, tag=1):
    """Return the session with this digest, which may have expired, or None."""

    method = "engine.sessions"
    allowed_callers = "any node"
    allows_local_read = True
    digest: str

    async def execute(self, leader: Coordinator) -> ConsoleSession | None:
        return SESSIONS.of(leader.state).get(self.digest)


class IsJwtRevoked(Query[bool], frozen=True, tag=2):
    """Return whether the holder of the JWT with this digest has logged out."""

    method = "engine.sessions"
    allowed_callers = "any node"
    allows_local_read = True
    digest: str

    async def execute(self, leader: Coordinator) -> bool:
        return self.digest in REVOKED_JWTS.of(leader.state)


class CreateSessionRequest(Mutation[ConsoleSession], frozen=True, tag=491):
    """Start a session for the holder of an API token. Raises Overloaded."""

    allowed_callers = "any node"
    digest: str
    token_id: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ConsoleSession:
        session: ConsoleSession = await leader.commands.propose(
            commands.CreateSession(self.digest, self.token_id)
        )
        return session


class RenewSessionRequest(Mutation[ConsoleSession | None], frozen=True, tag=492):
    """Restart the idle timeout of a session. Return None if the session has ended."""

    allowed_callers = "any node"
    digest: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ConsoleSession | None:
        session: ConsoleSession | None = await leader.commands.propose(commands.RenewSession(self.digest))
        return session


class EndSessionRequest(Mutation[None], frozen=True, tag=493):
    """End a session, or revoke a JWT for `jwt_ttl_s` seconds. Raises Overloaded."""

    allowed_callers = "any node"
    digest: str
    jwt_ttl_s: float = 0.0

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.commands.propose(commands.EndSession(self.digest, self.jwt_ttl_s))
