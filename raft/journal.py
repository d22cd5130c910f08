"""Stores one node's log entries, term and vote in append-only segment files.

`FileJournal` implements `storage_api.Journal`. `journal_format.py` defines the file format, and `files.py` the file
system calls. Segments are named `<sequence>-<first index>.seg`, and preallocated ones `spare-<n>`.

Invariants:

- A segment gets its final name only after its header and the entire previous segment are on disk. A torn write can
  therefore occur only at the end of the last segment. A fault anywhere else is corruption (`JournalDamaged`).
- Nothing is overwritten. A conflicting suffix is removed by appending a truncation frame, and later frames win.
- Unsynced data may be lost, but only from the end, so a prefix of the writes always survives.
- Every segment header repeats the term, the vote and the last entry's term, so older segment files can be deleted.
- A failed write or sync is fatal (`StorageFailed`), because a page may then be marked clean without being on disk. A
  full disk is not fatal: it is detected when the next segment is preallocated, before anything is written.

`sync` and `compact` run in one worker thread at a time, and everything else runs on the event loop. `_lock` protects
the in-memory indexes. It is held during disk I/O only for reads, and when no segment was preallocated in time.
"""

from __future__ import annotations

import errno
import re
import threading
import time
from array import array
from bisect import bisect_right
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from operator import attrgetter, itemgetter
from pathlib import Path
from zlib import crc32

from raft import journal_format as fmt
from raft.errors import JournalDamaged, StorageFailed, StorageFull
from raft.files import Files, LocalFiles
from raft.journal_format import Frame, FrameKind, SegmentHead
from raft.storage_api import KIND_CONFIG, Entry

_SEGMENT_NAME = re.compile(r"(\d{8})-(\d{20})\.seg")
_SPARE_NAME = re.compile(r"spare-(\d+)")
_OFFSET_BITS = 32  # a position is (sequence << 32) | offset, and increases along the log
_OFFSET_MASK = (1 << _OFFSET_BITS) - 1
_SPACE_ERRORS = (errno.ENOSPC, errno.EDQUOT)
_SPACE_MARGIN_BYTES = 4096  # allows for frame overhead and the unused end of a segment
_READ_AHEAD_BYTES = 4096
_NOTHING_CACHED = 1 << 63  # above any index, while the journal is being recovered
_first_index = attrgetter("first")


@dataclass(frozen=True, slots=True)
class JournalSettings:
    """The size limits of a journal. All of them may change across restarts."""

    segment_bytes: int = 64 << 20
    """Size of one journal segment file. Compaction deletes whole segments."""
    reserve_bytes: int = 1 << 20
    """Preallocated space reserved for votes, no-op entries and membership changes when the disk is full."""
    cache_bytes_max: int = 1 << 20
    """Maximum size of the newest entries that the journal caches in memory. Raft has its own, larger cache
    (`tail_bytes_max`)."""
    open_segments_max: int = 64
    """Maximum open segment files. The oldest is closed, and reopened when it is read."""
    retry_space_after_s: float = 0.5
    """Minimum interval between attempts to allocate space on a full disk."""

    def __post_init__(self) -> None:
        """Raise `ValueError` for invalid sizes."""
        if not 2 * fmt.HEAD_BYTES <= self.segment_bytes <= _OFFSET_MASK:
            raise ValueError(f"segment_bytes must be between {2 * fmt.HEAD_BYTES} and {_OFFSET_MASK}")
        if not 0 <= self.reserve_bytes <= self.segment_bytes // 2:
            raise ValueError("reserve_bytes must be at most half of segment_bytes")
        if self.open_segments_max < 4:
            raise ValueError("open_segments_max must be at least 4")


@dataclass(frozen=True, slots=True)
class JournalStats:
    """The current statistics of a journal, for status and metrics."""

    segments: int
    spare_segments: int
    cached_bytes: int
    buffered_bytes: int  # appended, not yet written
    space_short: bool  # the last segment allocation failed because the disk was full
    torn_bytes: int  # bytes of incomplete writes truncated during recovery


@dataclass(slots=True)
class _Segment:
    sequence: int
    path: str
    limit: int  # bytes that may be used
    salt: int
    descriptor: int  # -1: closed
    head: bytes | None = None  # the header, until it is written; until then the file is a spare
    first: int = 0  # index of its first entry; if it has none, of the next one
    offsets: array[int] = field(default_factory=lambda: array("I"))  # offset of entry `first` + i


@dataclass(slots=True)
class _FrameRun:
    """Consecutive frames of one segment that are waiting to be written."""

    segment: _Segment
    offset: int
    parts: list[bytes] = field(default_factory=list)


