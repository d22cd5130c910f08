"""The user-facing view of a drill."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.coordinator.state.cluster.regions import Drill, DrillOutcome, DrillPhase
from node.features.regions.drills.controller import drill_controller_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class DrillView(Struct, frozen=True, array_like=True):
    """The fields of a `Drill` that users see. Times are Unix seconds."""

    number: int
    region: str
    for_s: float
    by: str
    phase: DrillPhase
    asked_at: float
    silent_at: float | None
    until: float | None
    returned_at: float | None
    ended_at: float | None
    outcome: DrillOutcome
    reason: str
    leader_before: str
    pause_s: float | None
    took_over: str
    took_over_region: str
    tasks_repeated: int
    not_as_before: tuple[str, ...]
    detail: str  # What the drill is waiting for, or its final report.


def drill_view(node: Coordinator, drill: Drill) -> DrillView:
    """Return the view of a drill, as far as this node knows it."""
    fields = {name: getattr(drill, name) for name in DrillView.__struct_fields__[:-1]}
    fields["tasks_repeated"] = drill.tasks_repeated or 0
    controller = drill_controller_of(node)
    waits_for = controller.waits_for if controller is not None and drill.phase != "ended" else ""
    return DrillView(**fields, detail=describe_drill(drill, waits_for))


def describe_drill(drill: Drill, waits_for: str = "") -> str:
    """Return a user-facing summary of the drill so far."""
    details = [drill.reason] if drill.reason else []
    if drill.took_over:
        where = f" of {drill.took_over_region}" if drill.took_over_region else ""
        details.append(f"nobody decided for {drill.pause_s:.1f} s, then {drill.took_over}{where} took over")
    elif drill.pause_s is not None:
        details.append("no pause: the leader stayed")
    if drill.tasks_repeated is not None:
        count = drill.tasks_repeated
        details.append(f"{count or 'no'} {'tasks were' if count > 1 else 'task was'} repeated")
    if waits_for:
        details.append(f"it waits for {waits_for}")
    if drill.writes != "free":
        details.append("all writes wait while the leader changes")
    if drill.phase == "ended" and drill.silent_at is not None:
        details.extend(drill.not_as_before or ["all is as before"])
    return "; ".join(dict.fromkeys(details)) or _DEFAULT_DETAILS[drill.phase]


_DEFAULT_DETAILS: Final = {"preparing": "no write goes there any more", "silent": "its nodes fall silent"}
