"""A drill as people see it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.coordinator.state.regions import Drill, Outcome, Phase

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class DrillView(Struct, frozen=True, array_like=True):
    """See `Drill`. Times are Unix seconds."""

    number: int
    region: str
    for_s: float
    by: str
    phase: Phase
    asked_at: float
    silent_at: float | None
    until: float | None
    returned_at: float | None
    ended_at: float | None
    outcome: Outcome
    reason: str
    leader_before: str
    pause_s: float | None
    took_over: str
    took_over_region: str
    tasks_repeated: int
    not_as_before: tuple[str, ...]
    detail: str  # what it waits for, or its report, in words


def drill_view(node: Coordinator, drill: Drill) -> DrillView:
    """As this node knows it."""
    fields = {name: getattr(drill, name) for name in DrillView.__struct_fields__[:-1]}
    return DrillView(**fields, detail=drill.reason)
