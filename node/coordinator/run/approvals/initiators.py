"""Tracks an execution's initiators: the logins that started, forked or retried it. Part of `apply`.

A fork inherits the initiators of its origin, and a child those of its parent. An execution that a schedule or a webhook
started has none. An approval can exclude initiators from deciding (approval_quorum.py).
"""

from __future__ import annotations

from sys import intern
from typing import Final

from node.caller import NODE_SUBJECT
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Execution
from node.feature_levels import LEVEL_0_23

initiators_max: Final = 20
"""The maximum number of initiators tracked per execution. Beyond it, anyone may be an initiator."""


def record_initiator(t: Transition, x: Execution) -> None:
    """Add the command's caller to the execution's initiators. The leader has already recorded their privileges."""
    if x.started_by is None or len(x.started_by) > initiators_max:
        return
    caller = t.caller
    if caller is not None and caller.role:  # a caller that has only a URL, and no login, has no role
        by = caller.subject
    # a backfill, whose requester's privileges are not stored
    elif x.starter is not None and x.starter.by not in (
        "",
        NODE_SUBJECT,
    ):
        by, x.by_admin = x.starter.by, True
    else:
        return
    if not x.started_by:
        x.started_by = (intern(by),)
    elif t.state.level >= LEVEL_0_23:  # The latest goes last, because sub-workflows start on their behalf.
        x.started_by = (*(each for each in x.started_by if each != by), intern(by))
    elif by not in x.started_by:
        x.started_by = (*x.started_by, intern(by))
