"""Deletes the payloads that re-encryption has replaced.

Equal values share one payload, and references from ended executions are not counted. The leader therefore scans the
history before it deletes a payload.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from msgspec import Struct

from node.coordinator.state.resources.payloads import DROPPED_PER_COMMAND_MAX
from node.features.privacy.classification.candidates import history_after
from node.features.privacy.classification.state import (
    REPLACED_PAYLOADS,
    DropReplacedPayloads,
    RetainReplacedPayloads,
)
from node.values.references import HASH_BYTES, embedded_hashes

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class PayloadCleanupProgress(Struct, frozen=True, array_like=True):
    """The position of a payload cleanup scan.

    `after` is None when the scan is finished. `staying` counts the payloads that this batch found to be still in use.
    """

    began: float
    after: int | None
    staying: int = 0


async def advance_payload_cleanup(
    leader: Coordinator, tenant: str, started_at: float, after: int
) -> PayloadCleanupProgress:
    """Run the next batch of the scan. An `after` of 0 starts a new scan.

    Raises Unavailable, and any error from proposing a command.
    """
    await leader.commands.read_barrier()
    started_at = min(started_at, leader.cluster_clock.now()) if after else leader.cluster_clock.now()
    if not _replaced_before(leader, tenant, started_at, 1):
        return PayloadCleanupProgress(started_at, None)
    if rows := await history_after(leader, after):
        named = {name for _, record in rows for name in embedded_hashes(record)}
        needed = sorted(name for name in named if (tenant, name) in REPLACED_PAYLOADS.of(leader.state))
        if needed:
            await leader.commands.propose(
                RetainReplacedPayloads(tenant, started_at, needed), size=HASH_BYTES * len(needed)
            )
        return PayloadCleanupProgress(started_at, rows[-1][0], len(needed))
    names = _replaced_before(leader, tenant, started_at, DROPPED_PER_COMMAND_MAX)
    return PayloadCleanupProgress(
        started_at,
        after,
        await leader.commands.propose(
            DropReplacedPayloads(tenant, started_at, names), size=HASH_BYTES * len(names)
        ),
    )


def _replaced_before(leader: Coordinator, tenant: str, started_at: float, count: int) -> list[bytes]:
    rows = REPLACED_PAYLOADS.of(leader.state).items()
    return list(
        islice((name for (owner, name), since in rows if owner == tenant and since <= started_at), count)
    )
