"""Tracks an execution's initiators: the logins that started, forked or retried it. Part of `apply`.

A fork inherits the initiators of its origin, and a child those of its parent. An execution that a schedule or a webhook
started has none. An approval can exclude initiators from deciding (approval_quorum.py).
"""

from __future__ import annotations

from sys import intern
from typing import Final

from node.authorization.caller import NODE_SUBJECT
from node.coordinator.run.lifecycle.triggers import trigger_rows_of
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.old_levels import level_19
from node.coordinator.state.state import State

initiators_max: Final = 20
"""The maximum number of initiators tracked per execution. Beyond it, anyone may be an initiator."""


def trigger_owner_of(state: State, tenant: str, starter: TriggerOrigin | None) -> str:
    """Return the user on whose behalf a trigger starts an execution, or "" if there is none."""
    if starter is None:
        return ""
    if starter.by not in ("", NODE_SUBJECT):
        return starter.by
    return trigger_rows_of(state, starter).owner(tenant, starter.name)


def live_root_of(state: State, x: Execution) -> Execution:
    """Return the topmost live ancestor of an execution, or the execution itself."""
    while x.parent is not None and x.parent.id in state.executions:
        x = state.executions[x.parent.id]
    return x


def initiator_of(state: State, x: Execution) -> str:
    """Return the user on whose behalf an execution starts its children and its failure handler."""
    root = live_root_of(state, x)
    return root.started_by[-1] if root.started_by else trigger_owner_of(state, x.tenant, root.starter)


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
    elif not level_19.applies(t.state):  # The latest goes last, because sub-workflows start on their behalf.
        x.started_by = (*(each for each in x.started_by if each != by), intern(by))
    elif by not in x.started_by:
        x.started_by = (*x.started_by, intern(by))
