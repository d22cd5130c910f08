"""`thaiyyal-node schedules` and `calendars` against an API over a real leader."""

from __future__ import annotations

import asyncio
import json
import socket
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from click.shell_completion import BashComplete

from cli.main import commands as cli
from cli.triggers.schedule_output import (
    clock_text,
    decision_rows,
    recovery_hints,
    scheduled_time_rows,
    starts_text,
    time_until_text,
)
from node.features.triggers import rows
from node.features.triggers import state as commands
from node.features.triggers.rows import SCHEDULE_PROGRESS
from tests.features.triggers.conftest import ScheduleServer
from tests.transcripts import Transcribed, transcribed
from tests.unit.cli.conftest import Command, Result
from thaiyyal.api.triggers.schedules import Schedule, ScheduledTime, ScheduleLogEntry
from thaiyyal.client import Client

NIGHTLY = {"workflow": "report", "when": {"cron": "30 2 * * *", "zone": "Europe/Berlin"}}


@pytest.fixture
def schedules(office: ScheduleServer, command: Command) -> Command:
    """`thaiyyal-node schedules ARGUMENTS`."""

    async def run(*arguments: str) -> Result:
        return await command("schedules", *arguments, "--node", office.address)

    return run


@pytest.fixture
def calendars(office: ScheduleServer, command: Command) -> Command:
    """`thaiyyal-node schedules calendars ARGUMENTS`."""

    async def run(*arguments: str) -> Result:
        return await command("schedules", "calendars", *arguments, "--node", office.address)

    return run


def written(path: Path, content: Any) -> str:
    path.write_text(content if isinstance(content, str) else json.dumps(content))
    return str(path)


# ---- put, show, next --------------------------------------------------------------------------------------------


async def test_put_prints_the_next_five_scheduled_times_in_the_schedule_zone(
    schedules: Command, tmp_path: Path
) -> None:
    status, out, err = await schedules("set", "nightly", written(tmp_path / "s.json", NIGHTLY))
    assert status == 0
    assert out.splitlines() == [f"{day} 02:30" for day in (
        "Tue 2027-01-05", "Wed 2027-01-06", "Thu 2027-01-07", "Fri 2027-01-08", "Sat 2027-01-09")]  # fmt: skip
    assert err == transcribed("nightly", "report", "02:30", "Europe/Berlin")


async def test_put_accepts_the_output_of_show(schedules: Command, tmp_path: Path) -> None:
    options = ("--workflow", "report", "--every", "2w", "--from", "2027-01-04T08:00", "-i", "n=5")
    await schedules("set", "a", *options, "--zone", "Asia/Bangkok")
    _, out, err = await schedules("show", "a")
    assert json.loads(out)["inputs"] == {"n": 5}
    assert "next: Mon 2027-01-18 08:00" in err
    await schedules("set", "b", written(tmp_path / "s.json", out))
    assert json.loads((await schedules("show", "b")).out) == json.loads(out)


async def test_a_file_may_be_yaml_as_editors_save_it(schedules: Command, tmp_path: Path) -> None:
    path = tmp_path / "nightly.yaml"
    path.write_text('# each night\nworkflow: report\nwhen: {cron: "0 2 * * *"}\n', encoding="utf-8-sig")
    status, out, err = await schedules("set", "nightly", str(path))
    assert (status, out.splitlines()[0]) == (0, "Tue 2027-01-05 02:00")
    assert err == transcribed("UTC")


@pytest.mark.parametrize(
    ("content", "said"),
    [
        ('{\n "workflow": "report",\n "whenn": {}}', transcribed('s.json:3:11: whenn', '`when`')),
        ('{"workflow": "report", "when": {"cron": "0 0 2 * * *"}}', transcribed('"0 2 * * *"')),
        ({**NIGHTLY, "workflow": "reprot"}, transcribed("workflows register FILE --id reprot")),
        ({**NIGHTLY, "calendar": "office"}, transcribed("schedules calendars set office --open MON-FRI")),
        ({**NIGHTLY, "after": ["import"]}, transcribed("schedules list")),
        ({"nodes": [], "edges": []}, transcribed()),
    ],
)  # fmt: skip
async def test_an_invalid_definition_is_reported_with_its_location_and_a_hint(
    schedules: Command, tmp_path: Path, content: Any, said: Transcribed
) -> None:
    status, out, err = await schedules("set", "nightly", written(tmp_path / "s.json", content))
    assert status != 0
    assert out == ""
    assert err == said


