"""`client.schedules` and `client.calendars`."""

from __future__ import annotations

import asyncio
from datetime import UTC, date, datetime

import pytest

from tests.features.triggers.conftest import ScheduleServer
from tests.transcripts import transcribed
from thaiyyal import ApiError, Client, SyncClient
from thaiyyal.api.triggers.schedules import ScheduledTime

NIGHTLY = {"workflow": "report", "when": {"cron": "30 2 * * *", "zone": "Europe/Berlin"}}


async def test_a_schedule_is_put_read_listed_paused_and_deleted(office: ScheduleServer) -> None:
    async with Client(office.address) as client:
        first = await client.schedules.put("nightly", NIGHTLY, if_revision=0)
        assert (first.revision, first.zone, first.definition) == (1, "Europe/Berlin", NIGHTLY)
        assert first.next[0] == ScheduledTime("2027-01-05T02:30:00+01:00")
        assert await client.schedules.get("nightly") == first
        await client.schedules.put("weekly", {"workflow": "report", "when": {"every": "1w"}})
        [listed], more = await client.schedules.list(limit=1)
        [other], end = await client.schedules.list(cursor=more)
        assert [listed.name, other.name, end] == ["nightly", "weekly", None]
        paused = await client.schedules.pause("nightly", reason="stocktaking")
        assert paused.paused is not None
        assert paused.paused["reason"] == "stocktaking"
        assert (await client.schedules.resume("nightly")).paused is None
        with pytest.raises(ApiError, check=transcribed(1)):
            await client.schedules.put("nightly", {**NIGHTLY, "priority": 1}, if_revision=0)
        await client.schedules.delete("nightly")
        with pytest.raises(ApiError, match="not_found"):
            await client.schedules.get("nightly")


async def test_scheduled_times_include_their_annotations(office: ScheduleServer) -> None:
    async with Client(office.address) as client:
        await client.calendars.put("office", {"closed": [{"on": "2027-01-06", "why": "Epiphany"}]})
        await client.schedules.put("nightly", {**NIGHTLY, "calendar": "office"})
        [first, *others] = await client.schedules.next("nightly", until=date(2027, 1, 7))
        assert first == ScheduledTime("2027-01-05T02:30:00+01:00")
        assert [due.closed for due in others] == ["Epiphany", ""]
        last = (await client.schedules.next("nightly", until=datetime(2027, 3, 28, 12, tzinfo=UTC)))[-1]
        assert last.note == transcribed("02:30")
        assert len(await client.schedules.next("nightly", limit=3)) == 3
        seen = await client.schedules.preview({"cron": "0 2 * * *"}, calendar="office", count=3)
        assert [(due.time, due.closed) for due in seen][1] == ("2027-01-06T02:00:00Z", "Epiphany")


async def test_the_log_has_every_scheduled_time_and_is_paginated(office: ScheduleServer) -> None:
    async with Client(office.address) as client:
        await client.schedules.put("nightly", NIGHTLY)
        await client.schedules.pause("nightly", reason="stocktaking")
        office.set_time("2027-01-07T08:00Z")
        await client.schedules.resume("nightly")
        [line], more = await client.schedules.log("nightly")
        assert more is None
        assert (line.what, line.time, line.until, line.count) == (
            "skipped",
            "2027-01-05T02:30:00+01:00",
            "2027-01-07T02:30:00+01:00",
            3,
        )
        assert "stocktaking" in line.reason


async def test_a_run_is_started_once_however_often_it_is_sent(office: ScheduleServer) -> None:
    async with Client(office.address) as client:
        await client.schedules.put("nightly", NIGHTLY)
        first = await client.schedules.run("nightly", time="2027-01-03T02:30", key="k")
        assert (await client.schedules.run("nightly", time="2027-01-03T02:30", key="k")).id == first.id
        assert (await client.schedules.run("nightly")).id != first.id
        assert (await client.wait(first.id)).status == "completed"


