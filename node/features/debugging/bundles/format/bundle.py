"""The in-memory form of a debug bundle. Values are inline, unencrypted, and encoded by `node.language.codec`."""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from node.features.debugging.recordings.process.messages import LanguageEnvironment
from node.features.debugging.recordings.source import RecordingSource

ALL_VALUES: Final = "*"


class DebugBundle(Struct, frozen=True, kw_only=True):
    """One exported execution, with its descendants."""

    id: str
    sources: dict[str, RecordingSource]
    """The execution and its readable descendants, by ID."""
    language: LanguageEnvironment
    version: str
    """The version of the node that created the bundle."""
    made_at: float
    values: tuple[str, ...] = (ALL_VALUES,)
    """The names of the real values, as requested: `node.price`, `inputs.total`. All others are placeholders."""
    masked: tuple[str, ...] = ()
    """The masks that replace data which the exporting user may not see, such as `[payment]`."""
    left_out: dict[str, str] = {}
    """The reason why each omitted child is not in `sources`, by ID."""
    logs: dict[str, list[dict[str, Any]]] = {}
    """The step logs in their API format, by execution ID."""
    edited: tuple[str, ...] = ()
    """The bundle's files that were modified after the export, ignoring whitespace."""

    @property
    def has_placeholders(self) -> bool:
        """Whether some values are replaced by placeholders."""
        return ALL_VALUES not in self.values
