"""Searches the audit log one page at a time: history.db by substring, and segments by their index."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from node.errors import Unavailable
from node.features.audit.storage.corruption import decode_audit_row
from node.features.audit.storage.index import BLOCK_RECORDS
from node.features.audit.storage.record_filter import AuditRecordFilter
from node.features.audit.storage.segment_copy import SegmentCopy
from node.features.audit.storage.segments import AuditSegment
from node.features.audit.storage.stubs import without_stubs

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator
    from node.features.audit.storage.reader import AuditLog

PAGE_S: Final = 1.5
"""The time after which a page is returned with the matches found so far."""
_ROWS: Final = 25_000  # Rows scanned per query, in about 15 ms.
_SLICE: Final = 512  # Records decoded per event loop iteration.
_PREFETCH_MAX: Final = 16  # Remote indexes fetched at once.


class AuditSearchPage(NamedTuple):
    """The canonical texts of matching records. `next` is the number to continue from, or None at the end.

    A page may be short or empty even if the search is not finished.
    """

    texts: list[bytes]
    next: int | None


class AuditSearch:
    """The search for one page. The records from `_after` + 1 to `_up_to` remain to be scanned."""

    def __init__(
        self,
        coordinator: Coordinator,
        log: AuditLog,
        criteria: AuditRecordFilter,
        limit: int,
        *,
        is_rising: bool,
    ) -> None:
        self._coordinator = coordinator
        self._log = log
        self._criteria = criteria
        self._needles = criteria.needles()
        self._limit = limit
        self._is_rising = is_rising
        self._texts: list[bytes] = []
        self._after = self._up_to = 0
        self._end_at = coordinator.clock.monotonic() + PAGE_S
        self._candidate_blocks: dict[int, list[int]] = {}  # By segment number.

    async def within(self, after: int, up_to: int) -> AuditSearchPage:
        """Search a range of records. Raises Unavailable only if no match was found before the error."""
        start, end = await self._coordinator.stores.read_history(lambda reader: reader.audit_bounds())
        gap = self._coordinator.stores.audit_gap
        criteria, self._after, self._up_to = (
            self._criteria,
            after,
            min(up_to, max(end, gap.last if gap else 0)),
        )
        if criteria.since_ms:
            self._after = max(after, await self._bound_for_time(criteria.since_ms, start, is_end=False))
        if criteria.until_ms:
            self._up_to = min(self._up_to, await self._bound_for_time(criteria.until_ms, start, is_end=True))
        try:
            while self._after < self._up_to:
                await self._step()
                if self._is_done():
                    break
        except Unavailable:
            if not self._texts:
                raise
        if self._after >= self._up_to:
            return AuditSearchPage(self._texts, None)
        return AuditSearchPage(self._texts, self._after if self._is_rising else self._up_to + 1)

    async def _bound_for_time(self, ms: float, start: int, *, is_end: bool) -> int:
        """Return the last record before a time, or as an approximation the end or start of its segment."""
        segment = self._log.segments.find_by_time(ms)
        if segment is not None and segment.last <= start:
            return segment.last if is_end else segment.first - 1
        if self._coordinator.stores.audit_gap is not None:
            return self._up_to if is_end else 0
        start, found = await self._coordinator.stores.read_history(lambda reader: reader.audit_before(ms))
        return found if is_end or found > start or segment is None else min(start, segment.first - 1)

    def _is_done(self) -> bool:
        return len(self._texts) >= self._limit or self._coordinator.clock.monotonic() >= self._end_at

    def _advance_past(self, first: int, last: int) -> None:
        """Record that everything up to and including this range was scanned, in the direction of the search."""
        if self._is_rising:
            self._after = max(self._after, last)
        else:
            self._up_to = min(self._up_to, first - 1)

    async def _step(self) -> None:
        number = self._after + 1 if self._is_rising else self._up_to
        start = await self._search_rows(number)
        if number > start:
            return
        segments = self._log.segments
        segment = segments.find_by_record(number)
        if segment is None:
            self._advance_past(segments.newest.last + 1, start)
        elif number < segment.first:
            self._advance_past(1, segment.first - 1)
        else:
            await self._search_segments(segment, start)

    async def _search_rows(self, number: int) -> int:
        """Scan some rows from record `number`, if history.db has it. Returns the number after which its rows start."""
        stores, is_rising, count = self._coordinator.stores, self._is_rising, self._limit - len(self._texts)
        first, last = (number, number + _ROWS - 1) if is_rising else (number - _ROWS + 1, number)
        first, last, gap = max(first, self._after + 1), min(last, self._up_to), stores.audit_gap
        if gap is not None and gap.next <= number <= gap.last:
            raise Unavailable(
                "this node is still copying the audit log from another node; try again in a moment"
            )
        if gap is not None:
            first, last = (
                (max(first, gap.last + 1), last) if number > gap.last else (first, min(last, gap.next - 1))
            )
        start, texts = await stores.read_history(
            lambda reader: reader.audit_matching(
                first, last, self._criteria.tenant, self._needles, is_rising=is_rising, count=count
            )
        )
        if number > start:
            await self._collect_matches(texts)
            if len(texts) < count:
                self._advance_past(max(first, start + 1), last)
            else:
                reached = decode_audit_row(texts[-1]).number
                self._advance_past(reached, reached)
        return start

    async def _search_segments(self, segment: AuditSegment | None, start: int) -> None:
        while segment is not None and self._after < self._up_to:
            if segment.is_gone or not self._criteria.overlaps(segment.since, segment.until):
                self._advance_past(segment.first, segment.last)
                await asyncio.sleep(0)
            else:
                try:
                    await self._search_segment(segment)
                except Unavailable:
                    if not self._log.is_dropped_by_retention(segment):
                        raise
                    self._advance_past(segment.first, segment.last)
            segment = self._neighbour(segment, 1)
            if self._is_done() or (segment is not None and segment.last > start):
                return

    def _neighbour(self, segment: AuditSegment, steps: int) -> AuditSegment | None:
        found = self._log.segments.get(segment.number + (steps if self._is_rising else -steps))
        return (
            found if found is not None and found.last > self._after and found.first <= self._up_to else None
        )

    async def _search_segment(self, segment: AuditSegment) -> None:
        if segment.number not in self._candidate_blocks:
            await self._prefetch_indexes(segment)
        blocks = self._candidate_blocks[segment.number]
        for block in blocks if self._is_rising else reversed(blocks):
            first = segment.first + block * BLOCK_RECORDS
            last = min(first + BLOCK_RECORDS - 1, segment.last)
            if last <= self._after or first > self._up_to:
                continue
            texts = await self._texts_of(segment, block)
            texts = list(without_stubs(texts[max(0, self._after + 1 - first) : self._up_to + 1 - first]))
            for any_of in self._needles:
                if len(any_of) == 1:
                    texts = [text for text in texts if any_of[0] in text]
            await self._collect_matches(texts if self._is_rising else texts[::-1])
            if len(self._texts) >= self._limit:
                return
            self._advance_past(first, last)
            if self._is_done():
                return
        self._advance_past(segment.first, segment.last)

    async def _texts_of(self, segment: AuditSegment, block: int) -> list[bytes]:
        return await self._log.finalized.use(segment, lambda copy: copy.texts(block))

    async def _prefetch_indexes(self, segment: AuditSegment) -> None:
        """Fetch the segment's candidate blocks. For remote segments, prefetch more indexes as the search goes on."""

        async def note(each: AuditSegment) -> None:
            self._candidate_blocks[each.number] = await self._log.finalized.use(each, blocks)

        async def blocks(copy: SegmentCopy) -> list[int]:
            return await copy.blocks_with(self._criteria)

        more = 0 if self._log.files.has(segment) else min(_PREFETCH_MAX - 1, len(self._candidate_blocks))
        further = [self._neighbour(segment, steps + 1) for steps in range(more)]
        requested = [segment, *(each for each in further if each is not None and not each.is_gone)]
        outcome, *_ = await asyncio.gather(*map(note, requested), return_exceptions=True)
        if outcome is not None:
            raise outcome

    async def _collect_matches(self, texts: Sequence[bytes]) -> None:
        """Add the matching records to the page, up to its limit."""
        for at in range(0, len(texts), _SLICE):
            for text in texts[at : at + _SLICE]:
                record = decode_audit_row(text)
                if self._criteria.matches(record):
                    self._texts.append(text)
                    if len(self._texts) >= self._limit:
                        self._advance_past(record.number, record.number)
                        return
            await asyncio.sleep(0)
