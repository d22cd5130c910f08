"""Workflows that start when they are due: `client.schedules`, and the days that they leave out: `client.calendars`.

    nightly = await client.schedules.put(
        "nightly", {"workflow": "report", "when": {"cron": "0 2 * * *", "zone": "Europe/Berlin"}}
    )
    print(nightly.in_words, nightly.next[0].time)
    decisions, more = await client.schedules.log("nightly")     # of each due time: started, skipped or missed, and why

Times that are given are texts, dates or datetimes; without an offset they are on the clocks of the schedule. Those in
answers are texts with the offset of then.
"""

from __future__ import annotations

import json
import secrets
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass, field
from datetime import date
from typing import Any, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal.api.triggers.message_triggers import DryRunStart, MessageTriggerStatus, parse_trigger_status
from thaiyyal.files import File
from thaiyyal.models import Execution, parse_dataclass, parse_execution

TimeInput = str | date
"""A datetime is a date, too."""


@dataclass(frozen=True, slots=True)
class ScheduledTime:
    """A due time to come. `starts_at`: when it may start, if not then. `closed`: why it will be skipped; `moved`: where
    a calendar has moved it, and why; `note`: what is odd about it."""

    time: str
    starts_at: str | None = None
    closed: str = ""
    moved: str = ""
    note: str = ""


