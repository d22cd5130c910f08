"""Creates the data directory of a new single-node cluster from a backup.

The whole file is verified first. The directory is then flagged as incomplete, so that no node starts on an interrupted
restore. Next the stores and the log are written, everything is synced, and the flag is removed.

The node gets a new id. Its log starts with a snapshot of the restored state, so nodes that join later receive
everything. Further partitions are written to staged folders (node/features/partitions/recovery/).
"""

from __future__ import annotations

import os
import shutil
import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import astuple, replace
from functools import cache
from itertools import groupby
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import asdict

from node.cluster.background import StepLogArchive
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.cluster.partitions.local import read_directory
from node.coordinator.run import commands as c
from node.coordinator.state.invariants import check_invariants
from node.coordinator.state.state import State
from node.coordinator.state.store.copies import (
    HISTORY_FORMATS_READ,
    LIVE_FORMATS_READ,
    install_history,
    install_live,
    live_chunks,
)
from node.coordinator.state.store.sqlite import StoreDamaged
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
    combine,
    part_decoders,
    verify_backup,
    verify_keys,
)
from node.features.backup.in_doubt import encode_batches, lost_write_commands
from node.features.backup.keys import KeyCoverage, KeyRowMerger, is_same_partition
from node.features.backup.partition_recovery import data_loss_lines, host_problem, restart_directory
from node.features.backup.payloads import install_objects
from node.features.backup.suspension import CredentialCounts, suspension_commands
from node.features.partitions.directory.state import directory_of
from node.features.partitions.recovery.settlement import TenantCopies, copies_in, settle
from node.features.partitions.recovery.staging import mark_staged, staged_dir
from node.features.partitions.recovery.state import settle_commands
from node.identity.chain_signatures import audit_id_of
from node.system.disk import sync_path
from raft.files import DirectoryLock
from raft.offline import bootstrap_from_snapshot, mark_complete, mark_incomplete
from raft.recovery import load_or_create_node_id

# allowed in an empty directory: our lock file, and a new file system's folder
_IGNORED: Final = frozenset({"lock", "lost+found"})
_REASON: Final = "the cluster was restored from a backup while the step may have been running"
_Settler = Callable[[State], list[c.Command]]
"""Returns the commands that make the restored state agree with the partition directory."""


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


def check_backup(file: Path, keys: Path | None = None, *, partition: str = "") -> CheckedBackup:
    """Read both files as a restore would, and write nothing. Blocks. Raises BackupInvalid, OSError."""
    return _total(_check_parts(file, keys, partition).values())


def restore_backup(
    file: Path,
    data_dir: Path,
    keys: Path | None = None,
    *,
    keep_tokens: bool = False,
    partition: str = "",
    force: bool = False,
) -> CheckedBackup:
    """Make `data_dir`, which must be empty or missing, the data directory of a new cluster of one. Blocks.

    inventory.py lists what is restored. The cluster is paused until it is resumed. API tokens and temporary grants
    are suspended, unless `keep_tokens` is set. Personal data is readable if the key file `keys` has its keys.

    `partition` selects one part of the file. A single partition becomes the `default` of the new cluster. But if
    `data_dir` belongs to a stopped member, the partition joins that cluster, and `force` lets it replace newer data.

    Raises BackupInvalid (before anything is written), RestoreRefused, DataDirectoryLocked, OSError, StorageFull,
    StorageFailed. After an error or a kill once writing has begun, a node refuses to start on the directory: remove
    it, and restore again.
    """
    parts = _check_parts(file, keys, partition)
    summary = _total(parts.values())
    _check_formats(summary, file)
    is_addition = bool(summary.header.partition.number) and (data_dir / "raft" / "node_id").exists()
    if not is_addition:
        _check_empty(data_dir)
    lock = DirectoryLock(data_dir)
    try:
        writer = _PartWriter(file, keys, data_dir, parts, keep_tokens=keep_tokens)
        if is_addition:
            writer.add_to_member(force=force)
        else:
            _check_empty(data_dir)
            writer.create_cluster()
    except sqlite3.OperationalError as error:
        what = "" if is_addition else "remove that directory, "
        raise RestoreRefused(
            f"the backup could not be written to {data_dir}: {error}. "
            f"Check the free disk space, {what}and restore again"
        ) from error
    finally:
        lock.release()
    return summary


