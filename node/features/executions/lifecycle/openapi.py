"""The OpenAPI schemas of executions, their steps and their events.

They are written by hand because, for speed, node/api/responses/render.py renders these objects without types.
"""

from __future__ import annotations

from typing import Final, get_args

from node.api.openapi.schema import (
    ANY,
    COUNT,
    TAGS,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    TIME_OR_NULL,
    Json,
    object_of,
    ref,
)
from node.coordinator.interface.views import Status, StepStatus

_DEFINITION: Final[Json] = {
    "oneOf": [{"required": ["workflow"]}, {"required": ["workflow_id"]}],
    "dependentRequired": {"version": ["workflow_id"]},
}

DURATION: Final[Json] = {
    "type": ["number", "null"],
    "description": "Seconds from `created_at` to `finished_at`, including queues and waits. Null until the end.",
}

SCHEMAS: Final[dict[str, Json]] = {
    "StartBody": _DEFINITION,
    "BatchItem": _DEFINITION,
    "Execution": object_of(
        {
            "id": {"type": "string", "pattern": "^[0-9a-f]{26}$"},
            "workflow_id": TEXT,
            "workflow_version": {"type": ["integer", "null"]},
            "workflow_label": {**TEXT, "description": "By which it was started; absent if by a number."},
            "status": {"enum": list(get_args(Status))},
            "node_results": {
                "type": "object",
                "description": 'Result by step id. Non-finite numbers are {"$float": "NaN"}.',
            },
            "inputs": {"description": "With ?inputs=1."},
            "final_output": ANY,
            "error": {"anyOf": [ref("ExecutionError"), {"type": "null"}]},
            "created_at": TIME,
            "started_at": TIME_OR_NULL,
            "finished_at": TIME_OR_NULL,
            "duration_s": DURATION,
            "priority": COUNT,
            "tags": TAGS,
            "steps_total": COUNT,
            "steps_done": COUNT,
            "steps": {"type": "array", "items": ref("Step"), "description": "With ?steps=1."},
            "usage": ref("Usage"),
            "parent": {
                "type": "string",
                "description": "The execution whose sub_workflow step started this one.",
            },
            "origin": {"type": "string", "description": "The execution that this one was forked from."},
            "started_by": {
                **object_of({"kind": {"enum": ["schedule"]}, "name": TEXT, "time": TIME, "since": TIME}),
                "description": "What has started it. It was due at `time`, and covers what came since `since`.",
            },
            "expected_end": {
                **ref("ExpectedTime"),
                "description": "When one execution is read without `wait_s`. Absent where it has ended, is paused or "
                "held, or too few like it are known.",
            },
            "waited_for_regions_s": {
                "type": "number",
                "description": "Seconds that its commits and tasks were on their way to other regions and back, along "
                "the steps that it has taken longest for. Absent where it has not waited for any.",
            },
            "deduplicated": {
                "type": "boolean",
                "description": "True when the idempotency key had started this execution before.",
            },
            "signal": {
                **object_of({"taken": {"type": "boolean"}, "waits": {"type": "array", "items": TEXT}}),
                "description": "In the answer to a signal. `taken`: by a step that waited for it; else it is kept "
                "until one does. `waits`: the signals that steps wait for now.",
            },
        },
        optional=(
            "inputs",
            "steps",
            "usage",
            "parent",
            "origin",
            "started_by",
            "deduplicated",
            "workflow_label",
            "expected_end",
            "waited_for_regions_s",
            "signal",
        ),
    ),
    "ExpectedTime": {
        **object_of({"earliest": TIME, "latest": TIME}),
        "description": "80 of 100 come between these, by the times of earlier ones.",
    },
    "Step": object_of(
        {
            "id": TEXT,
            "type": TEXT,
            "status": {"enum": list(get_args(StepStatus))},
            "path": {"type": "array", "items": COUNT, "description": "Loop path; empty outside loops."},
            "attempt": COUNT,
            "started_at": TIME_OR_NULL,
            "finished_at": TIME_OR_NULL,
            "error": {"anyOf": [ref("ExecutionError"), {"type": "null"}]},
            "in_doubt": {
                "type": "boolean",
                "description": "Whether the step is a write that may have taken effect, although it has no result.",
            },
            "waits_for": TEXT_OR_NULL,
            "usage": {
                "anyOf": [ref("Usage"), {"type": "null"}],
                "description": "Of all its attempts, with the steps that ran in one task with it.",
            },
        }
    ),
    "ExecutionError": object_of(
        {
            "code": TEXT,
            "message": TEXT,
            "node": TEXT_OR_NULL,
            "type": TEXT,
            "path": {"type": "array", "items": COUNT, "description": "Loop path of what failed in a loop."},
            "place": {"type": "string", "description": "The same with the steps: `share[137]`, from 0."},
            "item": {"type": "string", "description": "The beginning of the item for which it failed."},
        },
        optional=("type", "path", "place", "item"),
    ),
    "BatchAnswer": object_of(
        {
            "executions": {
                "type": "array",
                "description": "In the order of the request.",
                "items": {"anyOf": [ref("Execution"), object_of({"problem": ref("Problem")})]},
            }
        }
    ),
    "Event": object_of(
        {
            "seq": {"type": "integer", "minimum": 1},
            "time": TIME,
            "type": TEXT,
            "step": TEXT,
            "path": {"type": "array", "items": COUNT},
            "attempt": COUNT,
            "detail": {"type": "object"},
        },
        optional=("step", "path", "attempt", "detail"),
    ),
}
