"""Finalizes audit segments and records the loss of segments, on the leader."""

from __future__ import annotations

import logging
from typing import Final

from msgspec.structs import replace

from node.authorization.caller import Caller
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.store.audit import ChainPosition
from node.features.audit.log.local_segments import LocalSegmentManager, read_record_blocks
from node.features.audit.log.state import AddFinalizedSegment, DropSegments, RestoreSegment
from node.features.audit.storage.corruption import decode_audit_row, report_corruption
from node.features.audit.storage.index import INDEX, RECORDS, SegmentDamaged
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.removals import pending_removals
from node.features.audit.storage.segment_writer import write_segment
from node.features.audit.storage.segments import BEFORE_ALL, AuditSegment

log = logging.getLogger(__name__)

HOUR_MS: Final = 3_600_000
_COUNT_MIN: Final = 10_000
_DROPPED_MAX: Final = 500  # Segments per command.
_LOSS_CHECK_INTERVAL_S: Final = 10.0


class SegmentFinalizer:
    """A voter's jobs for finalizing segments and detecting losses. They run only while it is the leader."""

    def __init__(self, coordinator: Coordinator, disk: LocalSegmentManager, node_caller: Caller) -> None:
        self._coordinator = coordinator
        self._log = coordinator.singleton(AuditLog)
        self._disk = disk
        self._node_caller = node_caller
        self.requested_up_to = 0
        """The record number up to which a caller has requested early finalization."""
        # The number of the record before the open segment, and the end of that segment's hour in milliseconds.
        self._hour = -1, 0
        self._loss_checked_at = float("-inf")
        self.lost_total = 0
        self._missed_at = float("-inf")  # When records were last found deleted before they were finalized.
        settings = coordinator.settings
        self._count_max = min(settings.audit_segment_max, max(settings.audit_rows_max // 2, _COUNT_MIN))
        """The record limit of a segment, chosen to finalize rows before count-based retention deletes them."""

    def is_due(self) -> bool:
        """Return whether the open segment may need to be finalized."""
        coordinator, last_finalized = self._coordinator, self._log.segments.newest.last
        count = coordinator.state.audit.number - last_finalized
        if not count or not coordinator.history_complete:
            return False
        is_over = self._hour[0] != last_finalized or coordinator.cluster_clock.now() * 1000 >= self._hour[1]
        return is_over or last_finalized < self._needed_up_to() or count >= self._count_max

    def _needed_up_to(self) -> int:
        """Return the last record that must be finalized early. Records can be removed only from finalized segments."""
        removals = pending_removals(self._coordinator.state).values()
        return max([self.requested_up_to, *(each.up_to for each in removals)])

    async def step(self) -> None:
        """Finalize all segments that are due. Raises `ThaiyyalError` or `OSError`."""
        now = self._coordinator.cluster_clock.now()
        head = await self._log.head(is_patient=True)  # Read once, because a flush is slow under overload.
        while self.is_due() and await self._finalize_next(head, now):
            pass

    async def _finalize_next(self, head: ChainPosition, now: float) -> bool:
        """Finalize one segment if it was due when the chain was at `head`. Return whether one was finalized."""
        coordinator, before = self._coordinator, self._log.segments.newest
        found = await self._log.read_rows(before.last, before.last + 1)
        if found.start.number > before.last:
            again_at = self._missed_at + (1 if before.last < self._needed_up_to() else HOUR_MS / 1000)
            if now < again_at:  # With very low retention, every flush deletes some records.
                self._hour = before.last, int(again_at * 1000)
                return False
            self._missed_at = now
            await self._log.verify_chain_from(found.start, await self._log.head(is_patient=True))
            await coordinator.commands.propose(
                AddFinalizedSegment(missing := _missing_segment(before, found.start))
            )
            await self._drop([missing])
            return True
        if head.number <= before.last:
            return False
        if not found.texts:
            raise report_corruption(f"records of the audit log after {before.last} are missing")
        hour_end = (decode_audit_row(found.texts[0]).at // HOUR_MS + 1) * HOUR_MS
        self._hour = before.last, hour_end
        full = before.last + self._count_max
        is_requested = before.last < self._needed_up_to()
        if not is_requested and head.number < full and now * 1000 < hour_end:
            return False
        last = min(full, head.number, max(before.last + 1, await self._log.last_before(hour_end)))
        await self._log.files.remove(
            name for name in self._log.files.names() if int(name[:10]) > before.number
        )
        rows = read_record_blocks(coordinator, before.last, last)
        try:
            async with write_segment(self._log.files, before, last - before.last, rows) as segment:
                await self._log.verify_chain_from(ChainPosition(segment.last, segment.hash), head)
        except SegmentDamaged as error:
            raise report_corruption(f"the audit log segment cannot be finalized: {error}") from None
        await coordinator.commands.propose(AddFinalizedSegment(segment))
        return True

    # ---- lost segments -------------------------------------------------------------------------------------

    def is_loss_check_due(self) -> bool:
        """Return whether it is time to look for missing segments elsewhere, or to record restored ones."""
        segments = self._log.segments
        if self._coordinator.clock.monotonic() < self._loss_checked_at + _LOSS_CHECK_INTERVAL_S:
            return False
        lacks = bool(segments.unarchived) and not self._log.files.has(segments[min(segments.unarchived)])
        self._loss_checked_at = self._coordinator.clock.monotonic() if segments else self._loss_checked_at
        return lacks or bool(self._disk.unobtainable & segments.unarchived) or bool(self._restored_segments())

    def _restored_segments(self) -> list[AuditSegment]:
        gone = self._log.segments.gone
        return [each for each in self._disk.retained if each.number in gone and self._log.files.has(each)]

    async def drop_lost(self) -> None:
        """Record restored segments, then drop the unarchived segments that no source has.

        The candidates are the oldest segments and those that this voter failed to fetch.
        """
        segments = self._log.segments
        for segment in reversed(self._restored_segments()):
            await self._log.finalized.use(segment, lambda copy: copy.check())
            command = RestoreSegment(segment.number, f"{segment.first}-{segment.last}")
            await self._coordinator.commands.propose(command, caller=self._node_caller)
        for first in sorted({min(segments.unarchived, default=0), *self._disk.unobtainable}):
            lost: list[AuditSegment] = []
            while len(lost) < _DROPPED_MAX and first + len(lost) in segments.unarchived:
                segment = segments[first + len(lost)]
                is_alike = not lost or self._is_premature_loss(segment) == self._is_premature_loss(lost[0])
                if not is_alike or not await self._is_lost(segment):
                    break
                lost.append(segment)
            if lost:
                await self._drop(lost)

    def _is_premature_loss(self, segment: AuditSegment) -> bool:
        """Return whether retention would still have required the segment.

        The time of a segment that was never packed is unknown.
        """
        settings = self._coordinator.settings
        if not segment.digest and settings.audit_keep_s * 1000 > HOUR_MS:
            segment = replace(segment, until=int(self._coordinator.cluster_clock.now() * 1000))
        return bool(settings.audit_archive) or not self._log.is_past_retention(segment)

    async def _is_lost(self, segment: AuditSegment) -> bool:
        """Return whether no source has the segment. A corrupt copy is no loss, as it can be repaired or inspected."""
        start = await self._log.start()
        if start.number < segment.last or not self._coordinator.history_complete:
            return False
        versions = self._log.files.versions_of(segment)
        for source in (self._log.files, *self._log.finalized.other_sources(segment)):
            for (
                each
            ) in versions:  # Oldest first, because a voter stores a version before it deletes the last.
                if None not in [await source.piece(each, end, 0, 1) for end in (INDEX, RECORDS)]:
                    return False
        return versions == self._log.files.versions_of(segment)

    async def _drop(self, lost: list[AuditSegment]) -> None:
        records = f"{lost[0].first}-{lost[-1].last}" if self._is_premature_loss(lost[0]) else ""
        await self._coordinator.commands.propose(
            DropSegments(lost[0].number, lost[-1].number, records), caller=self._node_caller
        )
        self._loss_checked_at = float("-inf")
        if records and (lost[0].digest or lost[0].number > 1):  # Otherwise an earlier release deleted them.
            self.lost_total += lost[-1].last - lost[0].first + 1
            log.error(
                "unarchived audit records were deleted before their retention period ended",
                extra={"event": "audit.records_lost", "records": records},
            )


def _missing_segment(before: AuditSegment, end: ChainPosition) -> AuditSegment:
    """Return a placeholder segment for records that were deleted before they could be finalized."""
    return replace(
        BEFORE_ALL,
        number=before.number + 1,
        first=before.last + 1,
        last=end.number,
        since=before.until,
        until=before.until,
        previous=before.hash,
        hash=end.hash,
    )