class _PartWriter:
    """Writes the verified parts of a file, which are given by their offsets."""

    def __init__(
        self,
        file: Path,
        keys: Path | None,
        data_dir: Path,
        parts: dict[int, CheckedBackup],
        *,
        keep_tokens: bool,
    ) -> None:
        self._file, self._keys, self._data_dir = file, keys, data_dir
        self._parts = parts
        self._keep_tokens = keep_tokens

    def create_cluster(self) -> None:
        data_dir, (first, *others) = self._data_dir, self._parts

        def settle_default(state: State) -> list[c.Command]:
            settlement = settle(directory_of(state), {DEFAULT_PARTITION: copies_in(state)})
            return restart_directory(data_dir, state, settlement)

        self._write(first, data_dir, None, settle_default)
        node_id = load_or_create_node_id(data_dir / "raft", None, may_be_incomplete=True)
        for offset in others:
            self._stage(offset, node_id, force=False)
        _sync_all(data_dir)
        mark_complete(data_dir)

    def add_to_member(self, *, force: bool) -> None:
        data_dir, (offset, *_) = self._data_dir, self._parts
        partition = self._parts[offset].header.partition
        listed = read_directory(data_dir).partitions.get(partition.name)
        if problem := host_problem(data_dir, partition) or host_problem(data_dir, listed or partition):
            raise RestoreRefused(problem)
        if listed is not None and listed.within != partition.within:
            raise RestoreRefused(
                f"the cluster has another partition {listed.name}, with other regions; delete it first"
            )
        if listed is not None and not listed.is_missing and not force:
            raise RestoreRefused(
                f"the cluster of this node has partition {listed.name}; add --force to replace its data"
            )
        if (folder := staged_dir(data_dir, partition.name)).exists():
            raise RestoreRefused(
                f"{folder} is from an earlier restore or recovery; remove it, and restore again"
            )
        self._stage(offset, load_or_create_node_id(data_dir / "raft", None), force=force)

    def _stage(self, offset: int, node_id: str, *, force: bool) -> None:
        """Write a partition to its staged folder, which the cluster adopts when the node starts."""
        partition, directory = self._parts[offset].header.partition, read_directory(self._data_dir)
        folder, tenants = staged_dir(self._data_dir, partition.name), TenantCopies()

        def settle_partition(state: State) -> list[c.Command]:
            tenants.update(copies_in(state))
            settlement = settle(directory, {partition.name: tenants})
            if not force and (losses := "; ".join(data_loss_lines(settlement))):
                raise RestoreRefused(
                    f"tenants have moved between the backup of partition {partition.name} and the state of this "
                    f"cluster ({losses}). Use backups from the same side of these moves, or accept this with --force"
                )
            return [*settle_commands(state, partition.name, settlement.applied_to(directory))]

        try:
            folder.mkdir(mode=0o700, parents=True)
            self._write(offset, folder, node_id, settle_partition)
            _sync_all(folder)
            mark_complete(folder)
            mark_staged(self._data_dir, partition, tenants, directory)
        except BaseException:
            shutil.rmtree(folder, ignore_errors=True)
            raise

    def _write(self, offset: int, folder: Path, node_id: str | None, settle_tenants: _Settler) -> None:
        file, part = self._file, self._parts[offset]
        mark_incomplete(
            folder, f"a restore from {file} was not finished; remove the directory and restore again"
        )
        with file.open("rb") as source, _key_decoders(self._keys, part.keys) as key_decoders:
            source.seek(offset)
            decoder, merger = BackupDecoder(source, str(file)), KeyRowMerger(*key_decoders)
            _install(decoder, merger, folder, node_id, settle_tenants, keep_tokens=self._keep_tokens)
            keys = combine([each.summary for each in key_decoders]) if key_decoders else None
            if (decoder.summary.digest, keys) != (part.digest, part.keys):
                raise BackupInvalid(f"{file} changed while it was being read; restore again")