@dataclass(frozen=True, slots=True)
class ScheduleLogEntry:
    """What became of a due time, or alike of `count` in a row, of which `until` is the last.

    `what` is `started`, `skipped` or `missed`; `refused` is a delivery that a hook did not take. A run covers the time
    from `since` to `time`, and `status` is how it has ended.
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
    """A schedule, and how it stands. `last_without_run`: the last decision, if it was not a start. `running`: ids of
    executions; `waiting`: runs that have not begun. `address`: where its hook listens, for those who may write it."""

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
    address: str | None = None
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)
    trigger: MessageTriggerStatus | None = None
    backlog: int = 0
    """The number of `waiting` runs that are webhook deliveries or events delayed by a pause."""

    @property
    def zone(self) -> str:
        """On whose clocks its times are."""
        return str(self.definition["when"].get("zone", "UTC"))


@dataclass(frozen=True, slots=True)
class Backfill:
    """Due times of the past that are started, `max` at once. Without an `id` it is a plan, and `times` are the first of
    the `planned` ones."""

    id: str | None
    start: str
    end: str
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
    """Open weekdays and closed days; `schedules` go by it."""

    name: str
    definition: Mapping[str, Any]
    revision: int
    changed_at: str
    changed_by: str
    schedules: tuple[str, ...]
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)


class ScheduleCalls:
    """See the module's docstring. Every method raises ApiError and Unreachable, as those of the client."""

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
        """Make a schedule, or change it; it never starts the past. `if_revision`: only in place of that one, 0: only
        where there is none; else `conflict`. `positions`: `keep` or `forget`, where fields of its trigger change."""
        query = _revision_query(if_revision) | ({} if positions is None else {"positions": positions})
        return _parse_schedule(await self._connection.call("PUT", _path(name), query=query, body=definition))

    async def get(self, name: str) -> Schedule:
        """With its next five due times. `not_found` without one."""
        return _parse_schedule(await self._connection.call("GET", _path(name)))

    async def list(
        self, *, limit: int = 100, cursor: str | None = None
    ) -> tuple[tuple[Schedule, ...], str | None]:
        """In the order of names, each with its next due time, and a cursor that continues."""
        response = await self._connection.call("GET", "/v1/schedules", query=_page_query(limit, cursor))
        return tuple(map(_parse_schedule, response["items"])), response["cursor"]

    async def delete(self, name: str) -> None:
        """Runs under way go on; those that wait for their turn are cancelled."""
        await self._connection.call("DELETE", _path(name))

    async def next(
        self,
        name: str,
        *,
        start: TimeInput | None = None,
        until: TimeInput | None = None,
        limit: int | None = None,
    ) -> tuple[ScheduledTime, ...]:
        """Due times to come: ten, or up to 500 until a time or the end of a day. `start`: from then on, also in the
        past, by the rule of today."""
        given = (("from", start), ("until", until))
        query = {key: _format_time(value) for key, value in given if value is not None}
        if limit is not None:
            query["limit"] = str(limit)
        response = await self._connection.call("GET", _path(name, "next"), query=query)
        return _parse_scheduled_times(response)

    async def preview(
        self,
        when: Mapping[str, Any],
        *,
        calendar: str | None = None,
        on_closed: str = "skip",
        spread: str | None = None,
        count: int = 5,
    ) -> tuple[ScheduledTime, ...]:
        """When a schedule that says this would be due. Nothing is kept."""
        body = {"when": when, "on_closed": on_closed, "count": count}
        body |= {
            name: text for name, text in (("calendar", calendar), ("spread", spread)) if text is not None
        }
        return _parse_scheduled_times(await self._connection.call("POST", "/v1/schedules:preview", body=body))

    async def log(
        self, name: str, *, limit: int = 100, cursor: str | None = None
    ) -> tuple[tuple[ScheduleLogEntry, ...], str | None]:
        """What became of each due time, newest first, and a cursor that continues."""
        response = await self._connection.call("GET", _path(name, "log"), query=_page_query(limit, cursor))
        return tuple(parse_dataclass(ScheduleLogEntry, item) for item in response["items"]), response[
            "cursor"
        ]

    async def pause(self, name: str, *, reason: str = "") -> Schedule:
        """Pause a schedule. Scheduled times are skipped; webhook deliveries and events are stored in a backlog."""
        return _parse_schedule(
            await self._connection.call("POST", _path(name, "pause"), body={"reason": reason})
        )

    async def resume(self, name: str, *, reason: str = "") -> Schedule:
        """Resume a schedule from its next scheduled time, and run its backlog in order."""
        return _parse_schedule(
            await self._connection.call("POST", _path(name, "resume"), body={"reason": reason})
        )

    async def begin(
        self, name: str, at: str | None = None, *, position: str | None = None, partition: str | None = None
    ) -> Schedule:
        """Let its trigger go on `at` a beginning, such as `earliest`, or behind a `position`; in one `partition` or
        all."""
        body = {"at": at, "position": position, "partition": partition, "key": secrets.token_hex(12)}
        return _parse_schedule(
            await self._connection.call("POST", _path(name, "begin"), body=body, key=body["key"])
        )

    async def dry_run(
        self,
        name: str,
        definition: Mapping[str, Any] | None = None,
        *,
        at: str | None = None,
        count: int = 10,
    ) -> tuple[DryRunStart, ...]:
        """What the next messages of its trigger would start, or those from `at` on; by a `definition` that is not kept
        yet, if one is given. None is acknowledged."""
        body = {"definition": definition, "at": at, "count": count}
        response = await self._connection.call("POST", _path(name, "dry-run"), body=body)
        return tuple(parse_dataclass(DryRunStart, item) for item in response["items"])

    async def new_address(self, name: str) -> Schedule:
        """Another address for its hook; the one before leads nowhere."""
        return _parse_schedule(await self._connection.call("POST", _path(name, "address")))

    async def run(
        self, name: str, *, time: TimeInput | None = None, delivery: str | None = None, key: str | None = None
    ) -> Execution:
        """Start a run now, and return: `client.wait(run.id)` waits for its end.

        `time`: for this due time of the past; without it the run covers the time since the last one. `delivery`: with
        what a hook was sent, or the message of this refused execution.
        Under one `key` one run is started, as by `client.start`.
        """
        body: dict[str, Any] = {"key": key or secrets.token_hex(12)}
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
        """Start the due times from `start` to `end`, `max` at once; a day as `end` is no longer in it.

        Those with a completed run are left out unless `again`. With `dry_run` nothing is started: see `times`. Under
        one `key` one backfill is started.
        """
        body: dict[str, Any] = {
            "from": _format_time(start),
            "to": _format_time(end),
            "max": max,
            "again": again,
            "dry_run": dry_run,
            "key": key or secrets.token_hex(12),
        }
        return _parse_backfill(
            await self._connection.call("POST", _path(name, "backfills"), body=body, key=body["key"])
        )

    async def backfills(self, name: str) -> tuple[Backfill, ...]:
        """Those of a schedule, newest first."""
        response = await self._connection.call("GET", _path(name, "backfills"))
        return tuple(map(_parse_backfill, response["items"]))

    async def pause_backfill(self, name: str, backfill_id: str) -> Backfill:
        """Start nothing more of it for now."""
        return await self._change_backfill(name, backfill_id, "pause")

    async def resume_backfill(self, name: str, backfill_id: str) -> Backfill:
        """Let it go on."""
        return await self._change_backfill(name, backfill_id, "resume")

    async def cancel_backfill(self, name: str, backfill_id: str) -> Backfill:
        """End it; what runs of it goes on."""
        return await self._change_backfill(name, backfill_id, "cancel")

    async def _change_backfill(self, name: str, backfill_id: str, action: str) -> Backfill:
        path = _path(name, "backfills", backfill_id, action)
        return _parse_backfill(await self._connection.call("POST", path))

    async def send_event(
        self, type: str, data: Any = None, *, source: str, id: str | None = None, subject: str | None = None
    ) -> tuple[Mapping[str, Any], ...]:
        """Start the schedules of this event (CloudEvents 1.0): `{"name", "execution_id", "repeated", …}` of each.

        An event with the same `source` and `id` counts once; without an `id` each call is an event of its own.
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
    """See the module's docstring. Every method raises ApiError and Unreachable, as those of the client."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def put(
        self, name: str, definition: Mapping[str, Any], *, if_revision: int | None = None
    ) -> Calendar:
        """`{"open": ["MON", …], "closed": [{"on": "2027-01-01", "why": "New Year"}, …], "until": "2029-12-31"}`. Those
        who go by it follow at once. `if_revision`: as for schedules."""
        path, query = _calendar_path(name), _revision_query(if_revision)
        return _parse_calendar(await self._connection.call("PUT", path, query=query, body=definition))

    async def get(self, name: str) -> Calendar:
        """`not_found` without one."""
        return _parse_calendar(await self._connection.call("GET", _calendar_path(name)))

    async def list(self) -> tuple[Calendar, ...]:
        """All of them, in the order of names."""
        found: list[Calendar] = []
        cursor: str | None = None
        while True:
            response = await self._connection.call("GET", "/v1/calendars", query=_page_query(500, cursor))
            found += map(_parse_calendar, response["items"])
            cursor = response["cursor"]
            if cursor is None:
                return tuple(found)

    async def delete(self, name: str) -> None:
        """`conflict` while a schedule goes by it."""
        await self._connection.call("DELETE", _calendar_path(name))


