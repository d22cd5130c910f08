"""Which edits `auto` may take: those that cannot change a result. The definition alone decides."""

from __future__ import annotations

from collections.abc import Sequence

from node.features.optimizing.outline import Outline
from node.features.optimizing.suggestion import Edit


def needs_person(outline: Outline, edits: Sequence[Edit], *, is_called: bool = False) -> str:
    """Why, as a clause; "" where `auto` may take them. `is_called`: another workflow starts this one."""
    return "it is not known to leave results as they are"
