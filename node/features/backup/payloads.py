"""Payloads in a backup: their chunks follow the rows that name them, and are put back under the same hashes."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import msgspec

from node.cluster.payloads.store import ObjectStore
from node.coordinator.state.resources.payloads import PayloadRow
from node.coordinator.state.state import decode_execution
from node.errors import Unavailable
from node.values.references import object_path, split_hashes

OBJECTS_TABLE: Final = "objects"
"""The table's name in the backup: rows of one column, the bytes."""
FOLDER: Final = "payloads"
"""Of the payload store, in a data directory."""

_row_decoder: Final = msgspec.msgpack.Decoder(PayloadRow)


class BackupPayloads:
    """What a backup has of payloads: their rows, and their chunks. Blocks; one thread."""

    def __init__(self, directory: Path) -> None:
        """`directory`: of the node's data."""
        self._objects = directory / FOLDER / "objects"
        self._chunks: dict[bytes, None] = {}
        self._frames: list[list[Any]] = []
        self._excluded: set[bytes] = set()

    def add(self, rows: list[Any]) -> None:
        """A frame of the table `payloads`."""
        self._frames.append(rows)

    def exclude(self, uploads: Iterable[bytes]) -> None:
        """Marked values came as these. Their executions have sealed copies; these no erasure could reach."""
        self._excluded.update(uploads)

    def include_used_by(self, executions: Iterable[Any]) -> None:
        """After `leave_out`: rows of live executions, which cannot go on without what they name."""
        for _, encoded in executions:
            if self._excluded:
                self._excluded.difference_update(decode_execution(encoded).payloads or ())

    def rows(self) -> Iterator[list[Any]]:
        """After all of that: the frames of the table for the backup."""
        while self._frames:
            rows = [each for each in self._frames.pop(0) if each[0] not in self._excluded]
            for _, encoded in rows:
                row = _row_decoder.decode(encoded)
                if row.stored:
                    self._chunks |= dict.fromkeys(split_hashes(row.chunks))
            yield rows

    def frames(self, is_needed: Callable[[bytes], bool]) -> Iterator[list[bytes]]:
        """Their bytes, a chunk at a time. What was deleted since because nothing needed it is left out.

        `is_needed`: by the table as it is now. Raises Unavailable when this node lacks one that is.
        """
        for digest in self._chunks:
            try:
                data = object_path(self._objects, digest).read_bytes()
            except FileNotFoundError:
                if not is_needed(digest):
                    continue
                raise Unavailable(
                    "this node does not have every payload yet; wait for that, or back up from another voter"
                ) from None
            if hashlib.sha256(data).digest() != digest:
                raise Unavailable(
                    f"a piece of a payload is damaged on this node ({digest.hex()}); read it once"
                )
            yield [data]


def install_objects(data_dir: Path, frames: Iterable[tuple[str, list[list[Any]]]]) -> None:
    """Into the payload store of a new data directory; not durable before its files are synced. Raises OSError."""
    store = ObjectStore(data_dir / FOLDER, reserve_bytes=0, sync=False)
    for _, rows in frames:
        for (data,) in rows:
            store.put(data)
