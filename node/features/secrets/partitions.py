"""Extends the overview and the rotation of master keys to all partitions, each of which has its own vault."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.cluster.rpc.wire import decoded, encode
from node.cluster.vault_manager import EncryptionOverview, VaultManager
from node.errors import Conflict, Unavailable

if TYPE_CHECKING:
    from node.api.call import Call

OVERVIEW: Final = "vault.overview"
_OVERVIEW_S: Final = 10.0
_REWRAP_S: Final = 120.0


async def with_other_partitions(
    call: Call, overview: EncryptionOverview, *, rewraps: bool = False
) -> tuple[EncryptionOverview, int]:
    """Add the other partitions to the overview of `default`, and return it with the number of rewrapped rows.

    Raises `Unavailable` if one does not respond, because an incomplete overview could make a key look unused.
    """
    partitions = call.node.partitions
    if not partitions.directory.partitions:
        return overview, 0
    if (default := partitions.contexts.get(DEFAULT_PARTITION)) is None:
        raise Unavailable("this node is still starting")
    await partitions.refresh()
    responses = await default.partition_calls.call_each(
        list(partitions.directory.partitions),
        OVERVIEW,
        encode(overview.current if rewraps else ""),
        timeout_s=_REWRAP_S if rewraps else _OVERVIEW_S,
    )
    in_use, tenants, rewrapped = Counter(overview.in_use), dict(overview.tenants), 0
    for response in responses:
        other, count = decoded(response, tuple[EncryptionOverview, int])
        in_use.update(other.in_use)
        tenants |= other.tenants
        rewrapped += count
    return replace(overview, in_use=dict(in_use), tenants=tenants), rewrapped


async def serve_overview(vault: VaultManager, sender: str, payload: bytes) -> bytes:
    """Return a partition's overview. If the request names a master key, rewrap the rows with it first."""
    master, count = decoded(payload, str), 0
    if master:
        if (current := (await vault.overview()).current) != master:
            raise Conflict(
                f"the current master key is {master} on this node, but {current or 'none'} on the leader of another "
                "partition: restart all nodes with the same key file, and try again"
            )
        count = await vault.rewrap()
    return encode((await vault.overview(), count))
