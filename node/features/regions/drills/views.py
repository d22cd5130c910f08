"""The user-facing view of a drill."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final, get_args

from msgspec import Struct

from node.features.regions.drills.controller import drill_controller_of
from node.features.regions.rows import Drill, DrillOutcome, DrillPhase
from node.schema.json_fields import Count, Doc, NullIfEmpty, Rounded, Schema, Seconds, Timestamp, schema_name

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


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
    until: Annotated[Timestamp | None, Doc("When the isolation is scheduled to end.")]
    returned_at: Timestamp | None
    ended_at: Timestamp | None
    outcome: Annotated[
        NullIfEmpty[DrillOutcome],
        Schema(enum=[each or None for each in get_args(DrillOutcome)]),
        Doc(
            "`stopped`: a user ended the drill. `ended_early`: it was cut short, for example by a failure in "
            "another region. `called_off`: it ended before any node was isolated."
        ),
    ]
    reason: Annotated[str, Doc("The reason for the outcome.")]
    leader_before: str
    pause_s: Annotated[
        float | None, Rounded(3), Doc("How long the cluster had no leader. Null if this was not measured.")
    ]
    took_over: Annotated[
        str, Doc("The node that became the leader after the pause. Empty if the leader did not change.")
    ]
    took_over_region: str
    tasks_repeated: Annotated[
        Count, Doc("The number of tasks that the region's nodes were running when they were isolated.")
    ]
    not_as_before: Annotated[tuple[str, ...], Doc("Descriptions of what was different after the drill.")]
    detail: Annotated[str, Doc("What the drill is waiting for, or its final report.")]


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
        details.append(
            f"there was no leader for {drill.pause_s:.1f} s, then {drill.took_over}{where} took over"
        )
    elif drill.pause_s is not None:
        details.append("no pause: the leader did not change")
    if drill.tasks_repeated is not None:
        count = drill.tasks_repeated
        details.append(f"{count or 'no'} {'tasks were' if count > 1 else 'task was'} repeated")
    if waits_for:
        details.append(f"waiting for {waits_for}")
    if drill.writes != "free":
        details.append("all writes are paused while the leader changes")
    if drill.phase == "ended" and drill.silent_at is not None:
        details.extend(drill.not_as_before or ["the cluster is back to its previous state"])
    return "; ".join(dict.fromkeys(details)) or _DEFAULT_DETAILS[drill.phase]


_DEFAULT_DETAILS: Final = {
    "preparing": "no new writes are sent to the region",
    "silent": "its nodes are being isolated",
}
