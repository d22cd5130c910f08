"""The OpenAPI schemas of the dead-letter routes."""

from __future__ import annotations

from typing import Final

from node.api.openapi.schema import COUNT, TEXT, TEXT_OR_NULL, TIME, TIME_OR_NULL, Json, object_of, ref

SCHEMAS: Final[dict[str, Json]] = {
    "LettersBody": {
        "properties": {
            # The route actually accepts a string, the workflow ID. Clients are generated from this schema.
            "workflow": {
                "type": "object",
                "description": "A payload: {nodes: […], edges: […]}, as the editor exports it.",
            }
        }
    },
    "DeadLetter": object_of(
        {
            "id": {"type": "string", "pattern": "^dl-[0-9]+$"},
            "kind": {"enum": ["dead_letter", "pause"]},
            "queue": TEXT,
            "execution_id": TEXT,
            "workflow_id": TEXT,
            "workflow_version": {"type": ["integer", "null"]},
            "tenant": TEXT,
            "step": TEXT,
            "step_type": TEXT,
            "path": {"type": "array", "items": COUNT},
            "error": ref("ExecutionError"),
            "errors": {
                "type": "array",
                "items": object_of({"time": TIME, "attempt": COUNT, "code": TEXT, "message": TEXT}),
                "description": "The last ones, oldest first.",
            },
            "attempts": {**COUNT, "description": "Since the start, or the last redrive."},
            "generation": {
                **COUNT,
                "description": "The number of redrives that changed the idempotency key.",
            },
            "time": {**TIME, "description": "Since when it waits."},
            "expires_at": {**TIME_OR_NULL, "description": "When it is purged by its age; null: never."},
            "fingerprint": {"type": "string", "description": "The same for failures that are alike."},
            "payload": object_of(
                {
                    "steps": {"type": "array", "items": TEXT},
                    "item": {"type": "boolean"},
                    "bytes": COUNT,
                    "edited": {"type": "boolean"},
                }
            ),
            "input_fixed_because": {
                **TEXT_OR_NULL,
                "description": "Why no edited input is taken; null: one is.",
            },
            "value_refused_because": {
                **TEXT_OR_NULL,
                "description": "Why no value can be its result; null: one can.",
            },
            "in_doubt": {
                "type": "boolean",
                "description": "Whether a write of the step, its loop or its child may have taken effect.",
            },
            "writes": {
                "type": "array",
                "items": ref("Write"),
                "description": "The in-doubt writes, and those that a redrive would send. Lists omit this field.",
            },
            "inputs": {"type": "object", "description": "With ?inputs=1: what the step gets, by step."},
            "item": {"description": "With ?inputs=1, in a loop: its item and round."},
        },
        optional=("writes", "inputs", "item"),
    ),
    "DeadLetterPage": object_of(
        {"dead_letters": {"type": "array", "items": ref("DeadLetter")}, "cursor": TEXT_OR_NULL}
    ),
    "DeadLetterGroups": object_of(
        {
            "groups": {
                "type": "array",
                "items": object_of(
                    {
                        "fingerprint": TEXT,
                        "count": COUNT,
                        "first_at": TIME,
                        "last_at": TIME,
                        "workflow_id": TEXT,
                        "step": TEXT,
                        "code": TEXT,
                        "message": {"type": "string", "description": "Of the newest."},
                        "queues": {"type": "array", "items": TEXT},
                        "sample": {"type": "string", "description": "The id of the newest."},
                    }
                ),
            },
            "dead_letters": COUNT,
            "groups_total": COUNT,
        }
    ),
    "DeadLetterChanges": object_of(
        {
            "matched": COUNT,
            "done": {
                **COUNT,
                "description": "By this request; less than `matched` where others were at work.",
            },
            "up_to": {
                "type": "string",
                "description": "Send it with a repetition: later letters are not meant.",
            },
            "dry_run": {"type": "boolean"},
            "sample": {"type": "array", "items": ref("DeadLetter")},
        }
    ),
}
