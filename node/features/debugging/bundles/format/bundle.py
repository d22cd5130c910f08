"""What a bundle is in memory. Nothing in it is sealed or lies elsewhere: values are as `workflow.codec` has them."""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from node.coordinator.replay.process.messages import LanguageEnvironment
from node.coordinator.replay.source import RecordingSource

ALL_VALUES: Final = "*"


class DebugBundle(Struct, frozen=True, kw_only=True):
    """It belongs to one execution."""

    id: str
    sources: dict[str, RecordingSource]
    """By id: the execution, and those below it that could be read."""
    language: LanguageEnvironment
    version: str
    """Of the node that has made it."""
    made_at: float
    values: tuple[str, ...] = (ALL_VALUES,)
    """Which are real, as they were asked for: `node.price`, `inputs.total`. All others are stand-ins."""
    masked: tuple[str, ...] = ()
    """The masks that stand for what its maker may not see, such as `[payment]`."""
    left_out: dict[str, str] = {}
    """By the id of a child that is not among `sources`: why not."""
    logs: dict[str, list[dict[str, Any]]] = {}
    """By id of the execution: what its steps have logged, as the API has it."""
    edited: tuple[str, ...] = ()
    """Those of the files that it was read from in which somebody has changed more than white space."""

    @property
    def has_placeholders(self) -> bool:
        """Not all of its values are the real ones."""
        return ALL_VALUES not in self.values
