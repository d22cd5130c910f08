"""The rules of feature level 19, which is release 0.22.0."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.schema.feature_levels import LEVEL_0_23

if TYPE_CHECKING:
    from node.coordinator.state.state import State


def applies(state: State) -> bool:
    """Return whether the command that is being applied was logged at level 19 or at level 1."""
    return state.level < LEVEL_0_23
