"""Splits key rows between a backup and its key file, and merges them again in a restore.

FILE has the metadata of each row, and FILE.keys has its keys and data subjects. A restore joins them by id, so the key
file may be from any time. It provides the keys that were not erased by then, and adds nothing about executions that the
backup lacks. The index by subject is in neither file, and is rebuilt from the rows.
"""

from __future__ import annotations

import hashlib
import heapq
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from operator import itemgetter
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from node.coordinator.state.state import State
from node.coordinator.state.store.copies import Frame
from node.coordinator.state.tables import encode
from node.features.backup.format import KEY_FILE_MAGIC, BackupDecoder, BackupHeader, BackupInvalid
from node.values.class_keys import derive_key_part
from node.values.classified_format import ROW_BYTES, encode_classes, merge_classes
from node.values.data_subjects import DIGEST_BYTES, split_digests
from node.values.key_row_format import KEY_ROWS_TABLE, SUBJECTS_TABLE, KeyRow, decode_row, encode_row

BARE_ROWS: Final = "bare_key_rows"
"""The name of the table in FILE. Its rows are (id, the row without keys and subjects, whether it had any)."""


def key_file_path(file: Path) -> Path:
    """Return the path of a backup's key file."""
    return file.with_name(f"{file.name}.keys")


def lineage_of(state: State) -> str:
    """Return an id that a cluster shares with all clusters restored or recovered from it.

    It derives from the creation of the first class key, so it does not depend on master keys. It is "" if the cluster
    has never classified any data.
    """
    made = [(row.created_at, tenant) for tenant, row in state.vault.class_keys().items()]
    return hashlib.sha256(encode(min(made))).hexdigest()[:16] if made else ""


def is_same_partition(one: BackupHeader, other: BackupHeader) -> bool:
    """Return whether both are from one partition of one cluster. Its lineage can change when a tenant moves."""
    is_same = (one.cluster_id, one.partition.name) == (other.cluster_id, other.partition.name)
    return is_same and bool(one.part or other.part)


def bare_rows(rows: Iterable[tuple[bytes, KeyRow]]) -> list[tuple[bytes, bytes, bool]]:
    """Convert rows of the table `key_rows` to the form that FILE stores."""
    return [(id, encode_row(_strip_secrets(row)), _has_secrets(row)) for id, row in rows]


def find_newer_key_file(header: BackupHeader, directories: Iterable[Path]) -> Path | None:
    """Return the newest key file in the directories that has the same lineage and is newer than `header`."""
    found = []
    for path in {path for directory in directories for path in directory.glob("*.keys") if path.is_file()}:
        try:
            with path.open("rb") as source:
                other = BackupDecoder(source, str(path), KEY_FILE_MAGIC).header
        except OSError, BackupInvalid:
            continue  # unreadable, or not a key file
        if (
            other.lineage == header.lineage or is_same_partition(header, other)
        ) and other.created_at > header.created_at:
            found.append((other.created_at, path))
    return max(found)[1] if found else None


@dataclass(slots=True)
class KeyCoverage:
    """Counts how many of a backup's executions and key-value entries with keys a key file can decrypt."""

    whole: int = 0
    erased: int = 0  # fully or partly erased or expired since the backup
    without_key: int = 0
    barred: int = 0  # blocked since the backup by an erasure that waits for a legal hold
    live_closed: int = 0  # rows of live executions among `erased` and `without_key`


class KeyRowMerger:
    """Merges the rows of a key file into the frames of a backup. Both are sorted by id."""

    def __init__(self, *keys: BackupDecoder) -> None:
        """Use the keys in all parts of a key file, because a tenant may have moved since the backup."""
        self.coverage = KeyCoverage()
        self._keys = heapq.merge(*map(_key_rows, keys), key=itemgetter(0))
        self._next = next(self._keys, None)

    def frames(self, live: Iterable[Frame]) -> Iterator[Frame]:
        """Yield the frames as live.db stores them. By the end, the whole key file is verified. Raises
        BackupInvalid.
        """
        for table, rows in live:
            if table != BARE_ROWS:
                yield table, rows
                continue
            whole = [(id, self._row(id, decode_row(bare), had_secrets)) for id, bare, had_secrets in rows]
            yield KEY_ROWS_TABLE, [(id, encode_row(row)) for id, row in whole]
            yield (
                SUBJECTS_TABLE,
                [
                    (each, id)
                    for id, row in whole
                    for each in (*split_digests(row.subjects), row.follows)
                    if each
                ],
            )
        for _ in self._keys:
            pass

    def _row(self, id: bytes, bare: KeyRow, had_secrets: bool) -> KeyRow:
        if not had_secrets:
            return bare  # an older key file must not restore data that the backup has as erased
        while self._next is not None and self._next[0] < id:
            self._next = next(self._keys, None)
        key = decode_row(self._next[1]) if self._next is not None and self._next[0] == id else None
        row = replace(bare, names="") if key is None else _merge_rows(bare, key)
        if len(id) == ROW_BYTES:
            coverage = self.coverage
            is_whole = _has_secrets(row) and row.erased.keys() == bare.erased.keys()
            coverage.whole += is_whole
            coverage.without_key += key is None
            coverage.erased += key is not None and not is_whole
            coverage.barred += row.is_barred and not bare.is_barred
            coverage.live_closed += not is_whole and bare.users > 0 and not bare.kept
        return row


def _key_rows(keys: BackupDecoder) -> Iterator[list[Any]]:
    return (row for _, _, rows in keys.frames() for row in rows)


def _merge_rows(bare: KeyRow, key: KeyRow) -> KeyRow:
    """Merge a backup's row with its keys. Usage comes from the backup, and a class erased in either stays erased."""
    erased = key.erased | bare.erased
    hosts = tuple(dict.fromkeys(bare.hosts + key.hosts))
    if not _has_secrets(key):
        return replace(bare, names="", erased=erased, hosts=hosts, uploads=(), is_barred=False)
    classes = tuple([name for name in merge_classes(bare.classes, key.classes) if name not in erased])
    seed, parts = key.seed, {name: part for name, part in key.parts.items() if name not in erased}
    if seed and erased:
        seed, parts = b"", {name: derive_key_part(seed, name) for name in classes}
    return replace(
        bare,
        names=encode_classes(classes),
        seed=seed,
        parts=parts,
        subjects=key.subjects,
        inner=key.inner or bare.inner,
        erased=erased,
        hosts=hosts,
        is_barred=bare.is_barred or key.is_barred,
    )


def _strip_secrets(row: KeyRow) -> KeyRow:
    return replace(row, seed=b"", parts={}, subjects=b"", inner=bytes(DIGEST_BYTES) if row.inner else b"")


def _has_secrets(row: KeyRow) -> bool:
    return bool(row.seed or row.parts or row.subjects)
