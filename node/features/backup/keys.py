"""The rows of keys in a backup: FILE has what each was used for, FILE.keys what opens it and whom it is about.

A restore joins both by id. So the key file may be of any moment: it gives what was not erased by then, and nothing of
executions that the backup does not have. The index by subject is in neither; it follows from the rows.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from node.coordinator.state.privacy.key_rows import KEY_ROWS, SUBJECTS, KeyRow, decode_row, encode_row
from node.coordinator.state.state import State
from node.coordinator.state.store.copies import Frame
from node.coordinator.state.tables import encode
from node.features.backup.format import KEY_FILE_MAGIC, BackupDecoder, BackupHeader, BackupInvalid
from node.values.class_keys import derive_key_part
from node.values.classified_format import ROW_BYTES, encode_classes, merge_classes
from node.values.data_subjects import DIGEST_BYTES, split_digests

BARE_ROWS: Final = "bare_key_rows"
"""The table's name in FILE: (id, the row without keys and subjects, whether it had any)."""


def key_file_path(file: Path) -> Path:
    """Where the key file of a backup is written."""
    return file.with_name(f"{file.name}.keys")


def lineage_of(state: State) -> str:
    """The same in a cluster and in all that come of it by restore or recovery, whatever their master keys: of when its
    first key of classes was made. "": it has never marked anything."""
    made = [(row.created_at, tenant) for tenant, row in state.vault.class_keys().items()]
    return hashlib.sha256(encode(min(made))).hexdigest()[:16] if made else ""


def bare_rows(rows: Iterable[tuple[bytes, KeyRow]]) -> list[tuple[bytes, bytes, bool]]:
    """Rows of the table `key_rows`, as FILE has them."""
    return [(id, encode_row(_strip_secrets(row)), _has_secrets(row)) for id, row in rows]


def find_newer_key_file(header: BackupHeader, directories: Iterable[Path]) -> Path | None:
    """The newest key file in these that is of the same lineage, and younger than this one."""
    found = []
    for path in {path for directory in directories for path in directory.glob("*.keys") if path.is_file()}:
        try:
            with path.open("rb") as source:
                other = BackupDecoder(source, str(path), KEY_FILE_MAGIC).header
        except (OSError, BackupInvalid):
            continue  # somebody else's
        if other.lineage == header.lineage and other.created_at > header.created_at:
            found.append((other.created_at, path))
    return max(found)[1] if found else None


@dataclass(slots=True)
class KeyCoverage:
    """What a key file does for a backup. Counts executions and kept values that had keys when that was made."""

    whole: int = 0
    erased: int = 0  # since, or past their time; wholly or in some classes
    without_key: int = 0
    barred: int = 0  # since: an erasure waited for a hold
    live_closed: int = 0  # live executions' rows among `erased` and `without_key`


class KeyRowMerger:
    """Puts the rows of a key file into the frames of a backup. Both come in the order of ids."""

    def __init__(self, keys: BackupDecoder | None) -> None:
        self.coverage = KeyCoverage()
        self._keys = (row for _, _, rows in (keys.frames() if keys is not None else ()) for row in rows)
        self._next = next(self._keys, None)

    def frames(self, live: Iterable[Frame]) -> Iterator[Frame]:
        """As live.db has them. At their end the key file was read to its end, and is sound. Raises BackupInvalid."""
        for table, rows in live:
            if table != BARE_ROWS:
                yield table, rows
                continue
            whole = [(id, self._row(id, decode_row(bare), had_secrets)) for id, bare, had_secrets in rows]
            yield KEY_ROWS.name, [(id, encode_row(row)) for id, row in whole]
            yield (
                SUBJECTS.name,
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
            return bare  # an older key file brings nobody back whom the backup knows as erased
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


def _merge_rows(bare: KeyRow, key: KeyRow) -> KeyRow:
    """Who uses it is as in the backup. What either has as erased is erased."""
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
