"""Reading the audit log. Behind its start (store/audit.py) history.db has the records; before it, segments do."""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from node.coordinator.audit_log.corruption import report_corruption
from node.coordinator.audit_log.files import SegmentFiles
from node.coordinator.audit_log.finalized_segments import FinalizedSegments
from node.coordinator.audit_log.index import BLOCK_RECORDS
from node.coordinator.audit_log.record_filter import AuditRecordFilter
from node.coordinator.audit_log.search import AuditSearch, AuditSearchPage
from node.coordinator.audit_log.segment_copy import SegmentCopy
from node.coordinator.leader.reads.history_transfer import wait_history
from node.coordinator.state.audit.audit_chain import digest, extend_chain, link
from node.coordinator.state.audit.audit_records import record_of
from node.coordinator.state.audit.audit_segments import SEGMENTS, AuditSegment, AuditSegments
from node.coordinator.state.store.audit import ChainPosition
from node.errors import Unavailable

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

__all__ = ["AuditLog", "AuditRecordRange", "AuditSearchPage"]

_VERIFIED_MAX: Final = 20_000
_SLICE: Final = 512  # records that are hashed between two turns of the loop: about 1 ms


class AuditRecordRange(NamedTuple):
    """Records `start.number + 1` to `end.number`, oldest first, as their canonical texts."""

    start: ChainPosition
    texts: list[bytes]
    end: ChainPosition


