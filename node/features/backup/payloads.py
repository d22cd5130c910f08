"""Payloads in a backup. Their chunks follow the rows that list them, and are restored under the same hashes."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import msgspec

from node.cluster.payloads.store import ObjectStore
from node.coordinator.state.executions.execution import decode_execution
from node.coordinator.state.resources.payloads import PayloadRow
from node.errors import Unavailable
from node.values.references import object_path, split_hashes

OBJECTS_TABLE: Final = "objects"
"""The name of the table in the backup. Each row has one column, the bytes of a chunk."""
FOLDER: Final = "payloads"
"""The folder of the payload store in a data directory."""

_row_decoder: Final = msgspec.msgpack.Decoder(PayloadRow)


class BackupPayloads:
    """Collects the payload rows and chunks for one backup. The methods block, and are not thread-safe."""

    def __init__(self, directory: Path) -> None:
        """Read chunks from the node's data `directory`."""
        self._objects = directory / FOLDER / "objects"
        self._chunks: dict[bytes, None] = {}
        self._frames: list[list[Any]] = []
        self._excluded: set[bytes] = set()

    def add(self, rows: list[Any]) -> None:
        """Add a frame of the table `payloads`."""
        self._frames.append(rows)

    def exclude(self, uploads: Iterable[bytes]) -> None:
        """Exclude the original uploads of classified values, which no erasure could reach in a backup.

        Their executions have encrypted copies.
        """
        self._excluded.update(uploads)

    def include_used_by(self, executions: Iterable[Any]) -> None:
        """Include again the payloads that these live execution rows need. Call this after `exclude`."""
        for _, encoded in executions:
            if self._excluded:
                self._excluded.difference_update(decode_execution(encoded).payloads or ())

    def rows(self) -> Iterator[list[Any]]:
        """Yield the frames of the table `payloads` for the backup. Call this after all exclusions are known."""
        while self._frames:
            rows = [each for each in self._frames.pop(0) if each[0] not in self._excluded]
            for _, encoded in rows:
                row = _row_decoder.decode(encoded)
                if row.stored:
                    self._chunks |= dict.fromkeys(split_hashes(row.chunks))
            yield rows

    def frames(self, is_needed: Callable[[bytes], bool]) -> Iterator[list[bytes]]:
        """Yield the chunks one at a time, skipping those that have since been deleted as unused.

        `is_needed` consults the current table. Raises Unavailable if a needed chunk is missing or damaged on this node.
        """
        for digest in self._chunks:
            try:
                data = object_path(self._objects, digest).read_bytes()
            except FileNotFoundError:
                if not is_needed(digest):
                    continue
                raise Unavailable(
                    "this node does not have all payloads yet; try again later, or back up from another voter"
                ) from None
            if hashlib.sha256(data).digest() != digest:
                raise Unavailable(
                    f"a payload chunk is damaged on this node ({digest.hex()}); read the payload once to repair it"
                )
            yield [data]


def install_objects(data_dir: Path, frames: Iterable[tuple[str, list[list[Any]]]]) -> None:
    """Write chunks to the payload store of a new data directory. The caller must sync the files. Raises OSError."""
    store = ObjectStore(data_dir / FOLDER, reserve_bytes=0, sync=False)
    for _, rows in frames:
        for (data,) in rows:
            store.put(data)
