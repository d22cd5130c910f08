"""Renders schedules, backfills and calendars as JSON for the API."""

from __future__ import annotations

from typing import Any

from msgspec import json as msgspec_json
from msgspec.structs import asdict

from node.api.responses.render import time_or_null, time_text, to_json_data
from node.features.triggers.backfills.queries import BackfillView
from node.features.triggers.definition import definition_of
from node.features.triggers.message_triggers.views import TriggerView
from node.features.triggers.recurrence.descriptions import describe_rule
from node.features.triggers.rows import ScheduleLogEntry
from node.features.triggers.run_requests import format_local_time
from node.features.triggers.views import CalendarView, ScheduledTimeView, ScheduleView
from node.language import codec


def schedule_object(view: ScheduleView) -> dict[str, Any]:
    """Render a schedule with its definition and its current status."""
    zone = definition_of(view.definition).zone
    definition = msgspec_json.decode(view.definition)
    if view.inputs is not None:
        definition["inputs"] = to_json_data(codec.decode(view.inputs))
    paused = view.paused
    return {
        "name": view.name,
        "definition": definition,
        "in_words": describe_when(view.definition),
        "revision": view.revision,
        "changed_at": time_text(view.changed_at),
        "changed_by": view.changed_by,
        "next": [scheduled_time_object(due, zone) for due in view.next],
        "paused": None
        if paused is None
        else {"since": time_text(paused.since), "by": paused.by, "reason": paused.reason},
        "last_run": log_entry_object(view.last, zone) if view.last is not None else None,
        "last_without_run": log_entry_object(view.skipped, zone) if view.skipped is not None else None,
        "failures": view.failures,
        "running": view.running,
        "waiting": view.waiting,
        "backlog": view.backlog,
        "at_risk": view.at_risk,
    } | ({} if view.trigger is None else {"trigger": _trigger_object(view.trigger)})


def _trigger_object(view: TriggerView) -> dict[str, Any]:
    error = view.last_error
    return asdict(view) | {
        "last_error": error and asdict(error) | {"at": time_text(error.at)},
        "last_refused": [asdict(each) | {"at": time_text(each.at)} for each in view.last_refused],
        "partitions": list(map(asdict, view.partitions)),
        "warnings": list(view.warnings),
    }


def describe_when(text: bytes) -> str:
    """Describe in plain English when the schedule with this JSON definition runs."""
    definition = definition_of(text)
    if definition.rule is not None:
        return describe_rule(definition.rule)
    if (subscription := definition.subscription) is not None:
        what = f"up to {subscription.batch} messages at a time" if subscription.batch > 1 else "each message"
        return f"on {what} of {subscription.type}" + (
            f" from {subscription.connection}" if subscription.connection else ""
        )
    when = definition.body.when
    if "hook" in when:
        return "when its address is called"
    source = f" of {when['source']}" if "source" in when else ""
    return f"on each event {when['event']}{source}"


def scheduled_time_object(due: ScheduledTimeView, zone: str) -> dict[str, Any]:
    """Render an upcoming scheduled time."""
    found: dict[str, Any] = {"time": format_local_time(due.time, zone)}
    if due.start != due.time:
        found["starts_at"] = format_local_time(due.start, zone)
    for name in ("closed", "moved", "note"):
        if text := getattr(due, name):
            found[name] = text
    return found


def log_entry_object(line: ScheduleLogEntry, zone: str) -> dict[str, Any]:
    """Render an entry of a schedule's log."""
    found: dict[str, Any] = {"what": line.what, "time": format_local_time(line.time, zone)}
    if line.count > 1:
        found |= {"until": format_local_time(line.until, zone), "count": line.count}
    if line.reason:
        found["reason"] = line.reason
    if line.execution_id:
        found |= {
            "execution_id": line.execution_id,
            "since": format_local_time(line.since, zone),
            "status": line.status or None,
            "ended_at": time_or_null(line.ended_at or None),
        }
    if line.batch:
        found["backfill"] = line.batch
    if line.by:
        found["by"] = line.by
    if line.delivery:
        found["delivery"] = line.delivery
    return found


def backfill_object(view: BackfillView) -> dict[str, Any]:
    """Render a backfill with its progress. A dry run also lists the first times that it would start."""
    row = view.backfill
    found: dict[str, Any] = {
        "id": view.id or None,
        "from": format_local_time(row.first, view.zone),
        "to": format_local_time(row.last, view.zone),
        "max": row.most,
        "again": row.again,
        "status": row.status if view.id else "planned",
        "by": row.by,
        "created_at": time_or_null(row.created_at or None),
        "planned": row.planned,
        "left_out": row.left_out,
        "started": row.started,
        "completed": row.completed,
        "failed": row.failed,
    }
    if view.times:
        found["times"] = [format_local_time(time, view.zone) for time in view.times]
    return found


def calendar_object(view: CalendarView) -> dict[str, Any]:
    """Render a calendar with the schedules that use it."""
    return {
        "name": view.name,
        "definition": msgspec_json.decode(view.definition),
        "revision": view.revision,
        "changed_at": time_text(view.changed_at),
        "changed_by": view.changed_by,
        "schedules": view.schedules,
    }
