"""Tracks the uploads of which a running execution has made encrypted copies.

The uploads in its inputs are already listed when its key row is created.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import InternalCommand
from node.coordinator.state.refusal import Refusal
from node.feature_levels import CLASSIFICATION_LEVEL

marked_uploads_max: Final = 1000
"""The maximum number of an execution's tracked uploads that are still stored."""


class TrackClassifiedUploads(InternalCommand, frozen=True, tag=221):
    """Add uploads to a key row, so that they are deleted with its keys unless they expire first."""

    feature_level = CLASSIFICATION_LEVEL
    row: bytes
    names: list[bytes]

    def apply(self, t: Transition) -> None:
        row = t.state.key_rows.get(self.row)
        if row is None or not row.seed:
            raise Refusal("conflict", "the marked data of the execution is erased")
        names = [name for name in dict.fromkeys([*row.uploads, *self.names]) if name in t.state.payloads.rows]
        if len(names) > marked_uploads_max:
            text = f"the execution was sent {len(names)} uploads that are still stored: give them a shorter keep_s"
            raise Refusal("overloaded", text, limit="marked_uploads_max")
        t.state.key_rows.put(self.row, replace(row, uploads=tuple(names)))
