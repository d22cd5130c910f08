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
from datetime import date
from typing import Any
from urllib.parse import quote

from thaiyyal._generated.triggers_schedules import Backfill as Backfill
from thaiyyal._generated.triggers_schedules import Calendar as Calendar
from thaiyyal._generated.triggers_schedules import CalendarRequests, ScheduleFields, ScheduleRequests
from thaiyyal._generated.triggers_schedules import ScheduledTime as ScheduledTime
from thaiyyal._generated.triggers_schedules import ScheduleLogEntry as ScheduleLogEntry
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.consent import consent
from thaiyyal._transport.decoding import decode, decode_all
from thaiyyal._transport.paging import Listing
from thaiyyal.api.triggers.message_triggers import DryRunStart
from thaiyyal.files import File
from thaiyyal.models import Execution, parse_execution

TimeInput = str | date
"""A time as a string, `date` or `datetime` (which is a subclass of `date`)."""


class Schedule(ScheduleFields):
    """A schedule and its status.

    - `last_without_run`: the latest log entry, if it did not start a run.
    - `running`: the ids of the ten oldest running executions. `running_total` counts all of them.
    - `waiting`: the number of runs that have not started.
    - `webhook_url`: the webhook URL, which is shown only to callers who may edit the schedule.
    """

    __slots__ = ()

    @property
    def zone(self) -> str:
        """The time zone of the schedule."""
        return str(self.definition["when"].get("zone", "UTC"))


class ScheduleCalls(ScheduleRequests):
    """The methods of `client.schedules`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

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


class CalendarCalls(CalendarRequests):
    """The methods of `client.calendars`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection


def _path(name: str, *more: str) -> str:
    return "/".join(["/v1/schedules", *(quote(part, safe="") for part in (name, *more))])


def _format_time(value: TimeInput) -> str:
    return value if isinstance(value, str) else value.isoformat()
