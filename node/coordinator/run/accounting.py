"""Adds an attempt's usage and occupied resources to the daily totals and to the journal."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.coordinator.run.recordings.recorded_events import LookupKind
from node.coordinator.run.transition import Transition
from node.coordinator.state.cost.usage import add_usage, decode_usage, encode_usage, kind_of
from node.coordinator.state.executions.execution import Attempt, Execution, Scope
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import size_of
from node.coordinator.state.old_levels import level_1
from node.language.messages import AttemptOccupancy, Usage

_NOTHING: Final = Usage()


def record_usage(
    t: Transition,
    x: Execution,
    program: Program,
    scope: Scope,
    attempt: Attempt,
    usage: Usage | None,
    held_us: int,
    *,
    is_lost: bool = False,
) -> None:
    """Record the usage of an attempt that ended on `attempt.node` after occupying a slot or resources for
    `held_us`.
    """
    state = t.state
    limits = state.limits.usage
    if usage is not None:
        state.usage.add(t.now, x.tenant, x.workflow_id, usage, limits, is_first=not x.started_at)
    if held_us and not level_1.applies(state):
        member = state.membership.members.get(attempt.node or "")
        kind = kind_of(member.labels) if member is not None and member.labels else ""
        if kind or t.recorder.answers:
            kind = t.recorder.record_lookup(LookupKind.NODE_KIND, kind or None, x, scope, attempt) or ""
        size = size_of(program, attempt) if program.resources[attempt.segment] is not None else None
        occupied = AttemptOccupancy(kind, held_us, size, is_lost)
        state.usage.add_occupancy(t.now, x.tenant, x.workflow_id, occupied, limits)
        usage = replace(usage or _NOTHING, occupied=(occupied,))
    if usage is None:
        return
    if attempt.used is not None:
        usage = add_usage(decode_usage(attempt.used), usage)
    attempt.used = encode_usage(usage)
