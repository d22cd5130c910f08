"""Authorizes API calls on every node against policies and temporary grants.

A voter uses its replica while that is known to be recent (node/cluster/access_freshness.py). Every other node asks the
leader and caches the response for `CACHE_TTL_S`. For a replica read, it asks a replica in its region instead, and uses
that response only for other replica reads.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final, Self

from cachetools import TTLCache

from node.api.shared.queries import ListPermissions
from node.authorization.caller import Caller, current_caller
from node.authorization.evaluator import AuthorizationDecision, PolicyResource
from node.authorization.permissions import Permission
from node.cluster.access_freshness import is_irrevocable
from node.cluster.background import BackgroundService, NodeContext
from node.cluster.read_context import allows_local_reads
from node.cluster.rpc.queries import LeaderCaller
from node.coordinator.leader.security.authorization_context import caller_cache_key
from node.coordinator.leader.security.authorizer import Authorizer
from node.errors import ThaiyyalError, Unavailable
from node.features.access.policies.queries import AuthorizeCall, HasPoliciesOrGrants, ReportGrantUsage

CACHE_TTL_S: Final = 5.0
USAGE_REPORT_INTERVAL_S: Final = 60.0
"""The interval at which used grants are reported to the leader, in one batch."""
_CACHED_MAX: Final = 10_000
_LEADER_WAIT_S: Final = 1.0
"""The time that a list of permissions waits for the leader, if this node's replica can supply it too."""


class CallAuthorizationService(BackgroundService):
    """Authorizes the calls that a node receives. Implements `PolicyChecker`."""

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Create the service for a node."""
        rights = node.coordinator.authorizer if node.coordinator is not None else None
        return cls(node.call_leader, rights, node.watch.is_standby, node.watch.has_current_access_data)

    def __init__(
        self,
        call_leader: LeaderCaller,
        rights: Authorizer | None,
        is_standby: Callable[[], bool] = lambda: False,
        is_current: Callable[[], bool] = lambda: True,
    ) -> None:
        """Create the service. `rights` belongs to the node's replica, and is None if the node has none."""
        self._call_leader = call_leader
        self._rights = rights
        self._is_standby = is_standby
        self._is_current = is_current
        clock = asyncio.get_running_loop().time
        self._has_policies_cache: TTLCache[tuple[str, bool, bool], bool] = TTLCache(
            _CACHED_MAX, CACHE_TTL_S, clock
        )
        self._verdicts: TTLCache[tuple[object, Permission, PolicyResource, bool], AuthorizationDecision] = (
            TTLCache(_CACHED_MAX, CACHE_TTL_S, clock)
        )

    def _may_use_replica(self, caller: Caller) -> bool:
        rights = self._rights
        if rights is None or self._is_standby() or not rights.knows_rules_of(caller):
            return False
        has_expired = rights.has_expired_copy is not None and rights.has_expired_copy()
        return (self._is_current() and not has_expired) or is_irrevocable(caller)

    def are_given(self, caller: Caller) -> bool | None:
        """Return whether the caller's tenant has policies or grants, or None if the leader must be asked."""
        if self._rights is not None and self._may_use_replica(caller):
            return self._rights.has_rules_or_grants(caller.tenant)
        return self._has_policies_cache.get((caller.tenant, allows_local_reads(), is_irrevocable(caller)))

    async def learn(self, tenant: str) -> bool:
        """Fetch and cache whether the tenant has policies or grants."""
        given = await self._call_leader(HasPoliciesOrGrants(tenant))
        # The leader responds to an irrevocable caller even if its copy of the cluster's rules has expired.
        key = tenant, allows_local_reads(), is_irrevocable(current_caller())
        self._has_policies_cache[key] = given
        return given

    def is_known_to_permit(self, caller: Caller, permission: str, thing: tuple[str, str]) -> bool:
        """Return whether the local replica is already known to permit the call."""
        return (
            self._rights is not None
            and self._may_use_replica(caller)
            and self._rights.is_known_to_permit(caller, permission, thing)
        )

    async def verdict(
        self, caller: Caller, permission: Permission, thing: PolicyResource
    ) -> AuthorizationDecision:
        """Return the authorization decision from the local replica, the cache or the leader."""
        if self._rights is not None and self._may_use_replica(caller):
            return self._rights.verdict(caller, permission, thing)
        key = caller_cache_key(caller), permission, thing, allows_local_reads()
        verdict = self._verdicts.get(key)
        if verdict is None:
            verdict = self._verdicts[key] = await self._call_leader(AuthorizeCall(permission, thing))
        return verdict

    async def permitted(self, caller: Caller) -> list[Permission]:
        """Return the caller's permissions from the leader, or in an outage from the replica that `verdict` uses."""
        if self._rights is not None and self._may_use_replica(caller):
            with suppress(Unavailable, TimeoutError):
                async with asyncio.timeout(_LEADER_WAIT_S):
                    return await self._call_leader(ListPermissions())
            if self._may_use_replica(caller):
                return self._rights.permitted(caller)
        return await self._call_leader(ListPermissions())

    async def run(self) -> None:
        """Periodically report grant usage, until cancelled."""
        while True:
            await asyncio.sleep(USAGE_REPORT_INTERVAL_S)
            await self.report_grant_usage()

    async def report_grant_usage(self) -> None:
        """Report used grants to the leader. Errors are ignored, because their next use is reported again."""
        used = self._rights.take_used_grants() if self._rights is not None else []
        if used:
            with suppress(ThaiyyalError):
                await self._call_leader(ReportGrantUsage(used))
