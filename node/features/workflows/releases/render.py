"""Renders labels and releases as JSON, and defines their OpenAPI schemas."""

from __future__ import annotations

from typing import Any, Final

from node.api.openapi.schema import (
    COUNT,
    COUNT_OR_NULL,
    SECONDS,
    TAGS,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    TIME_OR_NULL,
    Json,
    object_of,
    ref,
)
from node.api.responses.render import compatibility_object, time_text
from node.coordinator.state.resources.releases import RUNNING, OutcomeTally
from node.coordinator.state.resources.workflows import LabelHistoryEntry, VersionLabel
from node.features.workflows.releases.canary_analysis import bad_rate_interval
from node.features.workflows.releases.queries import LabelsView, ReleaseView
from thaiyyal.api.workflows.names import LIVE


def labels_object(view: LabelsView) -> dict[str, Any]:
    """Return the JSON for the "WorkflowLabels" schema."""
    names = sorted(view.labels, key=lambda name: (name != LIVE, name))
    document = {
        "id": view.id,
        "newest_version": view.newest,
        "labels": [_label(name, view.labels[name], view.release) for name in names],
        "release": view.release and _release(view.id, view.release),
        "moves": list(map(_move, reversed(view.moves))),
    }
    if view.compatibility is not None:
        document["compatibility"] = compatibility_object(view.compatibility)
    return document


def _label(name: str, label: VersionLabel, view: ReleaseView | None) -> dict[str, Any]:
    is_moving = view is not None and view.release.label == name and not view.release.ended_at
    before = label.version if is_moving else label.before[-1] if label.before else None
    return {"name": name, "version": label.version, "before": before}


def _move(move: LabelHistoryEntry) -> dict[str, Any]:
    return {
        "number": move.number,
        "label": move.label,
        "action": move.action,
        "from_version": move.old or None,
        "to_version": move.new or None,
        "share": _percent(move.share),
        "at": time_text(move.at),
        "by": move.mover.by,
        "reason": move.mover.reason,
    }


def _release(id: str, view: ReleaseView) -> dict[str, Any]:
    release, terms = view.release, view.release.terms
    return {
        "name": f"{id}@{release.new}",
        "label": release.label,
        "status": release.status,
        "steps": list(map(_percent, terms.shares)),
        "step": release.step,
        "share": _percent(release.share),
        "every_s": terms.every_s,
        "min": terms.judged_min,
        "by_key": terms.by_key or None,
        "started_at": time_text(release.began_at),
        "started_by": release.by,
        "reason": release.reason,
        "next_at": time_text(release.since + terms.every_s) if release.status == RUNNING else None,
        "ended_at": time_text(release.ended_at) if release.ended_at else None,
        "slow_after_s": release.slow_s or None,
        "waits_for": view.waits_for,
        "outcome": release.outcome,
        "old": _side(release.old, view.old, view.earlier),
        "new": _side(release.new, view.new, 0),
    }


_COUNT_FIELDS: Final = (
    "judged",
    "bad",
    "failed",
    "dead_letters",
    "terminated",
    "slow",
    "refused",
    "under_way",
)


def _side(version: int, tally: OutcomeTally, earlier: int) -> dict[str, Any]:
    counts = {name: getattr(tally, name) for name in _COUNT_FIELDS}
    return {
        "version": version,
        **counts,
        "earlier": earlier,
        "interval": [round(end, 6) for end in bad_rate_interval(tally)],
    }


def _percent(share: int) -> float:
    return share / 100 if share % 100 else share // 100


def _array(items: Json, description: str) -> Json:
    return {"type": "array", "items": items, "description": description}


_PERCENT: Final[Json] = {"type": "number", "minimum": 0, "maximum": 100}
_ACTIONS: Final = (
    "register, apply, label, unlabel, release, grow, hold, resume, complete, rollback, turn_back, expire, "
    "give_way"
)
SCHEMAS: Final[dict[str, Json]] = {
    "WorkflowLabels": object_of(
        {
            "id": TEXT,
            "newest_version": COUNT,
            "labels": _array(
                object_of({"name": TEXT, "version": COUNT, "before": COUNT_OR_NULL}),
                "During a release `version` is the old one. `before`: where a rollback leads.",
            ),
            "release": {
                "anyOf": [ref("Release"), {"type": "null"}],
                "description": "Under way, or the last.",
            },
            "moves": _array(ref("LabelMove"), "The last hundred, newest first."),
            "compatibility": ref("Compatibility"),
        },
        optional=("compatibility",),
    ),
    "LabelMove": object_of(
        {
            "number": COUNT,
            "label": TEXT,
            "action": {**TEXT, "description": f"{_ACTIONS}."},
            "from_version": COUNT_OR_NULL,
            "to_version": COUNT_OR_NULL,
            "share": _PERCENT,
            "at": TIME,
            "by": {**TEXT, "description": "Empty: the cluster itself."},
            "reason": TEXT,
        }
    ),
    "Release": object_of(
        {
            "name": TEXT,
            "label": TEXT,
            "status": {
                "enum": ["running", "held", "completed", "turned_back", "rolled_back", "expired", "gave_way"]
            },
            "steps": _array(_PERCENT, "Shares of the new version."),
            "step": {**COUNT, "description": "Place in `steps`, from 0."},
            "share": _PERCENT,
            "every_s": SECONDS,
            "min": COUNT,
            "by_key": TEXT_OR_NULL,
            "started_at": TIME,
            "started_by": TEXT,
            "reason": TEXT,
            "next_at": {**TIME_OR_NULL, "description": "When the time of this step is over."},
            "ended_at": TIME_OR_NULL,
            "slow_after_s": {
                "type": ["number", "null"],
                "description": "An execution with more active time (duration without declared waits) is too slow. "
                "Null until an execution of the old version has completed.",
            },
            "waits_for": TEXT,
            "outcome": TEXT,
            "old": ref("ReleaseSide"),
            "new": ref("ReleaseSide"),
        }
    ),
    "ReleaseSide": object_of(
        {
            "version": COUNT,
            **dict.fromkeys(_COUNT_FIELDS, COUNT),
            "earlier": {**COUNT, "description": "Of the judged ones: from before the release."},
            "interval": _array(
                {"type": "number"}, "Wilson's, 95 %, of `bad` among `judged` and `under_way`; 0 to 1."
            ),
        }
    ),
    "WorkflowUse": object_of(
        {
            "versions": _array(
                object_of({"version": COUNT, "executions": COUNT}), "Those with live executions."
            ),
            "node_labels": _array(
                object_of(
                    {
                        "labels": TAGS,
                        "versions": _array(COUNT, "That ask for them."),
                        "executions": COUNT,
                        "starts": {
                            "type": "boolean",
                            "description": "A label points to one of the versions.",
                        },
                        "nodes": {**COUNT, "description": "That have them, and take work."},
                        "region": {**TEXT, "description": "Where they require one."},
                    },
                    optional=("region",),
                ),
                "What live executions and new starts need of nodes.",
            ),
        }
    ),
}
