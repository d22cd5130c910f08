"""Fetches one commit of a Git repository into memory, using dulwich over the client in http_source.py.

Nothing is checked out, so the repository's filters, Git hooks and attributes have no effect.
"""

from __future__ import annotations

import io
import re
import stat
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from types import SimpleNamespace
from typing import Any, Final

from dulwich.client import AbstractHttpGitClient
from dulwich.object_format import DEFAULT_OBJECT_FORMAT
from dulwich.object_store import ObjectStoreGraphWalker
from dulwich.objects import S_ISGITLINK, Blob, Commit, ShaFile, Tag, Tree
from dulwich.pack import PackData, PackInflater

from node.features.templates.folder import symlink_error
from node.features.templates.format.index import CatalogueRefused, wheel_bytes_max
from node.features.templates.http_source import HttpCatalogueSource

pack_bytes_max: Final = 384 * 1024 * 1024
"""The size limit of the commit's pack as it is transferred."""
unpacked_bytes_max: Final = 512 * 1024 * 1024
objects_max: Final = 250_000
_REFS_BYTES_MAX: Final = 16 * 1024 * 1024
_DISCOVERY: Final = "info/refs?service=git-upload-pack"
_COMMIT: Final = re.compile(r"[0-9a-f]{40}")
_PIECE_BYTES: Final = 64 * 1024
_OFS_DELTA, _REF_DELTA = 6, 7  # the delta object types (gitformat-pack)
_OWN_REPOSITORY: Final = "move the catalogue to its own repository"


def is_git(requests: HttpCatalogueSource) -> bool:
    """Return whether the catalogue's URL responds like a Git server."""
    response = requests.send(requests.base + _DISCOVERY, {}, None, _REFS_BYTES_MAX)
    return response.status == 200 and response.headers.get("content-type", "").startswith(
        "application/x-git-"
    )


class GitCatalogueSource:
    """The files of one Git commit. Its methods raise `CatalogueRefused` on failure."""

    def __init__(self, requests: HttpCatalogueSource, ref: str, *, unless: str = "") -> None:
        """Fetch `ref`, which is a tag, a branch, a commit, or "" for HEAD.

        Nothing is fetched if it points to the commit `unless`.
        """
        self._objects: dict[bytes, ShaFile] = {}
        self.commit = unless
        try:
            self._fetch(requests, ref, unless.encode())
        except CatalogueRefused, MemoryError:
            raise
        except Exception as error:  # dulwich's errors for bad server data have no common base class
            detail = f"{type(error).__name__}: {str(error)[:300]}"
            raise CatalogueRefused(
                f"{ref or 'HEAD'} cannot be fetched from this repository ({detail})"
            ) from None

    @property
    def is_fetched(self) -> bool:
        """False if the fetch was skipped because the ref points to `unless`."""
        return bool(self._objects)

    def read(self, paths: Iterable[str], take: Callable[[str, bytes | None], None]) -> None:
        """Call `take` for each path, with None for a missing file."""
        for path in paths:
            take(path, self._file(path))

    def _fetch(self, requests: HttpCatalogueSource, ref: str, unless: bytes) -> None:
        pack, wanted = io.BytesIO(), list[Any]()

        def wants(refs: Mapping[Any, Any], depth: int | None = None) -> list[Any]:
            wanted.extend({_resolve_ref(ref, refs)} - {unless})
            return wanted

        walker = ObjectStoreGraphWalker([], lambda _: [], shallow=set())
        prefixes = [each.encode() for each in _ref_names(ref)]
        _Client(requests).fetch_pack("", wants, walker, pack.write, depth=1, ref_prefix=prefixes)
        if not wanted:
            return
        check_pack_sizes(pack.getvalue())
        size = pack.tell()
        pack.seek(0)
        with PackData.from_file(pack, DEFAULT_OBJECT_FORMAT, size) as data:
            self._objects = {each.id: each for each in PackInflater.for_pack_data(data)}
        found = self._objects[wanted[0]]
        while isinstance(found, Tag):
            found = self._objects[found.object[1]]
        if not isinstance(found, Commit):
            raise CatalogueRefused(f"{ref} is not a commit")
        self.commit, self._root = found.id.decode(), found.tree

    def _file(self, path: str) -> bytes | None:
        found, parts = self._objects.get(self._root), path.split("/")
        for depth, part in enumerate(parts, 1):
            if not isinstance(found, Tree) or part.encode() not in found:
                return None
            mode, name = found[part.encode()]
            if stat.S_ISLNK(mode):
                raise symlink_error("/".join(parts[:depth]))
            if S_ISGITLINK(mode):
                text = (
                    "is a submodule, which is not supported: commit its files, or add it as a separate "
                    "catalogue"
                )
                raise CatalogueRefused(f"{'/'.join(parts[:depth])} {text}")
            found = self._objects.get(name)
        return found.data if isinstance(found, Blob) else None


