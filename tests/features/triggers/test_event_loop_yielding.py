"""Tests that schedule work does not block the leader's event loop: it either yields or has a bounded cost."""

from __future__ import annotations

import asyncio
import tracemalloc
from collections.abc import Awaitable
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest
from msgspec import json as msgspec_json

from node.features.triggers import background
from node.features.triggers.definition import definition_of
from node.features.triggers.lookups import previous_scheduled_time
from node.features.triggers.queries import ListScheduledTimes, ListSchedules
from node.features.triggers.recurrence import Watermark, parse_calendar
from node.features.triggers.recurrence.calendar import BusinessCalendar
from node.features.triggers.rows import Schedule
from node.features.triggers.run_lifecycle import ScheduleRows
from tests.features.triggers.rig import scheduled
from tests.unit.coordinator.dispatch_rig import virtual


async def turns_during(work: Awaitable[Any]) -> int:
    """Return how often another task ran while `work` was awaited."""
    turns = 0

    async def take_turns() -> None:
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    other = asyncio.create_task(take_turns())
    try:
        await work
    finally:
        other.cancel()
    return turns


@virtual
async def test_listing_many_scheduled_times_yields_to_the_event_loop(tmp_path):
    async with scheduled(tmp_path) as c:
        for number in range(200):
            await c.put(f"s{number}", when={"cron": "* * * * *"})
        assert await turns_during(c.ask(ListScheduledTimes("default", "s0", None, 1000))) > 10
        assert await turns_during(c.ask(ListSchedules("default", 500, None))) > 3


@virtual
async def test_catch_up_after_an_outage_yields_to_the_event_loop(tmp_path, monkeypatch):
    """Catch-up decides hundreds of scheduled times for each of many schedules."""
    turns: list[None] = []
    steps: list[int] = []
    next_step = background.next_step

    def noted(*given: Any) -> Any:
        steps.append(len(turns))
        asyncio.get_running_loop().call_soon(turns.append, None)
        return next_step(*given)

    async with scheduled(tmp_path) as c:
        for number in range(20):
            await c.put(f"s{number}", when={"cron": "* * * * *"})
        monkeypatch.setattr(background, "next_step", noted)
        c.jump(6 * 3600.0)
        await c.cluster.until(lambda: len(steps) >= 20)
        assert steps[:20] == list(range(20))


class Counted:
    """A rule wrapper that counts the calls of `after`."""

    def __init__(self, rule: Any) -> None:
        self._rule = rule
        self.zone = rule.zone
        self.asked = 0

    def after(self, mark: Watermark) -> Any:
        self.asked += 1
        return self._rule.after(mark)


@pytest.mark.parametrize(
    ("when", "time", "before"),
    [
        ({"cron": "* * * 12 *"}, "2026-12-01T00:00", "2025-12-31T23:59"),
        ({"cron": "* 8 * * MON"}, "2027-01-04T08:00", "2026-12-28T08:59"),
        ({"cron": "0 0 29 2 *"}, "2028-02-29T00:00", "2024-02-29T00:00"),
        ({"cron": "30 2 * * *"}, "2027-01-04T02:30", "2027-01-03T02:30"),
        ({"at": ["2027-01-04T07:59:59", "2027-01-04T08:00"]}, "2027-01-04T08:00", "2027-01-04T07:59:59"),
        ({"every": "1m", "from": "2027-01-04T08:00"}, "2027-01-04T08:00", "2027-01-04T08:00"),
    ],
)
def test_the_previous_scheduled_time_is_found_with_few_lookups(when: Any, time: str, before: str) -> None:
    known = definition_of(msgspec_json.encode({"workflow": "w", "when": when}))
    assert known.rule is not None
    counted = Counted(known.rule)
    found = previous_scheduled_time(
        replace(known, rule=counted), datetime.fromisoformat(f"{time}Z").timestamp()
    )
    assert f"{datetime.fromtimestamp(found, UTC):%FT%T}".removesuffix(":00") == before
    assert counted.asked < 80


def test_a_scheduled_time_skips_ten_thousand_closed_days_with_few_lookups(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    first = datetime(2027, 1, 4)  # noqa: DTZ001 - local time
    days = [datetime.fromordinal(first.toordinal() + number) for number in range(10_000)]
    calendar = parse_calendar({"open": ["MON"], "closed": [{"on": f"{day:%F}"} for day in days]})
    looked = []
    closed_at = BusinessCalendar._closure_index
    monkeypatch.setattr(
        BusinessCalendar, "_closure_index", lambda *given: looked.append(1) or closed_at(*given)
    )
    assert f"{calendar.next_open(days[10].replace(hour=8)):%F %R}" == "2054-05-25 08:00"
    assert f"{calendar.previous_open(days[-10].replace(hour=8)):%F %R}" == "2026-12-28 08:00"
    assert len(looked) < 50


def test_cycle_detection_uses_little_memory_on_a_long_dependency_chain() -> None:
    schedules = ScheduleRows()
    for number in range(3000):
        after = [f"s{number - back}" for back in range(1, 11) if number >= back]
        schedules["t", f"s{number}"] = Schedule(b"", b"", 1, 0.0, "", "w", after, "", 0)
    tracemalloc.start()
    try:
        assert schedules.find_cycle(("t", "new"), ["s2999"]) == []
        circle = schedules.find_cycle(("t", "s0"), ["s20"])
        assert circle[0] == circle[-1] == "s0"
        assert tracemalloc.get_traced_memory()[1] < 5_000_000
    finally:
        tracemalloc.stop()
