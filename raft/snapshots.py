"""Snapshot files: writing, verifying, receiving from a leader, and reading.

`FileSnapshotStore` implements `storage_api.SnapshotStore`. Its directory contains:

    <index>-<term>.snap       complete; the newest `retained_max` are retained
    large.digest              the digest of the newest snapshot if that is large, so that opening need not read it
    writing-<index>.tmp       being written; deleted at the next open
    receiving-<digest>.part   being received; survives a restart, so that the transfer can resume
    <index>-<term>.damaged    failed verification at open; the newest is retained for inspection

Files are sent between nodes unchanged. In their format, all numbers are little-endian:

    head    magic, format version, index, term, config length, config (msgpack); CRC-32 of all that
    chunk   length, number (from 0), CRC-32 of length, number and data; the data
    footer  0xFFFFFFFF, chunk count, total data size, blake2b-16 of everything before; CRC-32 of the footer

A file is renamed to `.snap` only when it is complete and synced, so a crash never exposes a partial snapshot. Data is
synced every few MiB, so that the journal's next sync does not have to wait for a whole snapshot.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import logging
import re
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path
from zlib import crc32

import msgspec

from raft.errors import SnapshotDamaged, StorageFailed, StorageFull
from raft.files import Files, LocalFiles
from raft.storage_api import Config, SnapshotMeta

log = logging.getLogger(__name__)

RETAINED_MAX = 3  # the newest, plus two fallbacks in case it is corrupt
LARGE_BYTES = 512 << 20  # Above this size, a snapshot has no fallbacks, and is verified only when it is read.
CHUNK_BYTES_MAX = 64 << 20  # a whole chunk is loaded into memory, here and on the receiver
_SYNC_EVERY_BYTES = 8 << 20
_DIGEST_BYTES = 16
_CONFIG_BYTES_MAX = 1 << 20

_MAGIC = b"RAFTSNAP"
_FORMAT_VERSION = 1
_HEAD = struct.Struct("<8sHQQI")
_CHUNK = struct.Struct("<II")
_CRC = struct.Struct("<I")
_CHUNK_HEAD_BYTES = _CHUNK.size + _CRC.size
_FOOTER = struct.Struct(f"<IQQ{_DIGEST_BYTES}s")
_FOOTER_BYTES = _FOOTER.size + _CRC.size
_FOOTER_SENTINEL = 0xFFFFFFFF

_DIGEST_FILE = "large.digest"
_NAME = re.compile(r"(\d{20})-(\d{20})\.snap")


class FileSnapshotStore:
    """A `storage_api.SnapshotStore` in a directory. Create it with `open`.

    It owns every file in the directory. Methods that run in a worker thread must be called one at a time.
    """

    def __init__(
        self, directory: str | Path, files: Files | None = None, retained_max: int = RETAINED_MAX
    ) -> None:
        """Initialize the object without disk access. `open` calls this and then scans the directory."""
        if retained_max < 1:
            raise ValueError("at least one snapshot must be retained")
        self._directory = str(directory)
        self._files: Files = LocalFiles() if files is None else files
        self._retained_max = retained_max
        self._retained: tuple[SnapshotMeta, ...] = ()  # oldest first; replaced as a whole

    @classmethod
    def open(
        cls, directory: str | Path, *, files: Files | None = None, retained_max: int = RETAINED_MAX
    ) -> FileSnapshotStore:
        """Open or create `directory`, and verify every snapshot in it, except a large one. This blocks.

        A corrupt or unreadable snapshot is quarantined with a warning, and the previous one is used. Raises
        `StorageFailed` if the directory itself is unusable.
        """
        store = cls(directory, files, retained_max)
        try:
            store._scan_directory()
        except OSError as error:
            raise StorageFailed(f"the snapshots in {store._directory} cannot be opened: {error}") from error
        return store

    def latest(self) -> SnapshotMeta | None:
        """Return the newest snapshot that was valid when it was written or the store was opened."""
        return self._retained[-1] if self._retained else None

    def retained(self) -> list[SnapshotMeta]:
        """Return all retained snapshots, oldest first."""
        return list(self._retained)

    # Writing

    def write(self, index: int, term: int, config: Config, chunks: Iterable[bytes]) -> SnapshotMeta:
        """Store a snapshot durably, and delete those beyond the retention limit. Runs in a worker thread.

        Chunk boundaries are preserved. Raises `StorageFull`, `StorageFailed`, `ValueError` for a chunk larger than
        `CHUNK_BYTES_MAX`, or any error from `chunks`. The store is unchanged after an error.
        """
        temporary = self._path(f"writing-{index}.tmp")
        try:
            writer = _Writer(self._files, temporary)
            try:
                meta = writer.write(index, term, config, chunks)
            finally:
                writer.close()
            self._publish(temporary, meta)
        except OSError as error:
            self._discard(temporary)
            raise _storage_error(f"the snapshot at index {index} was not written", error) from error
        except BaseException:
            self._discard(temporary)
            raise
        return meta

    def receive(self, meta: SnapshotMeta) -> FileSnapshotReceiver:
        """Start or resume receiving the snapshot `meta`. Runs in a worker thread.

        An existing partial file is verified, and reused up to its first invalid chunk. Partial files of other snapshots
        are deleted. Raises `StorageFull` or `StorageFailed`.
        """
        path = self._path(_partial_name(meta))
        try:
            for name in self._files.list_directory(self._directory):
                if name.endswith(".part") and self._path(name) != path:
                    self._files.unlink(self._path(name))
            return FileSnapshotReceiver(self, meta, path)
        except OSError as error:
            raise _storage_error(f"the snapshot at index {meta.index} cannot be received", error) from error

    def drop_before(self, index: int, receiving: SnapshotMeta | None) -> None:
        """Durably delete the snapshots older than the retained one at `index`. Runs in a worker thread.

        Corrupt and partial files are deleted too, except that of `receiving`. Raises `StorageFailed`.
        """
        retained = tuple(meta for meta in self._retained if meta.index >= index)
        assert retained, "the log begins behind a snapshot"
        self._retained = retained
        needed = {_name(meta) for meta in retained} | ({_partial_name(receiving)} if receiving else set())
        try:
            for name in sorted(self._files.list_directory(self._directory)):
                if name not in needed and name.endswith((".snap", ".part", ".tmp", ".damaged")):
                    self._files.unlink(self._path(name))
            self._files.sync_directory(self._directory)
        except OSError as error:
            raise _storage_error(f"the snapshots before index {index} were not removed", error) from error

    def _publish(self, path: str, meta: SnapshotMeta) -> None:
        """Give a complete, synced file its final name, and delete snapshots beyond the retention limit."""
        self._files.rename(path, self._path(_name(meta)))
        self._files.sync_directory(self._directory)
        others = [stored for stored in self._retained if _name(stored) != _name(meta)]
        retained = sorted([*others, meta], key=_sort_key)
        self._retain(retained)
        self._files.sync_directory(self._directory)
        if meta.size > LARGE_BYTES:
            with contextlib.suppress(OSError):  # Without the file, the next open only takes longer.
                self._write_digest(meta)

    def _retain(self, snapshots: list[SnapshotMeta]) -> None:
        """Retain the newest of these snapshots, which are sorted, and delete the others."""
        count = 1 if snapshots and snapshots[-1].size > LARGE_BYTES else self._retained_max
        self._retained = tuple(snapshots[-count:])
        for old in snapshots[:-count]:
            self._files.unlink(self._path(_name(old)))

    def _write_digest(self, meta: SnapshotMeta) -> None:
        """Store a snapshot's digest with its footer, which identifies the content."""
        data = self._read_at(_name(meta), _FOOTER_BYTES, meta.size - _FOOTER_BYTES) + meta.digest
        self._discard(self._path(_DIGEST_FILE))
        descriptor = self._files.open(self._path(_DIGEST_FILE), create=True)
        try:
            self._files.write_at(descriptor, [data, _CRC.pack(crc32(data))], 0)
        finally:
            self._files.close(descriptor)

    def _stored_digest(self, name: str, size: int) -> bytes | None:
        """Return what `_write_digest` has stored for this snapshot file, or None."""
        if size <= LARGE_BYTES or not self._files.exists(self._path(_DIGEST_FILE)):
            return None
        stored = self._read_at(_DIGEST_FILE, _FOOTER_BYTES + _DIGEST_BYTES + _CRC.size, 0)
        digest = stored[_FOOTER_BYTES : _FOOTER_BYTES + _DIGEST_BYTES]
        data = self._read_at(name, _FOOTER_BYTES, size - _FOOTER_BYTES) + digest
        return digest if stored == data + _CRC.pack(crc32(data)) else None

    def _read_at(self, name: str, length: int, offset: int) -> bytes:
        descriptor = self._files.open(self._path(name))
        try:
            return self._files.read_at(descriptor, length, offset)
        finally:
            self._files.close(descriptor)

    def _discard(self, path: str) -> None:
        try:
            if self._files.exists(path):
                self._files.unlink(path)
        except OSError as error:
            # Do not mask the original error. The file is deleted at the next open.
            log.warning(
                "a temporary snapshot file could not be removed",
                extra={"event": "raft.snapshot_discard_failed", "path": path, "error": str(error)},
            )

    # Reading

    def chunks(self, meta: SnapshotMeta) -> Iterator[bytes]:
        """Yield the chunks as they were written, verifying each one first. Runs in a worker thread.

        Raises `SnapshotDamaged` on a checksum mismatch, or if the snapshot is no longer retained. The caller must then
        discard the chunks that it has received.
        """
        descriptor = self._open_retained(meta)
        try:
            reader = _Reader(self._files, descriptor, self._path(_name(meta)))
            try:
                found_index, found_term, found_config = reader.head()
                if (found_index, found_term, found_config) != (meta.index, meta.term, meta.config):
                    raise reader.damaged("its content does not match its file name")
                yield from reader.chunks()
            except OSError as error:
                raise reader.damaged(f"it cannot be read ({error})") from error
        finally:
            self._files.close(descriptor)

    def read(self, meta: SnapshotMeta, offset: int, bytes_max: int) -> bytes:
        """Return raw file bytes to send to a peer, or empty bytes at the end. Runs in a worker thread.

        The receiver verifies the checksums. Raises `SnapshotDamaged` if the snapshot is unreadable or no longer
        retained.
        """
        descriptor = self._open_retained(meta)
        try:
            return self._files.read_at(descriptor, max(0, min(bytes_max, meta.size - offset)), offset)
        except OSError as error:
            raise SnapshotDamaged(
                f"the snapshot {self._path(_name(meta))} cannot be read at byte {offset}: {error}"
            ) from error
        finally:
            self._files.close(descriptor)

    def _open_retained(self, meta: SnapshotMeta) -> int:
        if meta not in self._retained:
            raise SnapshotDamaged(f"the snapshot at index {meta.index} has been deleted")
        try:
            return self._files.open(self._path(_name(meta)))
        except OSError as error:
            raise SnapshotDamaged(
                f"the snapshot {self._path(_name(meta))} cannot be opened: {error}"
            ) from error

    # Opening

    def _scan_directory(self) -> None:
        self._files.make_directory(self._directory)
        # A process killed between a rename and its sync leaves file names that are visible but not durable.
        self._files.sync_directory(self._directory)
        names = self._files.list_directory(self._directory)
        for name in names:
            if name.endswith(".tmp"):
                self._files.unlink(self._path(name))
        found = []
        for name in sorted(name for name in names if _NAME.fullmatch(name)):
            try:
                found.append(self._check(name))
            except (SnapshotDamaged, OSError) as error:
                self._quarantine(name, str(error))
        self._retain(sorted(found, key=_sort_key))

    def _check(self, name: str) -> SnapshotMeta:
        descriptor = self._files.open(self._path(name))
        try:
            size = self._files.size(descriptor)
            if (digest := self._stored_digest(name, size)) is not None:
                meta = SnapshotMeta(*_Reader(self._files, descriptor, self._path(name)).head(), size, digest)
            else:
                meta = _check_file(self._files, descriptor, self._path(name))
        finally:
            self._files.close(descriptor)
        if _name(meta) != name:
            raise SnapshotDamaged(f"the snapshot {self._path(name)} identifies itself as {_name(meta)}")
        return meta

    def _quarantine(self, name: str, reason: str) -> None:
        log.warning(
            "a snapshot is damaged; using the previous one",
            extra={"event": "raft.snapshot_damaged", "path": self._path(name), "reason": reason},
        )
        for other in self._files.list_directory(self._directory):
            if other.endswith(".damaged"):
                self._files.unlink(self._path(other))
        self._files.rename(self._path(name), self._path(name.removesuffix(".snap") + ".damaged"))

    def _path(self, name: str) -> str:
        return f"{self._directory}/{name}"


