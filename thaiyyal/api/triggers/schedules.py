"""`client.schedules` and `client.calendars`: schedules, other triggers, and business calendars.

    nightly = await client.schedules.put(
        "nightly", {"workflow": "report", "when": {"cron": "0 2 * * *", "zone": "Europe/Berlin"}}
    )
    print(nightly.in_words, nightly.next[0].time)
    entries, more = await client.schedules.log("nightly")  # started, skipped or missed, and why

Pass times as strings, dates or datetimes. A time without a UTC offset is in the schedule's time zone. Results contain
strings with the offset that applies at that time.
"""

from __future__ import annotations

import json
import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import date
from typing import Any
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.consent import consent
from thaiyyal._transport.decoding import decode, decode_all, json_key
from thaiyyal._transport.paging import Listing, all_items, page_query
from thaiyyal.api.triggers.message_triggers import DryRunStart, MessageTriggerStatus
from thaiyyal.files import File
from thaiyyal.models import Execution, parse_execution

TimeInput = str | date
"""A time as a string, `date` or `datetime` (which is a subclass of `date`)."""


@dataclass(frozen=True, slots=True)
class ScheduledTime:
    """An upcoming scheduled time.

    - `starts_at`: the time at which the run may start, if that differs from `time`.
    - `closed`: the reason why it will be skipped.
    - `moved`: where a calendar has moved it, and why.
    - `note`: anything unusual about it.
    """

    time: str
    starts_at: str | None = None
    closed: str = ""
    moved: str = ""
    note: str = ""


@dataclass(frozen=True, slots=True)
class ScheduleLogEntry:
    """The outcome of a scheduled time, or the shared outcome of `count` consecutive ones up to `until`.

    `what` is `started`, `skipped` or `missed`, or `refused` for a rejected webhook delivery. It is `joined` or
    `signalled` if an existing execution received the start or the signal. A run covers the interval from `since`
    to `time`, and `status` is its final status.
    """

    what: str
    time: str
    until: str | None = None
    count: int = 1
    reason: str = ""
    execution_id: str | None = None
    since: str | None = None
    status: str | None = None
    ended_at: str | None = None
    backfill: str | None = None
    by: str = ""
    delivery: str | None = None


@dataclass(frozen=True, slots=True)
class Schedule:
    """A schedule and its status.

    - `last_without_run`: the latest log entry, if it did not start a run.
    - `running`: the ids of the ten oldest running executions. `running_total` counts all of them.
    - `waiting`: the number of runs that have not started.
    - `webhook_url`: the webhook URL, which is shown only to callers who may edit the schedule.
    """

    name: str
    definition: Mapping[str, Any]
    in_words: str
    revision: int
    changed_at: str
    changed_by: str
    next: tuple[ScheduledTime, ...]
    paused: Mapping[str, str] | None
    last_run: ScheduleLogEntry | None
    last_without_run: ScheduleLogEntry | None
    failures: int
    running: tuple[str, ...]
    waiting: int
    at_risk: str
    webhook_url: str | None = field(default=None, metadata=json_key("address"))
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)
    trigger: MessageTriggerStatus | None = None
    backlog: int = 0
    """The number of `waiting` runs that are webhook deliveries or events delayed by a pause."""
    running_total: int = 0

    @property
    def zone(self) -> str:
        """The time zone of the schedule."""
        return str(self.definition["when"].get("zone", "UTC"))


@dataclass(frozen=True, slots=True)
class Backfill:
    """A backfill, which runs past scheduled times, up to `max` at once.

    A dry run has no `id`, and its `times` lists the first of the `planned` times.
    """

    id: str | None
    start: str = field(metadata=json_key("from"))
    end: str = field(metadata=json_key("to"))
    max: int
    again: bool
    status: str
    by: str
    created_at: str | None
    planned: int
    left_out: int
    started: int
    completed: int
    failed: int
    times: tuple[str, ...] = ()
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class Calendar:
    """A calendar of open weekdays and closed dates. `schedules` lists the schedules that use it."""

    name: str
    definition: Mapping[str, Any]
    revision: int
    changed_at: str
    changed_by: str
    schedules: tuple[str, ...]
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)