class SyncSchedules:
    """`SyncClient.schedules`: the methods of `ScheduleCalls`, blocking."""

    def __init__(self, calls: ScheduleCalls, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self._calls = calls
        self._wait = wait

    def put(
        self,
        name: str,
        definition: Mapping[str, Any],
        *,
        if_revision: int | None = None,
        positions: str | None = None,
    ) -> Schedule:
        """See ScheduleCalls.put."""
        putting = self._calls.put(name, definition, if_revision=if_revision, positions=positions)
        return cast(Schedule, self._wait(putting))

    def get(self, name: str) -> Schedule:
        """See ScheduleCalls.get."""
        return cast(Schedule, self._wait(self._calls.get(name)))

    def list(self, *, limit: int = 100, cursor: str | None = None) -> tuple[tuple[Schedule, ...], str | None]:
        """See ScheduleCalls.list."""
        found = self._wait(self._calls.list(limit=limit, cursor=cursor))
        return cast(tuple[tuple[Schedule, ...], str | None], found)

    def delete(self, name: str) -> None:
        """See ScheduleCalls.delete."""
        self._wait(self._calls.delete(name))

    def next(self, name: str, **options: Any) -> tuple[ScheduledTime, ...]:
        """See ScheduleCalls.next."""
        return cast(tuple[ScheduledTime, ...], self._wait(self._calls.next(name, **options)))

    def preview(self, when: Mapping[str, Any], **options: Any) -> tuple[ScheduledTime, ...]:
        """See ScheduleCalls.preview."""
        return cast(tuple[ScheduledTime, ...], self._wait(self._calls.preview(when, **options)))

    def log(
        self, name: str, *, limit: int = 100, cursor: str | None = None
    ) -> tuple[tuple[ScheduleLogEntry, ...], str | None]:
        """See ScheduleCalls.log."""
        found = self._wait(self._calls.log(name, limit=limit, cursor=cursor))
        return cast(tuple[tuple[ScheduleLogEntry, ...], str | None], found)

    def pause(self, name: str, *, reason: str = "") -> Schedule:
        """See ScheduleCalls.pause."""
        return cast(Schedule, self._wait(self._calls.pause(name, reason=reason)))

    def resume(self, name: str, *, reason: str = "") -> Schedule:
        """See ScheduleCalls.resume."""
        return cast(Schedule, self._wait(self._calls.resume(name, reason=reason)))

    def begin(self, name: str, at: str | None = None, **options: Any) -> Schedule:
        """See ScheduleCalls.begin."""
        return cast(Schedule, self._wait(self._calls.begin(name, at, **options)))

    def dry_run(
        self, name: str, definition: Mapping[str, Any] | None = None, **options: Any
    ) -> tuple[DryRunStart, ...]:
        """See ScheduleCalls.dry_run."""
        return cast(tuple[DryRunStart, ...], self._wait(self._calls.dry_run(name, definition, **options)))

    def new_address(self, name: str) -> Schedule:
        """See ScheduleCalls.new_address."""
        return cast(Schedule, self._wait(self._calls.new_address(name)))

    def run(
        self, name: str, *, time: TimeInput | None = None, delivery: str | None = None, key: str | None = None
    ) -> Execution:
        """See ScheduleCalls.run."""
        return cast(Execution, self._wait(self._calls.run(name, time=time, delivery=delivery, key=key)))

    def backfill(self, name: str, start: TimeInput, end: TimeInput, **options: Any) -> Backfill:
        """See ScheduleCalls.backfill."""
        return cast(Backfill, self._wait(self._calls.backfill(name, start, end, **options)))

    def backfills(self, name: str) -> tuple[Backfill, ...]:
        """See ScheduleCalls.backfills."""
        return cast(tuple[Backfill, ...], self._wait(self._calls.backfills(name)))

    def pause_backfill(self, name: str, backfill_id: str) -> Backfill:
        """See ScheduleCalls.pause_backfill."""
        return cast(Backfill, self._wait(self._calls.pause_backfill(name, backfill_id)))

    def resume_backfill(self, name: str, backfill_id: str) -> Backfill:
        """See ScheduleCalls.resume_backfill."""
        return cast(Backfill, self._wait(self._calls.resume_backfill(name, backfill_id)))

    def cancel_backfill(self, name: str, backfill_id: str) -> Backfill:
        """See ScheduleCalls.cancel_backfill."""
        return cast(Backfill, self._wait(self._calls.cancel_backfill(name, backfill_id)))

    def send_event(
        self, type: str, data: Any = None, *, source: str, id: str | None = None, subject: str | None = None
    ) -> tuple[Mapping[str, Any], ...]:
        """See ScheduleCalls.send_event."""
        sending = self._calls.send_event(type, data, source=source, id=id, subject=subject)
        return cast(tuple[Mapping[str, Any], ...], self._wait(sending))


class SyncCalendars:
    """`SyncClient.calendars`: the methods of `CalendarCalls`, blocking."""

    def __init__(self, calls: CalendarCalls, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self._calls = calls
        self._wait = wait

    def put(self, name: str, definition: Mapping[str, Any], *, if_revision: int | None = None) -> Calendar:
        """See CalendarCalls.put."""
        return cast(Calendar, self._wait(self._calls.put(name, definition, if_revision=if_revision)))

    def get(self, name: str) -> Calendar:
        """See CalendarCalls.get."""
        return cast(Calendar, self._wait(self._calls.get(name)))

    def list(self) -> tuple[Calendar, ...]:
        """See CalendarCalls.list."""
        return cast(tuple[Calendar, ...], self._wait(self._calls.list()))

    def delete(self, name: str) -> None:
        """See CalendarCalls.delete."""
        self._wait(self._calls.delete(name))


def _path(name: str, *more: str) -> str:
    return "/".join(["/v1/schedules", *(quote(part, safe="") for part in (name, *more))])


def _calendar_path(name: str) -> str:
    return f"/v1/calendars/{quote(name, safe='')}"


def _page_query(limit: int, cursor: str | None) -> dict[str, str]:
    return {"limit": str(limit)} | ({} if cursor is None else {"cursor": cursor})


def _revision_query(if_revision: int | None) -> dict[str, str]:
    return {} if if_revision is None else {"if_revision": str(if_revision)}


def _format_time(value: TimeInput) -> str:
    return value if isinstance(value, str) else value.isoformat()


def _parse_scheduled_times(response: Mapping[str, Any]) -> tuple[ScheduledTime, ...]:
    return tuple(parse_dataclass(ScheduledTime, item) for item in response["items"])


def _parse_schedule(response: Mapping[str, Any]) -> Schedule:
    last, without = response["last_run"], response["last_without_run"]
    changed = {
        "next": tuple(parse_dataclass(ScheduledTime, item) for item in response["next"]),
        "last_run": None if last is None else parse_dataclass(ScheduleLogEntry, last),
        "last_without_run": None if without is None else parse_dataclass(ScheduleLogEntry, without),
        "running": tuple(response["running"]),
        "trigger": parse_trigger_status(response["trigger"]) if "trigger" in response else None,
        "raw": response,
    }
    return parse_dataclass(Schedule, {**response, **changed})


def _parse_backfill(response: Mapping[str, Any]) -> Backfill:
    changed = {
        "start": response["from"],
        "end": response["to"],
        "times": tuple(response.get("times", ())),
        "raw": response,
    }
    return parse_dataclass(Backfill, {**response, **changed})


def _parse_calendar(response: Mapping[str, Any]) -> Calendar:
    return parse_dataclass(Calendar, {**response, "schedules": tuple(response["schedules"]), "raw": response})