class FileSnapshotReceiver:
    """The `storage_api.SnapshotReceiver` that `FileSnapshotStore.receive` returns."""

    def __init__(self, store: FileSnapshotStore, meta: SnapshotMeta, path: str) -> None:
        """Open or create the partial file at `path`. May raise `OSError`."""
        self._store = store
        self._files = store._files
        self._meta = meta
        self._path = path
        self._unsynced_bytes = 0
        self._descriptor = -1
        exists = self._files.exists(path)
        self._descriptor = self._files.open(path, create=not exists)
        try:
            self._offset = self._truncate_to_valid_prefix() if exists else 0
        except BaseException:
            self.abort()
            raise

    @property
    def meta(self) -> SnapshotMeta:
        """The snapshot that is being received."""
        return self._meta

    @property
    def offset(self) -> int:
        """The number of bytes stored so far. The next write must start here."""
        return self._offset

    def write(self, offset: int, data: bytes) -> int:
        """Write `data` at `offset`, and return the new offset. Runs in a worker thread.

        A write at the wrong offset is ignored. Data beyond the snapshot's size deletes the partial file and raises
        `SnapshotDamaged`. `StorageFull` and `StorageFailed` leave the file in place.
        """
        if offset != self._offset:
            return self._offset
        if offset + len(data) > self._meta.size:
            raise self._refuse(f"more than its {self._meta.size} bytes were sent")
        try:
            self._files.write_at(self._open_descriptor(), [data], offset)
            self._unsynced_bytes += len(data)
            if self._unsynced_bytes >= _SYNC_EVERY_BYTES:
                self._files.sync_data(self._descriptor)
                self._unsynced_bytes = 0
        except OSError as error:
            raise _storage_error(
                f"a part of the snapshot at index {self._meta.index} was not written", error
            ) from error
        self._offset += len(data)
        return self._offset

    def finish(self) -> SnapshotMeta:
        """Verify and sync the file, and add it to the store. Runs in a worker thread.

        An invalid file is deleted, and raises `SnapshotDamaged`. `StorageFull` and `StorageFailed` leave the file in
        place.
        """
        meta = self._meta
        try:
            if self._offset != meta.size:
                raise self._refuse(f"{self._offset} of {meta.size} bytes were sent")
            descriptor = self._open_descriptor()
            self._files.sync_data(descriptor)
            try:
                found = _check_file(self._files, descriptor, self._path)
            except SnapshotDamaged as error:
                raise self._refuse(str(error)) from error
            if found != meta:
                raise self._refuse(f"it identifies itself as {found}, not as {meta}")
            self.abort()
            self._store._publish(self._path, meta)
        except OSError as error:
            raise _storage_error(f"the snapshot at index {meta.index} was not stored", error) from error
        return meta

    def abort(self) -> None:
        """Close the partial file, and leave it on disk so that the transfer can resume. Runs in a worker thread."""
        if self._descriptor >= 0:
            self._files.close(self._descriptor)
            self._descriptor = -1

    def _open_descriptor(self) -> int:
        if self._descriptor < 0:
            raise StorageFailed("this snapshot receiver is closed; get a new one from the store")
        return self._descriptor

    def _refuse(self, reason: str) -> SnapshotDamaged:
        self.abort()
        self._store._discard(self._path)
        return SnapshotDamaged(f"the snapshot at index {self._meta.index} was damaged in transfer: {reason}")

    def _truncate_to_valid_prefix(self) -> int:
        """Truncate the partial file after its last valid chunk, and return the new size."""
        size = self._files.size(self._descriptor)
        reader = _Reader(self._files, self._descriptor, self._path)
        valid_bytes = 0
        try:
            reader.head()
            valid_bytes = reader.offset
            for _ in reader.chunks():
                valid_bytes = reader.offset
            valid_bytes = reader.offset
        except SnapshotDamaged:
            # This is expected: a partial file usually ends in the middle of a chunk.
            pass
        valid_bytes = min(valid_bytes, self._meta.size)
        if valid_bytes < size:
            self._files.truncate(self._descriptor, valid_bytes)
        return valid_bytes


