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
from node.api.openapi.type_schemas import SchemaBuilder
from node.coordinator.engine import StepStatus
from node.coordinator.operations import LateResultView, Status

_DEFINITION: Final[Json] = {
    "oneOf": [{"required": ["workflow"]}, {"required": ["workflow_id"]}],
    "dependentRequired": {"version": ["workflow_id"]},
}

DURATION: Final[Json] = {
    "type": ["number", "null"],
    "description": "Seconds from `created_at` to `finished_at`, including queues and waits. Null until the end.",
}

_PLACE: Final[Json] = {"step": TEXT, "path": {"type": "array", "items": COUNT}}


def _list_of(name: str, description: str) -> Json:
    return {"type": "array", "items": ref(name), "description": f"{description} At most 100 are listed."}


BUSINESS_KEY: Final = (
    "The business key. It is a digest if the workflow is classified or the tenant is encrypted."
)
STARTS_AT: Final = (
    "The earliest time at which a delayed, debounced or batched execution starts. Absent afterwards."
)

SCHEMAS: Final[dict[str, Json]] = {
    "StartBody": _DEFINITION,
    "BatchItem": _DEFINITION,
    "Execution": object_of(
        {
            "id": {"type": "string", "pattern": "^[0-9a-f]{26}$"},
            "workflow_id": TEXT,
            "workflow_version": {"type": ["integer", "null"]},
            "workflow_label": {
                **TEXT,
                "description": "The label that the execution was started with. Absent if started by version number.",
            },
            "business_key": {**TEXT, "description": BUSINESS_KEY},
            "starts_at": {**TIME, "description": STARTS_AT},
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
            "calls_total": {
                **COUNT,
                "description": "The number of calls that a workflow function has made. Absent for other workflows. "
                "The function and each of its calls count as one step in `steps_total` and `steps_done`.",
            },
            "steps": {"type": "array", "items": ref("Step"), "description": "With ?steps=1."},
            "usage": ref("Usage"),
            "parent": {
                "type": "string",
                "description": "The execution whose sub_workflow step started this one.",
            },
            "origin": {"type": "string", "description": "The execution that this one was forked from."},
            "started_by": {
                **object_of({"kind": {"enum": ["schedule"]}, "name": TEXT, "time": TIME, "since": TIME}),
                "description": "The trigger that started the execution. `time` is the scheduled time, and the run "
                "covers the period from `since`.",
            },
            "expected_end": {
                **ref("ExpectedTime"),
                "description": "The estimated end. Returned only when a single execution is read without `wait_s`. "
                "Absent if the execution has ended, is paused or blocked, or if there are too few "
                "similar executions.",
            },
            "waited_for_regions_s": {
                "type": "number",
                "description": "Seconds that commits and tasks on the critical path spent on round trips to other "
                "regions. Absent if there were none.",
            },
            "cleanup": ref("Cleanup"),
            "restarted_as": {
                **TEXT,
                "description": "The execution that a `restart` step replaced this one with.",
            },
            "restarted_from": {**TEXT, "description": "The execution whose `restart` step started this one."},
            "deduplicated": {
                "type": "boolean",
                "description": "True if an earlier request with the same idempotency key started this execution, or "
                "if `use_existing` returned it.",
            },
            "warnings": {
                "type": "array",
                "items": TEXT,
                "description": "Returned in the response to a start with an inline workflow: its first 20 warnings, "
                "each as `PATH: message`.",
            },
            "signal": {
                **object_of({"taken": {"type": "boolean"}, "waits": {"type": "array", "items": TEXT}}),
                "description": "Returned in the response to a signal. `taken` is true if a waiting step received the "
                "signal; otherwise it is stored until a step waits for it. `waits` lists the signals "
                "that steps are waiting for now.",
            },
        },
        optional=(
            "business_key",
            "starts_at",
            "calls_total",
            "inputs",
            "steps",
            "usage",
            "parent",
            "origin",
            "started_by",
            "deduplicated",
            "warnings",
            "workflow_label",
            "expected_end",
            "waited_for_regions_s",
            "signal",
            "cleanup",
            "restarted_as",
            "restarted_from",
        ),
    ),
    "Cleanup": {
        **object_of(
            {
                "outcome": {
                    "anyOf": [{"enum": ["completed", "failed", "cancelled", "restarted"]}, {"type": "null"}],
                    "description": "How the normal flow ended. Null while it runs.",
                },
                "compensation": {
                    "enum": ["none", "pending", "running", "blocked", "completed", "failed", "skipped"]
                },
                "compensated": {**COUNT, "description": "The number of completed compensations."},
                "remaining": {**COUNT, "description": "The number of compensations that have not ended."},
                "running": {"anyOf": [ref("RunningCompensation"), {"type": "null"}]},
                "in_doubt": _list_of("StepPlace", "The writes that a person must resolve first."),
                "failures": _list_of("CleanupFailure", "The failed compensations and `finally` steps."),
                "skipped": _list_of("StepPlace", "The steps whose compensations a termination has skipped."),
                "finally": {"enum": ["none", "pending", "running", "completed", "failed", "skipped"]},
                "can_retry": {
                    "type": "boolean",
                    "description": "True if it failed, and was not compensated.",
                },
                "truncated": {
                    "type": "boolean",
                    "description": "Whether a list omits the steps after its first 100.",
                },
            }
        ),
        "description": "The state of the compensations and `finally` steps. Absent if there are none.",
    },
    "StepPlace": object_of(_PLACE),
    "RunningCompensation": object_of(_PLACE | {"child": TEXT_OR_NULL}),
    "CleanupFailure": object_of(_PLACE | {"error": ref("ExecutionError"), "dead_letter": TEXT_OR_NULL}),
    "ExpectedTime": {
        **object_of({"earliest": TIME, "latest": TIME}),
        "description": "The 80% prediction interval, based on the durations of earlier executions.",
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
                "description": "The usage of all attempts, including the steps that ran in the same task.",
            },
            "phase": {"enum": ["compensation", "finally"], "description": "Absent in the normal flow."},
            "compensates": {**TEXT, "description": "The step whose compensation this step belongs to."},
            "heartbeat": {
                **ref("Heartbeat"),
                "description": "Absent unless the running attempt has sent one.",
            },
            "late_result": {
                **ref("LateResult"),
                "description": "Absent unless the outcome of a write arrived after its worker was declared lost.",
            },
        },
        optional=("phase", "compensates", "heartbeat", "late_result"),
    ),
    "LateResult": SchemaBuilder().inline(LateResultView),
    "ExecutionError": object_of(
        {
            "code": TEXT,
            "message": TEXT,
            "node": TEXT_OR_NULL,
            "type": TEXT,
            "path": {
                "type": "array",
                "items": COUNT,
                "description": "The loop path, if the failure was inside a loop.",
            },
            "place": {
                "type": "string",
                "description": "The loop path with step ids and zero-based indexes, such as `share[137]`.",
            },
            "item": {"type": "string", "description": "The start of the loop item that failed."},
        },
        optional=("type", "path", "place", "item"),
    ),
    "BatchAnswer": object_of(
        {
            "executions": {
                "type": "array",
                "description": "The results, in the order of the request.",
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
