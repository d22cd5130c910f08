"""The rules of feature level 1, which is release 0.1.0."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.schema.feature_levels import LEVEL_0_22

if TYPE_CHECKING:
    from node.coordinator.state.state import State


def applies(state: State) -> bool:
    """Return whether the command that is being applied was logged at level 1."""
    return state.level < LEVEL_0_22
