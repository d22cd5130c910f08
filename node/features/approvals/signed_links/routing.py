"""Finds the partition of a signed link. Its URL names only an execution, so it stays valid when the tenant moves."""

from __future__ import annotations

import asyncio
from typing import Final

from node.api.auth.request_guard import FAILED_LOGINS_PER_S_MAX
from node.api.call import Call
from node.authorization.caller import acting_as
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.cluster.vault_manager import KeyMissing, VaultManager
from node.coordinator.state.audit.audit_records import CLUSTER
from node.errors import NotFound, ThaiyyalError, Unavailable
from node.features.approvals.signed_links.queries import FindLinkTenant
from node.values.signed_links import verify_link_token

_TIMEOUT_S: Final = 5.0
_KEY_TIMEOUT_S: Final = 1.0
_ID_CHARS_MAX: Final = 200
_INVALID: Final = "this link is invalid or has expired"


async def in_partition_of_link(call: Call) -> Call:
    """Continue the call in the partition of the link's execution. Raises `NotFound`, or the errors of routing."""
    partitions = call.node.partitions
    if not partitions.directory.partitions:
        return call
    if (default := partitions.contexts.get(DEFAULT_PARTITION)) is None:
        raise Unavailable("this node is still starting")
    if not any(_is_signed(call, each.vault) for each in partitions.contexts.values()):
        who = f"unknown links from {call.caller.address}"
        call.server.rate_limiter.take(who, FAILED_LOGINS_PER_S_MAX, limit="failed_logins_per_s_max")
        if await _is_forged(call, default.vault):  # The search would reveal the execution and its region.
            raise NotFound(_INVALID)
    query = FindLinkTenant(call.parameters["id"][:_ID_CHARS_MAX])

    async def find(name: str) -> str | None:
        try:
            with acting_as(None):
                return await default.partition_calls.query(name, query, timeout_s=_TIMEOUT_S)
        except ThaiyyalError:
            return None

    names = [DEFAULT_PARTITION, *partitions.directory.partitions]
    searches = [asyncio.create_task(find(name), name="links.find") for name in names]
    try:
        for search in asyncio.as_completed(searches):
            if tenant := await search:
                return await call.for_tenant(tenant)
    finally:
        for task in searches:
            task.cancel()
    if any(task.result() is None for task in searches):
        raise Unavailable(
            "the link cannot be checked now, because a partition of the cluster does not respond"
        )
    raise NotFound(_INVALID)


async def _is_forged(call: Call, vault: VaultManager) -> bool:
    """Return whether the link fails with the current key of `default`. It is False if that key is unavailable."""
    try:
        async with asyncio.timeout(_KEY_TIMEOUT_S):
            await vault.catch_up(CLUSTER)
        return vault.link_key() is not None and not _is_signed(call, vault)
    except ThaiyyalError, TimeoutError:
        return False


def _is_signed(call: Call, vault: VaultManager) -> bool:
    """Return whether the link matches the key that this node already knows."""
    try:
        key = vault.link_key()
    except KeyMissing:
        return False
    id, signal, token = (call.parameters[name] for name in ("id", "signal", "token"))
    return key is not None and verify_link_token(key, id, signal, token) is not None