async def test_put_takes_a_file_or_options_and_not_both(schedules: Command, tmp_path: Path) -> None:
    for arguments in ((), ("--workflow", "report"), ("--cron", "0 2 * * *")):
        status, _, err = await schedules("set", "nightly", *arguments)
        assert (status, err) == (2, transcribed())
    file = written(tmp_path / "s.json", NIGHTLY)
    assert (await schedules("set", "nightly", file, "--cron", "0 3 * * *")).status == 2
    status, _, err = await schedules(
        "set", "nightly", "--workflow", "report", "--cron", *("0", "3", "*", "*", "*")
    )
    assert (status, '--cron "0 2 * * *"' in err) == (2, True)


async def test_inputs_declared_as_strings_stay_strings(office: ScheduleServer, schedules: Command) -> None:
    workflow = {
        "inputs": {"order": {"type": "string"}},
        "nodes": [{"id": "a", "type": "number"}],
        "edges": [],
    }
    async with Client(office.address) as client:
        await client.register_workflow(workflow, workflow_id="report")
    await schedules(
        "set", "a", "--workflow", "report", "--cron", "0 2 * * *", "-i", "order=4711", "-i", "n=1"
    )
    assert json.loads((await schedules("show", "a")).out)["inputs"] == {"order": "4711", "n": 1}


async def test_a_webhook_prints_its_url(office: ScheduleServer, schedules: Command, tmp_path: Path) -> None:
    hook = {"workflow": "report", "when": {"hook": True}}
    _, out, _ = await schedules("set", "paid", written(tmp_path / "s.json", hook))
    assert out.startswith(f"{office.address}/v1/hooks/default/paid/")
    assert out.strip() in (await schedules("show", "paid")).err


async def test_next_marks_clock_changes_closed_and_moved_days(
    schedules: Command, calendars: Command, tmp_path: Path
) -> None:
    await calendars("set", "office", "--open", "MON-SAT", "--closed", "2027-03-26 Good Friday")
    file = written(tmp_path / "s.json", {**NIGHTLY, "calendar": "office"})
    await schedules("set", "nightly", file)
    _, out, _ = await schedules("next", "nightly", "--before", "2027-03-30")
    found = dict(line.split("\t") for line in out.splitlines())
    assert found["Fri 2027-03-26 02:30"] == "skipped: Good Friday"
    assert found["Sat 2027-03-27 02:30"] == ""
    assert found["Sun 2027-03-28 03:00"] == transcribed("02:30")
    assert list(found)[-1] == "Mon 2027-03-29 02:30"


async def test_a_long_list_of_scheduled_times_can_be_continued(schedules: Command) -> None:
    await schedules("set", "hourly", "--workflow", "report", "--cron", "0 * * * *")
    _, _, err = await schedules("next", "hourly", "--before", "2027-01-06", "--limit", "2")
    start = err.split()[-1]
    _, out, _ = await schedules("next", "hourly", "--limit", "1", "--since", start)
    assert out == "Mon 2027-01-04 11:00\n"


def test_a_scheduled_time_after_a_clock_change_is_annotated() -> None:
    dues = [
        ScheduledTime("2027-03-27T08:00:00+01:00"),
        ScheduledTime("2027-03-28T08:00:00+02:00"),
        ScheduledTime("2027-03-29T08:00:00+02:00", starts_at="2027-03-29T08:02:36+02:00"),
        ScheduledTime("2027-04-30T08:00:00+02:00", starts_at="2027-05-03T08:00:00+02:00",
                      moved="to 2027-05-03 08:00: 1 May"),
    ]  # fmt: skip
    assert [detail for _, detail in scheduled_time_rows(dues)] == [
        "",
        transcribed("1 h"),
        transcribed("08:02:36"),
        transcribed("2027-05-03 08:00", "1 May"),
    ]


