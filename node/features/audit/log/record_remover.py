"""Decides, on the leader, which segments get a new version without the records of a tenant that has moved.

The leader only computes each version. Every voter then writes it (`local_segments.py`), so a crash leaves nothing
half done.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from functools import partial

from node.authorization.caller import Caller
from node.coordinator.coordinator import Coordinator
from node.features.audit.log.archiver import SegmentArchiver
from node.features.audit.log.segment_finalizer import SegmentFinalizer
from node.features.audit.log.state import AdvanceRecordRemoval, RemoveRecords
from node.features.audit.storage.finalized_segments import SegmentLost
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.record_filter import AuditRecordFilter
from node.features.audit.storage.removals import SegmentRemoval, TenantRemoval, pending_removals
from node.features.audit.storage.segment_copy import SegmentCopy
from node.features.audit.storage.segment_writer import rebuild_segment
from node.features.audit.storage.segments import AuditSegment
from node.features.audit.storage.stubs import StubTally, with_stubs
from node.features.audit.streams.state import has_unsent_records


class RecordRemover:
    """A voter's job for removing records, which runs only while it is the leader."""

    def __init__(
        self,
        coordinator: Coordinator,
        finalizer: SegmentFinalizer,
        archiver: SegmentArchiver | None,
        node_caller: Caller,
    ) -> None:
        self._coordinator = coordinator
        self._log = coordinator.singleton(AuditLog)
        self._finalizer = finalizer
        self._archiver = archiver
        self._node_caller = node_caller

    def is_due(self) -> bool:
        """Return whether a removal can continue."""
        pending = pending_removals(self._coordinator.state)
        return any(self._next_segment(tenant, row, row.done) for tenant, row in pending.items())

    def _next_segment(self, tenant: str, row: TenantRemoval, done: int) -> AuditSegment | None:
        """Return the segment after record `done`, once the archive and the streams have its full records."""
        segment = self._log.segments.find_by_record(done + 1) if done < row.up_to else None
        if segment is None or (self._archiver and self._archiver.progress.written < segment.number):
            return None
        is_awaited = has_unsent_records(self._coordinator.state, tenant, min(segment.last, row.up_to))
        return None if is_awaited else segment

    async def step(self) -> None:
        """Go through the segments that are ready, oldest first. Raises `ThaiyyalError` or `OSError`."""
        coordinator, last_removal = self._coordinator, 0
        try:
            for tenant, row in pending_removals(coordinator.state).items():
                done = row.done
                while (segment := self._next_segment(tenant, row, done)) is not None:
                    if (command := await self._removal_from(segment, tenant, row)) is not None:
                        await coordinator.commands.propose(command, caller=self._node_caller)
                        last_removal = coordinator.state.audit.number
                    done = min(segment.last, row.up_to)
                    await asyncio.sleep(0)
                if done > row.done:
                    await coordinator.commands.propose(AdvanceRecordRemoval(tenant, done))
        finally:  # An archive with stubs verifies only if it also has the records that justify them.
            self._finalizer.requested_up_to = max(self._finalizer.requested_up_to, last_removal)

    async def _removal_from(
        self, segment: AuditSegment, tenant: str, row: TenantRemoval
    ) -> RemoveRecords | None:
        """Return the command that removes the tenant's records from a segment, or None if there are none to remove."""
        # A segment that was lost during the move, and restored later, has records that the target never got.
        if segment.is_gone or segment.lost_at or self._log.is_past_retention(segment):
            return None
        try:
            return await self._log.finalized.use(segment, partial(self._build, tenant, row))
        except SegmentLost:
            if not segment.archive:
                raise
            return None

    async def _build(self, tenant: str, row: TenantRemoval, copy: SegmentCopy) -> RemoveRecords | None:
        if not await copy.blocks_with(AuditRecordFilter(tenant=tenant)):
            return None
        before, after = StubTally(), StubTally()

        def convert(texts: list[bytes]) -> list[bytes]:
            before.add(texts)
            after.add(converted := with_stubs(texts, tenant, row.up_to))
            return converted

        async def blocks() -> AsyncIterator[list[bytes]]:
            async for texts in copy.blocks():
                yield await asyncio.to_thread(convert, texts)

        with self._log.files.drafts() as drafts:
            made = await rebuild_segment(drafts, copy.segment, blocks())
        if not (count := after.count - before.count):
            return None
        about = f"stubs {after.digest}: {count} of records {made.first}-{made.last} moved to {row.target}"
        removal = SegmentRemoval(tenant, row.up_to, made.digest)
        return RemoveRecords(made.number, len(copy.versions), removal, made.size, about)
