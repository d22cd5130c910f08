"""Records which large values the voters may store, and deletes those that have expired."""

from __future__ import annotations

from itertools import islice
from typing import Final

from node.coordinator.clock import ClusterClock
from node.coordinator.leader.command_log import CommandLog
from node.coordinator.leader.leadership import Leadership
from node.coordinator.leader.proposer import Proposer
from node.coordinator.replica import Replica
from node.coordinator.run import commands as c
from node.coordinator.state.resources.payloads import DROPPED_PER_COMMAND_MAX, PayloadView
from node.coordinator.state.retention_rules import unretained_payloads
from node.values.references import HASH_BYTES, PayloadManifest

_PAYLOAD_SCAN_SLICE: Final = 20_000  # Unreferenced payloads checked at once, in about 3 ms.


class PayloadPins:
    """Proposes the commands that change the payload table."""

    def __init__(
        self,
        *,
        replica: Replica,
        cluster_clock: ClusterClock,
        leadership: Leadership,
        proposer: Proposer,
        commands: CommandLog,
        history_keep_s: float,
    ) -> None:
        self._history_keep_s = history_keep_s
        self._replica = replica
        self._cluster_clock = cluster_clock
        self._leadership = leadership
        self._proposer = proposer
        self._commands = commands
        self._cursor = 0

    async def pin(self, manifest: PayloadManifest, keep_s: float, *, is_rounded: bool = False) -> PayloadView:
        """Pin a payload, so that voters may store its chunks. Raises TooLarge, StorageFull, NotLeader and others."""
        chunks = b"".join(manifest.chunks)
        pinned: PayloadView = await self._commands.propose(
            c.PinPayload(manifest.size, manifest.head, chunks, keep_s, manifest.tenant, is_rounded),
            size=len(chunks),
        )
        return pinned

    async def mark_stored(self, name: bytes, keep_s: float) -> PayloadView:
        """Record that a majority of the voters has the payload. Raises NotFound if its pin has expired."""
        stored: PayloadView = await self._commands.propose(c.PayloadStored(name, keep_s))
        return stored

    def drop_expired(self) -> None:
        """Propose to delete expired payloads that nothing refers to."""
        if not self._leadership.is_leading:
            return
        table = self._replica.state.payloads
        after = self._cursor if self._cursor < len(table.idle) else 0
        self._cursor = after + _PAYLOAD_SCAN_SLICE
        # Until an upgrade is complete, the replicated retention period can be shorter than that of the history.
        delay_s = max(0.0, self._history_keep_s - self._replica.state.limits.payloads.history_keep_s)
        expired = table.expired(self._cluster_clock.now() - delay_s, after=after, count=_PAYLOAD_SCAN_SLICE)
        names = list(islice(unretained_payloads(self._replica.state, expired), DROPPED_PER_COMMAND_MAX))
        if names:
            self._proposer.submit(c.DropPayloads(names), size=HASH_BYTES * len(names))
