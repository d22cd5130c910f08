"""Creates the data directory of a new single-node cluster from a backup.

The whole file is verified first. The directory is then flagged as incomplete, so that no node starts on an interrupted
restore. Next the stores and the log are written, everything is synced, and the flag is removed.

The node gets a new id. Its log starts with a snapshot of the restored state, so nodes that join later receive
everything.
"""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import groupby
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import asdict

from node.cluster.background import StepLogArchive
from node.coordinator.interface.sqlite import StoreDamaged
from node.coordinator.interface.state import State
from node.coordinator.interface.stores import (
    HISTORY_FORMATS_READ,
    LIVE_FORMATS_READ,
    check_invariants,
    install_history,
    install_live,
    live_chunks,
)
from node.disk import sync_path
from node.errors import ThaiyyalError
from node.features import background_services, schema
from node.features.backup.audit_origin import origin_audit_command
from node.features.backup.audit_segments import install_segments
from node.features.backup.format import (
    KEY_FILE_MAGIC,
    BackupDecoder,
    BackupInvalid,
    BackupSection,
    BackupSummary,
    verify_backup,
)
from node.features.backup.in_doubt import encode_batches, lost_write_commands, restart_commands
from node.features.backup.keys import KeyCoverage, KeyRowMerger
from node.features.backup.payloads import install_objects
from node.features.backup.suspension import CredentialCounts, suspension_commands
from raft.files import DirectoryLock
from raft.offline import bootstrap_from_snapshot, mark_complete, mark_incomplete

# allowed in an empty directory: our lock file, and a new file system's folder
_IGNORED: Final = frozenset({"lock", "lost+found"})
_REASON: Final = "the cluster was restored from a backup while the step may have been running"


class RestoreRefused(ThaiyyalError):
    """The directory cannot be used; nothing in it was changed."""

    code = "restore_refused"
    definite = True


class CheckedBackup(BackupSummary, frozen=True, kw_only=True):
    """A verified backup, and how much of it the key file decrypts.

    `keys` is None if no key file was given, or if the backup needs none.
    """

    keys: BackupSummary | None
    opened: KeyCoverage
    credentials: CredentialCounts


def check_backup(file: Path, keys: Path | None = None) -> CheckedBackup:
    """Read both files as a restore would, and write nothing. Blocks. Raises BackupInvalid, OSError."""
    with _decoders(file, keys) as (decoder, key_decoder):
        merger, credentials = KeyRowMerger(key_decoder), CredentialCounts()
        frames = merger.frames((table, rows) for _, table, rows in decoder.frames())
        try:
            for _ in credentials.count_frames(frames, decoder.header.cluster_time):
                pass
        except (msgspec.DecodeError, ValueError, TypeError, IndexError) as error:
            raise BackupInvalid(f"the keys or tokens in {file} cannot be read: {error}") from error
        return _checked(decoder, key_decoder, merger, credentials)


def restore_backup(
    file: Path, data_dir: Path, keys: Path | None = None, *, keep_tokens: bool = False
) -> CheckedBackup:
    """Make `data_dir`, which must be empty or missing, the data directory of a new cluster of one. Blocks.

    inventory.py lists what is restored. Timers continue in the backup's cluster time. API tokens and temporary grants
    are suspended, unless `keep_tokens` is set. Personal data is readable if the key file `keys` has its keys.

    Raises BackupInvalid (before anything is written), RestoreRefused, DataDirectoryLocked, OSError, StorageFull,
    StorageFailed. After an error or a kill once writing has begun, a node refuses to start on the directory: remove
    it, and restore again.
    """
    summary = check_backup(file, keys)
    _check_formats(summary, file)
    _check_empty(data_dir)
    lock = DirectoryLock(data_dir)
    try:
        _check_empty(data_dir)
        mark_incomplete(
            data_dir, f"a restore from {file} was not finished; remove the directory and restore again"
        )
        with _decoders(file, keys) as (decoder, key_decoder):
            merger = KeyRowMerger(key_decoder)
            _install(decoder, merger, data_dir, keep_tokens=keep_tokens)
            if _checked(decoder, key_decoder, merger, summary.credentials) != summary:
                raise BackupInvalid(f"{file} changed while it was being read; restore again")
        _sync_all(data_dir)
        mark_complete(data_dir)
    except sqlite3.OperationalError as error:
        raise RestoreRefused(
            f"the backup could not be written to {data_dir}: {error}. "
            "Check the free disk space, remove that directory, and restore again"
        ) from error
    finally:
        lock.release()
    return summary


