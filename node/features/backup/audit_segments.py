"""Audit log segments in a backup. The state lists all of them, but their files can be omitted."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

from node.errors import Unavailable
from node.features.audit.storage.files import FILE_NAME, FOLDER
from node.features.audit.storage.index import STAMP, SUFFIXES
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.segments import AuditSegment
from node.features.backup.format import BLOCK_BYTES, BackupInvalid

FILES_TABLE: Final = "files"
"""The name of the table in the backup. Each row has a file name and the next chunk of that file."""


class BackupAuditSegments:
    """Selects and reads the segments whose records are no longer in history.db, as `start` indicates."""

    def __init__(self, log: AuditLog, start: int, *, include_files: bool) -> None:
        """Select the segments. Call this on the event loop while the copy is open, when no records leave
        history.db.
        """
        self._folder = log.files.folder
        segments = log.segments
        unarchived = [
            each for each in map(segments.__getitem__, sorted(segments.unarchived)) if each.first <= start
        ]
        self._included: list[AuditSegment] = []
        if include_files:
            local = (segments.get(int(name[:10])) for name in sorted(log.files.names()))
            stored = (log.files.stored_version(each) for each in local if each and each.first <= start)
            self._included = [each for each in stored if each is not None]
        self.left_out = sum(each.count for each in unarchived if not (include_files and log.files.has(each)))
        """The number of audit records that are in neither the backup nor an archive."""

    def rows(self) -> Iterator[tuple[str, bytes]]:
        """Yield (file name, chunk) rows. Blocks. Raises OSError, or Unavailable if a segment was deleted meanwhile."""
        for segment in self._included:
            for end in SUFFIXES:
                try:
                    file = (self._folder / segment.file(end)).open("rb")
                except FileNotFoundError:
                    if end == STAMP or segment.archive:
                        continue
                    raise Unavailable(
                        f"segment {segment.number} of the audit log was deleted during the backup; run the backup again"
                    ) from None
                with file:
                    while piece := file.read(BLOCK_BYTES):
                        yield segment.file(end), piece


def install_segments(data_dir: Path, frames: Iterable[tuple[str, list[list[Any]]]]) -> None:
    """Write segment files to a new data directory. The caller must sync them. Raises OSError or BackupInvalid."""
    (data_dir / FOLDER).mkdir(mode=0o700, exist_ok=True)
    for _, rows in frames:
        for row in rows:
            match row:
                case [str(name), bytes(piece)] if FILE_NAME.fullmatch(name):
                    flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
                    with os.fdopen(os.open(data_dir / FOLDER / name, flags, 0o600), "wb") as file:
                        file.write(piece)
                case _:
                    raise BackupInvalid("the backup contains an invalid entry among its audit log segments")
