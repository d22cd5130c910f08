"""The process that fetches and checks one catalogue for a node, and ends: a job on stdin, how it has ended on stdout.

All that strangers have written is worked through here, with bounds on memory and time. The index is believed only after
its signature, and a file only after its hash.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import os
import stat
import sys
import zipfile
import zlib
from collections.abc import Callable, Iterable
from contextlib import closing
from pathlib import Path
from typing import Final, Protocol

import msgspec

from node.features.templates.folder import no_link
from node.features.templates.messages import (
    CONTENTS,
    FOLDER,
    Admitted,
    Fetched,
    Job,
    MayConnect,
    Ready,
    Refused,
    Unchanged,
)
from node.features.templates.signature import check_signed
from node.features.templates.state import Kind
from node.framing import read_from_node, write_to_node
from thaiyyal.host.limits import confine
from workflow.templates.editions import SEAL_AGAIN, why_not_after
from workflow.templates.index import (
    INDEX,
    PACKAGES,
    SIGNATURE,
    CatalogueRefused,
    Index,
    Sizes,
    bytes_max_of,
    check_file,
    check_not_expired,
    check_paths,
    edition_of,
    is_of_packages,
    read_index,
    too_large,
)
from workflow.templates.packed import pack

memory_bytes_max: Final = 2 * 1024**3

Ask = Callable[[MayConnect], Admitted]


class Files(Protocol):
    """Where a catalogue lies."""

    def read(self, paths: Iterable[str], take: Callable[[str, bytes | None], None]) -> None:
        """In any order. None: there is no such file. Raises CatalogueRefused."""


class _Sent:
    """A folder that came with the request, as a zip file."""

    def __init__(self, archive: zipfile.ZipFile) -> None:
        self._archive = archive
        self._members = {
            each.filename: each for each in archive.infolist() if not each.filename.endswith("/")
        }

    @property
    def paths(self) -> list[str]:
        return [path for path in self._members if path not in (INDEX, SIGNATURE)]

    def read(self, paths: Iterable[str], take: Callable[[str, bytes | None], None]) -> None:
        for path in paths:
            take(path, self._file(self._members[path]) if path in self._members else None)

    def _file(self, member: zipfile.ZipInfo) -> bytes:
        if stat.S_ISLNK(member.external_attr >> 16):
            raise no_link(member.filename)
        if member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED) or member.flag_bits & 1:
            raise zipfile.BadZipFile("it is encrypted, or compressed by something else than deflate")
        with self._archive.open(member) as file:
            return file.read(bytes_max_of(member.filename) + 1)


def _carry_out(job: Job, ask: Ask) -> Fetched | Unchanged:
    if job.kind == "folder":
        try:
            with zipfile.ZipFile(job.file(FOLDER)) as archive:
                sent = _Sent(archive)
                return _checked(job, sent, "folder", unlisted=sent.paths)
        except (zipfile.BadZipFile, zlib.error, EOFError, NotImplementedError, UnicodeError) as error:
            raise CatalogueRefused(f"the parts of `folder` make no zip file: {error}") from None
    from node.features.templates.over_git import Repository, is_git
    from node.features.templates.over_http import Requests

    with asyncio.Runner() as runner, closing(Requests(job, runner, ask)) as requests:
        if job.kind == "http" or (not job.kind and not is_git(requests)):
            return _checked(job, requests, "http")
        repository = Repository(requests, job.ref, unless=job.known_commit if job.is_brief else "")
    return (
        _checked(job, repository, "git", commit=repository.commit) if repository.is_fetched else Unchanged()
    )


def _checked(
    job: Job, files: Files, kind: Kind, *, commit: str = "", unlisted: Iterable[str] = ()
) -> Fetched | Unchanged:
    """`unlisted`: what counts where there is neither key nor index."""
    index = _index_of(job, files)
    if index is not None and job.known is not None:
        edition = edition_of(index.files, index)
        if why := why_not_after(edition, job.known):
            raise CatalogueRefused(why)
        if job.is_brief and (edition, commit) == (job.known, job.known_commit):
            return Unchanged()
    paths = sorted(index.files if index else unlisted)
    if index is None:
        check_paths(paths)
    taken = _Taken(job, index)
    files.read(paths, taken.take)
    contents, pieces = pack(taken.of_templates)
    if index is None and not contents.entries and not contents.left_out:
        raise CatalogueRefused(
            "it has no template: each is a folder in it, with workflow.json and template.json"
        )
    Path(job.file(CONTENTS)).write_bytes(msgspec.msgpack.encode(contents))
    for number, piece in enumerate(pieces):
        Path(job.file(number)).write_bytes(piece)
    return Fetched(
        *(kind, edition_of(taken.digests, index), commit, len(contents.entries), len(contents.left_out)),
        *(taken.sizes.of_templates + taken.sizes.of_packages, len(pieces), taken.packages),
    )


def _index_of(job: Job, files: Files) -> Index | None:
    found: dict[str, bytes | None] = {}

    def take(path: str, content: bytes | None) -> None:
        if content is not None and len(content) > bytes_max_of(path):
            raise too_large(path)
        found[path] = content

    files.read([INDEX], take)
    content = found[INDEX]
    if content is None:
        if job.key:
            raise CatalogueRefused(
                f"there is no {INDEX} at its top: check where it lies; `thaiyyal-node catalogues seal` writes one"
            )
        return None
    if job.key:
        files.read([SIGNATURE], take)
        check_signed(content, found[SIGNATURE], job.key)
    index = read_index(content)
    check_not_expired(index, job.now)
    return index


class _Taken:
    """The files that have passed. Wheels go to the disk at once."""

    def __init__(self, job: Job, index: Index | None) -> None:
        self._job = job
        self._index = index
        self.sizes = Sizes()
        self.digests: dict[str, str] = {}
        self.of_templates: dict[str, bytes] = {}
        self.packages: list[tuple[str, str, int]] = []

    def take(self, path: str, content: bytes | None) -> None:
        if content is None:
            text = f"{path} is in {INDEX} and not there (does .gitignore name it?). If it was removed, {SEAL_AGAIN}"
            raise CatalogueRefused(text)
        self.sizes.count(path, len(content))
        if self._index is not None:
            check_file(path, content, self._index.files[path])
        self.digests[path] = self._index.files[path] if self._index else hashlib.sha256(content).hexdigest()
        if is_of_packages(path):
            Path(self._job.file(f"package-{len(self.packages)}")).write_bytes(content)
            self.packages.append((path.removeprefix(f"{PACKAGES}/"), self.digests[path], len(content)))
        else:
            self.of_templates[path] = content


def _ask(wish: MayConnect) -> Admitted:
    write_to_node(wish)
    return msgspec.msgpack.decode(read_from_node(), type=Admitted)


def ending_of(job: Job, ask: Ask) -> Fetched | Unchanged | Refused:
    """What has passed is left in its files."""
    try:
        return _carry_out(job, ask)
    except CatalogueRefused as error:
        return Refused(str(error)[:2000].encode(errors="replace").decode())
    except MemoryError:
        return Refused(
            f"reading it takes more than {memory_bytes_max >> 20} MiB (limit: memory_bytes_max): divide it"
        )
    except OSError as error:
        return Refused(f"it cannot be kept in the data directory of the node ({error.strerror})")


def main() -> None:
    """Its argument is the id of the node's process."""
    confine(parent_pid=int(sys.argv[1]), address_space_bytes_max=memory_bytes_max, open_files_max=256)
    os.nice(5)  # steps of executions, and the node itself, go first
    logging.disable()
    write_to_node(Ready())
    write_to_node(ending_of(msgspec.msgpack.decode(read_from_node(), type=Job), _ask))


if __name__ == "__main__":
    main()