class ScheduleCalls:
    """The methods of `client.schedules`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def put(
        self,
        name: str,
        definition: Mapping[str, Any],
        *,
        if_revision: int | None = None,
        positions: str | None = None,
    ) -> Schedule:
        """Create or update a schedule. This never starts runs for past times.

        With `if_revision`, the call fails with `conflict` unless that is the current revision. 0 requires a new
        schedule. If the fields of a message trigger change, `positions` says whether to `keep` or `forget` its read
        positions.
        """
        query = _revision_query(if_revision) | ({} if positions is None else {"positions": positions})
        return decode(Schedule, await self._connection.call("PUT", _path(name), query=query, body=definition))

    async def get(self, name: str) -> Schedule:
        """Return a schedule with its next five scheduled times, or fail with `not_found`."""
        return decode(Schedule, await self._connection.call("GET", _path(name)))

    async def list(
        self, *, limit: int = 100, cursor: str | None = None
    ) -> tuple[tuple[Schedule, ...], str | None]:
        """Return a page of schedules sorted by name, each with its next scheduled time, and the next page's cursor."""
        response = await self._connection.call("GET", "/v1/schedules", query=page_query(limit, cursor))
        return decode_all(Schedule, response["items"]), response["cursor"]

    async def delete(self, name: str, *, force: bool = False) -> None:
        """Delete a schedule. Its running executions continue, and its queued ones are cancelled.

        Without `force`, the call fails with `conflict` if acknowledged deliveries or events are queued.
        """
        await self._connection.call("DELETE", _path(name), query={"force": "true"} if force else {})

    async def next(
        self,
        name: str,
        *,
        start: TimeInput | None = None,
        until: TimeInput | None = None,
        limit: int | None = None,
    ) -> Listing[ScheduledTime]:
        """List the next ten scheduled times, or up to 500 with `until`. `truncated` is true if more follow.

        A date as `until` includes that whole day. `start` may be in the past, but the current definition is always
        used.
        """
        given = (("from", start), ("until", until))
        query = {key: _format_time(value) for key, value in given if value is not None}
        if limit is not None:
            query["limit"] = str(limit)
        response = await self._connection.call("GET", _path(name, "next"), query=query)
        return Listing(decode_all(ScheduledTime, response["items"]), response.get("truncated", False))

    async def preview(
        self,
        when: Mapping[str, Any],
        *,
        calendar: str | None = None,
        on_closed: str = "skip",
        spread: str | None = None,
        count: int = 5,
    ) -> tuple[ScheduledTime, ...]:
        """List the scheduled times that these settings would produce, without saving anything."""
        body = {"when": when, "on_closed": on_closed, "count": count}
        body |= {
            name: text for name, text in (("calendar", calendar), ("spread", spread)) if text is not None
        }
        response = await self._connection.call("POST", "/v1/schedules:preview", body=body)
        return decode_all(ScheduledTime, response["items"])

    async def log(
        self, name: str, *, limit: int = 100, cursor: str | None = None
    ) -> tuple[tuple[ScheduleLogEntry, ...], str | None]:
        """Return a page of outcomes of scheduled times, newest first, and the cursor for the next page."""
        response = await self._connection.call("GET", _path(name, "log"), query=page_query(limit, cursor))
        return decode_all(ScheduleLogEntry, response["items"]), response["cursor"]

    async def pause(self, name: str, *, reason: str = "") -> Schedule:
        """Pause a schedule. Scheduled times are skipped; webhook deliveries and events are stored in a backlog."""
        return decode(
            Schedule, await self._connection.call("POST", _path(name, "pause"), body={"reason": reason})
        )

    async def resume(self, name: str, *, reason: str = "") -> Schedule:
        """Resume a schedule from its next scheduled time, and run its backlog in order."""
        return decode(
            Schedule, await self._connection.call("POST", _path(name, "resume"), body={"reason": reason})
        )

    async def seek(
        self, name: str, at: str | None = None, *, position: str | None = None, partition: str | None = None
    ) -> Schedule:
        """Move the read position of a message trigger, in one `partition` or in all.

        Reading continues `at` a starting point such as `earliest`, or after `position`.
        """
        body = {"at": at, "position": position, "partition": partition, "key": secrets.token_hex(12)}
        return decode(
            Schedule, await self._connection.call("POST", _path(name, "begin"), body=body, key=body["key"])
        )

    async def clear_loss(self, name: str) -> Schedule:
        """Clear the record that a message trigger may have lost messages."""
        return decode(Schedule, await self._connection.call("POST", _path(name, "clear-loss")))

    async def dry_run(
        self,
        name: str,
        definition: Mapping[str, Any] | None = None,
        *,
        at: str | None = None,
        count: int = 10,
    ) -> tuple[DryRunStart, ...]:
        """Report what the next messages of a trigger would start, without acknowledging them.

        `at` selects another starting point, and `definition` tests an unsaved definition.
        """
        body = {"definition": definition, "at": at, "count": count}
        response = await self._connection.call("POST", _path(name, "dry-run"), body=body)
        return decode_all(DryRunStart, response["items"])

    async def rotate_url(self, name: str) -> Schedule:
        """Give a schedule a new webhook URL. The previous URL stops working."""
        return decode(Schedule, await self._connection.call("POST", _path(name, "address")))

    async def run(
        self,
        name: str,
        *,
        time: TimeInput | None = None,
        delivery: str | None = None,
        key: str | None = None,
        repeat_writes: bool = False,
    ) -> Execution:
        """Start a run now, without waiting for it. Use `client.wait(run.id)` to wait.

        `time` selects a past scheduled time. Without it, the run covers the interval since the last one. `delivery`
        reuses a webhook delivery, or the message of the refused execution with that id. As in `client.start`, each
        `key` starts only one run. A delivery whose execution may have sent a write needs `repeat_writes`.
        """
        body: dict[str, Any] = {"key": key or secrets.token_hex(12), **consent(repeat_writes=repeat_writes)}
        if time is not None:
            body["time"] = _format_time(time)
        if delivery is not None:
            body["delivery"] = delivery
        return parse_execution(
            await self._connection.call("POST", _path(name, "run"), body=body, key=body["key"])
        )

    async def backfill(
        self,
        name: str,
        start: TimeInput,
        end: TimeInput,
        *,
        max: int = 1,
        again: bool = False,
        dry_run: bool = False,
        key: str | None = None,
    ) -> Backfill:
        """Run the scheduled times from `start` to `end`, up to `max` at once. A date as `end` is exclusive.

        Times that already have a completed run are skipped unless you pass `again`. With `dry_run`, nothing starts, and
        `times` shows the plan. Each `key` starts only one backfill.
        """
        body: dict[str, Any] = {
            "from": _format_time(start),
            "to": _format_time(end),
            "max": max,
            "again": again,
            "dry_run": dry_run,
            "key": key or secrets.token_hex(12),
        }
        return decode(
            Backfill,
            await self._connection.call("POST", _path(name, "backfills"), body=body, key=body["key"]),
        )

    async def backfills(self, name: str) -> tuple[Backfill, ...]:
        """List the backfills of a schedule, newest first."""
        response = await self._connection.call("GET", _path(name, "backfills"))
        return decode_all(Backfill, response["items"])

    async def pause_backfill(self, name: str, backfill_id: str) -> Backfill:
        """Pause a backfill, so that it starts no more runs."""
        return await self._change_backfill(name, backfill_id, "pause")

    async def resume_backfill(self, name: str, backfill_id: str) -> Backfill:
        """Resume a paused backfill."""
        return await self._change_backfill(name, backfill_id, "resume")

    async def cancel_backfill(self, name: str, backfill_id: str) -> Backfill:
        """Cancel a backfill. Its running executions continue."""
        return await self._change_backfill(name, backfill_id, "cancel")

    async def _change_backfill(self, name: str, backfill_id: str, action: str) -> Backfill:
        path = _path(name, "backfills", backfill_id, action)
        return decode(Backfill, await self._connection.call("POST", path))

    async def send_event(
        self, type: str, data: Any = None, *, source: str, id: str | None = None, subject: str | None = None
    ) -> tuple[Mapping[str, Any], ...]:
        """Send a CloudEvents 1.0 event, which starts the matching schedules.

        Return `{"name", "execution_id", "repeated", …}` for each of them. Events are deduplicated by `source` and `id`.
        Without an `id`, each call sends a new event.
        """
        event = {"specversion": "1.0", "type": type, "source": source, "id": id or secrets.token_hex(12)}
        if subject is not None:
            event["subject"] = subject
        if data is not None:
            event["data"] = data
        body = File(json.dumps(event).encode(), "application/cloudevents+json")
        response = await self._connection.call("POST", "/v1/events", body=body)
        return tuple(response["events"][0]["schedules"])


