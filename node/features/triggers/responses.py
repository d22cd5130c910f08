"""The responses for schedules and backfills. Scheduled times are formatted in the schedule's time zone."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct
from msgspec import json as msgspec_json

from node.api.openapi.schema import Json
from node.api.responses.render import to_json_data
from node.features.triggers.backfills.queries import BackfillView
from node.features.triggers.definition import definition_of
from node.features.triggers.message_triggers.views import TriggerView
from node.features.triggers.recurrence.descriptions import describe_rule
from node.features.triggers.rows import ScheduleLogEntry
from node.features.triggers.run_requests import format_local_time
from node.features.triggers.views import ScheduledTimeView, ScheduleView
from node.json_fields import (
    Count,
    Doc,
    Flattened,
    JsonName,
    NullIfEmpty,
    OmitIfEmpty,
    OmitIfNone,
    Ref,
    Schema,
    Timestamp,
    TimeText,
    from_fields,
    schema_name,
)
from node.language import codec


@schema_name("DueTime")
class ScheduledTimeResponse(Struct, frozen=True):
    """An upcoming scheduled time."""

    time: Annotated[TimeText, Doc("On the clocks of the schedule's zone.")]
    starts_at: Annotated[OmitIfNone[TimeText], Doc("When it may start, if that is another time.")]
    closed: Annotated[OmitIfEmpty[str], Doc("Why it will be skipped.")]
    moved: Annotated[OmitIfEmpty[str], Doc("Where a calendar has moved it, and why.")]
    note: Annotated[OmitIfEmpty[str], Doc("What is odd about it.")]

    @classmethod
    def of(cls, view: ScheduledTimeView, zone: str) -> ScheduledTimeResponse:
        starts_at = None if view.start == view.time else format_local_time(view.start, zone)
        return from_fields(cls, view, time=format_local_time(view.time, zone), starts_at=starts_at)


@schema_name("DueTimes")
class ScheduledTimes(Struct, frozen=True):
    """The description of a rule, and its scheduled times."""

    in_words: Annotated[str, Doc("When it is due.")]
    items: list[ScheduledTimeResponse]


class LoggedRun(Struct, frozen=True):
    """The run that an entry of a schedule's log has started."""

    execution_id: str
    since: Annotated[TimeText, Doc("The run covers the time from here to `time`.")]
    status: Annotated[NullIfEmpty[str], Doc("How the run has ended.")]
    ended_at: NullIfEmpty[Timestamp]


@schema_name("ScheduleLine")
class LogEntryResponse(Struct, frozen=True):
    """An entry of a schedule's log."""

    what: Literal["started", "skipped", "missed", "refused"]
    time: Annotated[TimeText, Doc("The due time.")]
    until: Annotated[OmitIfNone[TimeText], Doc("The last one of `count` that say the same.")]
    count: OmitIfNone[Count]
    reason: OmitIfEmpty[str]
    run: Flattened[LoggedRun | None]
    batch: Annotated[OmitIfEmpty[str], JsonName("backfill")]
    by: Annotated[OmitIfEmpty[str], Doc("Who asked for it, if it was not due.")]
    delivery: Annotated[OmitIfEmpty[str], Doc("What a hook was sent; `run` takes it again.")]

    @classmethod
    def of(cls, entry: ScheduleLogEntry, zone: str) -> LogEntryResponse:
        until, count = (
            (format_local_time(entry.until, zone), entry.count) if entry.count > 1 else (None, None)
        )
        run = None
        if entry.execution_id:
            run = from_fields(LoggedRun, entry, since=format_local_time(entry.since, zone))
        return from_fields(
            cls, entry, time=format_local_time(entry.time, zone), until=until, count=count, run=run
        )


class SchedulePause(Struct, frozen=True):
    """The time, author and reason of a schedule's pause."""

    since: Timestamp
    by: str
    reason: str


@schema_name("Schedule")
class ScheduleResponse(Struct, frozen=True):
    """A schedule with its definition and its current status."""

    name: str
    definition: Annotated[Json, Ref("ScheduleBody")]
    in_words: Annotated[str, Doc("When it is due.")]
    revision: Annotated[int, Schema(minimum=1)]
    changed_at: Timestamp
    changed_by: str
    next: list[ScheduledTimeResponse]
    paused: SchedulePause | None
    last_run: LogEntryResponse | None
    last_without_run: LogEntryResponse | None
    failures: Annotated[Count, Doc("Runs that failed since one completed.")]
    running: list[str]
    waiting: Annotated[Count, Doc("Runs that wait for their turn, or for others.")]
    backlog: Annotated[
        Count,
        Doc(
            "Webhook deliveries and events that a pause has delayed and that have not started. "
            "`waiting` includes them."
        ),
    ]
    at_risk: Annotated[str, Doc("Why a run may end too late.")]
    trigger: OmitIfNone[TriggerView]
    address: Annotated[
        OmitIfNone[str],
        Doc(
            "Of its hook: who knows it starts it. Below the cluster's own address, where that is not configured."
        ),
    ]

    @classmethod
    def of(cls, view: ScheduleView, address: str | None = None) -> ScheduleResponse:
        zone = definition_of(view.definition).zone
        definition = msgspec_json.decode(view.definition)
        if view.inputs is not None:
            definition["inputs"] = to_json_data(codec.decode(view.inputs))
        return from_fields(
            cls,
            view,
            definition=definition,
            in_words=describe_when(view.definition),
            next=[ScheduledTimeResponse.of(each, zone) for each in view.next],
            paused=view.paused and from_fields(SchedulePause, view.paused),
            last_run=view.last and LogEntryResponse.of(view.last, zone),
            last_without_run=view.skipped and LogEntryResponse.of(view.skipped, zone),
            address=address,
        )


@schema_name("Backfill")
class BackfillResponse(Struct, frozen=True):
    """A backfill with its progress. A dry run also lists the first times that it would start."""

    id: NullIfEmpty[str]
    first: Annotated[TimeText, JsonName("from")]
    last: Annotated[TimeText, JsonName("to")]
    most: Annotated[int, JsonName("max"), Schema(minimum=1), Doc("Runs at once.")]
    again: Annotated[bool, Doc("Also due times that have a completed run.")]
    status: Literal["planned", "running", "paused", "done", "cancelled"]
    by: str
    created_at: NullIfEmpty[Timestamp]
    planned: Annotated[Count, Doc("Due times to start.")]
    left_out: Annotated[Count, Doc("Closed days, and due times that have a completed run.")]
    started: Count
    completed: Count
    failed: Count
    times: Annotated[OmitIfEmpty[list[TimeText]], Doc("Of a plan: the first 1,000.")]

    @classmethod
    def of(cls, view: BackfillView) -> BackfillResponse:
        row = view.backfill
        first, last, *times = (
            format_local_time(time, view.zone) for time in (row.first, row.last, *view.times)
        )
        status = row.status if view.id else "planned"
        return from_fields(cls, row, id=view.id, first=first, last=last, status=status, times=times)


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
