"""The rules of feature level 1, which is release 0.1.0.

They apply only to the part of a log that was written at that level. In addition to the differences of level 19:

- A workflow has no labels. Its newest version is live, and a deleted workflow's numbers are used again.
- Nothing is recorded for time travel, and waits, occupancy, uptime and initiators are not tracked.
- An approval has no stored approvers or request, and regions are not checked.
- A failed loop saves only its finished items. Loops are never summarized, and their results have no size limit.
- A write is never in doubt. The variables of a failed step are stored even if no error port handles it.
- Policy keys are evaluated with the expression functions of that release (`emulate_release_0_1`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.schema.feature_levels import LEVEL_0_1

if TYPE_CHECKING:
    from node.coordinator.state.state import State


def applies(state: State) -> bool:
    """Return whether the command that is being applied was logged at level 1."""
    return state.level == LEVEL_0_1
