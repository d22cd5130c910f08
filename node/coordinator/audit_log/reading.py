"""Reading the audit log. Behind its start (store/audit.py) history.db has the records; before it, segments do."""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from node.coordinator.audit_log.copies import Copy
from node.coordinator.audit_log.damage import changed
from node.coordinator.audit_log.files import SegmentFiles
from node.coordinator.audit_log.index import BLOCK_RECORDS
from node.coordinator.audit_log.sealed import Sealed
from node.coordinator.audit_log.searching import Found, Search
from node.coordinator.audit_log.wanted import Wanted
from node.coordinator.leader.history import wait_history
from node.coordinator.state.audit_chain import chained, digest, link
from node.coordinator.state.audit_records import record_of
from node.coordinator.state.audit_segments import SEGMENTS, Segment, Segments
from node.coordinator.state.store.audit import Place
from node.errors import Unavailable

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

__all__ = ["AuditLog", "Found", "Stretch"]

_FOLLOWED_MAX: Final = 20_000
_SLICE: Final = 512  # records that are hashed between two turns of the loop: about 1 ms


class Stretch(NamedTuple):
    """Records `start.number + 1` to `end.number`, oldest first, as their canonical texts."""

    start: Place
    texts: list[bytes]
    end: Place


class AuditLog:
    """Of one replica. Each call does a bounded piece of work, and raises Unavailable while records that exist cannot be
    reached."""

    def __init__(self, coordinator: Coordinator, data_dir: Path) -> None:
        self._coordinator = coordinator
        self.files = SegmentFiles(data_dir)
        self.sealed = Sealed(self.files)
        self._followed: dict[int, bytes] = {}  # places that are known to lead to the head

    @property
    def segments(self) -> Segments:
        """The table of this replica: to be read only, and anew after each wait."""
        return SEGMENTS.of(self._coordinator.state)

    async def head(self, *, is_patient: bool = False) -> Place:
        """Where the chain stands; records up to there can be read from here on. May cost a flush. `is_patient`: however
        long that takes, as in an overload."""
        coordinator = self._coordinator
        chain, index = coordinator.state.audit, coordinator.replica.applied_index
        head = Place(chain.number, chain.hash)
        while True:
            try:
                await wait_history(coordinator, index)
            except Unavailable:
                if not is_patient or coordinator.storage_problem or coordinator.replica.applied_index < index:
                    raise
            else:
                return head

    async def read(self, after: int, up_to: int) -> Stretch:
        """Some records behind `after`, up to `up_to`: about 1 MB at most. Without any when no flush has brought them
        yet. `start` is later than `after` where the records between are gone for good, and may be beyond `up_to`."""
        return (await self._read(after, up_to))[0]

    async def _read(self, after: int, up_to: int) -> tuple[Stretch, bool]:
        """And whether it is of a segment, and so was checked."""
        while True:
            start = await self.start() if after < self.segments.newest.last else None
            if start is None or after >= start.number:
                found = await self.read_rows(after, up_to)
                if found.start.number <= after or after >= self.segments.newest.last:
                    return found, False
                continue  # its rows have gone meanwhile
            segment = self.segments.holding(after + 1)
            while segment is not None and segment.is_gone:
                after, number = segment.last, segment.number + 1
                while number + 1 in self.segments.gone and number in self.segments.gone:
                    number += 1
                segment = self.segments.get(number)
            if segment is not None and segment.first <= start.number:
                try:
                    return await self._read_sealed(segment, max(after, segment.first - 1), up_to), True
                except Unavailable:
                    if not self.has_let_go(segment):
                        raise
                after = segment.last
            else:
                after = max(after, start.number)

    async def start(self) -> Place:
        """Behind it history.db has the records."""
        return await self._coordinator.stores.read_history(lambda reader: reader.audit_start())

    def has_let_go(self, segment: Segment) -> bool:
        """Is retention the reason why it cannot be read? The state learns of that a moment later."""
        return self.is_past(segment) and not (self._coordinator.settings.audit_archive or segment.archive)

    def is_past(self, segment: Segment) -> bool:
        """Are all its records older, or more, than this node keeps?"""
        coordinator = self._coordinator
        settings, now = coordinator.settings, coordinator.cluster_clock.now()
        is_too_many = 0 < settings.audit_keep_max <= coordinator.state.audit.number - segment.last
        return is_too_many or segment.until < (now - settings.audit_keep_s) * 1000

    async def read_rows(self, after: int, up_to: int) -> Stretch:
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
            raise changed(f"records of the audit log behind {start.number} are missing")
        return Stretch(start, texts, end)

    async def _read_sealed(self, segment: Segment, after: int, up_to: int) -> Stretch:
        async def read(copy: Copy) -> Stretch:
            at, blocks = copy.block_of(after + 1), copy.index.head.blocks
            texts, before = await copy.texts(at), copy.first_of(at) - 1
            start = Place(after, await _chained(blocks[at].previous, texts[: after - before]))
            if up_to < before + len(texts):
                texts = texts[after - before : max(after, up_to) - before]
                return Stretch(start, texts, Place(after + len(texts), await _chained(start.hash, texts)))
            hash = blocks[at + 1].previous if at + 1 < len(blocks) else segment.hash
            return Stretch(start, texts[after - before :], Place(before + len(texts), hash))

        return await self.sealed.use(segment, read)

    async def newest(self, wanted: Wanted, *, below: int, limit: int) -> Found:
        """Records below a number, newest first."""
        return await Search(self._coordinator, wanted, limit, is_rising=False).within(0, below - 1)

    async def oldest(self, wanted: Wanted, *, after: int, up_to: int) -> Found:
        """Records behind a number, oldest first; some thousands at most."""
        return await Search(self._coordinator, wanted, BLOCK_RECORDS, is_rising=True).within(after, up_to)

    async def between(self, since_ms: float, until_ms: float) -> tuple[int, int]:
        """(the last record before `since_ms`, the last one before `until_ms`; 0: no end). A time in records that are
        gone counts as behind them."""
        after = await self.last_before(since_ms)
        return after, max(after, await self.last_before(until_ms or float("inf")))

    async def last_before(self, ms: float) -> int:
        """The number of that record."""
        start, found = await self._coordinator.stores.read_history(lambda reader: reader.audit_before(ms))
        segment = self.segments.reaching(ms) if found == start else None
        if segment is None or segment.first > start:
            return found
        if segment.since >= ms:
            return segment.first - 1
        if segment.is_gone:
            return segment.last

        async def look(copy: Copy) -> int:
            at = bisect_left(copy.index.head.blocks, ms, key=lambda block: block.until)
            texts = await copy.texts(at)
            return copy.first_of(at) - 1 + bisect_left(texts, ms, key=lambda text: record_of(text).at)

        try:
            return await self.sealed.use(segment, look)
        except Unavailable:
            if not self.has_let_go(segment):
                raise
            return segment.last

    async def gone(self) -> list[tuple[int, int]]:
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

    async def follow(self, place: Place, head: Place | None = None) -> None:
        """Does the chain lead from here to what the replicated state knows of it? Raises Conflict if not. `head`:
        one that `head()` has given, no earlier than `place`."""
        head = head or await self.head()
        passed: list[Place] = []
        while self._followed.get(place.number) != place.hash:
            segment = self.segments.holding(place.number)
            known = Place(segment.last, segment.hash) if segment is not None else head
            if place.number >= known.number:
                if place.number == known.number and place != known:
                    raise changed(
                        f"the audit log does not lead to record {known.number} as the cluster knows it"
                    )
                break
            up_to = min(known.number, (place.number // BLOCK_RECORDS + 1) * BLOCK_RECORDS)
            found, is_checked = await self._read(place.number, up_to)
            if found.start.number > place.number:
                raise Unavailable("old records were cut off while they were read; ask again")
            if found.start != place or not found.texts:
                raise changed(f"the audit log does not lead to record {known.number} as the cluster knows it")
            if is_checked:
                break
            await self.check(found)
            place = found.end
            passed += [place] if place.number % BLOCK_RECORDS == 0 else []
        if len(self._followed) > _FOLLOWED_MAX:
            self._followed.clear()
        self._followed.update((each.number, each.hash) for each in passed)

    async def check(self, found: Stretch) -> None:
        """Do its records lead from its start to its end? Raises Conflict, with the first that does not."""
        if await _chained(found.start.hash, found.texts) == found.end.hash:
            return
        kept = await self._coordinator.stores.read_history(
            lambda reader: reader.audit_range(found.start.number, found.end.number, 1 << 30)
        )
        hash, number = found.start.hash, found.end.number
        for row in kept.rows:
            hash = link(hash, digest(row.record))
            if row.hash != hash:
                number = row.number
                break
        raise changed(f"record {number} of the audit log does not fit its chain")


async def _chained(hash: bytes, texts: list[bytes]) -> bytes:
    for at in range(0, len(texts), _SLICE):
        hash = chained(hash, texts[at : at + _SLICE])
        await asyncio.sleep(0)
    return hash
