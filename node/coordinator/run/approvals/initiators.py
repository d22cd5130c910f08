"""Who has started an execution: the logins that asked for it, forked it or retried it. Part of `apply`.

A fork has those of its origin too, and what a step starts those of its own execution. Nobody is among them where a
schedule or a hook has started it. Approvals may keep them out (counting.py).
"""

from __future__ import annotations

from sys import intern
from typing import TYPE_CHECKING, Final

from node.caller import NODE_SUBJECT
from node.coordinator.state.feature_levels import LEVEL_0_23
from node.coordinator.state.state import Execution

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition

initiators_max: Final = 20
"""Of one execution. More than that are not kept apart: nobody is then known to be none of them."""


def record_initiator(t: Transition, x: Execution) -> None:
    """The command's caller has begun this execution, or begun it again. What they may do the leader has noted."""
    if x.started_by is None or len(x.started_by) > initiators_max:
        return
    caller = t.caller
    if caller is not None and caller.role:  # what has an address and no login has no role
        by = caller.subject
    elif x.starter is not None and x.starter.by not in (
        "",
        NODE_SUBJECT,
    ):  # a backfill: what its asker may do is not kept
        by, x.by_admin = x.starter.by, True
    else:
        return
    if t.state.level >= LEVEL_0_23:  # The latest goes last, because sub-workflows start on their behalf.
        x.started_by = (*(each for each in x.started_by if each != by), intern(by))
    elif by not in x.started_by:
        x.started_by = (*x.started_by, intern(by))
