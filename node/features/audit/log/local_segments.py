"""Maintains the finalized segments on a voter's disk.

Each voter packs segments from its own rows or copies them from another source. It deletes those that have expired or do
not fit its disk budget, and converts the others to their newest version (`../storage/removals.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import shutil
from collections.abc import AsyncIterator
from typing import Final

from msgspec.structs import replace

from node.coordinator.coordinator import Coordinator
from node.coordinator.state.store.audit import ChainPosition
from node.errors import Conflict, StorageFull, ThaiyyalError, Unavailable
from node.features.audit.log.archive_format import build_statement
from node.features.audit.log.retention import (
    FETCHED_SHARE,
    SegmentDiskBudget,
    compute_disk_budget,
    select_retained,
)
from node.features.audit.log.state import STAMPS
from node.features.audit.log.timestamps.rfc3161 import STAMP_BYTES_MAX, TimestampInvalid
from node.features.audit.log.verification.timestamp_verifier import verify_timestamp
from node.features.audit.storage.finalized_segments import SegmentLost
from node.features.audit.storage.index import BLOCK_RECORDS, STAMP, SegmentDamaged
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.removals import SEGMENT_REMOVALS, pending_removals
from node.features.audit.storage.segment_copy import SegmentCopy
from node.features.audit.storage.segment_writer import predecessor_of, rebuild_segment, write_segment
from node.features.audit.storage.segments import AuditSegment

log = logging.getLogger(__name__)

_PLAN_INTERVAL_S: Final = 60.0
"""The interval between checks of age and free space while no segment changes."""
_COPY_S: Final = 5.0
"""The time after which copying pauses, so that new segments are packed first."""
_SLICE: Final = 1_000
_FLUSH_WAIT_S: Final = 30.0


class LocalSegmentManager:
    """Packs, copies and deletes the segment files of one voter."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self._log = coordinator.singleton(AuditLog)
        self._files = coordinator.singleton(AuditLog).files
        self.unpackable: set[int] = set()
        """The segments that cannot be reproduced from the local rows."""
        self.unobtainable: set[int] = set()
        """The segments that this voter should store, but that no source could provide."""
        self.budget = self._measure_budget()
        self.retained: list[AuditSegment] = []
        self._missing: list[AuditSegment] = []
        self._unstamped: set[int] = set()  # Segments whose timestamp no source had.
        self._released = -1  # The record number at which history.db starts.
        self._newest_planned = 0
        # The segment table of the last plan, if history.db had no gap then.
        self._complete_table: object = None
        self._planned: tuple[object, float] = None, 0.0
        self._outdated: tuple[object, list[AuditSegment]] = None, []

    def is_complete(self) -> bool:
        """Return whether this voter has every obtainable, unarchived segment that it should retain."""
        if not self._log.segments:
            return True
        return self._complete_table is self._log.segments and not any(
            not each.archive and each.number not in self.unobtainable and each.last <= self._released
            for each in self._missing
        )

    def _version(self) -> object:
        segments = self._log.segments
        return id(segments), segments.revision, len(self._files.damaged)

    def is_due(self) -> bool:
        """Return whether there is work for `step`."""
        version, at = self._planned
        if not self._log.segments:
            return False
        is_behind = self._released < self._log.segments.newest.last
        is_old = self._coordinator.clock.monotonic() > at + _PLAN_INTERVAL_S
        lacks = any(each.number not in self.unobtainable for each in self._missing)
        return (
            self._complete_table is not self._log.segments
            or is_behind
            or is_old
            or lacks
            or any(map(self._files.has, self._outdated_segments()))
            or version != self._version()
        )

    async def step(self) -> None:
        """Apply retention, then pack or copy missing segments. Raises `ThaiyyalError`, `OSError` or
        `sqlite3.Error`.
        """
        whole = self._log.segments if self._coordinator.stores.is_complete else None
        self._released = (await self._log.start()).number
        await self._plan()
        self._complete_table = whole
        await self._write_stamps()
        await self._pack_local_rows()
        await self._replace_outdated()
        await self._copy()

    # ---- retention -----------------------------------------------------------------------------------------

    def _measure_budget(self, used: int = 0) -> SegmentDiskBudget:
        disk, limit = (
            shutil.disk_usage(self._files.folder.parent),
            self._coordinator.settings.audit_disk_bytes,
        )
        return compute_disk_budget(limit, used=used, free=disk.free, total=disk.total)

    async def _plan(self) -> None:
        version, now = self._version(), self._coordinator.clock.monotonic()
        if version == self._planned[0] and now <= self._planned[1] + _PLAN_INTERVAL_S:
            return
        if now > self._planned[1] + _PLAN_INTERVAL_S:
            self.unobtainable.clear()
        settings, files = self._coordinator.settings, self._files
        self.budget = await asyncio.to_thread(self._measure_budget, files.size)
        known = await self._newest_first()
        has_archive = bool(settings.audit_archive)
        self.retained = select_retained(
            known, self.budget, self._log.is_past_retention, has_archive=has_archive
        )
        fetched = select_retained(
            known, self.budget.scaled(FETCHED_SHARE), self._log.is_past_retention, has_archive=has_archive
        )
        self._missing = [each for each in fetched if each.digest and not self._is_stored(each)]
        self._planned = version, now
        # Leave files with a higher number. Their segment is being finalized, or the replicated state lags the disk and
        # will include it soon.
        newest, names = known[0].number, {each.name for each in self.retained}
        self._newest_planned = newest
        if not self._coordinator.stores.is_being_copied:  # A backup may be reading them.
            await files.remove(sorted(name for name in files.names() - names if int(name[:10]) <= newest))

    async def _newest_first(self) -> list[AuditSegment]:
        """Return the segments, newest first, back to the oldest that could be retained."""
        segments, found = self._log.segments, []
        restored = segments.gone.intersection(int(name[:10]) for name in self._files.names())
        remaining_bytes, oldest = (
            self.budget.all,
            min(segments.unarchived | restored, default=segments.newest.number),
        )
        for number in reversed(segments.numbers):
            segment = segments.get(number)
            if segment is None or (
                number < oldest and (remaining_bytes < 0 or self._log.is_past_retention(segment))
            ):
                break
            if number in restored:  # Its files were restored.
                segment = replace(segment, is_gone=False)
            found.append(segment)
            remaining_bytes -= 0 if segment.is_gone else segment.size
            if len(found) % _SLICE == 0:
                await asyncio.sleep(0)
        return found

    def _is_stored(self, segment: AuditSegment) -> bool:
        has_stamp = not segment.stamped or self._files.has_stamp(segment) or segment.number in self._unstamped
        return self._files.has(segment) and has_stamp

    async def _write_stamps(self) -> None:
        stamps = dict(STAMPS.of(self._coordinator.state))
        for segment in self.retained:
            if segment.number in stamps and not self._files.has_stamp(segment):
                await self._files.store_stamp(segment, stamps[segment.number].answer)

    # ---- packing local rows --------------------------------------------------------------------------------

    async def _pack_local_rows(self) -> None:
        """Pack finalized segments from history.db and delete their rows.

        Rows are deleted only if their segment is on disk, is not to be retained, or cannot be reproduced from them.
        """
        stores = self._coordinator.stores
        if not stores.is_complete or self._released >= self._log.segments.newest.last:
            return
        wanted = {each.number for each in self.retained}
        _, written = await stores.read_history(lambda reader: reader.audit_bounds())
        if written < self._log.segments.newest.last:
            await self._log.head(is_patient=True)
        while (segment := self._log.segments.find_by_record(self._released + 1)) is not None:
            if segment.number > self._newest_planned:
                return
            if (
                segment.number in wanted
                and segment.digest
                and self._released < segment.first
                and not self._files.has(segment)
            ):
                await self._pack(segment)
            while not await stores.release_audit(ChainPosition(segment.last, segment.hash)):  # noqa: ASYNC110
                await asyncio.sleep(0.01)  # Let flushes go first.
            before, self._released = self._released, (await self._log.start()).number
            if self._released == before:
                return  # A backup is in progress.

    async def _pack(self, segment: AuditSegment) -> None:
        before = predecessor_of(segment)
        try:
            rows = read_record_blocks(self._coordinator, before.last, segment.last)
            async with write_segment(self._files, before, segment.count, rows) as made:
                if (made.hash, made.root, made.digest) != (segment.hash, segment.root, segment.digest):
                    raise SegmentDamaged("the records do not match the segment that the leader created")
        except AuditRowsTruncated:
            self.unpackable.add(segment.number)
        except (SegmentDamaged, Conflict) as error:
            self.unpackable.add(segment.number)
            log.error(
                "records in history.db were changed or damaged; copying their segment from another voter",
                extra={"event": "audit.changed_on_disk", "segment": segment.number, "what": str(error)},
            )

    # ---- removed records -----------------------------------------------------------------------------------

    def has_moved_records(self) -> bool:
        """Return whether this node's segments may still contain records that have moved to another partition."""
        return bool(pending_removals(self._coordinator.state) or self._outdated_segments())

    def _outdated_segments(self) -> list[AuditSegment]:
        """Return the segments of which this node has files of an older version."""
        version = self._version(), self._files.revision
        if self._outdated[0] != version:
            rows, segments = SEGMENT_REMOVALS.of(self._coordinator.state), self._log.segments
            changed = [segments[n] for n in sorted(n for n, at in rows if at == 1) if n in segments]
            self._outdated = version, self._files.outdated(changed) if changed else []
        return self._outdated[1]

    async def _replace_outdated(self) -> None:
        """Store the newest version of segments, and only then delete their older versions."""
        files, end_at = self._files, self._coordinator.clock.monotonic() + _COPY_S
        for segment in filter(files.has, self._outdated_segments()):
            if files.stored_version(segment) != files.newest_version(segment):
                with contextlib.suppress(SegmentLost):  # It is damaged, so `_copy` takes over.
                    await self._log.finalized.use(segment, self._store_copy)
            is_current = files.stored_version(segment) == files.newest_version(segment)
            if is_current and not self._coordinator.stores.is_being_copied:  # A backup may be reading them.
                await files.remove_files(files.outdated_files(segment))
                log.info(
                    "removed the records of a tenant that has moved from an audit log segment",
                    extra={"event": "audit.records_removed", "segment": segment.number},
                )
            if self._coordinator.clock.monotonic() > end_at:
                return

    # ---- copying from other sources ------------------------------------------------------------------------

    async def _copy(self) -> None:
        end_at, failure = self._coordinator.clock.monotonic() + _COPY_S, None
        for segment in self._missing:
            if segment.number in self.unobtainable or segment.last > self._released:
                continue
            try:
                if not self._files.has(segment):
                    if self._files.size + segment.size > self.budget.capacity and self._files.size:
                        raise StorageFull("this voter's disk is too small for the unarchived audit records")
                    await self._log.finalized.use(segment, self._store_copy, here=False)
                if not self._is_stored(segment):
                    await self._copy_stamp(segment)
            except SegmentLost:
                self.unobtainable.add(segment.number)
            except ThaiyyalError as error:
                failure = error
            if self._coordinator.clock.monotonic() > end_at:
                break
        self._missing = [each for each in self._missing if not self._is_stored(each)]
        if failure is not None:
            raise failure

    async def _store_copy(self, copy: SegmentCopy) -> None:
        """Store the newest version of a segment, whichever version the copy is."""
        newest = copy.versions[-1]
        if (
            len(copy.versions) > 1
        ):  # After a restart, and in a backup, the state must know the stored version.
            await self._coordinator.replica.wait_durable(_FLUSH_WAIT_S)
        with self._files.drafts() as drafts:
            if copy.segment is newest:
                await copy.check(drafts, bytes_per_s=self._coordinator.settings.history_copy_bytes_per_s_max)
            elif (await rebuild_segment(drafts, newest, copy.blocks())).digest != newest.digest:
                raise Conflict(f"the new version of segment {newest.number} differs from the leader's")
            await self._files.store(newest, drafts)

    async def _copy_stamp(self, segment: AuditSegment) -> None:
        stamp = await load_timestamp(self._coordinator, segment)
        if stamp is None:
            self._unstamped.add(segment.number)
        else:
            await self._files.store_stamp(segment, stamp)