class _Client(AbstractHttpGitClient):
    def __init__(self, requests: HttpCatalogueSource) -> None:
        super().__init__(requests.base, thin_packs=False, quiet=True)
        self._requests = requests

    def _get_url(self, path: str | bytes) -> str:
        return self._requests.base

    def _http_request(
        self,
        url: str,
        headers: dict[str, str] | None = None,
        data: bytes | Iterator[bytes] | None = None,
        raise_for_status: bool = True,
    ) -> tuple[Any, Callable[[int], bytes]]:
        body = data if data is None or isinstance(data, bytes) else b"".join(data)
        sent = {name.lower(): value for name, value in (headers or {}).items()}
        response = self._requests.send(url, sent, body, _REFS_BYTES_MAX if body is None else pack_bytes_max)
        if response.status != 200:
            raise self._requests.status_error("the repository", response.status)
        content_type, content = response.headers.get("content-type", ""), io.BytesIO(response.body)
        if not content_type.startswith("application/x-git-"):
            text = "no Git server responded at this URL; for static files, omit --ref"
            raise CatalogueRefused(text)
        moved = response.url if response.url != url else ""
        return SimpleNamespace(
            content_type=content_type, redirect_location=moved, close=content.close
        ), content.read


def _ref_names(ref: str) -> list[str]:
    return [f"refs/tags/{ref}", f"refs/heads/{ref}"] if ref else ["HEAD"]


def _resolve_ref(ref: str, refs: Mapping[bytes, bytes]) -> bytes:
    if _COMMIT.fullmatch(ref.lower()):
        return ref.lower().encode()
    for name in _ref_names(ref):
        if name.encode() in refs:
            return refs[name.encode()]
    if not ref:
        raise CatalogueRefused(
            "the repository has no commit at HEAD: push one, or specify a branch with --ref"
        )
    raise CatalogueRefused(
        f"the repository has no tag or branch {ref}; to specify a commit, use its full 40-digit hash"
    )


def check_pack_sizes(pack: bytes) -> None:
    """Check the unpacked size of a pack before unpacking it, because a few bytes can expand to gigabytes.

    Raises `CatalogueRefused`, or other exceptions if the pack is corrupt.
    """
    count, at, total = int.from_bytes(pack[8:12]), 12, 0
    if count > objects_max:
        raise CatalogueRefused(f"the commit has {count:,} objects (limit: objects_max): {_OWN_REPOSITORY}")
    for _ in range(count):
        kind, size, is_longer, at = pack[at] >> 4 & 7, pack[at] & 15, pack[at] & 128, at + 1
        if is_longer:
            more, at = _read_varint(pack, at)
            size |= more << 4
        at = _read_varint(pack, at)[1] if kind == _OFS_DELTA else at + 20 * (kind == _REF_DELTA)
        _check_size(size, total)
        prefix, at = _skip_object(pack, at, size)
        if kind in (_OFS_DELTA, _REF_DELTA):  # a delta starts with its source and target sizes
            size = max(size, _read_varint(prefix, _read_varint(prefix, 0)[1])[0])
            _check_size(size, total)
        total += size


def _check_size(size: int, total: int) -> None:
    if size > wheel_bytes_max or total + size > unpacked_bytes_max:
        text = f"more than {wheel_bytes_max >> 20} MiB in one file or {unpacked_bytes_max >> 20} MiB in total"
        raise CatalogueRefused(f"the commit unpacks to {text} (limit: unpacked_bytes_max): {_OWN_REPOSITORY}")


def _read_varint(content: bytes, at: int) -> tuple[int, int]:
    """Read a little-endian base-128 integer, and return it with the offset after it."""
    number = 0
    for count, byte in enumerate(content[at : at + 10]):
        number |= (byte & 127) << 7 * count
        if byte < 128:
            return number, at + count + 1
    raise ValueError("the Git pack has an unterminated size field")


def _skip_object(pack: bytes, at: int, size: int) -> tuple[bytes, int]:
    """Return the first bytes of the compressed object at `at`, and the offset after it."""
    unpacker, prefix, step = zlib.decompressobj(), b"", min(size + 64, _PIECE_BYTES)
    while not unpacker.eof:
        piece = pack[at : at + step]
        unpacked = unpacker.decompress(piece, size + 1)
        at, size, prefix = at + len(piece), size - len(unpacked), (prefix + unpacked[:20])[:20]
        if size < 0 or not piece:
            raise ValueError("an object in the Git pack does not match its declared size")
    return prefix, at - len(unpacker.unused_data)
