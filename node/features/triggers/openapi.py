"""The OpenAPI response schemas of the schedule routes."""

from __future__ import annotations

from typing import Final

from node.api.openapi.schema import COUNT, TEXT, TEXT_OR_NULL, TIME, TIME_OR_NULL, Json, object_of, ref
from node.features.triggers.message_triggers.openapi import TRIGGER_SCHEMAS

_PAUSED: Final = object_of({"since": TIME, "by": TEXT, "reason": TEXT})


def _or_null(schema: Json) -> Json:
    return {"anyOf": [schema, {"type": "null"}]}


def _page_of(name: str) -> Json:
    return object_of({"items": {"type": "array", "items": ref(name)}, "cursor": TEXT_OR_NULL})


SCHEMAS: Final[dict[str, Json]] = {
    **TRIGGER_SCHEMAS,
    "DueTime": object_of(
        {
            "time": {**TIME, "description": "On the clocks of the schedule's zone."},
            "starts_at": {**TIME, "description": "When it may start, if that is another time."},
            "closed": {**TEXT, "description": "Why it will be skipped."},
            "moved": {**TEXT, "description": "Where a calendar has moved it, and why."},
            "note": {**TEXT, "description": "What is odd about it."},
        },
        optional=("starts_at", "closed", "moved", "note"),
    ),
    "DueTimes": object_of(
        {
            "in_words": {**TEXT, "description": "When it is due."},
            "items": {"type": "array", "items": ref("DueTime")},
        }
    ),
    "ScheduleLine": object_of(
        {
            "what": {"enum": ["started", "skipped", "missed", "refused"]},
            "time": {**TIME, "description": "The due time."},
            "until": {**TIME, "description": "The last one of `count` that say the same."},
            "count": COUNT,
            "reason": TEXT,
            "execution_id": TEXT,
            "since": {**TIME, "description": "The run covers the time from here to `time`."},
            "status": {**TEXT_OR_NULL, "description": "How the run has ended."},
            "ended_at": TIME_OR_NULL,
            "backfill": TEXT,
            "by": {**TEXT, "description": "Who asked for it, if it was not due."},
            "delivery": {**TEXT, "description": "What a hook was sent; `run` takes it again."},
        },
        optional=(
            "until",
            "count",
            "reason",
            "execution_id",
            "since",
            "status",
            "ended_at",
            "backfill",
            "by",
            "delivery",
        ),
    ),
    "ScheduleLog": _page_of("ScheduleLine"),
    "Schedule": object_of(
        {
            "name": TEXT,
            "definition": ref("ScheduleBody"),
            "in_words": {**TEXT, "description": "When it is due."},
            "revision": {"type": "integer", "minimum": 1},
            "changed_at": TIME,
            "changed_by": TEXT,
            "next": {"type": "array", "items": ref("DueTime")},
            "paused": _or_null(_PAUSED),
            "last_run": _or_null(ref("ScheduleLine")),
            "last_without_run": _or_null(ref("ScheduleLine")),
            "failures": {**COUNT, "description": "Runs that failed since one completed."},
            "running": {"type": "array", "items": TEXT},
            "waiting": {**COUNT, "description": "Runs that wait for their turn, or for others."},
            "backlog": {
                **COUNT,
                "description": "Webhook deliveries and events that a pause has delayed and that have not started. "
                "`waiting` includes them.",
            },
            "at_risk": {**TEXT, "description": "Why a run may end too late."},
            "trigger": ref("Trigger"),
            "address": {
                **TEXT,
                "description": "Of its hook: who knows it starts it. Below the cluster's own address, where that is "
                "not configured.",
            },
        },
        optional=("address", "trigger"),
    ),
    "Taken": object_of(
        {
            "delivery": {**TEXT_OR_NULL, "description": "Its id in the log of the schedule."},
            "execution_id": {**TEXT_OR_NULL, "description": "null: it was skipped, as the log says."},
            "repeated": {"type": "boolean", "description": "It was taken before, and starts nothing more."},
        }
    ),
    "EventsTaken": object_of(
        {
            "events": {
                "type": "array",
                "items": object_of(
                    {
                        "id": TEXT,
                        "source": TEXT,
                        "schedules": {
                            "type": "array",
                            "items": object_of(
                                {
                                    "name": TEXT,
                                    "execution_id": TEXT_OR_NULL,
                                    "repeated": {"type": "boolean"},
                                    "reason": {**TEXT, "description": "Why it did not start."},
                                },
                                optional=("repeated", "reason"),
                            ),
                        },
                    }
                ),
            }
        }
    ),
    "SchedulePage": _page_of("Schedule"),
    "Backfill": object_of(
        {
            "id": TEXT_OR_NULL,
            "from": TIME,
            "to": TIME,
            "max": {"type": "integer", "minimum": 1, "description": "Runs at once."},
            "again": {"type": "boolean", "description": "Also due times that have a completed run."},
            "status": {"enum": ["planned", "running", "paused", "done", "cancelled"]},
            "by": TEXT,
            "created_at": TIME_OR_NULL,
            "planned": {**COUNT, "description": "Due times to start."},
            "left_out": {**COUNT, "description": "Closed days, and due times that have a completed run."},
            "started": COUNT,
            "completed": COUNT,
            "failed": COUNT,
            "times": {"type": "array", "items": TIME, "description": "Of a plan: the first 1,000."},
        },
        optional=("times",),
    ),
    "BackfillPage": _page_of("Backfill"),
    "Calendar": object_of(
        {
            "name": TEXT,
            "definition": ref("CalendarBody"),
            "revision": {"type": "integer", "minimum": 1},
            "changed_at": TIME,
            "changed_by": TEXT,
            "schedules": {"type": "array", "items": TEXT, "description": "Those that go by it."},
        }
    ),
    "CalendarPage": _page_of("Calendar"),
}
