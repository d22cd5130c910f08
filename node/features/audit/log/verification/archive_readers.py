"""The `ArchiveReader` implementations for directories and S3 buckets."""

from __future__ import annotations

import errno
import io
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Final

from node.features.audit.log.archive_stores import (
    ArchiveStore,
    normalize_archive_location,
    open_archive_store,
)

_CLUSTER: Final = re.compile("[0-9a-f]{32}")
_CHUNK_BYTES: Final = 4 * 1024 * 1024  # A full segment takes about a dozen requests.


def open_archive(text: str) -> DirectoryArchiveReader | BucketArchiveReader:
    """Return a reader for a path or URL that a user entered. Raises `ValueError`."""
    address = normalize_archive_location(text) if "://" in text else text
    return (
        BucketArchiveReader(address) if address.startswith("s3://") else DirectoryArchiveReader(Path(address))
    )


@dataclass(frozen=True)
class DirectoryArchiveReader:
    """Reads an archive in a directory.

    An unreadable cluster folder is an error and is never treated as empty. Unrelated folders are skipped.
    """

    top: Path

    def names(self) -> Iterator[str]:
        """Yield the names of the CA and segment files. Raises `OSError`."""
        for cluster in self.top.iterdir():
            for folder in (cluster / "authorities", cluster / "segments"):
                if _CLUSTER.fullmatch(cluster.name) and folder.is_dir():
                    files = (each for each in folder.iterdir() if each.is_file())
                    yield from (f"{cluster.name}/{folder.name}/{each.name}" for each in files)

    def open(self, name: str) -> IO[bytes]:
        """Open a file for reading. Raises `OSError`."""
        return (self.top / name).open("rb")


class BucketArchiveReader:
    """Reads an archive in an S3 bucket. Each process opens its own connections."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._store = open_archive_store(address)

    def __reduce__(self) -> tuple[type[BucketArchiveReader], tuple[str]]:
        return BucketArchiveReader, (self._address,)

    def names(self) -> Iterator[str]:
        """Yield the names of all files. Raises `OSError`."""
        return self._store.names()

    def open(self, name: str) -> IO[bytes]:
        """Open a file lazily. Reading from it can raise `OSError`."""
        return io.BufferedReader(_RangeReader(self._store, name), _CHUNK_BYTES)


class _RangeReader(io.RawIOBase):
    def __init__(self, store: ArchiveStore, name: str) -> None:
        self._store, self._name = store, name
        self._start, self._has_ended = 0, False

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        chunk = b"" if self._has_ended else self._store.read(self._name, self._start, len(buffer))
        if chunk is None:
            raise OSError(errno.ENOENT, "the bucket lists this object, but it does not exist", self._name)
        buffer[: len(chunk)] = chunk
        self._start, self._has_ended = self._start + len(chunk), len(chunk) < len(buffer)
        return len(chunk)
