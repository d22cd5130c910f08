"""The response schemas of the time travel routes."""

from __future__ import annotations

from typing import Final, get_args

from node.api.openapi.schema import ANY, COUNT, COUNT_OR_NULL, TEXT, TEXT_OR_NULL, Json, object_of, ref
from node.features.debugging.recordings.lineage.lines import LineageKind
from node.features.debugging.recordings.responses import RoundStatus


def _list_of(items: Json, description: str) -> Json:
    return {"type": "array", "items": items, "description": description}


def _flag(description: str) -> Json:
    return {"type": "boolean", "description": description}


_PATH: Final = _list_of(COUNT, "A round of a loop, the outermost first; empty outside loops.")
_NAME: Final[Json] = {**TEXT, "description": "An expression that gives the value there."}
_MASKED: Final = _list_of(
    TEXT, "Masks that have stood for values which the caller does not see; absent if none."
)
_REACH: Final[dict[str, Json]] = {
    "last_event": {**COUNT, "description": "The last event that can be shown."},
    "exact_until": {
        **COUNT_OR_NULL,
        "description": "The first event that is computed otherwise than the history has it; null if none is.",
    },
}

_MOMENT: Final = object_of(
    {
        "steps": _list_of(ref("MomentStep"), "As they were."),
        "at": COUNT,
        "event": ref("Event"),
        "events": {**COUNT, "description": "How many the history has."},
        **_REACH,
        "path": {
            **_PATH,
            "description": "The round whose results, and those around it, are in `node_results`.",
        },
        "item": {"description": "Of that round; null outside loops."},
        "inputs": ANY,
        "variables": {"description": "By name."},
        "state": {
            "description": "`counter`, `accumulator` and `context`, as far as steps have touched them."
        },
        "unknown": _list_of(TEXT, "Names whose values cannot be worked out at this event."),
        "signals": {
            "type": "object",
            "additionalProperties": {"type": "array", "items": ANY},
            "description": "Those that no step has read, by name.",
        },
        "rounds": _list_of(ref("MomentRound"), "Of those that have begun, the nearest to `path`."),
        "rounds_total": COUNT,
        "changed": _list_of(ref("MomentChange"), "Since the event before."),
        "changed_more": _flag("More has changed than is listed."),
        "step_values": ref("MomentStepValues"),
        "masked": _MASKED,
    },
    optional=("step_values", "masked"),
)

SCHEMAS: Final[dict[str, Json]] = {
    "Moment": {"allOf": [ref("Execution"), _MOMENT]},
    "MomentStep": {
        "allOf": [
            ref("Step"),
            object_of(
                {"child": {**TEXT, "description": "The execution that it has started last."}},
                optional=("child",),
            ),
        ]
    },
    "MomentRound": object_of({"step": TEXT, "path": _PATH, "status": {"enum": list(get_args(RoundStatus))}}),
    "MomentChange": object_of(
        {
            "name": _NAME,
            "path": _PATH,
            "before": {"description": "Absent if there was no value."},
            "after": {"description": "Absent if there is none."},
        },
        optional=("before", "after"),
    ),
    "MomentStepValues": object_of(
        {
            "step": TEXT,
            "path": _PATH,
            "got": _list_of(object_of({"name": _NAME, "value": ANY}), "By its edges, and what it names."),
            "gave": ANY,
            "error": ref("ExecutionError"),
            "edited": _flag("Somebody has edited its input or its item."),
        },
        optional=("gave", "error"),
    ),
    "MomentValue": object_of(
        {
            "at": {**COUNT_OR_NULL, "description": "Null: with `first`, it holds at no event."},
            "path": _PATH,
            "event": {"anyOf": [ref("Event"), {"type": "null"}]},
            "value": ANY,
            **_REACH,
            "problem": {**TEXT, "description": "With `first`: why it could be evaluated at no event."},
            "masked": _MASKED,
        },
        optional=("problem", "masked"),
    ),
    "ValueOrigin": object_of(
        {"at": COUNT, "origin": ref("OriginLine"), "masked": _MASKED}, optional=("masked",)
    ),
    "OriginLine": object_of(
        {
            "name": _NAME,
            "value": {"description": "Absent if it is not known, or too big."},
            "kind": {"enum": list(get_args(LineageKind))},
            "text": {**TEXT, "description": "What has made it, for people."},
            "execution": TEXT,
            "step": TEXT_OR_NULL,
            "path": _PATH,
            "event": COUNT,
            "read_as": {**TEXT, "description": "What the line above calls it, if not `name`."},
            "via": _list_of(TEXT, "Steps that have only passed it on, the nearest first."),
            "came": {**COUNT, "description": "The event of the signal, or of the edit."},
            "more": _flag("`from` is cut short: ask for the origin of this line."),
            "again": _flag("It is unfolded at another line of this answer."),
            "from": _list_of(ref("OriginLine"), "What it was made of."),
        },
        optional=("value", "read_as", "via", "came", "more", "again"),
    ),
}