def test_a_time_within_the_next_minute_is_not_shown_as_now() -> None:
    now = datetime.fromisoformat("2027-01-04T08:00:11Z")
    assert [time_until_text(f"2027-01-04T{time}Z", now) for time in ("08:01", "08:00", "09:10")] == [
        "in 49 s",
        "now",
        "in 1 h",
    ]


async def test_the_list_shows_that_the_next_scheduled_time_will_be_skipped(
    schedules: Command, calendars: Command, tmp_path: Path
) -> None:
    await calendars("set", "office", "--open", "MON")
    await schedules("set", "nightly", written(tmp_path / "s.json", {**NIGHTLY, "calendar": "office"}))
    assert "closed" in (await schedules("list")).out.split("\t")[2]
    assert (await schedules("log", "nightly")).err == transcribed("Tue 2027-01-05 02:30")


def test_a_moved_scheduled_time_shows_its_new_start() -> None:
    now = datetime.fromisoformat("2027-01-04T08:00Z")
    moved = ScheduledTime(
        "2027-01-10T08:00Z", starts_at="2027-01-08T08:00Z", moved="to 2027-01-08 08:00: Sunday"
    )
    assert starts_text([moved], now) == "in 4 d"
    assert starts_text([], now) == ""


async def test_show_says_why_a_schedule_cannot_start_any_more(
    office: ScheduleServer, schedules: Command
) -> None:
    await schedules("set", "a", "--workflow", "report", "--cron", "0 2 * * *")
    assert (await schedules("show", "a")).err == transcribed()
    workflow = {"inputs": {"day": {"type": "string", "required": True}}, "nodes": [], "edges": []}
    async with Client(office.address) as client:
        await client.register_workflow(workflow, workflow_id="report", check_callers=False)
    assert (await schedules("show", "a")).err == transcribed("report", "day")
    async with office.served.http.delete("/v1/workflows/report?force=true") as response:
        assert response.status == 204
    assert (await schedules("show", "a")).err == transcribed("'report'")


async def test_the_shell_completes_names(
    office: ScheduleServer, schedules: Command, calendars: Command
) -> None:
    await calendars("set", "office", "--open", "MON-FRI")
    for name in ("nightly", "weekly"):
        await schedules("set", name, "--workflow", "report", "--cron", "0 2 * * *")

    def completed(*words: str, incomplete: str = "") -> list[str]:
        shell = BashComplete(cli, {}, "thaiyyal-node", "X")
        return [item.value for item in shell.get_completions([*words], incomplete)]

    node = ("--node", office.address)
    complete = partial(asyncio.to_thread, completed)
    assert await complete("schedules", "log", *node) == ["nightly", "weekly"]
    assert await complete("schedules", "log", *node, incomplete="w") == ["weekly"]
    assert await complete("schedules", "calendars", "show", *node) == ["office"]
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        assert await complete("schedules", "log", "--node", str(silent.getsockname()[1])) == []


# ---- log, pause, run --------------------------------------------------------------------------------------------


async def test_the_log_has_a_line_for_equal_decisions_in_a_row(
    office: ScheduleServer, schedules: Command
) -> None:
    await schedules("set", "nightly", "--workflow", "report", "--cron", "0 2 * * *")
    _, out, err = await schedules("log", "nightly")
    assert (out, err) == ("", transcribed("Tue 2027-01-05 02:00"))
    _, _, err = await schedules("pause", "nightly", "--reason", "stocktaking")
    assert "schedules resume nightly" in err
    assert "paused" in (await schedules("list")).out
    office.set_time("2027-01-08T08:00Z")
    assert (await schedules("resume", "nightly")).err == transcribed("Sat 2027-01-09 02:00")
    _, out, _ = await schedules("log", "nightly")
    due, what, detail = out.rstrip("\n").split("\t")
    assert (due, what) == ("Fri 2027-01-08 02:00", "skipped ×4")
    assert detail == transcribed("Tue 2027-01-05 02:00", "stocktaking")


