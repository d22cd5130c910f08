"""The OpenAPI response schemas of message triggers."""

from __future__ import annotations

from typing import Final, get_args

from node.api.openapi.schema import COUNT, TEXT, TEXT_OR_NULL, TIME, Json, object_of
from node.features.triggers.message_triggers.wire import TriggerStatus

_STATUS_FIELDS: Final[dict[str, Json]] = {
    "state": {"enum": list(get_args(TriggerStatus))},
    "why": {**TEXT, "description": "What it fails for, or is held back by."},
    "rate_per_s": {"type": "number", "description": "Messages, in the last ten seconds or so."},
    "behind": {"type": ["integer", "null"], "description": "Messages that wait, if its server says that."},
    "messages": {**COUNT, "description": "Taken so far."},
}


def _array_of(fields: dict[str, Json], description: str) -> Json:
    return {"type": "array", "items": object_of(fields), "description": description}


TRIGGER_SCHEMAS: Final[dict[str, Json]] = {
    "Trigger": object_of(
        {
            "type": TEXT,
            "package": {**TEXT, "description": "`name==version`"},
            "has_positions": {"type": "boolean"},
            **_STATUS_FIELDS,
            "refused": {**COUNT, "description": "Of these, those that became failed executions at once."},
            "repeated": {**COUNT, "description": "Delivered again, and recognised."},
            "last_error": {
                "anyOf": [
                    object_of({"at": TIME, "code": TEXT, "message": TEXT, "node": TEXT}),
                    {"type": "null"},
                ]
            },
            "last_refused": _array_of(
                {"at": TIME, "execution_id": TEXT, "reason": TEXT}, "Newest first. Empty in lists."
            ),
            "partitions": _array_of(
                {"name": TEXT, "node": TEXT_OR_NULL, "position": TEXT_OR_NULL, **_STATUS_FIELDS},
                "Empty in lists.",
            ),
            "warnings": {
                "type": "array",
                "items": TEXT,
                "description": "Conditions under which the server has lost messages, or can lose them.",
            },
        }
    ),
    "TriggerDryRun": object_of(
        {
            "node": {**TEXT, "description": "Which has read them."},
            "items": _array_of(
                {
                    "partition": TEXT,
                    "position": TEXT_OR_NULL,
                    "event": {"description": "`schedule.event`"},
                    "inputs": {"type": ["object", "null"]},
                    "refused": {**TEXT, "description": "Why it would become a failed execution."},
                    "withheld": {**TEXT, "description": "Why `event` and `inputs` are not shown."},
                },
                "One for each execution.",
            ),
        }
    ),
}