class AuditLog:
    """Of one replica. Each call does a bounded piece of work, and raises Unavailable while records that exist cannot be
    reached."""

    def __init__(self, coordinator: Coordinator, data_dir: Path) -> None:
        self._coordinator = coordinator
        self.files = SegmentFiles(data_dir)
        self.finalized = FinalizedSegments(self.files)
        self._verified: dict[int, bytes] = {}  # places that are known to lead to the head

    @property
    def segments(self) -> AuditSegments:
        """The table of this replica: to be read only, and anew after each wait."""
        return SEGMENTS.of(self._coordinator.state)

    async def head(self, *, is_patient: bool = False) -> ChainPosition:
        """Where the chain stands; records up to there can be read from here on. May cost a flush. `is_patient`: however
        long that takes, as in an overload."""
        coordinator = self._coordinator
        chain, index = coordinator.state.audit, coordinator.replica.applied_index
        head = ChainPosition(chain.number, chain.hash)
        while True:
            try:
                await wait_history(coordinator, index)
            except Unavailable:
                if not is_patient or coordinator.storage_problem or coordinator.replica.applied_index < index:
                    raise
            else:
                return head

    async def read(self, after: int, up_to: int) -> AuditRecordRange:
        """Some records behind `after`, up to `up_to`: about 1 MB at most. Without any when no flush has brought them
        yet. `start` is later than `after` where the records between are gone for good, and may be beyond `up_to`."""
        return (await self._read(after, up_to))[0]

    async def _read(self, after: int, up_to: int) -> tuple[AuditRecordRange, bool]:
        """And whether it is of a segment, and so was checked."""
        while True:
            start = await self.start() if after < self.segments.newest.last else None
            if start is None or after >= start.number:
                found = await self.read_rows(after, up_to)
                if found.start.number <= after or after >= self.segments.newest.last:
                    return found, False
                continue  # its rows have gone meanwhile
            segment = self.segments.find_by_record(after + 1)
            while segment is not None and segment.is_gone:
                after, number = segment.last, segment.number + 1
                while number + 1 in self.segments.gone and number in self.segments.gone:
                    number += 1
                segment = self.segments.get(number)
            if segment is not None and segment.first <= start.number:
                try:
                    return await self._read_finalized(segment, max(after, segment.first - 1), up_to), True
                except Unavailable:
                    if not self.is_dropped_by_retention(segment):
                        raise
                after = segment.last
            else:
                after = max(after, start.number)

    async def start(self) -> ChainPosition:
        """Behind it history.db has the records."""
        return await self._coordinator.stores.read_history(lambda reader: reader.audit_start())

    def is_dropped_by_retention(self, segment: AuditSegment) -> bool:
        """Is retention the reason why it cannot be read? The state learns of that a moment later."""
        return self.is_past_retention(segment) and not (
            self._coordinator.settings.audit_archive or segment.archive
        )

    def is_past_retention(self, segment: AuditSegment) -> bool:
        """Are all its records older, or more, than this node keeps?"""
        coordinator = self._coordinator
        settings, now = coordinator.settings, coordinator.cluster_clock.now()
        is_too_many = 0 < settings.audit_keep_max <= coordinator.state.audit.number - segment.last
        return is_too_many or segment.until < (now - settings.audit_keep_s) * 1000

    async def read_rows(self, after: int, up_to: int) -> AuditRecordRange:
        """As `read`, of history.db alone; a block at most."""
        stores = self._coordinator.stores
        gap = stores.audit_gap
        start, lines, end = await stores.read_history(
            lambda reader: reader.audit_lines(after, up_to, BLOCK_RECORDS)
        )
        texts = lines.split(b"\n") if lines else []
        if gap is not None and after < gap.last and min(up_to, start.number + BLOCK_RECORDS) >= gap.next:
            raise Unavailable("this node copies the audit log from another one; ask again in a moment")
        if len(texts) != end.number - start.number:
            raise report_corruption(f"records of the audit log behind {start.number} are missing")
        return AuditRecordRange(start, texts, end)

    async def _read_finalized(self, segment: AuditSegment, after: int, up_to: int) -> AuditRecordRange:
        async def read(copy: SegmentCopy) -> AuditRecordRange:
            at, blocks = copy.block_of(after + 1), copy.index.head.blocks
            texts, before = await copy.texts(at), copy.first_of(at) - 1
            start = ChainPosition(after, await _chained(blocks[at].previous, texts[: after - before]))
            if up_to < before + len(texts):
                texts = texts[after - before : max(after, up_to) - before]
                return AuditRecordRange(
                    start, texts, ChainPosition(after + len(texts), await _chained(start.hash, texts))
                )
            hash = blocks[at + 1].previous if at + 1 < len(blocks) else segment.hash
            return AuditRecordRange(start, texts[after - before :], ChainPosition(before + len(texts), hash))

        return await self.finalized.use(segment, read)

    async def newest(self, criteria: AuditRecordFilter, *, below: int, limit: int) -> AuditSearchPage:
        """Records below a number, newest first."""
        return await AuditSearch(self._coordinator, criteria, limit, is_rising=False).within(0, below - 1)

    async def oldest(self, criteria: AuditRecordFilter, *, after: int, up_to: int) -> AuditSearchPage:
        """Records behind a number, oldest first; some thousands at most."""
        return await AuditSearch(self._coordinator, criteria, BLOCK_RECORDS, is_rising=True).within(
            after, up_to
        )

    async def between(self, since_ms: float, until_ms: float) -> tuple[int, int]:
        """(the last record before `since_ms`, the last one before `until_ms`; 0: no end). A time in records that are
        gone counts as behind them."""
        after = await self.last_before(since_ms)
        return after, max(after, await self.last_before(until_ms or float("inf")))

    async def last_before(self, ms: float) -> int:
        """The number of that record."""
        start, found = await self._coordinator.stores.read_history(lambda reader: reader.audit_before(ms))
        segment = self.segments.find_by_time(ms) if found == start else None
        if segment is None or segment.first > start:
            return found
        if segment.since >= ms:
            return segment.first - 1
        if segment.is_gone:
            return segment.last

        async def locate(copy: SegmentCopy) -> int:
            at = bisect_left(copy.index.head.blocks, ms, key=lambda block: block.until)
            texts = await copy.texts(at)
            return copy.first_of(at) - 1 + bisect_left(texts, ms, key=lambda text: record_of(text).at)

        try:
            return await self.finalized.use(segment, locate)
        except Unavailable:
            if not self.is_dropped_by_retention(segment):
                raise
            return segment.last

    async def deleted_ranges(self) -> list[tuple[int, int]]:
        """(first, last) of the records that nobody has any more, oldest first."""
        start = await self.start()
        segments = self.segments
        known = segments[segments.numbers[0]].first if segments else 1
        ranges = [(1, known - 1)]
        for number in sorted(segments.gone):
            if number - 1 not in segments.gone:
                first = segments[number].first
            if number + 1 not in segments.gone:
                ranges.append((first, segments[number].last))
        found: list[tuple[int, int]] = []
        for first, last in (*ranges, (segments.newest.last + 1, start.number)):
            if first <= last:
                found.append((found.pop()[0] if found and found[-1][1] + 1 == first else first, last))
        return found

    # ---- before anything is signed ----------------------------------------------------------------------------

    async def verify_chain_from(self, place: ChainPosition, head: ChainPosition | None = None) -> None:
        """Does the chain lead from here to what the replicated state knows of it? Raises Conflict if not. `head`:
        one that `head()` has given, no earlier than `place`."""
        head = head or await self.head()
        passed: list[ChainPosition] = []
        while self._verified.get(place.number) != place.hash:
            segment = self.segments.find_by_record(place.number)
            known = ChainPosition(segment.last, segment.hash) if segment is not None else head
            if place.number >= known.number:
                if place.number == known.number and place != known:
                    raise report_corruption(
                        f"the audit log does not lead to record {known.number} as the cluster knows it"
                    )
                break
            up_to = min(known.number, (place.number // BLOCK_RECORDS + 1) * BLOCK_RECORDS)
            found, is_checked = await self._read(place.number, up_to)
            if found.start.number > place.number:
                raise Unavailable("old records were cut off while they were read; ask again")
            if found.start != place or not found.texts:
                raise report_corruption(
                    f"the audit log does not lead to record {known.number} as the cluster knows it"
                )
            if is_checked:
                break
            await self.check(found)
            place = found.end
            passed += [place] if place.number % BLOCK_RECORDS == 0 else []
        if len(self._verified) > _VERIFIED_MAX:
            self._verified.clear()
        self._verified.update((each.number, each.hash) for each in passed)

    async def check(self, found: AuditRecordRange) -> None:
        """Do its records lead from its start to its end? Raises Conflict, with the first that does not."""
        if await _chained(found.start.hash, found.texts) == found.end.hash:
            return
        stored = await self._coordinator.stores.read_history(
            lambda reader: reader.audit_range(found.start.number, found.end.number, 1 << 30)
        )
        hash, number = found.start.hash, found.end.number
        for row in stored.rows:
            hash = link(hash, digest(row.record))
            if row.hash != hash:
                number = row.number
                break
        raise report_corruption(f"record {number} of the audit log does not fit its chain")


async def _chained(hash: bytes, texts: list[bytes]) -> bytes:
    for at in range(0, len(texts), _SLICE):
        hash = extend_chain(hash, texts[at : at + _SLICE])
        await asyncio.sleep(0)
    return hash