async def test_a_backfill_is_planned_started_paused_and_cancelled(office: ScheduleServer) -> None:
    async with Client(office.address) as client:
        await client.schedules.put("nightly", NIGHTLY)
        plan = await client.schedules.backfill("nightly", "2026-12-01", date(2026, 12, 4), dry_run=True)
        assert (plan.id, plan.planned, plan.max) == (None, 3, 1)
        assert plan.times[0] == "2026-12-01T02:30:00+01:00"
        assert await client.schedules.backfills("nightly") == ()
        begun = await client.schedules.backfill("nightly", "2026-12-01", "2026-12-04", max=2, again=True)
        assert begun.id is not None
        assert (begun.max, begun.again, begun.status) == (2, True, "running")
        assert (await client.schedules.pause_backfill("nightly", begun.id)).status == "paused"
        assert (await client.schedules.resume_backfill("nightly", begun.id)).status == "running"
        assert (await client.schedules.cancel_backfill("nightly", begun.id)).status == "cancelled"
        [listed] = await client.schedules.backfills("nightly")
        assert (listed.id, listed.status) == (begun.id, "cancelled")


async def test_a_backfill_is_started_once_however_often_it_is_sent(office: ScheduleServer) -> None:
    async with Client(office.address) as client:
        await client.schedules.put("nightly", NIGHTLY)
        span = ("nightly", "2026-12-01", "2026-12-04")
        first = await client.schedules.backfill(*span, key="k")
        assert (await client.schedules.backfill(*span, key="k")).id == first.id
        assert (await client.schedules.backfill(*span)).id != first.id


async def test_a_calendar_that_somebody_has_changed_is_not_replaced(office: ScheduleServer) -> None:
    async with Client(office.address) as client:
        seen = await client.calendars.put("office", {"open": ["MON"]}, if_revision=0)
        await client.calendars.put("office", {"open": ["TUE"]}, if_revision=seen.revision)
        with pytest.raises(ApiError, check=transcribed(2)):
            await client.calendars.put("office", {"open": ["WED"]}, if_revision=seen.revision)


async def test_a_calendar_in_use_is_not_deleted(office: ScheduleServer) -> None:
    async with Client(office.address) as client:
        made = await client.calendars.put("office", {"open": ["MON", "TUE"], "until": "2027-12-31"})
        assert await client.calendars.get("office") == made
        await client.schedules.put("nightly", {**NIGHTLY, "calendar": "office"})
        [listed] = await client.calendars.list()
        assert listed.schedules == ("nightly",)
        with pytest.raises(ApiError, match="nightly"):
            await client.calendars.delete("office")
        await client.schedules.delete("nightly")
        await client.calendars.delete("office")
        assert await client.calendars.list() == ()


async def test_an_event_starts_the_schedules_that_wait_for_it(office: ScheduleServer) -> None:
    async with Client(office.address) as client:
        when = {"event": "shop.order.paid", "source": "/shop"}
        await client.schedules.put("paid", {"workflow": "report", "when": when})
        assert await client.schedules.send_event("shop.order.sent", source="/shop") == ()
        [started] = await client.schedules.send_event("shop.order.paid", {"n": 1}, source="/shop", id="7")
        assert started["name"] == "paid"
        assert (await client.wait(started["execution_id"])).final_output == 5


async def test_programs_without_asyncio_have_the_same_calls(office: ScheduleServer) -> None:
    def work() -> None:
        with SyncClient(office.address) as client:
            client.calendars.put("office", {"open": ["MON"]})
            client.schedules.put("nightly", {**NIGHTLY, "calendar": "office"})
            assert client.schedules.next("nightly", limit=1)[0].closed == transcribed()
            assert (
                client.schedules.backfill("nightly", "2026-12-01", "2026-12-04", dry_run=True).left_out == 3
            )
            client.schedules.delete("nightly")
            client.calendars.delete("office")

    await asyncio.to_thread(work)


def test_both_clients_have_the_same_methods() -> None:
    from thaiyyal.api.triggers.schedules import CalendarCalls, ScheduleCalls
    from thaiyyal.client import SyncCalendars, SyncSchedules

    for calls, blocking in ((ScheduleCalls, SyncSchedules), (CalendarCalls, SyncCalendars)):
        names = {name for name in dir(calls) if not name.startswith("_")}
        assert names == {name for name in dir(blocking) if not name.startswith("_")}


async def test_all_calendars_are_listed_however_long_they_are(office: ScheduleServer) -> None:
    """A page holds one megabyte of calendars."""
    closed = [{"on": f"{year}-{month:02}-{day:02}", "why": "w" * 150} for year in range(2027, 2037)
              for month in range(1, 13) for day in range(1, 29)]  # fmt: skip
    names = [f"office{number}" for number in range(4)]
    async with Client(office.address) as client:
        for name in names:
            await client.calendars.put(name, {"closed": closed})
        assert [each.name for each in await client.calendars.list()] == names
        assert {len(each.definition["closed"]) for each in await client.calendars.list()} == {len(closed)}