class _Writer:
    """Writes one snapshot file front to back."""

    def __init__(self, files: Files, path: str) -> None:
        self._files = files
        if files.exists(path):
            files.unlink(path)
        self._descriptor = files.open(path, create=True)
        self._offset = 0
        self._unsynced_bytes = 0
        self._digest = hashlib.blake2b(digest_size=_DIGEST_BYTES)

    def write(self, index: int, term: int, config: Config, chunks: Iterable[bytes]) -> SnapshotMeta:
        """Write and sync the whole file, and return its metadata."""
        self._put([_encode_head(index, term, config)])
        count = total = 0
        for chunk in chunks:
            if len(chunk) > CHUNK_BYTES_MAX:
                raise ValueError(
                    f"a snapshot chunk has {len(chunk)} bytes, but the limit is {CHUNK_BYTES_MAX}"
                )
            head = _CHUNK.pack(len(chunk), count)
            self._put([head + _CRC.pack(crc32(chunk, crc32(head))), chunk])
            count += 1
            total += len(chunk)
        footer = _FOOTER.pack(_FOOTER_SENTINEL, count, total, self._digest.digest())
        self._put([footer + _CRC.pack(crc32(footer))])
        self._files.sync_data(self._descriptor)
        return SnapshotMeta(index, term, config, self._offset, self._digest.digest())

    def _put(self, parts: list[bytes]) -> None:
        self._files.write_at(self._descriptor, parts, self._offset)
        size = 0
        for part in parts:
            self._digest.update(part)
            size += len(part)
        self._offset += size
        self._unsynced_bytes += size
        if self._unsynced_bytes >= _SYNC_EVERY_BYTES:
            self._files.sync_data(self._descriptor)
            self._unsynced_bytes = 0

    def close(self) -> None:
        self._files.close(self._descriptor)


