"""Tests that the times that users enter are interpreted in the schedule's time zone."""

from __future__ import annotations

from typing import Any

import pytest

from tests.features.triggers.conftest import ScheduleServer
from tests.transcripts import transcribed

NIGHTLY = {"workflow": "report", "when": {"cron": "30 2 * * *", "zone": "Europe/Berlin"}}


async def ask(office: ScheduleServer, method: str, path: str, **options: Any) -> tuple[int, Any]:
    async with office.served.http.request(method, path, **options) as response:
        return response.status, await response.json(content_type=None)


@pytest.mark.parametrize(
    ("until", "last"),
    [
        ("2027-03-28", "2027-03-28T03:00:00+02:00"),
        ("2027-03-28T01:59", "2027-03-27T02:30:00+01:00"),
        ("2027-03-28T01:00Z", "2027-03-28T03:00:00+02:00"),
    ],
)
async def test_scheduled_times_are_listed_up_to_the_end_of_a_day_or_up_to_a_time(
    office: ScheduleServer, until: str, last: str
) -> None:
    status, schedule = await ask(office, "PUT", "/v1/schedules/nightly", json=NIGHTLY)
    assert (status, schedule["in_words"]) == (200, transcribed("02:30"))
    _, found = await ask(office, "GET", "/v1/schedules/nightly/next", params={"until": until})
    assert found["items"][0]["time"] == "2027-01-05T02:30:00+01:00"
    assert found["items"][-1]["time"] == last


async def test_past_scheduled_times_are_listed_too(office: ScheduleServer) -> None:
    await ask(office, "PUT", "/v1/schedules/nightly", json=NIGHTLY)
    days = {"from": "2026-12-30T02:30", "until": "2026-12-31"}
    _, found = await ask(office, "GET", "/v1/schedules/nightly/next", params=days)
    assert [due["time"][:16] for due in found["items"]] == ["2026-12-30T02:30", "2026-12-31T02:30"]


async def test_a_run_for_a_past_time_starts_once_per_key(office: ScheduleServer) -> None:
    await ask(office, "PUT", "/v1/schedules/nightly", json=NIGHTLY)
    body = {"time": "2027-01-03T02:30", "key": "k"}
    answers = [await ask(office, "POST", "/v1/schedules/nightly/run", json=body) for _ in range(2)]
    assert all(status == (200 if run["finished_at"] else 202) for status, run in answers)
    assert len({run["id"] for _, run in answers}) == 1
    assert {each.starter.time for each in office.served.engine.requests if each.starter} == {1798939800.0}


@pytest.mark.parametrize(
    ("time", "values"),
    [
        (
            "2027-01-02T03:00",
            ["2027-01-02T03:00:00+01:00", "2027-01-03T02:30"],
        ),
        ("0001-01-01T00:00", []),
        ("9999-12-31", []),
        ("tomorrow", []),
    ],
)
async def test_a_time_that_was_not_due_is_refused(
    office: ScheduleServer, time: str, values: list[str]
) -> None:
    await ask(office, "PUT", "/v1/schedules/nightly", json=NIGHTLY)
    status, problem = await ask(office, "POST", "/v1/schedules/nightly/run", json={"time": time})
    assert status == 400
    assert problem["detail"] == transcribed(*values)
    if time.startswith(("0001", "9999")):
        status, _ = await ask(office, "GET", "/v1/schedules/nightly/next", params={"until": time})
        assert status == 400


async def test_a_signed_webhook_can_be_previewed_before_it_has_a_secret(office: ScheduleServer) -> None:
    body = {"when": {"hook": True, "signed": "github"}}
    status, found = await ask(office, "POST", "/v1/schedules:preview", json=body)
    assert (status, found["in_words"]) == (200, transcribed())


async def test_the_preview_also_rejects_invalid_fields(office: ScheduleServer) -> None:
    for field, value in (("calendar", "open days"), ("spread", "1h" * 21)):
        body = {"when": {"cron": "0 2 * * *"}, field: value}
        status, problem = await ask(office, "POST", "/v1/schedules:preview", json=body)
        assert (status, problem["problems"][0]["path"]) == (400, field)