async def test_the_log_is_paginated_and_shows_how_to_run_the_last_missed_time(
    office: ScheduleServer, schedules: Command
) -> None:
    await schedules("set", "nightly", "--workflow", "report", "--cron", "0 2 * * *")
    key, moment = ("default", "nightly"), datetime(2027, 1, 3, 2, tzinfo=UTC).timestamp()
    place = SCHEDULE_PROGRESS.of(office.leader.state)[key]
    moved = commands.SchedulePosition(place.mark, place.start, place.time, place.rules)
    for what, reason in (("skipped", "New Year"), ("missed", "no node could start it in time")):
        line = rows.ScheduleLogEntry(what, moment, moment, reason=reason)
        office.served.tenant.node.call(
            office.leader.commands.propose, commands.AdvanceSchedule(*key, place.mark, [line], moved)
        )
        moment += 86_400.0
    _, out, err = await schedules("log", "nightly", "--limit", "1")
    assert out == transcribed("Mon 2027-01-04 02:00\tmissed\t")
    assert "schedules run nightly --time 2027-01-04T02:00" in err
    again = err.partition("more: ")[2].split()
    _, out, _ = await schedules(*again[again.index("log") : again.index("--node")], *again[-2:])
    assert out == "Sun 2027-01-03 02:00\tskipped\tNew Year\n"


def test_a_run_is_shown_with_its_status_and_requester() -> None:
    run: dict[str, Any] = {"what": "started", "time": "2027-01-04T02:00:00Z", "execution_id": "e1"}
    table = decision_rows(
        [
            ScheduleLogEntry(**run),
            ScheduleLogEntry(**run, status="failed", by="anna"),
            ScheduleLogEntry(**run, status="completed", by="anna", backfill="b1"),
            ScheduleLogEntry(
                "refused", "2027-01-04T02:00:07Z", reason="the signature is wrong", delivery="d1"
            ),
        ]
    )
    assert [(str(what), detail) for _, what, detail in table] == [
        ("started", transcribed("e1")),
        ("started", transcribed("e1", "anna")),
        ("started", transcribed("e1")),
        ("refused", transcribed("the signature is wrong", "d1")),
    ]
    assert table[-1][0] == "Mon 2027-01-04 02:00:07"


def test_a_run_that_waits_and_lets_others_be_skipped_is_named() -> None:
    skipped = ScheduleLogEntry("skipped", "2027-01-04T02:01:00Z", reason="execution e1 is still under way")
    run = ScheduleLogEntry("started", "2027-01-04T02:00:00Z", execution_id="e1")
    schedule = Schedule("a", {}, "", 1, "", "", (), None, None, None, 0, (), waiting=1, at_risk="")
    assert recovery_hints(schedule, [skipped, run]) == [transcribed("thaiyyal-node why e1")]
    assert recovery_hints(replace(schedule, waiting=0), [skipped, run]) == []


async def test_run_waits_for_the_result_unless_it_is_told_not_to(schedules: Command) -> None:
    await schedules("set", "nightly", "--workflow", "report", "--cron", "0 2 * * *")
    status, out, _ = await schedules("run", "nightly")
    assert (status, "result    5" in out) == (0, True)
    time = ("--time", "2027-01-03T02:00")
    first = await schedules("run", "nightly", *time, "--no-wait", "--key", "k")
    assert first.out == (await schedules("run", "nightly", *time, "--no-wait", "--key", "k")).out
    status, _, err = await schedules("run", "nightly", "--time", "2027-01-03T03:00")
    assert (status, "2027-01-04T02:00" in err) == (4, True)


async def test_a_run_that_lacks_its_event_says_where_to_take_one(schedules: Command, tmp_path: Path) -> None:
    inputs = {"event": "{{ schedule.event }}"}
    hook = {"workflow": "report", "when": {"hook": True}, "inputs": inputs}
    await schedules("set", "push", written(tmp_path / "push.json", hook))
    status, _, err = await schedules("run", "push")
    assert (status, "schedules run NAME --delivery ID" in err) == (4, True)