class CalendarCalls:
    """The methods of `client.calendars`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def put(
        self, name: str, definition: Mapping[str, Any], *, if_revision: int | None = None
    ) -> Calendar:
        """Create or replace a calendar. The change applies to its schedules immediately.

        `if_revision` works as in `ScheduleCalls.put`. A definition looks like this:

            {"open": ["MON", …], "closed": [{"on": "2027-01-01", "why": "New Year"}, …], "until": "2029-12-31"}
        """
        path, query = _calendar_path(name), _revision_query(if_revision)
        return decode(Calendar, await self._connection.call("PUT", path, query=query, body=definition))

    async def get(self, name: str) -> Calendar:
        """Return a calendar, or fail with `not_found`."""
        return decode(Calendar, await self._connection.call("GET", _calendar_path(name)))

    async def list(self) -> tuple[Calendar, ...]:
        """List all calendars, sorted by name."""
        return decode_all(Calendar, await all_items(self._connection, "/v1/calendars", {"limit": "500"}))

    async def delete(self, name: str) -> None:
        """Delete a calendar. This fails with `conflict` while a schedule uses it."""
        await self._connection.call("DELETE", _calendar_path(name))


def _path(name: str, *more: str) -> str:
    return "/".join(["/v1/schedules", *(quote(part, safe="") for part in (name, *more))])


def _calendar_path(name: str) -> str:
    return f"/v1/calendars/{quote(name, safe='')}"


def _revision_query(if_revision: int | None) -> dict[str, str]:
    return {} if if_revision is None else {"if_revision": str(if_revision)}


def _format_time(value: TimeInput) -> str:
    return value if isinstance(value, str) else value.isoformat()
