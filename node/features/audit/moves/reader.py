"""Reads and searches the audit records that a tenant has brought from other partitions."""

from __future__ import annotations

import asyncio
import zlib
from typing import Final

from node.cluster.payloads.service import PayloadService
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.audit.audit_records import record_of
from node.errors import Unavailable
from node.features.audit.moves.state import AUDIT_BLOCKS, AuditBlock
from node.features.audit.storage.reader import AuditLog, AuditSearchPage
from node.features.audit.storage.record_filter import AuditRecordFilter
from node.features.audit.storage.removals import TENANT_REMOVALS
from node.features.audit.storage.search import PAGE_S

BLOCK_BYTES_MAX: Final = 64 * 1024 * 1024
"""The limit on a block's uncompressed size. A typical one has 1 MB."""
_MOVED_CURSORS: Final = range(1 << 52, 1 << 53)
"""The cursors into the blocks. The position in this range is the number of newer records to skip."""
_SLICE: Final = 512  # Records decoded per event loop iteration.


class MovedRecords:
    """One replica's access to the blocks. The background service sets `payloads`."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self.payloads: PayloadService | None = None

    async def texts(self, tenant: str, block: AuditBlock) -> list[bytes]:
        """Return the records of a block, oldest first. The payload store verifies its hash."""
        if not block.payload:
            return []
        if self.payloads is None:
            raise Unavailable("this node is starting or stopping")
        data = b"".join([chunk async for chunk in self.payloads.read(block.payload, tenant)])
        return (await asyncio.to_thread(zlib.decompressobj().decompress, data, BLOCK_BYTES_MAX)).split(b"\n")

    async def copied_up_to(self, tenant: str) -> int:
        """Return the last number of this partition's chain that the tenant's blocks cover, from an earlier stay here.

        The chain is recognized by its hash, because a restore changes its ID and can discard its newest records.
        """
        state, log = self._coordinator.state, self._coordinator.singleton(AuditLog)
        for block in reversed(AUDIT_BLOCKS.of(state).of_tenant(tenant)):
            if block.is_final and block.hash and 0 < block.last <= state.audit.number:
                end = (await log.read(block.last - 1, block.last)).end
                if (end.number, end.hash) == (block.last, block.hash):
                    return block.last
        return 0

    def blocks_of(self, tenant: str | None) -> list[tuple[str, AuditBlock]]:
        """Return the blocks of a tenant, or of all tenants that have arrived, by tenant and oldest first."""
        blocks = sorted(AUDIT_BLOCKS.of(self._coordinator.state).items())
        homes = self._coordinator.state.tenant_homes
        elsewhere = homes.unserved | homes.unconfirmed
        arrived = {key[:2] for key, block in blocks if block.is_final and key[0] not in elsewhere}
        return [
            (key[0], block)
            for key, block in blocks
            if block.count and (key[:2] in arrived if tenant is None else key[0] == tenant)
        ]

    async def newest(self, criteria: AuditRecordFilter, *, below: int, limit: int) -> AuditSearchPage:
        """Search like `AuditLog.newest`, and continue the search in the blocks."""
        log, tenant = self._coordinator.singleton(AuditLog), criteria.tenant
        blocks, found = self.blocks_of(tenant), list[bytes]()
        if below not in _MOVED_CURSORS:
            # The blocks of a tenant that has returned include this chain's older records, in the right order.
            after = await self.copied_up_to(tenant) if tenant is not None and blocks else 0
            found, cursor = await log.newest(criteria, below=below, limit=limit, after=after)
            if tenant is None and TENANT_REMOVALS.of(self._coordinator.state):
                found = [text for text in found if not self._awaits_removal(text)]
            if cursor is not None or not blocks:
                return AuditSearchPage(found, cursor)
            below = _MOVED_CURSORS.start
        skipped = await self._search(blocks, criteria, below - _MOVED_CURSORS.start, found, limit)
        return AuditSearchPage(found, None if skipped is None else _MOVED_CURSORS.start + skipped)

    def _awaits_removal(self, text: bytes) -> bool:
        """Return whether a record of this chain is also in a block, where a search would find it again."""
        record, segments = record_of(text), self._coordinator.singleton(AuditLog).segments
        removal = TENANT_REMOVALS.of(self._coordinator.state).get(record.tenant)
        if removal is None or record.number > removal.up_to:
            return False
        segment = segments.find_by_record(record.number)
        return segment is None or not segment.lost_at  # The blocks may lack the records of a lost segment.

    async def _search(
        self,
        blocks: list[tuple[str, AuditBlock]],
        criteria: AuditRecordFilter,
        skipped: int,
        found: list[bytes],
        limit: int,
    ) -> int | None:
        """Add matches to `found`, and return the number of records to skip for the next page, or None at the end."""
        clock, needles, position = self._coordinator.clock, criteria.needles(), 0
        end_at = clock.monotonic() + PAGE_S
        for tenant, block in reversed(blocks):
            first, position = max(skipped, position), position + block.count
            if position <= first or not criteria.overlaps(block.since, block.until):
                continue
            if len(found) >= limit or clock.monotonic() >= end_at:
                return first
            for at, text in enumerate(reversed((await self.texts(tenant, block))[: position - first]), first):
                if len(found) >= limit:
                    return at
                may_match = all(any(needle in text for needle in any_of) for any_of in needles)
                if may_match and criteria.matches(record_of(text)):
                    found.append(text)
                if at % _SLICE == 0:
                    await asyncio.sleep(0)
        return None
