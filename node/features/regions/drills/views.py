"""The user-facing view of a drill."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final, get_args

from msgspec import Struct

from node.features.regions.drills.controller import drill_controller_of
from node.features.regions.rows import Drill, DrillOutcome, DrillPhase
from node.json_fields import Count, Doc, NullIfEmpty, Rounded, Schema, Seconds, Timestamp, schema_name

if TYPE_CHECKING:
    from node.coordinator.interface.leader import Coordinator


@schema_name("Drill")
class DrillView(Struct, frozen=True, array_like=True):
    """The fields of a `Drill` that users see. Times are Unix seconds."""

    number: Count
    region: str
    for_s: Seconds
    by: str
    phase: DrillPhase
    asked_at: Timestamp
    silent_at: Timestamp | None
    until: Annotated[Timestamp | None, Doc("When the silence is to end.")]
    returned_at: Timestamp | None
    ended_at: Timestamp | None
    outcome: Annotated[
        NullIfEmpty[DrillOutcome],
        Schema(enum=[each or None for each in get_args(DrillOutcome)]),
        Doc(
            "stopped: by a person. ended_early: as when another region faltered. called_off: nobody fell silent."
        ),
    ]
    reason: Annotated[str, Doc("Of the outcome.")]
    leader_before: str
    pause_s: Annotated[float | None, Rounded(3), Doc("For how long nobody decided. null: not measured.")]
    took_over: Annotated[str, Doc("The node that led after the pause; empty: the leader stayed.")]
    took_over_region: str
    tasks_repeated: Annotated[Count, Doc("That its nodes had when they fell silent.")]
    not_as_before: Annotated[tuple[str, ...], Doc("At its end, in words.")]
    detail: Annotated[str, Doc("What it waits for, or its report.")]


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