class FileJournal:
    """A `storage_api.Journal` stored in a directory. Create it with `open`."""

    def __init__(
        self,
        directory: str | Path,
        files: Files | None = None,
        settings: JournalSettings | None = None,
        monotonic: Callable[[], float] = time.monotonic,
    ) -> None:
        """Prepare an object without touching the disk; `open` calls this and then recovers."""
        self._directory = str(directory)
        self._files: Files = LocalFiles() if files is None else files
        self._settings = settings or JournalSettings()
        self._monotonic = monotonic
        self._lock = threading.Lock()
        self._disk_lock = threading.Lock()  # sync, compact, close: one at a time

        self._term = 0
        self._vote = b""
        self._base_index = 0
        self._last_index = 0
        self._term_runs = [(0, 0)]  # (index, term from that index on); the first pair is the base
        self._config_indexes: list[int] = []

        self._segments: list[_Segment] = []
        self._spares: list[_Segment] = []
        self._spare_count = 0
        self._offset = 0  # where the next frame goes in the last segment
        self._runs: list[_FrameRun] = []
        self._buffered_bytes = 0
        # Unsynced truncations, as (end position of the frame, oldest segment with truncated entries).
        self._buffered_truncations: list[tuple[int, int]] = []
        self._written_position = 0  # everything before is in the files
        self._synced_position = 0  # everything before is on the disk

        self._cache: dict[int, Entry] = {}
        self._cache_first = 1  # indexes from here to the last are in _cache
        self._cached_bytes = 0

        self._failure: StorageFailed | None = None
        self._closed = False
        self._space_short = False
        self._allocation_tried_at: float | None = None
        self._torn_bytes = 0

    @classmethod
    def open(
        cls,
        directory: str | Path,
        *,
        files: Files | None = None,
        settings: JournalSettings | None = None,
        monotonic: Callable[[], float] = time.monotonic,
    ) -> FileJournal:
        """Recover the journal in `directory`, or create one if the directory is empty or missing. Blocks.

        An incomplete final write is truncated, and everything that remains is durable. The caller must hold the data
        directory's lock.

        Raises `JournalDamaged`, `StorageFailed` on a disk error, or `StorageFull` if there is no space for a new
        journal. An existing journal opens even on a full disk.
        """
        journal = cls(directory, files, settings, monotonic)
        try:
            journal._recover()
        except OSError as error:
            journal.close()
            if error.errno in _SPACE_ERRORS:
                raise StorageFull(
                    f"not enough disk space to create a journal in {journal._directory}: {error}"
                ) from error
            raise StorageFailed(f"the journal in {journal._directory} cannot be read: {error}") from error
        except BaseException:
            journal.close()
            raise
        return journal

    # Contents

    @property
    def term(self) -> int:
        """Current term; 0 at the very start."""
        return self._term

    @property
    def voted_for(self) -> str:
        """The candidate that this node voted for in `term`, or an empty string."""
        return self._vote.decode()

    @property
    def base_index(self) -> int:
        """The index just before the oldest stored entry."""
        return self._base_index

    @property
    def base_term(self) -> int:
        """Term of the entry that was at `base_index`."""
        return self._term_runs[0][1]

    @property
    def last_index(self) -> int:
        """Index of the newest entry; `base_index` if there is none."""
        return self._last_index

    @property
    def first_segment(self) -> int:
        """Sequence of the oldest segment."""
        return self._segments[0].sequence

    def term_runs(self) -> list[tuple[int, int]]:
        """Return (first index, term) for each run of equal terms in base_index+1..last_index, in order."""
        base, *runs = self._term_runs
        follows = runs[0][0] if runs else self._last_index + 1
        return [(base[0] + 1, base[1]), *runs] if follows > base[0] + 1 else runs

    def config_entries(self) -> list[Entry]:
        """Return all stored `KIND_CONFIG` entries, in order."""
        return [self.entries(index, index, 0)[0] for index in self._config_indexes]

    def stats(self) -> JournalStats:
        with self._lock:
            return JournalStats(
                segments=len(self._segments),
                spare_segments=len(self._spares),
                cached_bytes=self._cached_bytes,
                buffered_bytes=self._buffered_bytes,
                space_short=self._space_short,
                torn_bytes=self._torn_bytes,
            )

    def bytes_after(self, index: int) -> int:
        """Estimate the disk space used by the entries after `index`."""
        with self._lock:
            if index >= self.last_index:
                return 0
            start = self._position(max(index, self._base_index) + 1)
            newest = self._segments[-1]
            between = (newest.sequence - (start >> _OFFSET_BITS)) * newest.limit
            return max(between + self._offset - (start & _OFFSET_MASK), 0)

    def entries(self, lo: int, hi: int, bytes_max: int) -> list[Entry]:
        """Return the entries `lo` to `hi` inclusive, up to `bytes_max` of payload but at least one.

        Raises `IndexError` unless base_index < lo <= hi <= last_index. Recent entries come from the cache. Older ones
        are read from disk and verified, which may raise `JournalDamaged` or `StorageFailed`.
        """
        with self._lock:
            self._raise_if_unusable()
            if not self._base_index < lo <= hi <= self._last_index:
                raise IndexError(
                    f"entries {lo}..{hi} are not within {self._base_index + 1}..{self._last_index}"
                )
            found: list[Entry] = []
            left = bytes_max
            while lo <= hi:
                if lo >= self._cache_first:
                    batch = [self._cache[lo]]
                else:
                    batch = self._read(lo, min(hi, self._cache_first - 1), max(left, 0))
                for entry in batch:
                    left -= len(entry.payload)
                    if left < 0 and found:
                        return found
                    found.append(entry)
                lo += len(batch)
            return found

    # Appending

    def append(self, entries: Sequence[Entry]) -> None:
        """Buffer contiguous entries. If the first index already exists, the log is truncated there first.

        The call is atomic, and may use the reserved space. Raises:
        - `StorageFull` if not enough space can be allocated. Check `has_space` first.
        - `ValueError` for a gap, an entry at or below `base_index`, or an entry larger than a segment.
        - `StorageFailed` after an earlier failure.
        """
        if not entries:
            return
        first = entries[0].index
        with self._lock:
            self._raise_if_unusable()
            last = self._last_index
            if not self._base_index < first <= last + 1:
                raise ValueError(f"entry {first} does not continue a log of {self._base_index + 1}..{last}")
            size = fmt.FRAME_OVERHEAD_BYTES
            for number, entry in enumerate(entries, first):
                if entry.index != number:
                    raise ValueError(f"found entry {entry.index} where {number} was expected")
                size = max(size, fmt.FRAME_OVERHEAD_BYTES + len(entry.payload))
            if size > self._settings.segment_bytes - fmt.HEAD_BYTES:
                raise ValueError(f"an entry of {size} bytes is larger than a segment of the journal")
            self._reserve_space(entries, cuts=first <= last)
            if first <= last:
                self._truncate_after(first - 1)
            for entry in entries:
                self._append_entry(entry)
            self._trim_cache()

    def set_term_vote(self, term: int, voted_for: str) -> None:
        """Buffer the term and vote after any earlier appends. The next `sync` makes them durable.

        Raises `ValueError` if the term would decrease or a term's vote would change. Raises `StorageFull` only if the
        reserved space is also exhausted.
        """
        vote = voted_for.encode()
        if len(vote) > fmt.VOTE_BYTES_MAX:
            raise ValueError(f"a candidate's name is limited to {fmt.VOTE_BYTES_MAX} bytes")
        with self._lock:
            self._raise_if_unusable()
            if term < self._term or (term == self._term and self._vote not in (b"", vote)):
                raise ValueError(
                    f"({term}, {voted_for!r}) cannot follow term {self._term} with a vote "
                    f"for {self.voted_for!r}"
                )
            self._reserve_space([Entry(0, 0, 0, vote)], cuts=False)
            self._buffer_frame(FrameKind.STATE, 0, 0, term, vote)
            self._term = term
            self._vote = vote

    def reset(self, index: int, term: int) -> None:
        """Drop every entry: afterwards base_index == last_index == index and base_term == term. Buffered."""
        with self._lock:
            self._raise_if_unusable()
            if index < self._base_index:
                raise ValueError(
                    f"the log cannot be truncated to {index}: entries up to {self._base_index} have been compacted"
                )
            self._reserve_space([Entry(0, 0, 0, b"")], cuts=False)
            self._buffer_frame(FrameKind.RESET, 0, index, term, b"")
            self._buffered_truncations.append((self._end_position(), self._segments[0].sequence))
            self._forget_all(index, term)

    def roll(self) -> int:
        """Start a new segment, so that `compact` can delete all earlier writes. Return its sequence number.

        The change is buffered. Raises `StorageFull`.
        """
        with self._lock:
            self._raise_if_unusable()
            self._reserve_spares(1)
            segment = self._roll()
            self._buffer_frame(FrameKind.STATE, 0, 0, self._term, self._vote)  # a frame activates the segment
            return segment.sequence

    def has_space(self, size: int, *, use_reserve: bool = False) -> bool:
        """Return whether `size` more payload bytes are guaranteed to fit on disk.

        The reserved part of the preallocated space counts only with `use_reserve`. While the disk is full, allocation
        is retried at most every `retry_space_after_s`.
        """
        needed = size + _SPACE_MARGIN_BYTES + (0 if use_reserve else self._settings.reserve_bytes)
        with self._lock:
            if self._failure is not None or self._closed:
                return False
            while self._available_bytes() < needed:
                if not self._may_try_allocation() or not self._make_spare():
                    return False
            return True

    # Syncing and compaction

    def sync(self) -> None:
        """Flush all earlier writes to disk. Runs in a worker thread.

        Concurrent writes are left for the next call. Any error raises `StorageFailed`, after which the journal rejects
        all operations.
        """
        with self._disk_lock:
            with self._lock:
                self._raise_if_unusable()
                runs, self._runs = self._runs, []
                target = self._end_position()
                size, self._buffered_bytes = self._buffered_bytes, 0
            if size == 0 and target == self._synced_position:
                return
            try:
                self._write_and_sync(runs)
            except OSError as error:
                raise self._fail(error) from error
            except BaseException as error:
                self._fail(error)
                raise
            with self._lock:
                self._written_position = self._synced_position = target
                self._buffered_truncations = [cut for cut in self._buffered_truncations if cut[0] > target]
                self._trim_cache()
                if len(runs) > 1:
                    self._close_old_segments(self._segments[-1], in_use=target >> _OFFSET_BITS)
                wants_spare = not self._spares and self._may_try_allocation()
            if wants_spare:
                self._make_spare()

    def _write_and_sync(self, runs: list[_FrameRun]) -> None:
        segment = self._segment_of(self._synced_position >> _OFFSET_BITS)
        for run in runs:
            if run.segment is not segment:
                # The old segment must be fully on disk before the next one gets its final name.
                self._files.sync_data(segment.descriptor)
                segment = run.segment
                self._activate_segment(segment)
            self._files.write_at(segment.descriptor, run.parts, run.offset)
        self._files.sync_data(segment.descriptor)

    def _activate_segment(self, segment: _Segment) -> None:
        """Turn a spare into a regular segment by writing its header and renaming the file."""
        head = segment.head
        assert head is not None
        self._files.write_at(segment.descriptor, [head], 0)
        self._files.sync_data(segment.descriptor)
        path = self._path(_segment_name(fmt.decode_head(head)))
        self._files.rename(segment.path, path)
        self._files.sync_directory(self._directory)
        segment.path = path
        segment.head = None

    def compact(self, index: int) -> None:
        """Delete the segments that contain no entry after `index`. Runs in a worker thread.

        A file is deleted only after the writes that supersede it are on disk. Files are deleted oldest first, and each
        deletion is synced before the next.
        """
        self.sync()
        with self._disk_lock:
            with self._lock:
                self._raise_if_unusable()
                dropped = self._detach_segments(index)
            try:
                for segment in dropped:
                    if segment.descriptor >= 0:
                        self._files.close(segment.descriptor)
                    self._files.unlink(segment.path)
                    self._files.sync_directory(self._directory)
            except OSError as error:
                raise self._fail(error) from error
            with self._lock:
                wants_spare = self._space_short and bool(dropped)
            if wants_spare:
                self._make_spare()

    def _detach_segments(self, index: int) -> list[_Segment]:
        keep = self._synced_position >> _OFFSET_BITS
        index = max(index, self._base_index)
        if index < self._last_index:
            keep = min(keep, self._segment_with(index + 1).sequence)
        for _, oldest_needed in self._buffered_truncations:
            keep = min(keep, oldest_needed)
        dropped = [segment for segment in self._segments if segment.sequence < keep]
        if not dropped:
            return []
        del self._segments[: len(dropped)]
        base_index = self._segments[0].first - 1
        if base_index > self._base_index:
            term = self._term_at(base_index)
            self._term_runs = [(base_index, term), *(run for run in self._term_runs if run[0] > base_index)]
            self._base_index = base_index
            self._config_indexes = [
                config_index for config_index in self._config_indexes if config_index > base_index
            ]
            for gone in range(self._cache_first, base_index + 1):
                self._cached_bytes -= len(self._cache.pop(gone).payload)
            self._cache_first = max(self._cache_first, base_index + 1)
        return dropped

    def close(self) -> None:
        """Close the files. Unsynced writes are lost, as in a crash."""
        with self._disk_lock, self._lock:
            self._closed = True
            for segment in self._segments + self._spares:
                if segment.descriptor >= 0:
                    self._files.close(segment.descriptor)
                    segment.descriptor = -1

    # Buffering; the caller holds _lock

    def _append_entry(self, entry: Entry) -> None:
        # Hot path: `_buffer_frame` is inlined, because the call would take a third of the time.
        payload = entry.payload
        size = len(payload) + fmt.FRAME_OVERHEAD_BYTES
        segment = self._segments[-1]
        if self._offset + size > segment.limit:
            segment = self._roll()
        offset = self._offset
        synced = self._synced_position
        known = synced & _OFFSET_MASK if synced >> _OFFSET_BITS == segment.sequence else 0
        header = _pack_header(len(payload), entry.index, entry.term, known, 4, entry.kind, fmt.FRAME_MAGIC)
        checksum = crc32(payload, crc32(header, segment.salt))
        runs = self._runs
        if not runs or runs[-1].segment is not segment:
            runs.append(_FrameRun(segment, offset))
        runs[-1].parts += (_pack_checksum(checksum), header, payload, fmt.TRAILER)
        self._offset = offset + size
        self._buffered_bytes += size
        segment.offsets.append(offset)
        if entry.term != self._term_runs[-1][1]:
            self._term_runs.append((entry.index, entry.term))
        self._last_index = entry.index
        self._cache[entry.index] = entry
        self._cached_bytes += len(payload)
        if entry.kind == KIND_CONFIG:
            self._config_indexes.append(entry.index)

    def _buffer_frame(self, kind: FrameKind, tag: int, index: int, term: int, payload: bytes) -> None:
        size = len(payload) + fmt.FRAME_OVERHEAD_BYTES
        segment = self._segments[-1]
        if self._offset + size > segment.limit:
            segment = self._roll()
        synced = self._synced_position
        known = synced & _OFFSET_MASK if synced >> _OFFSET_BITS == segment.sequence else 0
        header = _pack_header(len(payload), index, term, known, kind, tag, fmt.FRAME_MAGIC)
        checksum = crc32(payload, crc32(header, segment.salt))
        if not self._runs or self._runs[-1].segment is not segment:
            self._runs.append(_FrameRun(segment, self._offset))
        self._runs[-1].parts += (_pack_checksum(checksum), header, payload, fmt.TRAILER)
        self._offset += size
        self._buffered_bytes += size

    def _truncate_after(self, last: int) -> None:
        """Remove the entries after `last`. Requires base_index <= last < last_index."""
        # Buffer the frame before updating the indexes. If it starts a new segment, the header must describe the log as
        # it was before the truncation.
        oldest_needed = self._segment_with(last + 1).sequence
        self._buffer_frame(FrameKind.TRUNCATE, 0, last, self._term_at(last), b"")
        self._buffered_truncations.append((self._end_position(), oldest_needed))
        self._forget_from(last + 1)

    def _forget_from(self, index: int) -> None:
        for gone in range(max(index, self._cache_first), self._last_index + 1):
            self._cached_bytes -= len(self._cache.pop(gone).payload)
        self._cache_first = min(self._cache_first, index)
        for segment in reversed(self._segments):
            del segment.offsets[max(index - segment.first, 0) :]
            if segment.first < index:
                break
            segment.first = index
        while len(self._term_runs) > 1 and self._term_runs[-1][0] >= index:
            self._term_runs.pop()
        self._last_index = index - 1
        while self._config_indexes and self._config_indexes[-1] >= index:
            self._config_indexes.pop()

    def _forget_all(self, base_index: int, base_term: int) -> None:
        self._forget_from(self._base_index + 1)
        self._base_index = self._last_index = base_index
        self._term_runs = [(base_index, base_term)]
        for segment in self._segments:
            segment.first = base_index + 1
        self._cache_first = base_index + 1

    def _roll(self) -> _Segment:
        """Switch to a spare segment. `_reserve_spares` has ensured that one exists."""
        old = self._segments[-1]
        new = self._spares.pop(0)
        new.sequence = old.sequence + 1
        new.first = self._last_index + 1
        head = SegmentHead(
            sequence=new.sequence,
            base_index=self._last_index,
            base_term=self._term_runs[-1][1],
            term=self._term,
            vote=self._vote,
            previous_end=self._offset,
            salt=new.salt,
        )
        new.head = fmt.encode_head(head)
        self._segments.append(new)
        self._offset = fmt.HEAD_BYTES
        self._buffered_bytes += fmt.HEAD_BYTES
        return new

    def _reserve_space(self, entries: Sequence[Entry], *, cuts: bool) -> None:
        """Allocate space for the frames of `entries`, plus a truncation frame if `cuts` is set.

        Raises `StorageFull` without changing the log.
        """
        limit = self._segments[-1].limit
        capacity = self._settings.segment_bytes
        offset = self._offset
        rolls = 0
        sizes = [len(entry.payload) + fmt.FRAME_OVERHEAD_BYTES for entry in entries]
        if cuts:
            sizes.insert(0, fmt.FRAME_OVERHEAD_BYTES)
        if offset + sum(sizes) <= limit:
            return
        for size in sizes:
            if offset + size > limit:
                rolls += 1
                offset, limit = fmt.HEAD_BYTES, capacity
            offset += size
        self._reserve_spares(rolls)

    def _reserve_spares(self, count: int) -> None:
        while len(self._spares) < count:
            if not self._make_spare():
                raise StorageFull(
                    f"the disk of {self._directory} has no space for another journal segment "
                    f"({self._settings.segment_bytes} bytes); free some space, and the node resumes "
                    "automatically"
                )

    def _available_bytes(self) -> int:
        """Return the unused bytes in the allocated segments, ignoring frame overhead."""
        spare_bytes = sum(spare.limit - fmt.HEAD_BYTES for spare in self._spares)
        return spare_bytes + max(self._segments[-1].limit - self._offset, 0)

    def _may_try_allocation(self) -> bool:
        tried_at = self._allocation_tried_at
        if not self._space_short or tried_at is None:
            return True
        return self._monotonic() - tried_at >= self._settings.retry_space_after_s

    def _make_spare(self) -> bool:
        """Preallocate a segment. Return False if the disk is full. Any other error is fatal."""
        self._allocation_tried_at = self._monotonic()
        try:
            spare = self._allocate_spare()
        except OSError as error:
            if error.errno in _SPACE_ERRORS:
                self._space_short = True
                return False
            raise self._fail(error) from error
        self._space_short = False
        self._spares.append(spare)
        return True

    def _allocate_spare(self) -> _Segment:
        size = self._settings.segment_bytes
        # Check first, because a failed allocation can briefly fill a disk that other programs share.
        if self._files.free_bytes(self._directory) < size:
            raise OSError(errno.ENOSPC, "no space for another segment", self._directory)
        self._spare_count += 1
        path = self._path(f"spare-{self._spare_count}")
        descriptor = self._files.open(path, create=True)
        try:
            self._files.allocate(descriptor, size)
        except OSError:
            self._files.close(descriptor)
            self._files.unlink(path)
            raise
        return _Segment(0, path, size, self._files.salt(), descriptor)

    def _trim_cache(self) -> None:
        """Evict the oldest entries while the cache is over its limit. Unwritten entries are never evicted."""
        limit = self._settings.cache_bytes_max
        while self._cached_bytes > limit and self._cache_first <= self._last_index:
            if self._position(self._cache_first) >= self._written_position:
                return
            self._cached_bytes -= len(self._cache.pop(self._cache_first).payload)
            self._cache_first += 1

    def _end_position(self) -> int:
        return self._segments[-1].sequence << _OFFSET_BITS | self._offset

    # Locating entries

    def _segment_with(self, index: int) -> _Segment:
        # If segments share a first index, only the last can have entries. The others were truncated.
        return self._segments[bisect_right(self._segments, index, key=_first_index) - 1]

    def _position(self, index: int) -> int:
        segment = self._segment_with(index)
        return segment.sequence << _OFFSET_BITS | segment.offsets[index - segment.first]

    def _term_at(self, index: int) -> int:
        return self._term_runs[bisect_right(self._term_runs, index, key=itemgetter(0)) - 1][1]

    # Reading

    def _read(self, lo: int, hi: int, bytes_max: int) -> list[Entry]:
        """Return at least one entry, starting at `lo`, from a single block of its segment."""
        segment = self._segment_with(lo)
        offsets = segment.offsets[lo - segment.first : hi + 1 - segment.first]
        offset = offsets[0]
        # This underestimates the frame overhead of small entries. Another read fetches the rest.
        frames = min((hi - lo + 1) * fmt.FRAME_OVERHEAD_BYTES, bytes_max)
        length = min(segment.limit - offset, bytes_max + frames + _READ_AHEAD_BYTES)
        try:
            block = self._read_block(segment, offset, length)
        except OSError as error:
            raise self._fail(error) from error
        found: list[Entry] = []
        for index, at in enumerate(offsets, lo):
            entry = fmt.entry_at(block, at - offset, segment.salt) if at - offset < len(block) else None
            if entry is None and found:
                break  # probably past the block; the next read starts here and verifies it
            if entry is None or entry.index != index:
                self._failure = self._corruption_error(
                    segment.path, offset, f"entry {index} cannot be read back"
                )
                raise self._failure
            found.append(entry)
        return found

    def _read_block(self, segment: _Segment, offset: int, length: int) -> bytes:
        """Read `length` bytes at `offset`, or more if needed to complete the first frame."""
        descriptor = self._descriptor(segment)
        block = self._files.read_at(descriptor, length, offset)
        if len(block) < fmt.FRAME_OVERHEAD_BYTES:
            return block
        first = fmt.FRAME_HEADER.unpack_from(block)[1] + fmt.FRAME_OVERHEAD_BYTES
        missing = min(first, segment.limit - offset) - len(block)
        if missing > 0:
            block += self._files.read_at(descriptor, missing, offset + len(block))
        return block

    def _descriptor(self, segment: _Segment) -> int:
        if segment.descriptor < 0:
            segment.descriptor = self._files.open(segment.path)
            self._close_old_segments(segment, in_use=self._synced_position >> _OFFSET_BITS)
        return segment.descriptor

    def _close_old_segments(self, keep_open: _Segment, *, in_use: int) -> None:
        """Close the oldest files above the limit. Segments from `in_use` on are being written and stay open."""
        opened = [
            segment for segment in self._segments if segment.descriptor >= 0 and segment is not keep_open
        ]
        for segment in opened[: max(0, len(opened) + 1 - self._settings.open_segments_max)]:
            if segment.sequence < in_use:
                self._files.close(segment.descriptor)
                segment.descriptor = -1

    def _segment_of(self, sequence: int) -> _Segment:
        return self._segments[sequence - self._segments[0].sequence]

    # Recovery

    def _recover(self) -> None:
        self._files.make_directory(self._directory)
        # A process killed between a rename and its sync leaves file names that are visible but not durable.
        self._files.sync_directory(self._directory)
        names: list[tuple[int, str]] = []
        for name in self._files.list_directory(self._directory):
            if match := _SEGMENT_NAME.fullmatch(name):
                names.append((int(match[1]), name))
            elif match := _SPARE_NAME.fullmatch(name):
                self._adopt_spare(name, int(match[1]))
        names.sort()
        if not names:
            self._create_first_segment()
            return
        for (sequence, _), (following, name) in pairwise(names):
            if following != sequence + 1:
                reason = f"the previous segment, number {following - 1}, is missing"
                raise self._corruption_error(self._path(name), 0, reason)
        self._cache_first = _NOTHING_CACHED
        for sequence, name in names:
            self._recover_segment(self._path(name), sequence, is_last=sequence == names[-1][0])
        self._written_position = self._synced_position = self._end_position()
        self._cache_first = self._last_index + 1
        if not self._spares:
            self._make_spare()

    def _adopt_spare(self, name: str, number: int) -> None:
        """Reuse or delete a leftover spare. It contains at most a header, which is overwritten on use."""
        path = self._path(name)
        self._spare_count = max(self._spare_count, number)
        descriptor = self._files.open(path)
        if self._spares or self._files.size(descriptor) != self._settings.segment_bytes:
            self._files.close(descriptor)
            self._files.unlink(path)
            return
        self._files.allocate(descriptor, self._settings.segment_bytes)
        self._spares.append(_Segment(0, path, self._settings.segment_bytes, self._files.salt(), descriptor))

    def _create_first_segment(self) -> None:
        segment = self._spares.pop() if self._spares else self._allocate_spare()
        segment.sequence = segment.first = 1
        segment.head = fmt.encode_head(SegmentHead(1, 0, 0, 0, b"", 0, segment.salt))
        self._segments.append(segment)
        self._offset = fmt.HEAD_BYTES
        self._activate_segment(segment)
        self._written_position = self._synced_position = self._end_position()
        self._make_spare()

    def _recover_segment(self, path: str, sequence: int, *, is_last: bool) -> None:
        descriptor = self._files.open(path)
        segment = _Segment(sequence, path, self._files.size(descriptor), 0, descriptor)
        previous_end = self._offset
        self._segments.append(segment)
        if is_last:
            # Flush whatever a killed process left in the page cache, then read from the disk itself. After a failed
            # sync, the cache may contain data that the disk does not.
            self._files.sync_data(descriptor)
            self._files.drop_cache(descriptor)
        data = self._files.read_at(descriptor, segment.limit, 0)
        try:
            head = fmt.decode_head(data)
        except ValueError as error:
            raise self._corruption_error(path, 0, str(error)) from error
        segment.salt = head.salt
        follows = len(self._segments) == 1 or self._continues(head, previous_end)
        if head.sequence != sequence or not path.endswith(_segment_name(head)) or not follows:
            reason = "it does not continue the previous segment, which may be truncated"
            raise self._corruption_error(path, 0, reason)
        if len(self._segments) == 1:
            self._base_index = self._last_index = head.base_index
            self._term_runs = [(head.base_index, head.base_term)]
        segment.first = head.base_index + 1
        self._term, self._vote = head.term, head.vote
        end = self._replay(data, segment)
        self._offset = end
        if not is_last:
            # Zeroed frames are detected by the next segment, whose header records where this one ended.
            if fmt.end_of_content(data, end) > end:
                raise self._corruption_error(path, end, "a frame is damaged, and later segments exist")
            self._close_old_segments(segment, in_use=sequence)
            return
        if (damage := fmt.diagnose_tail(data, end, segment.salt)) is not None:
            raise self._corruption_error(path, end, damage)
        self._cut_torn_tail(segment, data, end)

    def _continues(self, head: SegmentHead, previous_end: int) -> bool:
        here = (self._last_index, self._term_runs[-1][1], self._term, self._vote, previous_end)
        return here == (head.base_index, head.base_term, head.term, head.vote, head.previous_end)

    def _cut_torn_tail(self, segment: _Segment, data: bytes, end: int) -> None:
        size = max(segment.limit, self._settings.segment_bytes)
        self._torn_bytes = fmt.end_of_content(data, end) - end
        if self._torn_bytes:
            self._files.truncate(segment.descriptor, end)
        elif segment.limit == size:
            return
        # The file is too short, because of this truncation, a crash during an earlier one, or new settings.
        segment.limit = end
        try:
            if self._files.free_bytes(self._directory) >= size - end:
                self._files.allocate(segment.descriptor, size)
                segment.limit = size
        except OSError as error:
            if error.errno not in _SPACE_ERRORS:
                raise
            self._files.truncate(segment.descriptor, end)
        self._files.sync_data(segment.descriptor)

    def _replay(self, data: bytes, segment: _Segment) -> int:
        """Replay the frames of one segment, and return the end offset of the last valid frame."""
        salt = segment.salt
        view = memoryview(data)
        offsets, term_runs = segment.offsets, self._term_runs
        unpack = fmt.FRAME_HEADER.unpack_from
        header_bytes = fmt.FRAME_HEADER.size
        frame_magic = fmt.FRAME_MAGIC
        size = len(data)
        offset = fmt.HEAD_BYTES
        limit = size - fmt.FRAME_OVERHEAD_BYTES
        expected = self._last_index + 1
        while offset <= limit:
            checksum, length, index, term, _, kind, tag, magic = unpack(data, offset)
            last = offset + header_bytes + length
            if (
                magic != frame_magic
                or last >= size
                or data[last] != 0xA5
                or crc32(view[offset + 4 : last], salt) != checksum
            ):
                break
            if kind == 4:
                if index != expected:
                    raise self._corruption_error(
                        segment.path, offset, f"found entry {index} where {expected} was expected"
                    )
                offsets.append(offset)
                if term != term_runs[-1][1]:
                    term_runs.append((index, term))
                if tag == KIND_CONFIG:
                    self._config_indexes.append(index)
                expected += 1
            else:
                self._last_index = expected - 1
                payload = bytes(view[offset + header_bytes : last])
                self._replay_control_frame(
                    Frame(kind, tag, index, term, 0, payload, last + 1), segment, offset
                )
                self._cache_first = _NOTHING_CACHED
                term_runs = self._term_runs
                expected = self._last_index + 1
            offset = last + 1
        self._last_index = expected - 1
        return offset

    def _replay_control_frame(self, frame: Frame, segment: _Segment, offset: int) -> None:
        index = frame.index
        match frame.kind:
            case FrameKind.STATE if frame.term >= self._term:
                self._term, self._vote = frame.term, frame.payload
            case FrameKind.TRUNCATE if self._base_index <= index <= self._last_index:
                self._forget_from(index + 1)
            case FrameKind.TRUNCATE if index < self._base_index:
                # The entries that survived this truncation were in older segments, since compacted.
                self._forget_all(index, frame.term)
            case FrameKind.RESET:
                self._forget_all(index, frame.term)
            case _:
                reason = f"unexpected frame of kind {frame.kind} for entry {index}"
                raise self._corruption_error(segment.path, offset, reason)

    # Errors

    def _raise_if_unusable(self) -> None:
        if self._failure is not None:
            raise self._failure
        if self._closed:
            raise StorageFailed("the journal is closed")

    def _fail(self, error: BaseException) -> StorageFailed:
        """Mark the journal as permanently failed because of `error`, and return the exception to raise."""
        self._failure = StorageFailed(
            f"the journal in {self._directory} could not be read or written: {error}. The node is stopping; "
            "all acknowledged data is on disk. Check the disk, then restart the node"
        )
        return self._failure

    def _corruption_error(self, path: str, offset: int, reason: str) -> JournalDamaged:
        return JournalDamaged(
            f"the journal file {path} is damaged at byte {offset}: {reason}. Entries that the node has "
            "acknowledged may be missing"
        )

    def _path(self, name: str) -> str:
        return f"{self._directory}/{name}"


_pack_header = fmt.COVERED_HEADER.pack
_pack_checksum = fmt.CRC.pack


def _segment_name(head: SegmentHead) -> str:
    return f"{head.sequence:08d}-{head.base_index + 1:020d}.seg"