class _Reader:
    """Reads and verifies a snapshot file sequentially. `offset` is the end of the verified part."""

    def __init__(self, files: Files, descriptor: int, path: str) -> None:
        self._files = files
        self._descriptor = descriptor
        self._path = path
        self.offset = 0
        self.digest = hashlib.blake2b(digest_size=_DIGEST_BYTES)

    def head(self) -> tuple[int, int, Config]:
        """Read the header, and return (index, term, config)."""
        fixed = self._read(_HEAD.size, 0)
        magic, version, index, term, config_bytes = _HEAD.unpack(fixed)
        if magic != _MAGIC:
            raise self.damaged("it is not a snapshot")
        if version != _FORMAT_VERSION:
            raise self.damaged(
                f"it has format version {version}, but this program supports {_FORMAT_VERSION}"
            )
        if config_bytes > _CONFIG_BYTES_MAX:
            raise self.damaged(f"its member list has an invalid size of {config_bytes} bytes")
        rest = self._read(config_bytes + _CRC.size, _HEAD.size)
        encoded = rest[:config_bytes]
        if crc32(encoded, crc32(fixed)) != _CRC.unpack_from(rest, config_bytes)[0]:
            raise self.damaged("the checksum of its header is wrong")
        try:
            config = msgspec.msgpack.decode(encoded, type=Config)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise self.damaged(f"its list of members cannot be read ({error})") from error
        self._consume(fixed + rest)
        return index, term, config

    def chunks(self) -> Iterator[bytes]:
        """Yield each verified chunk, then verify the footer."""
        count = total = 0
        while True:
            head = self._read(_CHUNK_HEAD_BYTES, self.offset)
            length, number = _CHUNK.unpack_from(head)
            if length == _FOOTER_SENTINEL:
                self._footer(count, total)
                return
            if number != count or length > CHUNK_BYTES_MAX:
                raise self.damaged(f"the header of chunk {count} is invalid")
            chunk = self._read(length, self.offset + _CHUNK_HEAD_BYTES)
            if crc32(chunk, crc32(head[: _CHUNK.size])) != _CRC.unpack_from(head, _CHUNK.size)[0]:
                raise self.damaged(f"the checksum of chunk {count} is wrong")
            self._consume(head)
            self._consume(chunk)
            count += 1
            total += length
            yield chunk

    def _footer(self, count: int, total: int) -> None:
        footer = self._read(_FOOTER_BYTES, self.offset)
        _, footer_count, footer_total, footer_digest = _FOOTER.unpack_from(footer)
        if crc32(footer[: _FOOTER.size]) != _CRC.unpack_from(footer, _FOOTER.size)[0]:
            raise self.damaged("the checksum of its footer is wrong")
        if (footer_count, footer_total, footer_digest) != (count, total, self.digest.digest()):
            raise self.damaged("its footer does not match its chunks")
        self._consume(footer)
        if self._files.size(self._descriptor) != self.offset:
            raise self.damaged("it has data after its footer")

    def _read(self, length: int, offset: int) -> bytes:
        data = self._files.read_at(self._descriptor, length, offset)
        if len(data) != length:
            raise self.damaged(f"it ends at byte {offset + len(data)}")
        return data

    def _consume(self, data: bytes) -> None:
        self.digest.update(data)
        self.offset += len(data)

    def damaged(self, reason: str) -> SnapshotDamaged:
        """Return a corruption error for this file at the current offset."""
        return SnapshotDamaged(f"the snapshot {self._path} is damaged after byte {self.offset}: {reason}")