class AuditRowsTruncated(Unavailable):
    """Retention deleted rows while they were being packed."""


async def read_record_blocks(coordinator: Coordinator, after: int, last: int) -> AsyncIterator[list[bytes]]:
    """Yield record texts from history.db, one block at a time. Raises `AuditRowsTruncated`, `SegmentDamaged` or
    `Conflict`.
    """
    for at in range(after, last, BLOCK_RECORDS):
        found = await coordinator.singleton(AuditLog).read_rows(at, last)
        if found.start.number != at:
            raise AuditRowsTruncated("old records were deleted while they were being compressed")
        if len(found.texts) != min(BLOCK_RECORDS, last - at):
            raise SegmentDamaged(f"records after {found.end.number} are missing")
        yield found.texts


async def load_timestamp(coordinator: Coordinator, segment: AuditSegment) -> bytes | None:
    """Return the segment's timestamp from any source, or None if none has it.

    Raises `Unavailable` if it is not found and a source that may have it is unreachable.
    """
    if (stamp := STAMPS.of(coordinator.state).get(segment.number)) is not None:
        return stamp.answer
    audit, trouble = coordinator.singleton(AuditLog), ""
    for source in (audit.files, *audit.finalized.other_sources(segment)) if segment.stamped else ():
        try:
            if found := await source.piece(segment, STAMP, 0, STAMP_BYTES_MAX):
                verify_timestamp(found, build_statement(segment).digest(), ())
                return found
        except TimestampInvalid as error:
            extra = {
                "event": "audit.changed_on_disk",
                "segment": segment.number,
                "what": f"{source.where}: {error}",
            }
            log.error("an audit log timestamp was changed or damaged", extra=extra)
        except ThaiyyalError, OSError:
            trouble = f"{source.where} is unavailable"
    if trouble:
        raise Unavailable(f"the timestamp of segment {segment.number} cannot be read: {trouble}")
    return None
