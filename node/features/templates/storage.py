"""Stores catalogues in the payload store, and caches their manifests on this node.

Every payload is encoded as a single bytes value. An execution of the same tenant can refer to the payload, so it must
not be able to contain a forged reference or encrypted value.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections.abc import AsyncGenerator
from contextlib import aclosing
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from node.cluster.payloads.service import PayloadService
from node.features.templates.folder import built_in_files
from node.features.templates.format.packed import CatalogueContents, CatalogueEntry, pack_catalogue
from node.values.references import CHUNK_BYTES, PayloadManifest, count_chunks, manifest_of

opened_bytes_max: Final = 128 * 1024 * 1024
"""The cache limit, measured by the stored size of the manifests. The least recently used are evicted."""
_BYTES: Final = b"\xc6"  # msgpack's bin 32
_HEADER_BYTES: Final = 5


class PackageFile(Struct, frozen=True):
    """A wheel or lock file under `packages/`. Its `payload` belongs to the catalogue's owner."""

    file: str
    sha256: str
    size: int
    payload: str


class CatalogueManifest(Struct, frozen=True):
    """The root payload of a catalogue. `pieces` names the payloads with its template files."""

    contents: CatalogueContents
    pieces: list[str]
    packages: list[PackageFile]

    def entry(self, name: str) -> CatalogueEntry | None:
        """Return the entry of the named template, or None."""
        entries = self.contents.entries
        at = bisect_left(entries, name, key=lambda each: each.name)
        return entries[at] if at < len(entries) and entries[at].name == name else None


class CatalogueManifestCache:
    """A node's cache of catalogue manifests. Payloads are immutable, so entries never become stale."""

    def __init__(self, payloads: PayloadService) -> None:
        self._payloads = payloads
        # with sizes, the most recently used last
        self._cache: dict[str, tuple[CatalogueManifest, int]] = {}
        self._load_lock = asyncio.Lock()
        self._built_in_lock = asyncio.Lock()  # separate, so that it never waits for an unreachable payload
        self._built_in: tuple[CatalogueManifest, list[bytes]] | None = None

    async def built_in(self) -> tuple[CatalogueManifest, list[bytes]]:
        """Return the manifest and chunks of the built-in catalogue."""
        async with self._built_in_lock:
            if self._built_in is None:
                self._built_in = await asyncio.to_thread(_load_built_in)
            return self._built_in

    async def manifest(self, payload: str, owner: str) -> CatalogueManifest:
        """Return the manifest in a payload, loading it if needed. Raises `NotFound` or `Unavailable`."""
        if payload not in self._cache:
            async with self._load_lock:
                if payload not in self._cache:
                    content = await self.read(payload, owner)
                    manifest = await asyncio.to_thread(
                        msgspec.msgpack.decode, content, type=CatalogueManifest
                    )
                    self._evict_for(len(content))
                    self._cache[payload] = manifest, len(content)
        self._cache[payload] = found = self._cache.pop(payload)
        return found[0]

    async def read(self, payload: str, owner: str) -> bytes:
        """Return the content of a payload without caching it. Raises `NotFound` or `Unavailable`."""
        return b"".join([chunk async for chunk in read_stored_file(self._payloads, payload, owner)])

    def _evict_for(self, size: int) -> None:
        while self._cache and size + sum(each for _, each in self._cache.values()) > opened_bytes_max:
            del self._cache[next(iter(self._cache))]


async def store_file(payloads: PayloadService, file: Path, owner: str, keep_s: float | None = None) -> str:
    """Store a file as a payload and return its hash.

    Raises `TooLarge`, `StorageFull`, `Overloaded` or `Unavailable`.
    """
    return (await payloads.keep(_FileAsBytesValue(file), tenant=owner, keep_s=keep_s)).hash.hex()


async def read_stored_file(payloads: PayloadService, payload: str, owner: str) -> AsyncGenerator[bytes]:
    """Yield the content of a payload written by `store_file`. Raises `NotFound` or `Unavailable`."""
    offset = _HEADER_BYTES
    async with aclosing(payloads.read(bytes.fromhex(payload), owner)) as chunks:
        async for chunk in chunks:
            yield chunk[offset:]
            offset = 0


class _FileAsBytesValue:
    """A source for the payload store that presents a file as one msgpack bytes value."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def manifest(self) -> PayloadManifest:
        return manifest_of(map(self.chunk, range(count_chunks(_HEADER_BYTES + self._path.stat().st_size))))

    def chunk(self, number: int) -> bytes:
        with self._path.open("rb") as file:
            if not number:
                return _BYTES + self._path.stat().st_size.to_bytes(4) + file.read(CHUNK_BYTES - _HEADER_BYTES)
            file.seek(number * CHUNK_BYTES - _HEADER_BYTES)
            return file.read(CHUNK_BYTES)


def _load_built_in() -> tuple[CatalogueManifest, list[bytes]]:
    contents, pieces = pack_catalogue(built_in_files())
    return CatalogueManifest(contents, [], []), pieces