def _check_file(files: Files, descriptor: int, path: str) -> SnapshotMeta:
    """Verify a whole snapshot file, and return its metadata. Raises `SnapshotDamaged` or `OSError`."""
    reader = _Reader(files, descriptor, path)
    index, term, config = reader.head()
    for _ in reader.chunks():
        pass
    return SnapshotMeta(index, term, config, reader.offset, reader.digest.digest())


def _encode_head(index: int, term: int, config: Config) -> bytes:
    encoded = msgspec.msgpack.encode(config)
    if len(encoded) > _CONFIG_BYTES_MAX:
        raise ValueError(f"the member list has {len(encoded)} bytes, but the limit is {_CONFIG_BYTES_MAX}")
    head = _HEAD.pack(_MAGIC, _FORMAT_VERSION, index, term, len(encoded)) + encoded
    return head + _CRC.pack(crc32(head))


def _storage_error(what: str, error: OSError) -> StorageFull | StorageFailed:
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return StorageFull(
            f"{what}: the disk is full ({error}); free some space, and the node retries automatically"
        )
    return StorageFailed(f"{what}: {error}")


def _name(meta: SnapshotMeta) -> str:
    return f"{meta.index:020d}-{meta.term:020d}.snap"


def _partial_name(meta: SnapshotMeta) -> str:
    return f"receiving-{meta.digest.hex()}.part"


def _sort_key(meta: SnapshotMeta) -> tuple[int, int]:
    return meta.index, meta.term
