"""How long an execution has waited for other regions. Pure; from feature level 19 on.

The leader adds to each report what its attempt has waited (leader/placing.py). That travels as a meter of a name that
no step can give, so the usage of an attempt in one region has not a byte more, and journals, recordings and every
replica have it without a rule of their own. It is no meter to anybody else: see `metered`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from node.coordinator.state.journal import Kind
from node.coordinator.state.usage import decode_usage
from workflow.messages import WAITED, ControlPlan, Usage

if TYPE_CHECKING:
    from node.coordinator.state.state import Execution

MARK: Final = WAITED.encode()
"""An encoded usage without these bytes tells no wait."""
_ENDS: Final = frozenset(
    {Kind.DONE, Kind.FAILED, Kind.STOPPED, Kind.ATTEMPT_FAILED, Kind.DEAD, Kind.RESOLVED}
)


def waited_in(usage: Usage) -> int:
    """Microseconds."""
    return next((int(amount) for name, amount in usage.meters if name == WAITED), 0)


def with_waited(usage: Usage, microseconds: int) -> Usage:
    """In place of what it has told."""
    told = ((WAITED, float(microseconds)),) if microseconds else ()
    return replace(usage, meters=(*told, *usage.metered))


def waited_us(x: Execution, plan: ControlPlan) -> int:
    """Along the steps that it has taken longest for: of branches that run side by side, the one that ended last.

    The journal tells that path by its order: a step is scheduled right behind the end that it has waited for last.
    """
    so_far: dict[tuple[int, tuple[int, ...]], int] = {}  # by segment and loop path
    in_bodies: dict[tuple[int | None, tuple[int, ...]], int] = {}  # by body, and the path of its loop
    last = 0
    for entry in x.journal:
        if entry.segment < 0 or entry.at < x.created_at:  # the latter: of what it was forked from
            continue
        key = entry.segment, entry.path
        if entry.kind == Kind.SCHEDULED:
            so_far[key] = last
            continue
        if entry.kind not in _ENDS and entry.kind != Kind.LOOP:
            continue
        segment = plan.segments[entry.segment]
        last = max(so_far.get(key, last), in_bodies.pop((segment.body, entry.path), 0))
        if entry.usage is not None and MARK in entry.usage:
            last += waited_in(decode_usage(entry.usage))
        last = so_far[key] = min(last, round((entry.at - x.created_at) * 1e6))
        if segment.scope:
            in_bodies[segment.scope, entry.path[:-1]] = last
    return last