async def test_an_unknown_name_is_rejected_with_a_hint_to_the_list_command(
    schedules: Command,
) -> None:
    for arguments in (("log",), ("next",), ("delete",), ("run",), ("pause",), ("backfills", "list")):
        status, _, err = await schedules(*arguments, "nightly")
        assert status == 4
        assert "schedules list" in err
    _, out, err = await schedules("list")
    assert (out, "schedules set NAME --workflow ID" in err) == ("", True)


async def test_json_is_what_the_api_says(schedules: Command, tmp_path: Path) -> None:
    file = written(tmp_path / "s.json", NIGHTLY)
    assert json.loads((await schedules("set", "nightly", file, "--json")).out)["definition"] == NIGHTLY
    assert json.loads((await schedules("list", "--json")).out)["items"][0]["name"] == "nightly"
    [due] = json.loads((await schedules("next", "nightly", "--limit", "1", "--json")).out)["items"]
    assert due == {"time": "2027-01-05T02:30:00+01:00"}
    assert json.loads((await schedules("log", "nightly", "--json")).out) == {"items": [], "cursor": None}


# ---- import ----------------------------------------------------------------------------------------------------


CRONTAB = """
MAILTO=ops
0 2 * * * thaiyyal-node run --id report -i n=5 --no-wait
*/5 * * * * /usr/local/bin/backup
30 9 1 * * thaiyyal-node run --id reprot
"""


async def test_import_reports_the_outcome_of_each_line(schedules: Command, tmp_path: Path) -> None:
    crontab = written(tmp_path / "crontab", CRONTAB)
    options = (crontab, "--zone", "Europe/Berlin")
    status, out, err = await schedules("import", *options, "--dry-run")
    assert out.splitlines() == [
        "3\treport\tnew\tnext: Tue 2027-01-05 02:00",
        transcribed("4\t\tleft\t"),
        transcribed("5\treprot\trefused\t", "'reprot'"),
    ]
    # Line 5 was refused, so only line 3 may be deleted from the crontab.
    assert (status, err) == (1, transcribed("workflows register FILE --id reprot", 3))
    assert (await schedules("show", "report")).status == 4, "a dry run has made it"
    await schedules("import", *options)
    definition = json.loads((await schedules("show", "report")).out)
    assert definition == {
        "workflow": "report", "when": {"cron": "0 2 * * *", "zone": "Europe/Berlin"}, "inputs": {"n": 5}}  # fmt: skip
    assert (await schedules("import", *options)).out == transcribed()


async def test_import_replaces_another_schedule_only_when_it_is_asked_to(
    schedules: Command, tmp_path: Path
) -> None:
    crontab = written(tmp_path / "crontab", "0 2 * * * thaiyyal-node run --id report")
    options = (crontab, "--zone", "Europe/Berlin")
    await schedules("set", "report", "--workflow", "report", "--cron", "0 3 * * *")
    status, out, _ = await schedules("import", *options, "--json")
    assert (status, json.loads(out)[0]["became"]) == (1, "kept")
    assert json.loads((await schedules("show", "report")).out)["when"]["cron"] == "0 3 * * *"
    status, out, _ = await schedules("import", *options, "--force")
    assert (status, out) == (0, "1\treport\treplaced\tnext: Tue 2027-01-05 02:00\n")


async def test_import_counts_the_crontab_lines_that_would_still_start_a_workflow(
    schedules: Command, tmp_path: Path
) -> None:
    night = "0 2 * * * thaiyyal-node run --id report"
    lines = [night, "0 3 * * * /bin/true", night, "0 4 * * * bash -lc 'thaiyyal-node run --id report'"]
    status, _, err = await schedules(
        "import", written(tmp_path / "crontab", "\n".join(lines)), "--zone", "Europe/Berlin"
    )
    assert (status, err) == (1, transcribed("1, 3", "2"))


# ---- backfills --------------------------------------------------------------------------------------------------


