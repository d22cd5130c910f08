"""A one-shot subprocess that fetches and verifies a catalogue.

All untrusted content is processed here, under memory and time limits. The index is trusted only after its signature is
verified, and a file only after its hash is.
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

from node.features.templates.folder import symlink_error
from node.features.templates.format.editions import REBUILD_INDEX_HINT, replacement_problem
from node.features.templates.format.index import (
    INDEX,
    PACKAGES,
    SIGNATURE,
    CatalogueIndex,
    CatalogueRefused,
    CatalogueSizeCounter,
    bytes_max_of,
    check_file,
    check_not_expired,
    check_paths,
    edition_of,
    file_too_large_error,
    is_package_file,
    read_index,
)
from node.features.templates.format.packed import pack_catalogue
from node.features.templates.messages import (
    CONTENTS,
    FOLDER,
    CatalogueFetched,
    CatalogueFetchFailed,
    CatalogueFetchJob,
    CatalogueUnchanged,
    FetchConnectDecision,
    FetchConnectRequest,
)
from node.features.templates.signature import verify_index_signature
from node.features.templates.state import Kind
from node.supervision.framing import read_from_node, report_ready, write_to_node
from thaiyyal.host.limits import confine

memory_bytes_max: Final = 2 * 1024**3

ConnectAuthorizer = Callable[[FetchConnectRequest], FetchConnectDecision]


class CatalogueFileSource(Protocol):
    """A source of catalogue files: a zip file, an HTTP server or a Git commit."""

    def read(self, paths: Iterable[str], take: Callable[[str, bytes | None], None]) -> None:
        """Call `take` for each path in any order, with None for a missing file. Raises `CatalogueRefused`."""


class _UploadedZip:
    """A catalogue folder that was uploaded as a zip file."""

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
            raise symlink_error(member.filename)
        if member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED) or member.flag_bits & 1:
            raise zipfile.BadZipFile("it is encrypted, or compressed with a method other than deflate")
        with self._archive.open(member) as file:
            return file.read(bytes_max_of(member.filename) + 1)


def _fetch(job: CatalogueFetchJob, authorize: ConnectAuthorizer) -> CatalogueFetched | CatalogueUnchanged:
    if job.kind == "folder":
        try:
            with zipfile.ZipFile(job.file(FOLDER)) as archive:
                uploaded = _UploadedZip(archive)
                return _verify_and_pack(job, uploaded, "folder", unlisted=uploaded.paths)
        except (zipfile.BadZipFile, zlib.error, EOFError, NotImplementedError, UnicodeError) as error:
            raise CatalogueRefused(f"the parts of `folder` do not form a zip file: {error}") from None
    from node.features.templates.git_source import GitCatalogueSource, is_git
    from node.features.templates.http_source import HttpCatalogueSource

    with asyncio.Runner() as runner, closing(HttpCatalogueSource(job, runner, authorize)) as requests:
        if job.kind == "http" or (not job.kind and not is_git(requests)):
            return _verify_and_pack(job, requests, "http")
        repository = GitCatalogueSource(requests, job.ref, unless=job.known_commit if job.is_brief else "")
    return (
        _verify_and_pack(job, repository, "git", commit=repository.commit)
        if repository.is_fetched
        else CatalogueUnchanged()
    )


def _verify_and_pack(
    job: CatalogueFetchJob,
    files: CatalogueFileSource,
    kind: Kind,
    *,
    commit: str = "",
    unlisted: Iterable[str] = (),
) -> CatalogueFetched | CatalogueUnchanged:
    """Verify the catalogue and write its packed form to the job's files.

    `unlisted` gives the paths to read if there is neither a key nor an index.
    """
    index = _read_verified_index(job, files)
    if index is not None and job.known is not None:
        edition = edition_of(index.files, index)
        if why := replacement_problem(edition, job.known):
            raise CatalogueRefused(why)
        if job.is_brief and (edition, commit) == (job.known, job.known_commit):
            return CatalogueUnchanged()
    paths = sorted(index.files if index else unlisted)
    if index is None:
        check_paths(paths)
    verified = _VerifiedFiles(job, index)
    files.read(paths, verified.take)
    contents, chunks = pack_catalogue(verified.template_files)
    if index is None and not contents.entries and not contents.left_out:
        raise CatalogueRefused(
            "it contains no templates: each template is a folder with workflow.json and template.json"
        )
    Path(job.file(CONTENTS)).write_bytes(msgspec.msgpack.encode(contents))
    for number, chunk in enumerate(chunks):
        Path(job.file(number)).write_bytes(chunk)
    return CatalogueFetched(
        *(kind, edition_of(verified.digests, index), commit, len(contents.entries), len(contents.left_out)),
        *(verified.sizes.template_bytes + verified.sizes.package_bytes, len(chunks), verified.packages),
    )


def _read_verified_index(job: CatalogueFetchJob, files: CatalogueFileSource) -> CatalogueIndex | None:
    found: dict[str, bytes | None] = {}

    def take(path: str, content: bytes | None) -> None:
        if content is not None and len(content) > bytes_max_of(path):
            raise file_too_large_error(path)
        found[path] = content

    files.read([INDEX], take)
    content = found[INDEX]
    if content is None:
        if job.key:
            raise CatalogueRefused(
                f"there is no {INDEX} at its root: check the location; `thaiyyal-node templates catalogues "
                "index` creates one"
            )
        return None
    if job.key:
        files.read([SIGNATURE], take)
        verify_index_signature(content, found[SIGNATURE], job.key)
    index = read_index(content)
    check_not_expired(index, job.now)
    return index


class _VerifiedFiles:
    """Verifies and collects catalogue files. Wheels are written to disk immediately."""

    def __init__(self, job: CatalogueFetchJob, index: CatalogueIndex | None) -> None:
        self._job = job
        self._index = index
        self.sizes = CatalogueSizeCounter()
        self.digests: dict[str, str] = {}
        self.template_files: dict[str, bytes] = {}
        self.packages: list[tuple[str, str, int]] = []

    def take(self, path: str, content: bytes | None) -> None:
        if content is None:
            text = (
                f"{path} is listed in {INDEX} but is missing (is it in .gitignore?). If it was removed, "
                f"{REBUILD_INDEX_HINT}"
            )
            raise CatalogueRefused(text)
        self.sizes.count(path, len(content))
        if self._index is not None:
            check_file(path, content, self._index.files[path])
        self.digests[path] = self._index.files[path] if self._index else hashlib.sha256(content).hexdigest()
        if is_package_file(path):
            Path(self._job.file(f"package-{len(self.packages)}")).write_bytes(content)
            self.packages.append((path.removeprefix(f"{PACKAGES}/"), self.digests[path], len(content)))
        else:
            self.template_files[path] = content


def _authorize_connect(request: FetchConnectRequest) -> FetchConnectDecision:
    write_to_node(request)
    return msgspec.msgpack.decode(read_from_node(), type=FetchConnectDecision)


def run_fetch_job(
    job: CatalogueFetchJob, authorize: ConnectAuthorizer
) -> CatalogueFetched | CatalogueUnchanged | CatalogueFetchFailed:
    """Run the job and return its result. The verified content is left in the job's files."""
    try:
        return _fetch(job, authorize)
    except CatalogueRefused as error:
        return CatalogueFetchFailed(str(error)[:2000].encode(errors="replace").decode())
    except MemoryError:
        return CatalogueFetchFailed(
            f"reading it takes more than {memory_bytes_max >> 20} MiB (limit: memory_bytes_max): split the "
            "catalogue"
        )
    except OSError as error:
        return CatalogueFetchFailed(f"it cannot be stored in the node's data directory ({error.strerror})")


def main() -> None:
    """Run one job. The first argument is the PID of the node."""
    confine(parent_pid=int(sys.argv[1]), address_space_bytes_max=memory_bytes_max, open_files_max=256)
    os.nice(5)  # workflow steps and the node itself have priority
    logging.disable()
    report_ready()
    write_to_node(
        run_fetch_job(msgspec.msgpack.decode(read_from_node(), type=CatalogueFetchJob), _authorize_connect)
    )


if __name__ == "__main__":
    main()
