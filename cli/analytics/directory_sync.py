"""A copy of the tables in a directory, for other engines.

    TABLE/tenant=TENANT/day=DAY/PART.parquet
    _valid.json       which of them are valid; it is replaced at one moment
    _thaiyyal/        what a run works with: files on their way, the lock, the names that it is about to touch

A file gets its name only when it is whole and has its hash. Nothing is put in place before all have come, so that
readers of the folders see a row twice for a moment at most. Only what one of the two lists names is ever deleted.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Annotated, Final, NamedTuple, TypeVar

import msgspec
from msgspec import Meta, Struct

from cli.common import exits
from thaiyyal.api.analytics.files import AnalyticsFiles, TableFile, TableFiles
from thaiyyal.errors import ApiError, Unreachable

T = TypeVar("T")

MANIFEST_FILE: Final = "_valid.json"
WORK_FOLDER: Final = "_thaiyyal"
rounds_max: Final = 10
"""So often it begins anew with what has come so far, when files are merged meanwhile or a voter leaves."""
_FORMAT: Final = "thaiyyal-analytics-1"
_LOSS_REASONS: Final = ("taking_over", "copying", "damaged", "not_taken", "unreadable")
_PATH: Final = re.compile(
    r"\A[a-z_]{1,40}/tenant=[A-Za-z0-9._-]{1,100}/day=[0-9]{4}-[0-9]{2}-[0-9]{2}/[0-9a-f]{16}\.parquet\Z"
)
_DOWNLOAD_NAME: Final = re.compile(r"[0-9a-f]{16}\.[a-z_]{1,40}\.part")

ManagedPath = Annotated[str, Meta(pattern=_PATH.pattern)]


class SyncManifestEntry(Struct, frozen=True):
    """One valid file; `path` is within the directory."""

    path: ManagedPath
    table: str
    tenant: str
    day: str
    rows: int
    bytes: int
    sha256: str


class SyncManifest(Struct, frozen=True):
    """`_valid.json`. `tenant`: None for all. `node`: the voter whose files these are."""

    format: str
    cluster_id: str
    tenant: str | None
    node: str
    complete_until: str
    gaps: list[dict[str, str]]
    files: list[SyncManifestEntry]


class DirectorySyncOptions(NamedTuple):
    """`voter`: this one or none. `verifies`: files that are there are read again. `accepts_gaps`: see `_check`."""

    all_tenants: bool = False
    voter: str | None = None
    verifies: bool = False
    accepts_gaps: bool = False


class DirectorySyncResult(NamedTuple):
    """What a run has done."""

    manifest: SyncManifest
    fetched: int
    fetched_bytes: int
    removed: int


class _StaleListing(Exception):
    """The list of files is of no use any more."""


async def sync(
    calls: AnalyticsFiles, directory: Path, options: DirectorySyncOptions, report: Callable[[str], None]
) -> DirectorySyncResult:
    """Raises Stop, OSError and what the client does; what was valid before then stays so."""
    with _locked(directory):
        return await _SyncRun(calls, directory, options, report).run()


class _SyncRun:
    """It has the lock. Nothing else is on its loop, so it uses the disk as it is."""

    def __init__(
        self,
        calls: AnalyticsFiles,
        directory: Path,
        options: DirectorySyncOptions,
        report: Callable[[str], None],
    ) -> None:
        self._calls = calls
        self._directory = directory
        self._work_folder = directory / WORK_FOLDER
        self._options = options
        self._report = report
        self._previous = _read(directory / MANIFEST_FILE, SyncManifest)
        if self._previous is not None and self._previous.format != _FORMAT:
            raise exits.Stop(
                f"{directory / MANIFEST_FILE} is of a later version; upgrade this command", exits.NOT_OK
            )
        self._known = {entry.path: entry for entry in self._previous.files} if self._previous else {}
        self._voter = options.voter or (self._previous.node if self._previous else None)
        self._verified: set[Path] = set()
        self._fetched: list[int] = []

    async def run(self) -> DirectorySyncResult:
        reason = ""
        for _ in range(rounds_max):
            listed = await self._list()
            entries = {_entry(file): file for file in listed.files}
            self._check(listed, {entry.path for entry in entries})
            missing = [entry for entry in entries if not self._is_present(entry)]
            try:
                for entry in sorted(missing, key=lambda entry: entry.day, reverse=True):  # merged soonest
                    await self._fetch(listed, entries[entry], entry)
            except _StaleListing as stale:
                reason = str(stale)
                continue
            gaps = [dict(gap) for gap in listed.gaps]
            about = (listed.cluster_id, listed.tenant, listed.node, listed.complete_until, gaps)
            manifest = SyncManifest(_FORMAT, *about, sorted(entries, key=lambda entry: entry.path))
            return DirectorySyncResult(
                manifest, len(self._fetched), sum(self._fetched), self._commit(manifest, missing)
            )
        text = f"after {rounds_max} tries the copy is not whole: {reason}"
        raise exits.Stop(f"{text}. What has come is kept; run it again", exits.NOT_OK)

    async def _list(self) -> TableFiles:
        try:
            listed = await self._calls.files(node=self._voter, all_tenants=self._options.all_tenants)
        except ApiError as error:
            if self._voter is None or self._options.voter or error.status not in (404, 503):
                raise
            listed = await self._calls.files(all_tenants=self._options.all_tenants)
            if listed.node != self._voter:
                self._report(
                    f"voter {self._voter} does not answer; {listed.node} has other files, all are fetched"
                )
        self._voter = listed.node
        return listed

    def _check(self, listed: TableFiles, paths: set[str]) -> None:
        """A good copy is not given up for one of something else, nor for one that lacks rows for a while."""
        before = self._previous
        if before is None:
            return
        if (before.cluster_id, before.tenant) != (listed.cluster_id, listed.tenant):
            has, requested = (
                _describe_source(before.cluster_id, before.tenant),
                _describe_source(listed.cluster_id, listed.tenant),
            )
            text = f"{self._directory} has the tables of {has}, not of {requested}; give another directory"
            raise exits.Stop(text, exits.USAGE)
        had = {(gap["since"], gap["why"]) for gap in before.gaps}
        losses = _LOSS_REASONS if listed.node == before.node else (*_LOSS_REASONS, "disk")
        gaps = [g for g in listed.gaps if g["why"] in losses and (g["since"], g["why"]) not in had]
        if listed.complete_until < before.complete_until:
            gaps += [gap for gap in listed.gaps if gap["why"] == "behind"]
        if gaps and self._known.keys() - paths and not self._options.accepts_gaps:
            text = f"voter {listed.node} lacks executions that the copy may have: {gaps[0]['text']}"
            raise exits.Stop(f"{text}. Run it again later, or with --accept-gaps", exits.NOT_OK)

    def _is_present(self, entry: SyncManifestEntry) -> bool:
        path = self._directory / entry.path
        if self._known.get(entry.path) == entry and not self._options.verifies:
            return path.is_file() and path.stat().st_size == entry.bytes
        return self._is_intact(path, entry)

    def _is_intact(self, path: Path, entry: SyncManifestEntry) -> bool:
        if path not in self._verified and path.is_file() and path.stat().st_size == entry.bytes:
            with path.open("rb") as file:
                if hashlib.file_digest(file, "sha256").hexdigest() == entry.sha256:
                    self._verified.add(path)
        return path in self._verified

    def _download_path(self, entry: SyncManifestEntry) -> Path:
        return self._work_folder / f"{Path(entry.path).stem}.{entry.table}.part"

    async def _fetch(self, listed: TableFiles, file: TableFile, entry: SyncManifestEntry) -> None:
        path = self._download_path(entry)
        if self._is_intact(path, entry):
            return
        try:
            with path.open("wb") as out:

                def write(chunk: bytes) -> None:
                    if out.tell() + len(chunk) > entry.bytes:
                        raise _StaleListing(f"{file.name} has more bytes than its voter says")
                    out.write(chunk)

                await self._calls.read_file(write, listed, file)
                out.flush()
                os.fsync(out.fileno())
        except (ApiError, Unreachable) as error:
            if isinstance(error, ApiError) and error.status not in (404, 503):
                raise
            raise _StaleListing(str(error)) from error
        if not self._is_intact(path, entry):
            raise _StaleListing(f"{file.name} has another hash than its voter says")
        self._fetched.append(entry.bytes)

    def _commit(self, manifest: SyncManifest, missing: list[SyncManifestEntry]) -> int:
        """How many files were removed."""
        touched_at = self._work_folder / "touched.json"
        paths = {entry.path for entry in manifest.files}
        obsolete = {*(_read(touched_at, list[ManagedPath]) or ()), *self._known} - paths
        self._replace(touched_at, sorted(obsolete | {entry.path for entry in missing}))
        for entry in missing:
            (self._directory / entry.path).parent.mkdir(parents=True, exist_ok=True)
            self._download_path(entry).replace(self._directory / entry.path)
        for folder in {folder for entry in missing for folder in Path(entry.path).parents}:
            _sync_folder(self._directory / folder)
        self._replace(self._directory / MANIFEST_FILE, manifest)
        removed = sum(self._remove(path) for path in sorted(obsolete))
        touched_at.unlink()
        for path in self._work_folder.iterdir():
            if _DOWNLOAD_NAME.fullmatch(path.name):
                path.unlink()
        return removed

    def _remove(self, path: str) -> bool:
        file = self._directory / path
        is_there = file.is_file()
        if is_there:
            file.unlink()
        with contextlib.suppress(OSError):  # something else is in them
            file.parent.rmdir()
            file.parent.parent.rmdir()
        return is_there

    def _replace(self, path: Path, content: object) -> None:
        fresh = self._work_folder / "list.part"
        with fresh.open("wb") as out:
            out.write(msgspec.json.format(msgspec.json.encode(content), indent=1) + b"\n")
            out.flush()
            os.fsync(out.fileno())
        fresh.replace(path)
        _sync_folder(path.parent)


def _entry(file: TableFile) -> SyncManifestEntry:
    path = f"{file.table}/tenant={file.tenant}/day={file.day}/{file.name.partition('.')[0]}.parquet"
    if not _PATH.match(path):
        raise exits.Stop(f"the node names a file that has no place in the copy: {path[:200]!r}", exits.NOT_OK)
    return SyncManifestEntry(path, file.table, file.tenant, file.day, file.rows, file.bytes, file.sha256)


def _describe_source(cluster_id: str, tenant: str | None) -> str:
    return f"{'all tenants' if tenant is None else f'tenant {tenant}'} of cluster {cluster_id}"


def _read(path: Path, kind: type[T]) -> T | None:
    """None: there is none."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=kind)
    except FileNotFoundError:
        return None
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        text = f"{path} is not a list that this command has written ({error})"
        raise exits.Stop(f"{text}; give another directory, or empty this one", exits.NOT_OK) from None


@contextlib.contextmanager
def _locked(directory: Path) -> Iterator[None]:
    (directory / WORK_FOLDER).mkdir(parents=True, exist_ok=True)
    with (directory / WORK_FOLDER / "lock").open("wb") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise exits.Stop(
                f"another sync into {directory} is under way; wait for it", exits.NOT_OK
            ) from None
        except OSError:  # mounted buckets have no locks
            pass
        yield


def _sync_folder(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        with contextlib.suppress(OSError):  # shares and buckets refuse it, and have no need of it
            os.fsync(descriptor)
    finally:
        os.close(descriptor)
