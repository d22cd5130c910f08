"""One commit of a Git repository, in memory. dulwich speaks the protocol; its requests are those of over_http.py.

Nothing is checked out: no filter, hook or attribute of the repository takes effect.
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

from node.features.templates.folder import no_link
from node.features.templates.over_http import Requests
from workflow.templates.index import CatalogueRefused, wheel_bytes_max

pack_bytes_max: Final = 384 * 1024 * 1024
"""Of the one commit, as it is sent."""
unpacked_bytes_max: Final = 512 * 1024 * 1024
objects_max: Final = 250_000
_REFS_BYTES_MAX: Final = 16 * 1024 * 1024
_DISCOVERY: Final = "info/refs?service=git-upload-pack"
_COMMIT: Final = re.compile(r"[0-9a-f]{40}")
_PIECE_BYTES: Final = 64 * 1024
_BY_OFFSET, _BY_NAME = 6, 7  # the kinds of objects that are changes to another (gitformat-pack)
_OWN_REPOSITORY: Final = "give the catalogue a repository of its own"


def is_git(requests: Requests) -> bool:
    """Does its address answer as a server of Git does?"""
    answer = requests.send(requests.base + _DISCOVERY, {}, None, _REFS_BYTES_MAX)
    return answer.status == 200 and answer.headers.get("content-type", "").startswith("application/x-git-")


class Repository:
    """Every method raises CatalogueRefused."""

    def __init__(self, requests: Requests, ref: str, *, unless: str = "") -> None:
        """`ref`: a tag, a branch or a commit; "": HEAD. `unless`: if it names this commit, nothing is fetched."""
        self._objects: dict[bytes, ShaFile] = {}
        self.commit = unless
        try:
            self._fetch(requests, ref, unless.encode())
        except (CatalogueRefused, MemoryError):
            raise
        except Exception as error:  # what dulwich raises for what a server sends has no common base
            said = f"{type(error).__name__}: {str(error)[:300]}"
            raise CatalogueRefused(
                f"{ref or 'HEAD'} cannot be fetched from this repository ({said})"
            ) from None

    @property
    def is_fetched(self) -> bool:
        """See `unless`."""
        return bool(self._objects)

    def read(self, paths: Iterable[str], take: Callable[[str, bytes | None], None]) -> None:
        """None: there is no such file."""
        for path in paths:
            take(path, self._file(path))

    def _fetch(self, requests: Requests, ref: str, unless: bytes) -> None:
        pack, wanted = io.BytesIO(), list[Any]()

        def wants(refs: Mapping[Any, Any], depth: int | None = None) -> list[Any]:
            wanted.extend({_named_by(ref, refs)} - {unless})
            return wanted

        walker = ObjectStoreGraphWalker([], lambda _: [], shallow=set())
        prefixes = [each.encode() for each in _names_of(ref)]
        _Client(requests).fetch_pack("", wants, walker, pack.write, depth=1, ref_prefix=prefixes)
        if not wanted:
            return
        check_sizes(pack.getvalue())
        size = pack.tell()
        pack.seek(0)
        with PackData.from_file(pack, DEFAULT_OBJECT_FORMAT, size) as data:
            self._objects = {each.id: each for each in PackInflater.for_pack_data(data)}
        found = self._objects[wanted[0]]
        while isinstance(found, Tag):
            found = self._objects[found.object[1]]
        if not isinstance(found, Commit):
            raise CatalogueRefused(f"{ref} is no commit")
        self.commit, self._root = found.id.decode(), found.tree

    def _file(self, path: str) -> bytes | None:
        found, parts = self._objects.get(self._root), path.split("/")
        for depth, part in enumerate(parts, 1):
            if not isinstance(found, Tree) or part.encode() not in found:
                return None
            mode, name = found[part.encode()]
            if stat.S_ISLNK(mode):
                raise no_link("/".join(parts[:depth]))
            if S_ISGITLINK(mode):
                text = (
                    "is a submodule, and these are not followed: commit its files, or add it as a catalogue"
                )
                raise CatalogueRefused(f"{'/'.join(parts[:depth])} {text}")
            found = self._objects.get(name)
        return found.data if isinstance(found, Blob) else None


class _Client(AbstractHttpGitClient):
    def __init__(self, requests: Requests) -> None:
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
        answer = self._requests.send(url, sent, body, _REFS_BYTES_MAX if body is None else pack_bytes_max)
        if answer.status != 200:
            raise self._requests.refusal_for("the repository", answer.status)
        content_type, content = answer.headers.get("content-type", ""), io.BytesIO(answer.body)
        if not content_type.startswith("application/x-git-"):
            text = "no server of Git answers at this address; for files that are only served, leave out --ref"
            raise CatalogueRefused(text)
        moved = answer.url if answer.url != url else ""
        return SimpleNamespace(
            content_type=content_type, redirect_location=moved, close=content.close
        ), content.read


def _names_of(ref: str) -> list[str]:
    return [f"refs/tags/{ref}", f"refs/heads/{ref}"] if ref else ["HEAD"]


def _named_by(ref: str, refs: Mapping[bytes, bytes]) -> bytes:
    if _COMMIT.fullmatch(ref.lower()):
        return ref.lower().encode()
    for name in _names_of(ref):
        if name.encode() in refs:
            return refs[name.encode()]
    if not ref:
        raise CatalogueRefused("the repository has no commit at HEAD: push one, or name a branch with --ref")
    raise CatalogueRefused(
        f"the repository has no tag or branch {ref}; a commit is named by all its 40 digits"
    )


def check_sizes(pack: bytes) -> None:
    """Before anything is unpacked: a few bytes may stand for gigabytes. Raises CatalogueRefused, and others for a pack
    that is damaged."""
    count, at, total = int.from_bytes(pack[8:12]), 12, 0
    if count > objects_max:
        raise CatalogueRefused(f"the commit has {count:,} objects (limit: objects_max): {_OWN_REPOSITORY}")
    for _ in range(count):
        kind, size, is_longer, at = pack[at] >> 4 & 7, pack[at] & 15, pack[at] & 128, at + 1
        if is_longer:
            more, at = _number(pack, at)
            size |= more << 4
        at = _number(pack, at)[1] if kind == _BY_OFFSET else at + 20 * (kind == _BY_NAME)
        _check_size(size, total)
        begin, at = _passed(pack, at, size)
        if kind in (_BY_OFFSET, _BY_NAME):  # these begin with the sizes before and after
            size = max(size, _number(begin, _number(begin, 0)[1])[0])
            _check_size(size, total)
        total += size


def _check_size(size: int, total: int) -> None:
    if size > wheel_bytes_max or total + size > unpacked_bytes_max:
        text = f"more than {wheel_bytes_max >> 20} MiB in one file or {unpacked_bytes_max >> 20} MiB in all"
        raise CatalogueRefused(f"the commit unpacks to {text} (limit: unpacked_bytes_max): {_OWN_REPOSITORY}")


def _number(content: bytes, at: int) -> tuple[int, int]:
    """Seven bits in each byte, the lowest first; and where it ends."""
    number = 0
    for count, byte in enumerate(content[at : at + 10]):
        number |= (byte & 127) << 7 * count
        if byte < 128:
            return number, at + count + 1
    raise ValueError("a size in the pack has no end")


def _passed(pack: bytes, at: int, size: int) -> tuple[bytes, int]:
    """How the object that is compressed there begins, and where it ends."""
    unpacker, begin, step = zlib.decompressobj(), b"", min(size + 64, _PIECE_BYTES)
    while not unpacker.eof:
        piece = pack[at : at + step]
        unpacked = unpacker.decompress(piece, size + 1)
        at, size, begin = at + len(piece), size - len(unpacked), (begin + unpacked[:20])[:20]
        if size < 0 or not piece:
            raise ValueError("an object of the pack has another size than it says")
    return begin, at - len(unpacker.unused_data)
