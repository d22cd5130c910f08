"""The storage interfaces that the core and the driver use.

This module contains only types and protocols. `journal.py` and `snapshots.py` implement them, as does the simulated
disk in the tests.

Methods run on the event loop unless they say that they run in a worker thread. Those block on the disk and run one at a
time per object, while the loop may continue to call `append`, `set_term_vote` and the read methods.

Data is *durable* if it survives a power loss. Journal writes become durable only through `sync()`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NewType, Protocol

import msgspec

NodeId = NewType("NodeId", str)
"""A member's permanent id. It is random, created once per data directory, never an address, and never reused."""

KIND_COMMANDS = 0
"""Payload: msgpack list of byte strings, one per command."""
KIND_NOOP = 1
"""Payload: empty. A new leader's first entry."""
KIND_CONFIG = 2
"""Payload: msgpack of `Config`."""


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One entry of the replicated log, in memory and on the wire. Indexes start at 1."""

    index: int
    term: int
    kind: int
    payload: bytes


class Config(msgspec.Struct, frozen=True, array_like=True):
    """The members of the group: node id -> address (opaque to raft; the transport reads it).

    A node is in at most one of the two. Only voters elect and count for a majority.
    """

    voters: dict[str, str] = {}
    learners: dict[str, str] = {}


class SnapshotMeta(msgspec.Struct, frozen=True, array_like=True):
    """Identifies a complete snapshot file. Files with the same digest have the same contents."""

    index: int
    """Last log index whose effects are in the snapshot."""
    term: int
    """Term of the entry at `index`."""
    config: Config
    """The newest membership at or below `index`."""
    size: int
    """The size of the stored file in bytes, as served by `SnapshotStore.read`."""
    digest: bytes
    """Checksum of the whole stored file (16 bytes, blake2b)."""


class Journal(Protocol):
    """One node's on-disk log. The entries, the term and the vote share the same files.

    Invariants: the entries `base_index + 1..last_index` are contiguous, an empty journal has
    `last_index == base_index`, and `term` never decreases.

    Opening a journal truncates a torn tail (an incomplete final write), and raises `JournalDamaged` for any earlier
    corruption.
    """

    @property
    def term(self) -> int:
        """Current term; 0 at the very start. Set by `set_term_vote`."""
        ...

    @property
    def voted_for(self) -> str:
        """The candidate that this node voted for in `term`, or an empty string."""
        ...

    @property
    def base_index(self) -> int:
        """The index just before the oldest stored entry, or 0 if the log was never compacted."""
        ...

    @property
    def base_term(self) -> int:
        """The term of the entry at `base_index`, or 0 for index 0. It is stored with the oldest segment."""
        ...

    @property
    def last_index(self) -> int: ...

    @property
    def first_segment(self) -> int:
        """Number of the oldest segment; see `roll`."""
        ...

    def term_runs(self) -> list[tuple[int, int]]:
        """Return (first index, term) for each run of equal terms in base_index+1..last_index, in order.

        Called once, after opening.
        """
        ...

    def config_entries(self) -> list[Entry]:
        """Return all stored `KIND_CONFIG` entries, in order. Called once, after opening."""
        ...

    def entries(self, lo: int, hi: int, bytes_max: int) -> list[Entry]:
        """Return the entries `lo` to `hi` inclusive, up to `bytes_max` of payload but at least one.

        Requires base_index < lo <= hi <= last_index. The caller caches unsynced entries, and requests only those
        covered by a completed `sync`. Entries are read from disk or the page cache, and a checksum mismatch raises
        `JournalDamaged`.
        """
        ...

    def append(self, entries: Sequence[Entry]) -> None:
        """Buffer contiguous entries, without waiting for the disk.

        Requires base_index < `entries[0].index` <= last_index + 1. Any existing entries from that index on are
        replaced.
        """
        ...

    def set_term_vote(self, term: int, voted_for: str) -> None:
        """Buffer the term and vote after any earlier appends. The next `sync` makes them durable."""
        ...

    def sync(self) -> None:
        """Make all earlier writes durable. Runs in a worker thread.

        Concurrent writes are left for the next call. Any I/O error raises `StorageFailed`, after which the journal
        rejects all operations.
        """
        ...

    def has_space(self, size: int, *, use_reserve: bool = False) -> bool:
        """Return whether space for `size` more payload bytes is preallocated or can be allocated now.

        Some preallocated space is reserved for no-ops, membership changes and votes, and counts only with
        `use_reserve`. False means ENOSPC. Later calls retry at most every 0.5 s, so freed space is noticed. The call
        never blocks for long, because `sync` preallocates the next segment.
        """
        ...

    def reset(self, index: int, term: int) -> None:
        """Drop all entries, so that base_index == last_index == index and base_term == term.

        This is used when a snapshot replaces a log that lacks the snapshot's last entry. The current term and vote are
        unchanged. The reset is buffered: a crash before the next `sync` may bring back the whole old log, but never a
        mixture.
        """
        ...

    def roll(self) -> int:
        """Start a new segment, so that `compact` can delete all earlier writes. Return its number.

        The change is buffered like an append. Raises `StorageFull`.
        """
        ...

    def compact(self, index: int) -> None:
        """Delete the segments that contain no entry after `index`. Runs in a worker thread.

        `base_index` advances to the last deleted entry, which is at most `index`. This is crash-safe: files are deleted
        oldest first, after the new base is durable.
        """
        ...

    def close(self) -> None:
        """Close files. Unsynced data may be lost, as in a crash."""
        ...


class SnapshotReceiver(Protocol):
    """Writes an incoming snapshot to a partial file that survives restarts."""

    @property
    def meta(self) -> SnapshotMeta: ...

    @property
    def offset(self) -> int:
        """The number of bytes stored so far. The next write must start here."""
        ...

    def write(self, offset: int, data: bytes) -> int:
        """Write `data` at `offset`, and return the new offset. Runs in a worker thread.

        A write at the wrong offset is ignored, and returns the current offset.
        """
        ...

    def finish(self) -> SnapshotMeta:
        """Verify, sync and rename the file, making it `SnapshotStore.latest()`. Runs in a worker thread.

        If the size, the digest or any chunk is wrong, the file is deleted and `SnapshotDamaged` is raised. The transfer
        then restarts at offset 0.
        """
        ...

    def abort(self) -> None:
        """Close the partial file, and leave it on disk so that the transfer can resume. Runs in a worker thread."""
        ...


class SnapshotStore(Protocol):
    """Stores a node's three newest snapshots, and verifies them when it is opened."""

    def latest(self) -> SnapshotMeta | None:
        """Return the newest snapshot that was valid when it was written or the store was opened."""
        ...

    def retained(self) -> list[SnapshotMeta]:
        """Return all retained snapshots, oldest first. The journal must not be compacted past the oldest."""
        ...

    def write(self, index: int, term: int, config: Config, chunks: Iterable[bytes]) -> SnapshotMeta:
        """Store a snapshot durably, and delete those beyond the retention limit. Runs in a worker thread.

        The chunks are written with checksums to a temporary file, which is then synced and durably renamed. Chunk
        boundaries are preserved. An error leaves no visible file.
        """
        ...

    def drop_before(self, index: int, receiving: SnapshotMeta | None) -> None:
        """Durably delete the snapshots older than the retained one at `index`. Runs in a worker thread.

        Corrupt and partial files are deleted too, except that of `receiving`. Raises `StorageFailed`.
        """
        ...

    def chunks(self, meta: SnapshotMeta) -> Iterator[bytes]:
        """Yield the verified chunks as they were written. Runs in a worker thread. Raises `SnapshotDamaged`."""
        ...

    def read(self, meta: SnapshotMeta, offset: int, bytes_max: int) -> bytes:
        """Return raw file bytes to send to a peer, or empty bytes at the end. Runs in a worker thread.

        Raises `SnapshotDamaged` if the file no longer exists.
        """
        ...

    def receive(self, meta: SnapshotMeta) -> SnapshotReceiver:
        """Start or resume receiving the snapshot `meta`, and delete other partial files. Runs in a worker thread."""
        ...
