"""What the payloads of a catalogue hold, and those that this node has in memory.

Each is a value of bytes. An execution of its tenant may name it, and so must not find a reference or a seal there that
a stranger has made up.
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
"""Of the heads that a node keeps, as they are stored; those that were not asked for longest go, and are read again."""
_BYTES: Final = b"\xc6"  # msgpack's bin 32
_HEADER_BYTES: Final = 5


class PackageFile(Struct, frozen=True):
    """A wheel or a lock under `packages/`. Its `payload` belongs to the catalogue's owner."""

    file: str
    sha256: str
    size: int
    payload: str


class CatalogueManifest(Struct, frozen=True):
    """The first payload of a catalogue. `pieces`: the payloads with the files of its templates."""

    contents: CatalogueContents
    pieces: list[str]
    packages: list[PackageFile]

    def entry(self, name: str) -> CatalogueEntry | None:
        """None: it has no such template."""
        entries = self.contents.entries
        at = bisect_left(entries, name, key=lambda each: each.name)
        return entries[at] if at < len(entries) and entries[at].name == name else None


class CatalogueManifestCache:
    """Of one node. A payload never changes, so nothing here gets stale."""

    def __init__(self, payloads: PayloadService) -> None:
        self._payloads = payloads
        self._cache: dict[
            str, tuple[CatalogueManifest, int]
        ] = {}  # with their sizes; the one that was asked for last is last
        self._load_lock = asyncio.Lock()
        self._built_in_lock = asyncio.Lock()  # it never waits for a payload that is out of reach
        self._built_in: tuple[CatalogueManifest, list[bytes]] | None = None

    async def built_in(self) -> tuple[CatalogueManifest, list[bytes]]:
        """With its pieces."""
        async with self._built_in_lock:
            if self._built_in is None:
                self._built_in = await asyncio.to_thread(_load_built_in)
            return self._built_in

    async def manifest(self, payload: str, owner: str) -> CatalogueManifest:
        """Raises NotFound, Unavailable."""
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
        """Raises NotFound, Unavailable."""
        return b"".join([chunk async for chunk in read_stored_file(self._payloads, payload, owner)])

    def _evict_for(self, size: int) -> None:
        while self._cache and size + sum(each for _, each in self._cache.values()) > opened_bytes_max:
            del self._cache[next(iter(self._cache))]


async def store_file(payloads: PayloadService, file: Path, owner: str, keep_s: float | None = None) -> str:
    """The name of a payload with its bytes. Raises TooLarge, StorageFull, Overloaded, Unavailable."""
    return (await payloads.keep(_FileAsBytesValue(file), tenant=owner, keep_s=keep_s)).hash.hex()


async def read_stored_file(payloads: PayloadService, payload: str, owner: str) -> AsyncGenerator[bytes, None]:
    """Of what was `kept`. Raises NotFound, Unavailable."""
    offset = _HEADER_BYTES
    async with aclosing(payloads.read(bytes.fromhex(payload), owner)) as chunks:
        async for chunk in chunks:
            yield chunk[offset:]
            offset = 0


class _FileAsBytesValue:
    """A `Source` of the payload store."""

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
