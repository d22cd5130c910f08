"""Renders regions, drains and drills as JSON, and defines their OpenAPI schemas."""

from __future__ import annotations

from typing import Any, Final, get_args

from msgspec.structs import asdict

from node.api.openapi.schema import (
    COUNT,
    COUNT_OR_NULL,
    SECONDS,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    TIME_OR_NULL,
    Json,
    object_of,
    ref,
)
from node.api.responses.render import time_or_null
from node.coordinator.state.cluster.regions import DrillOutcome, DrillPhase
from node.features.regions.drain_status import RegionDrainView
from node.features.regions.drills.views import DrillView
from node.features.regions.overview.summary import (
    RegionObservations,
    RegionsOverview,
    RegionStatus,
    RegionSummary,
)

_DRILL_TIMES: Final = ("asked_at", "silent_at", "until", "returned_at", "ended_at")


def regions_object(overview: RegionsOverview, observed: RegionObservations) -> dict[str, Any]:
    """Return the overview as JSON. The caller adds the responding node and the time."""
    has_regions = bool(overview.rows)
    order = [row.name for row in overview.rows]
    return {
        "regions": [_region(row, order) for row in overview.rows],
        "leader_id": observed.leader_id,
        "silent": observed.is_silent,
        "survives_any_loss": overview.survives_any_loss,
        "fatal": overview.fatal,
        "verdict": overview.verdict,
        "missing": overview.missing,
        "warnings": overview.warnings,
        "plans": overview.plans,
        "commit_ms": _ms(observed.commit_s) if has_regions and observed.commit_s else None,
        "drills": [drill_object(drill) for drill in observed.drills],
    }


def _region(row: RegionSummary, order: list[str]) -> dict[str, Any]:
    document = row._asdict()
    trips = document.pop("round_trips_s")
    return document | {
        "tasks_per_s": None if row.tasks_per_s is None else round(row.tasks_per_s, 3),
        "round_trips": [{"to": to, "ms": _ms(trips[to])} for to in order if to in trips],
        "drain": None if row.drain is None else drain_object(row.drain),
    }


def _ms(seconds: float) -> float:
    return round(seconds * 1000, 3)


def drain_object(drain: RegionDrainView) -> dict[str, Any]:
    """Return the progress of a drain as JSON."""
    return asdict(drain) | {"since": time_or_null(drain.since)}


def drill_object(drill: DrillView) -> dict[str, Any]:
    """Return a running or finished drill as JSON."""
    times = {name: time_or_null(getattr(drill, name)) for name in _DRILL_TIMES}
    pause_s = None if drill.pause_s is None else round(drill.pause_s, 3)
    return asdict(drill) | times | {"outcome": drill.outcome or None, "pause_s": pause_s}


def _described(schema: Json, description: str) -> Json:
    return {**schema, "description": description}


def _list_of(items: Json, description: str) -> Json:
    return {"type": "array", "items": items, "description": description}


_BOOLEAN: Final[Json] = {"type": "boolean"}
_NUMBER_OR_NULL: Final[Json] = {"type": ["number", "null"]}

SCHEMAS: Final[dict[str, Json]] = {
    "Regions": object_of(
        {
            "regions": _list_of(ref("Region"), "Those with most voters first; none if no node names one."),
            "leader_id": _described(
                TEXT_OR_NULL, "null: none answers, and all is as the node that was asked sees it."
            ),
            "survives_any_loss": _described(
                {"type": ["boolean", "null"]}, "Of a region, now. null: no leader answers."
            ),
            "fatal": _list_of(TEXT, "Regions whose loss would stop the cluster."),
            "verdict": _described(TEXT, "The same in words."),
            "missing": _list_of(TEXT, "What it takes until any loss is survived."),
            "warnings": _list_of(TEXT, "About `--home`."),
            "plans": _list_of(TEXT, "What is done about votes and the leader once it has been quiet."),
            "commit_ms": _described(
                _NUMBER_OR_NULL, "The leader's way to a majority and back, and a disk's sync."
            ),
            "drills": _list_of(ref("Drill"), "The last ones, newest first; only the first may run."),
            "silent": _described(_BOOLEAN, "The node that was asked is silent in a drill."),
            "answered_by": _described(TEXT, "The id of the node that was asked."),
            "answered_in": _described(TEXT, "Its region."),
            "time": _described(TIME, "Its clock."),
        }
    ),
    "Region": object_of(
        {
            "name": _described(TEXT, "Empty: the nodes that name none."),
            "status": _described({"enum": list(get_args(RegionStatus))}, "Of its nodes; silent: in a drill."),
            "nodes": COUNT,
            "nodes_up": COUNT,
            "voters": _described(COUNT_OR_NULL, "null, as below: a worker was asked that reaches no voter."),
            "voters_up": COUNT_OR_NULL,
            "witnesses": _described(COUNT_OR_NULL, "Among the voters."),
            "leads": _BOOLEAN,
            "home": _described(_BOOLEAN, "The leader stands here when it can."),
            "tasks_per_s": _described(_NUMBER_OR_NULL, "Handed to its nodes, in about the last ten seconds."),
            "round_trips": _list_of(ref("RoundTrip"), "To the other regions, as far as they are measured."),
            "drain": {"anyOf": [ref("RegionDrain"), {"type": "null"}]},
        }
    ),
    "RoundTrip": object_of({"to": TEXT, "ms": {"type": "number"}}),
    "RegionDrain": object_of(
        {
            "region": TEXT,
            "draining": _BOOLEAN,
            "since": TIME_OR_NULL,
            "by": TEXT,
            "drained": _described(_BOOLEAN, "It does not lead, and no task is left there."),
            "leads": _BOOLEAN,
            "tasks_left": _described(COUNT_OR_NULL, "null, as below: nobody counts."),
            "steps_waiting": _described(COUNT_OR_NULL, "That may run nowhere else."),
            "detail": _described(TEXT, "The same in words."),
        }
    ),
    "Drill": object_of(
        {
            "number": COUNT,
            "region": TEXT,
            "for_s": SECONDS,
            "by": TEXT,
            "phase": {"enum": list(get_args(DrillPhase))},
            "asked_at": TIME,
            "silent_at": TIME_OR_NULL,
            "until": _described(TIME_OR_NULL, "When the silence is to end."),
            "returned_at": TIME_OR_NULL,
            "ended_at": TIME_OR_NULL,
            "outcome": _described(
                {"enum": [outcome or None for outcome in get_args(DrillOutcome)]},
                "stopped: by a person. ended_early: as when another region faltered. called_off: nobody fell silent.",
            ),
            "reason": _described(TEXT, "Of the outcome."),
            "leader_before": TEXT,
            "pause_s": _described(_NUMBER_OR_NULL, "For how long nobody decided. null: not measured."),
            "took_over": _described(TEXT, "The node that led after the pause; empty: the leader stayed."),
            "took_over_region": TEXT,
            "tasks_repeated": _described(COUNT, "That its nodes had when they fell silent."),
            "not_as_before": _list_of(TEXT, "At its end, in words."),
            "detail": _described(TEXT, "What it waits for, or its report."),
        }
    ),
}