@contextmanager
def _decoders(file: Path, keys: Path | None) -> Iterator[tuple[BackupDecoder, BackupDecoder | None]]:
    with file.open("rb") as source:
        decoder = BackupDecoder(source, str(file))
        if keys is None or not decoder.header.lineage:
            yield decoder, None
            return
        with keys.open("rb") as key_source:
            key_decoder = BackupDecoder(key_source, str(keys), KEY_FILE_MAGIC)
            if key_decoder.header.lineage != decoder.header.lineage:
                raise BackupInvalid(
                    f"the key file {keys} belongs to a different cluster than {file}, and cannot decrypt "
                    "it; use a key file from the backup's cluster, or from a cluster that was restored from "
                    "it"
                )
            yield decoder, key_decoder


def _checked(
    decoder: BackupDecoder,
    key_decoder: BackupDecoder | None,
    merger: KeyRowMerger,
    credentials: CredentialCounts,
) -> CheckedBackup:
    keys = key_decoder.summary if key_decoder is not None else None
    return CheckedBackup(
        **asdict(decoder.summary), keys=keys, opened=merger.coverage, credentials=credentials
    )


def _install(decoder: BackupDecoder, merger: KeyRowMerger, data_dir: Path, *, keep_tokens: bool) -> None:
    state: State | None = None
    index = -1
    has_history = False
    [step_logs] = [kind for _, kind in background_services() if issubclass(kind, StepLogArchive)]
    for section, found in groupby(decoder.frames(), key=lambda frame: frame[0]):
        frames = ((table, rows) for _, table, rows in found)
        try:
            if section is BackupSection.LIVE:
                state, index = install_live(data_dir, merger.frames(frames), schema())
            elif section is BackupSection.PAYLOADS:
                install_objects(data_dir, frames)
            elif section is BackupSection.AUDIT:
                install_segments(data_dir, frames)
            elif section is BackupSection.LOGS:
                step_logs.install_logs(data_dir, frames)
            else:
                has_history = True
                install_history(data_dir, frames, index)
        except (
            StoreDamaged,
            sqlite3.IntegrityError,
            sqlite3.ProgrammingError,
            KeyError,
            msgspec.DecodeError,
        ) as error:
            raise BackupInvalid(
                f"the backup's {section.name.lower()} section is inconsistent: {error}"
            ) from error
    header = decoder.header
    if state is None or index != header.applied_index:
        raise BackupInvalid(
            f"the backup should contain the state at entry {header.applied_index}, but contains entry {index}"
        )
    try:
        check_invariants(state)
    except AssertionError as error:
        raise BackupInvalid(f"the backup's state is inconsistent: {error}") from error
    if not has_history:
        install_history(data_dir, (), index)
    if not header.has_step_logs:
        step_logs.record_missing_logs(data_dir, max(header.created_at, header.cluster_time))
    bootstrap_from_snapshot(
        data_dir,
        index=index,
        term=header.applied_term,
        chunks=live_chunks(data_dir, schema()),
        commands=[
            *encode_batches(state.now, [*lost_write_commands(state, _REASON), *restart_commands(state)]),
            *encode_batches(state.now, [] if keep_tokens else suspension_commands(state)),
            origin_audit_command(state, "restoreCluster", header.cluster_id),
        ],
    )


def _check_formats(summary: BackupSummary, file: Path) -> None:
    header = summary.header
    if header.live_format in LIVE_FORMATS_READ and header.history_format in HISTORY_FORMATS_READ:
        return
    raise BackupInvalid(
        f"{file} was created by version {header.software} with the storage formats {header.live_format} and "
        f"{header.history_format}, which this version cannot read; restore it with that version, then "
        "upgrade"
    )


def _check_empty(data_dir: Path) -> None:
    if data_dir.exists() and not data_dir.is_dir():
        raise RestoreRefused(f"{data_dir} is not a directory")
    found = sorted(set(os.listdir(data_dir)) - _IGNORED) if data_dir.exists() else []
    if found:
        raise RestoreRefused(
            f"{data_dir} is not empty ({', '.join(found[:3])}{', …' if len(found) > 3 else ''}); restore "
            "the backup into an empty directory"
        )


def _sync_all(data_dir: Path) -> None:
    for folder, _, names in os.walk(data_dir):
        for name in names:
            sync_path(Path(folder) / name)
        sync_path(Path(folder))
    sync_path(data_dir.resolve().parent)


__all__ = ["CheckedBackup", "RestoreRefused", "check_backup", "restore_backup", "verify_backup"]