async def test_a_backfill_shows_its_plan_first_and_starts_nothing_without_a_yes(schedules: Command) -> None:
    await schedules("set", "nightly", "--workflow", "report", "--cron", "0 2 * * *")
    span = ("nightly", "--since", "2026-12-01", "--before", "2027-01-01", "--max", "4")
    status, out, err = await schedules("backfills", "create", *span, "--dry-run")
    lines = out.splitlines()
    assert (status, lines[0], lines[-2:]) == (0, "Tue 2026-12-01 02:00", ["…", "Thu 2026-12-31 02:00"])
    assert err == transcribed(31, 4)
    status, _, err = await schedules("backfills", "create", *span)
    assert (status, "--yes" in err) == (2, True)
    assert (await schedules("backfills", "list", "nightly")).err == transcribed()
    _, out, _ = await schedules("backfills", "create", *span, "--yes")
    id = out.splitlines()[-1]
    assert (await schedules("backfills", "list", "nightly")).out.split("\t")[:3] == [id, "running", "0/31"]


async def test_a_long_backfill_plan_does_not_show_a_middle_time_as_the_last_one(schedules: Command) -> None:
    await schedules("set", "often", "--workflow", "report", "--cron", "*/5 * * * *")
    span = ("often", "--since", "2026-12-01", "--before", "2027-01-01", "--dry-run")
    _, out, err = await schedules("backfills", "create", *span)
    assert out.splitlines()[-2:] == ["Tue 2026-12-01 00:45", "…"]
    assert "8,928 runs" in err


async def test_a_backfill_is_paused_resumed_and_cancelled_without_typing_its_id(schedules: Command) -> None:
    await schedules("set", "nightly", "--workflow", "report", "--cron", "0 2 * * *")
    for _ in range(2):
        await schedules(
            "backfills", "create", "nightly", "--since", "2026-12-01", "--before", "2027-01-01", "--yes"
        )
    _, out, _ = await schedules("backfills", "list", "nightly", "--json")
    newest, oldest = (each["id"] for each in json.loads(out))
    status, _, err = await schedules("backfills", "pause", "nightly")
    assert (status, err) == (2, transcribed(2))
    assert (await schedules("backfills", "pause", "nightly", oldest[-6:])).err == transcribed(oldest)
    assert (await schedules("backfills", "cancel", "nightly", newest)).err == transcribed(newest)
    assert (await schedules("backfills", "resume", "nightly")).err == transcribed(oldest)
    assert (await schedules("backfills", "cancel", "nightly")).err == transcribed(oldest)
    assert (await schedules("backfills", "cancel", "nightly")).status == 2


async def test_a_backfill_of_nothing_is_an_error(schedules: Command) -> None:
    await schedules("set", "nightly", "--workflow", "report", "--cron", "0 2 * * *")
    status, _, err = await schedules(
        "backfills", "create", "nightly", "--since", "2027-06-01", "--before", "2027-07-01", "--yes"
    )
    assert (status, err) == (1, transcribed())


# ---- calendars --------------------------------------------------------------------------------------------------


async def test_a_calendar_is_made_of_options_and_shows_its_closed_days(
    schedules: Command, calendars: Command
) -> None:
    days = [datetime.now().astimezone().date() + timedelta(days=each) for each in (1, 2, 3)]
    closed = (
        f"{days[0]} fair",
        f"{days[1]}/{days[2]} works holiday",
        f"{days[2]}T18:00/{days[2]}T20:00 freeze",
    )
    status, out, err = await calendars("set", "office", "--open", "MON-FRI", "--closed", closed[0])
    assert (status, out) == (0, f"{days[0]:%a %F}\tfair\n")
    assert err == transcribed("office", "MON-FRI")
    await calendars("set", "office", "--add", "--closed", closed[1], "--closed", closed[2])
    _, out, _ = await calendars("show", "office")
    assert out.splitlines() == [
        f"{days[0]:%a %F}\tfair",
        f"{days[1]:%a %F} to {days[2]:%a %F}\tworks holiday",
        f"{days[2]:%a %F} 18:00 to {days[2]:%a %F} 20:00\tfreeze",
    ]
    assert json.loads((await calendars("show", "office", "--json")).out)["definition"]["open"] == [
        "MON", "TUE", "WED", "THU", "FRI"]  # fmt: skip
    assert (await calendars("list")).out.startswith("office\tMON-FRI\t4\t")
    assert (await calendars("delete", "office")).err == transcribed()
    assert "schedules calendars set NAME" in (await calendars("list")).err