def _check_parts(file: Path, keys: Path | None, partition: str) -> dict[int, CheckedBackup]:
    """Verify all parts of a file. Return them by offset, or only that of `partition`."""
    parts, offset, verify_keys_once = {}, 0, cache(verify_keys)
    with file.open("rb") as source:
        for decoder in part_decoders(source, str(file)):
            header, credentials = decoder.header, CredentialCounts()
            key_file = verify_keys_once(keys) if keys is not None and header.lineage else None
            if key_file is not None and not any(
                each.header.lineage == header.lineage or is_same_partition(each.header, header)
                for each in key_file.parts or (key_file,)
            ):
                raise BackupInvalid(
                    f"the key file {keys} belongs to a different cluster than {file}, and cannot decrypt "
                    "it; use a key file from the backup's cluster, or from a cluster that was restored from "
                    "it"
                )
            with _key_decoders(keys, key_file) as key_decoders:
                merger = KeyRowMerger(*key_decoders)
                frames = merger.frames((table, rows) for _, table, rows in decoder.frames())
                try:
                    for _ in credentials.count_frames(frames, header.cluster_time):
                        pass
                except (msgspec.DecodeError, ValueError, TypeError, IndexError) as error:
                    raise BackupInvalid(f"the keys or tokens in {file} cannot be read: {error}") from error
            if partition in ("", header.partition.name):
                parts[offset] = CheckedBackup(
                    **asdict(decoder.summary), keys=key_file, opened=merger.coverage, credentials=credentials
                )
            offset += decoder.summary.size
    if not parts:
        raise BackupInvalid(f"{file} does not contain partition {partition!r}")
    return parts


def _total(checked: Iterable[CheckedBackup]) -> CheckedBackup:
    """Add up the parts. The other partitions only have copies of the tokens of the first one."""
    parts = list(checked)
    if len(parts) == 1:
        return parts[0]
    return CheckedBackup(
        **asdict(combine(parts)),
        keys=next((each.keys for each in parts if each.keys is not None), None),
        opened=KeyCoverage(*map(sum, zip(*(astuple(each.opened) for each in parts), strict=True))),
        credentials=replace(parts[0].credentials, grants=sum(each.credentials.grants for each in parts)),
    )


@contextmanager
def _key_decoders(keys: Path | None, summary: BackupSummary | None) -> Iterator[list[BackupDecoder]]:
    """Open each part of a verified key file."""
    with ExitStack() as stack:
        decoders, offset = [], 0
        if keys is not None and summary is not None:
            for part in summary.parts or (summary,):
                source = stack.enter_context(keys.open("rb"))
                source.seek(offset)
                decoders.append(BackupDecoder(source, str(keys), KEY_FILE_MAGIC))
                offset += part.size
        yield decoders


def _install(
    decoder: BackupDecoder,
    merger: KeyRowMerger,
    data_dir: Path,
    node_id: str | None,
    settle_tenants: _Settler,
    *,
    keep_tokens: bool,
) -> None:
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
        node_id=node_id,
        commands=[
            *encode_batches(state.now, settle_tenants(state)),
            *encode_batches(state.now, lost_write_commands(state, _REASON)),
            *encode_batches(state.now, suspension_commands(state, keep_tokens=keep_tokens)),
            origin_audit_command(
                state, "restoreCluster", audit_id_of(header.cluster_id, header.partition.number)
            ),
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
