"""Creates, verifies and ends sessions on every node.

A session of an API token is replicated, so every node accepts it. A voter reads its own replica. A worker or standby
asks the leader, and caches the response for `CACHE_S`. A session of the local credential stays in this node's memory,
like that credential, so it also works while the cluster has no leader.
"""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Callable
from functools import partial
from typing import Any, Final, Self, cast

from cachetools import FIFOCache

from node.api.auth.authentication import SESSION_PREFIX, Unauthenticated
from node.api.auth.rate_limits import CallerRateLimiter
from node.cluster.background import BackgroundService, NodeContext
from node.cluster.partitions.access_copies import AccessCopies
from node.cluster.read_context import allows_local_reads
from node.cluster.rpc.queries import LeaderCaller, Query
from node.coordinator.state.commands import Command
from node.coordinator.state.state import State
from node.features.access.sessions.queries import (
    CreateSessionRequest,
    EndSessionRequest,
    FindSession,
    IsJwtRevoked,
    RenewSessionRequest,
)
from node.features.access.sessions.state import REVOKED_JWTS, SESSIONS, ConsoleSession, ConsoleSessions
from node.features.access.sessions.state import EndSession as EndSessionCommand
from node.system import clocks

CACHE_S: Final = 5.0
_CACHED_MAX: Final = 10_000
_LOOKUPS_PER_S_MAX: Final = 200.0
"""Maximum lookups of session tokens at the leader, so that guessing cannot overload it."""
_LOCAL_PREFIX: Final = f"{SESSION_PREFIX}local-"
_ENDED: Final = "the session has expired, or the user has logged out"


class SessionService(BackgroundService):
    """Manages sessions and JWT revocations on one node. Implements `SessionSource`."""

    is_cluster_wide = True

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Create the service of a node."""
        return cls(node.call_leader, node.watch.has_current_access_data, AccessCopies(node))

    @staticmethod
    def recovery_commands(state: State) -> list[Command]:
        """End all sessions, because the surviving voter may lack their logouts."""
        return [EndSessionCommand(digest) for digest in sorted(SESSIONS.of(state))]

    def __init__(
        self,
        call_leader: LeaderCaller,
        has_replica: Callable[[], bool],
        copies: AccessCopies | None = None,
    ) -> None:
        self._copies = copies or AccessCopies()
        self._call_leader = call_leader
        self._has_replica = has_replica
        self._local = ConsoleSessions()
        self._cached: FIFOCache[tuple[Query[Any], bool], tuple[object, float]] = FIFOCache(_CACHED_MAX)
        self._rates = CallerRateLimiter(clocks.elapsed)
        self.wall: Callable[[], float] = clocks.wall

    async def token_id_of(self, text: str) -> str:
        """Return the id of the API token that started a session, or "" for the local credential."""
        digest, session = _digest(text), None
        if text.startswith(_LOCAL_PREFIX):
            session = self._local.get(digest)
        else:
            query = FindSession(digest)
            if self._has_replica():
                session = await self._call_leader(query, stale=True)
            if session is None or session.expires_at <= self.wall():  # The replica may be behind.
                session = await self._lookup(query, is_limited=True)
        if session is None or session.expires_at <= self.wall():
            raise Unauthenticated(_ENDED)
        return session.token_id

    async def is_revoked(self, jwt: str) -> bool:
        """Return whether the holder of a valid JWT has logged out."""
        query = IsJwtRevoked(_jwt_digest(jwt))
        if self._has_replica():
            return await self._call_leader(query, stale=True)
        return await self._lookup(query)

    async def create(self, token_id: str) -> tuple[str, ConsoleSession]:
        """Start a session for an API token, or for the local credential if `token_id` is "". Return its token too."""
        text = (SESSION_PREFIX if token_id else _LOCAL_PREFIX) + secrets.token_hex(32)
        if token_id:
            return text, await self._call_leader(CreateSessionRequest(_digest(text), token_id))
        self._local.changed.clear()  # No store collects the changes of this table.
        return text, self._local.create(_digest(text), "", self.wall())

    async def renew(self, text: str) -> ConsoleSession:
        """Restart the idle timeout of a session. Raises Unauthenticated if it has ended."""
        if text.startswith(_LOCAL_PREFIX):
            session = self._local.renew(_digest(text), self.wall())
        else:
            session = await self._call_leader(RenewSessionRequest(_digest(text)))
            self._forget(FindSession(_digest(text)))
        if session is None:
            raise Unauthenticated(_ENDED)
        return session

    async def end(self, text: str) -> None:
        """End a session."""
        if text.startswith(_LOCAL_PREFIX):
            self._local.drop(_digest(text))
        else:
            await self._call_leader(EndSessionRequest(_digest(text)))
            self._forget(FindSession(_digest(text)))

    async def revoke_jwt(self, jwt: str, ttl_s: float) -> None:
        """Reject a JWT on every node for the next `ttl_s` seconds."""
        await self._call_leader(EndSessionRequest(_jwt_digest(jwt), ttl_s))
        self._forget(IsJwtRevoked(_jwt_digest(jwt)))

    async def _lookup[T](self, query: Query[T], *, is_limited: bool = False) -> T:
        key, now = (query, allows_local_reads()), clocks.elapsed()
        cached = self._cached.get(key)
        if cached is not None and cached[1] > now:
            return cast(T, cached[0])
        if is_limited:
            self._rates.take("this node", _LOOKUPS_PER_S_MAX, limit="session_lookups_per_s_max")
        found = cast(T, await self._read(query))
        if found is not None:  # A replica of this region may not have a new session yet.
            self._cached[key] = found, now + CACHE_S
        return found

    async def _read(self, query: Query[Any]) -> object:
        """Run a lookup in `default`, or in the copy of another partition."""
        from_default = partial(self._call_leader, query)
        if isinstance(query, IsJwtRevoked):
            return bool(
                await self._copies.read(
                    REVOKED_JWTS.name, query.digest, float, from_default, may_be_new=False
                )
            )
        assert isinstance(query, FindSession), "there is no other lookup"
        return await self._copies.read(SESSIONS.name, query.digest, ConsoleSession, from_default)

    def _forget(self, query: Query[Any]) -> None:
        for is_local_read in (False, True):
            self._cached.pop((query, is_local_read), None)


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()


def _jwt_digest(jwt: str) -> str:
    """Hash the signed part only, because one signature can be written in several valid ways."""
    return _digest(jwt.rpartition(".")[0])