@pytest.mark.parametrize(
    ("group", "options"),
    [((), ("--workflow", "report", "--every", "1d")), (("calendars",), ("--open", "MON"))],
)
async def test_delete_with_json_names_what_was_deleted(
    schedules: Command, group: tuple[str, ...], options: tuple[str, ...]
) -> None:
    assert (await schedules(*group, "set", "old", *options)).status == 0
    status, out, err = await schedules(*group, "delete", "old", "--json")
    assert (status, json.loads(out), err) == (0, {"deleted": "old"}, "")
    assert "not_found" in (await schedules(*group, "show", "old")).err


async def test_a_calendar_that_another_program_has_written_is_shown_as_a_node_reads_it(
    office: ScheduleServer, calendars: Command
) -> None:
    closed = [
        {"from": "2099-12-24", "to": "2099-12-26", "why": "break"},
        {"from": "2099-12-31t12:00", "to": "2099-12-31T24:00", "why": "party"},
    ]
    async with Client(office.address) as client:
        await client.calendars.put("office", {"open": ["Monday", "tue", "WED"], "closed": closed})
    assert (await calendars("show", "office")).out.splitlines() == [
        "Thu 2099-12-24 to Sat 2099-12-26\tbreak",
        "Thu 2099-12-31 12:00 to Fri 2100-01-01 00:00\tparty",
    ]
    assert (await calendars("list")).out.startswith("office\tMON-WED\t2\t")


async def test_a_closed_day_is_over_when_the_next_one_begins(calendars: Command) -> None:
    today = datetime.now().astimezone().date()
    await calendars("set", "office", "--closed", f"{today - timedelta(days=1)}", "--closed", f"{today} fair")
    assert (await calendars("show", "office")).out == f"{today:%a %F}\tfair\n"


async def test_adding_days_after_the_end_of_a_calendar_does_not_extend_it(
    office: ScheduleServer, calendars: Command
) -> None:
    async with Client(office.address) as client:
        await client.calendars.put("office", {"open": ["MON"], "until": "2020-12-31"})
    status, out, err = await calendars("set", "office", "--add", "--closed", "2099-12-24 Eve")
    assert (status, out) == (0, "Thu 2099-12-24\tEve\n")
    assert err == transcribed("2020-12-31", "--last-day DATE")
    await calendars("set", "office", "--add", "--last-day", "2099-12-31")
    definition = json.loads((await calendars("show", "office", "--json")).out)["definition"]
    assert definition == {
        "open": ["MON"],
        "closed": [{"on": "2099-12-24", "why": "Eve"}],
        "until": "2099-12-31",
    }
    assert (await calendars("set", "office", "--last-day", "2099-12-31")).status == 2


async def test_doctor_warns_before_a_calendar_in_use_ends(
    office: ScheduleServer, schedules: Command, calendars: Command, command: Command, tmp_path: Path
) -> None:
    end = datetime.now().astimezone().date() + timedelta(days=50)
    await calendars("set", "office", "--open", "MON-FRI", "--last-day", str(end))
    assert str(end) not in (await command("doctor", "--node", office.address)).out
    await schedules("set", "nightly", written(tmp_path / "s.json", {**NIGHTLY, "calendar": "office"}))
    _, out, _ = await command("doctor", "--node", office.address)
    assert [line for line in out.splitlines() if str(end) in line] == [transcribed("office", "nightly")]
    assert "thaiyyal-node schedules calendars set office" in out


def test_seconds_are_shown_where_there_are_some() -> None:
    assert clock_text("2027-01-04T02:00:00+01:00") == "Mon 2027-01-04 02:00"
    assert clock_text("2027-01-04T02:00:05Z") == "Mon 2027-01-04 02:00:05"
