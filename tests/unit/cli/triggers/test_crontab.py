"""Tests how `schedules import` converts crontab lines, and which lines it skips."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
import pytest

from cli.common.files import InvalidDocumentFile
from cli.common.options import apply_declared_types
from cli.triggers.crontab import Crontab, machine_zone, read_crontab
from cli.triggers.shell_words import UnsupportedShellSyntax, read_command
from node.features.triggers.definition import definition_of
from node.features.triggers.run_requests import render_inputs
from node.language import codec
from tests.transcripts import Transcribed, transcribed

RUN = "thaiyyal-node run --id report"
ZONE = "Europe/Berlin"

Read = Callable[..., Crontab]


@pytest.fixture
def read(tmp_path: Path) -> Read:
    """Return a function that parses crontab lines and checks that a node accepts the resulting schedules."""

    def read_lines(*lines: str, zone: str = ZONE) -> Crontab:
        file = tmp_path / "crontab"
        file.write_text("\n".join(lines) + "\n")
        crontab = read_crontab(str(file), zone=zone)
        for schedule in crontab.schedules:
            definition_of(json.dumps(schedule.body).encode())
        return crontab

    return read_lines


def reasons(crontab: Crontab) -> list[str]:
    assert crontab.schedules == []
    return [left.why for left in crontab.skipped]


def given(inputs: Any, time: str) -> Any:
    """Return the inputs of the run that is scheduled for `time`."""
    return codec.decode(render_inputs(codec.encode(dict(inputs)), {"time": time}) or b"")


def test_a_line_becomes_a_schedule_with_or_without_a_user_column(read: Read) -> None:
    command = f'/opt/thaiyyal/bin/{RUN} --key "report-$(date +\\%F)" --no-wait'
    expected = {"workflow": "report", "when": {"cron": "0 2 * * *", "zone": ZONE}}
    for line in (
        f"0 2 * * * thaiyyal {command}",
        f"0 2 * * * {command}",
        f"0\t2  *  * * {command} >/dev/null 2>&1",
    ):
        crontab = read("# every night", "", "SHELL=/bin/sh", line)
        assert [(each.name, each.body, each.line) for each in crontab.schedules] == [("report", expected, 4)]
        assert crontab.skipped == []


def test_options_of_run_go_into_the_schedule(read: Read) -> None:
    (schedule,) = read(
        "DIR = '/data/in'",
        f"@daily {RUN} --version 3 --priority 7 --tag team=blue --tag cost=a=b -i n=3 -i 'shop=Café \"Süd\"' "
        "-i dir=$DIR -i at=@@home -i 'raw={{ x }}' -i 'list=[1, \"{{\"]'",
    ).schedules
    inputs = schedule.body.pop("inputs")
    assert schedule.body == {
        "workflow": "report",
        "when": {"cron": "0 0 * * *", "zone": ZONE},
        "version": 3,
        "priority": 7,
        "tags": {"team": "blue", "cost": "a=b"},
    }
    assert given(inputs, "2027-01-05T00:00:00+01:00") == {
        "n": 3,
        "shop": 'Café "Süd"',
        "dir": "/data/in",
        "at": "@home",
        "raw": "{{ x }}",
        "list": [1, "{{"],
    }
    declared = apply_declared_types(inputs, {"inputs": {"n": {"type": "string"}}})
    assert declared is not None
    assert declared["n"] == "3"


@pytest.mark.parametrize(
    ("date", "expected"),
    [
        ("$(date +\\%F)", "2027-03-01"),
        ("`date +\\%Y-W\\%V`", "2027-W09"),
        ('"to $(date +"\\%d.\\%m. \\%R")"', "to 01.03. 00:30"),
        ("$(date -I)", "2027-03-01"),
        ("$(/bin/date -u +\\%F)", "2027-02-28"),
        ("$(TZ=Asia/Tokyo date +\\%H)", "08"),
        ("$(date -d yesterday +\\%F)", "2027-02-28"),
        ('"$(date --date="1 day ago" +\\%F)"', "2027-02-28"),
        ("$(date -v-1d +\\%F)", "2027-02-28"),
        ("$(date -d 'last month' +\\%Y-\\%m)", "2027-02"),
        ("$(date -d '-2 hours' +\\%H:\\%M)", "22:30"),
        ("$(date +\\%Y)", 2027),
        ("$(date +\\%m)", "03"),
        ("'$(date +\\%F)'", "$(date +%F)"),
    ],
)
def test_dates_in_inputs_use_the_scheduled_time(read: Read, date: str, expected: Any) -> None:
    (schedule,) = read(f"30 0 1 * * {RUN} -i day={date}").schedules
    assert given(schedule.body["inputs"], "2027-03-01T00:30:00+01:00") == {"day": expected}


def test_a_numeric_date_stays_a_string_for_a_string_input(read: Read) -> None:
    (schedule,) = read(f"0 0 * * * {RUN} -i year=$(date +\\%Y)").schedules
    inputs = apply_declared_types(schedule.body["inputs"], {"inputs": {"year": {"type": "string"}}})
    assert given(inputs, "2027-03-01T00:00:00+01:00") == {"year": "2027"}


def test_a_zone_that_nothing_depends_on_may_be_unknown(read: Read) -> None:
    assert len(read("TZ=Nowhere", f"0 2 * * * /usr/bin/nice -n 5 {RUN}").schedules) == 1


def test_dates_use_the_time_zone_of_the_command(read: Read) -> None:
    (schedule,) = read("CRON_TZ=UTC", "TZ=Asia/Tokyo", f"0 20 * * * {RUN} -i day=$(date +\\%F)").schedules
    assert schedule.body["when"] == {"cron": "0 20 * * *", "zone": "UTC"}
    assert given(schedule.body["inputs"], "2027-03-01T20:00:00Z") == {"day": "2027-03-02"}


@pytest.mark.parametrize(
    ("command", "why"),
    [
        ("/usr/local/bin/backup.sh", transcribed()),
        ("thaiyyal-node cluster backup /srv/copy", transcribed()),
        ("thaiyyal-node run report.json", transcribed("report.json")),
        ("thaiyyal-node run --no-wait", transcribed()),
        (f"{RUN} --local", transcribed("--local")),
        (f"{RUN} --prio 3", transcribed("No such option")),
        (f"{RUN} --priority high", transcribed("high")),
        (f"{RUN} more", transcribed()),
        (f"{RUN} --file logo=/srv/logo.png", transcribed("logo=/srv/logo.png")),
        (f"{RUN} -i @/etc/inputs.json", transcribed("/etc/inputs.json")),
        (f"{RUN} -i csv=@sales.csv", transcribed("sales.csv")),
        (f"{RUN} -i a=1 -i a=2", transcribed()),
        (f"{RUN} -i day=$(date +%F)", transcribed()),
        (f"{RUN} -i day=$(date)", transcribed()),
        (f"{RUN} -i day=$(date +\\%s)", transcribed("%s")),
        (f"{RUN} -i day=$(date -d 'last month' +\\%m)", transcribed()),
        (f"{RUN} -i day=$(date -d 'first monday' +\\%F)", transcribed("'first monday'")),
        (f"{RUN} -i 'a={{\"y\": '$(date +\\%Y)'}}'", transcribed()),
        (f"TZ=Nowhere {RUN} -i day=$(date +\\%F)", transcribed()),
        ("thaiyyal-node run $(hostname).json", transcribed("$(…).json")),
        (f"{RUN} -i host=$(hostname)", transcribed("hostname")),
        (f"{RUN} -i host=$HOST", transcribed("$HOST")),
        (f"{RUN} -i n=$((1 + 1))", transcribed()),
        (f"{RUN} --tag day=$(date +\\%F)", transcribed()),
        (f"{RUN} -i 'a=1", transcribed()),
        (f"{RUN} && touch /tmp/done", transcribed("'&& touch")),
        (f"flock -n /tmp/lock {RUN}", transcribed("flock")),
        (f"nohup flock -n /tmp/lock {RUN}", transcribed("flock")),
        (f"/bin/bash -lc 'cd /srv && {RUN}'", transcribed("bash")),
        (f"{RUN} -i pid=$$", transcribed("$$")),
        (f"{RUN} --key report", transcribed()),
    ],
)
def test_a_line_with_no_equivalent_schedule_is_skipped_with_a_reason(
    read: Read, command: str, why: Transcribed
) -> None:
    crontab = read("0 2 * * * /bin/true", f"0 2 * * * {command}")
    assert reasons(crontab)[1] == why
    assert crontab.skipped[1].line == 2
    assert crontab.skipped[1].what_to_do


@pytest.mark.parametrize(
    ("fields", "key", "is_taken"),
    [
        ("0 2 * * *", "\\%F", True),
        ("0 2 * * *", "\\%s", True),
        ("0 2 * * *", "\\%Y-\\%m", False),
        ("0 2 1 * *", "\\%Y-\\%m", True),
        ("0 2 * * MON", "\\%G-\\%V", True),
        ("0 2 * * MON-FRI", "\\%G-\\%V", False),
        ("0 * * * *", "\\%F", False),
        ("0 * * * *", "\\%F-\\%H", True),
        ("*/10 * * * *", "\\%F-\\%H", False),
        ("*/10 * * * *", "\\%F-\\%R", True),
    ],
)
def test_a_key_is_dropped_only_if_it_is_unique_per_scheduled_time(
    read: Read, fields: str, key: str, is_taken: bool
) -> None:
    crontab = read(f'{fields} {RUN} --key "report-$(date +{key})"')
    assert (len(crontab.schedules), len(crontab.skipped)) == ((1, 0) if is_taken else (0, 1))


@pytest.mark.parametrize("when", ["@reboot", "0 2 31 2 *", "0 25 * * *"])
def test_a_line_with_an_unsupported_time_is_skipped(read: Read, when: str) -> None:
    assert reasons(read(f"{when} {RUN}"))[0] == transcribed()


def test_prose_is_not_a_crontab_line_and_does_not_hide_the_user_column(read: Read) -> None:
    crontab = read(
        "too short",
        "This job waters the plants every single morning.",
        "5 plants need water from May to September",
        "@ann please water the plants",
        f"0 2 * * {RUN}",
        "0 2 * jan-MAR mon,Fri root /bin/water",
        f"0 2 * * * root {RUN}",
    )
    *not_lines, other_command = crontab.skipped
    assert [each.why for each in not_lines] == [crontab.skipped[0].why] * 5
    assert [each.line for each in crontab.skipped if each.is_run] == [5]
    assert other_command.why != crontab.skipped[0].why
    assert [each.line for each in crontab.schedules] == [7]


def test_duplicate_lines_are_merged_and_other_schedules_of_a_workflow_are_numbered(read: Read) -> None:
    night, noon = f"0 2 * * * {RUN}", f"0 12 * * * {RUN}"
    crontab = read(night, night, noon, night)
    assert [(each.name, each.line) for each in crontab.schedules] == [("report", 1), ("report-2", 3)]
    assert "\n".join(crontab.notes) == transcribed("4", "1")


def test_differences_from_cron_are_reported(read: Read) -> None:
    notes = "\n".join(read("MAILTO=ops@example.org", f"0 2 * * * {RUN}").notes)
    assert notes == transcribed()
    assert "MAILTO" in notes
    assert read("MAILTO=ops@example.org", "0 2 * * * /bin/true").notes == []


def test_secrets_in_a_skipped_line_are_not_shown(read: Read) -> None:
    (left,) = read("0 2 * * * THAIYYAL_API_TOKEN=abc thaiyyal-node run x.json").skipped
    assert "abc" not in str(left)


def test_a_file_without_lines_is_refused_and_one_from_a_web_page_is_read(read: Read) -> None:
    with pytest.raises(click.ClickException, check=transcribed()):
        read("# nothing", "MAILTO=ops@example.org")
    assert [each.name for each in read(f"0 2 * * *\u00a0{RUN}\r").schedules] == ["report"]


def test_a_file_that_is_not_unicode_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "crontab"
    file.write_bytes(f"0 2 * * * {RUN} -i shop=Юг\n".encode("cp1251"))
    with pytest.raises(InvalidDocumentFile, match="UTF-8"):
        read_crontab(str(file), zone=ZONE)


def test_a_systemd_timer_is_rejected_with_an_explanation(read: Read) -> None:
    with pytest.raises(click.ClickException, check=transcribed("OnCalendar=*-*-* 02:00:00")):
        read("[Unit]", "Description=Report", "[Timer]", "OnCalendar=*-*-* 02:00:00")


def test_the_time_zone_of_the_machine_is_read_from_localtime(tmp_path: Path) -> None:
    (tmp_path / "localtime").symlink_to("/usr/share/zoneinfo/Europe/Berlin")
    (tmp_path / "copy").write_bytes(b"TZif2")
    assert machine_zone(str(tmp_path / "copy")) is None
    assert machine_zone(str(tmp_path / "missing")) == "UTC"
    if (tmp_path / "localtime").exists():
        assert machine_zone(str(tmp_path / "localtime")) == ZONE


@pytest.mark.parametrize(
    "command",
    [
        "a b  c\td b#c",
        "a 'b  c' \"d $X\" e'f'\"g\"h ''",
        'a \'x"y\' "x\'y" \\$X "\\$X \\a \\\\" \\\\ \\  z',
        "a ${X}b $X/c $ 5$ '$X' # the rest",
        "a=b c=d\\ e f='g h'",
    ],
)
def test_word_splitting_matches_the_shell(command: str) -> None:
    shell = f'X=12; show() {{ printf "%s\\0" "$@"; }}; show {command}'
    printed = subprocess.run(["sh", "-c", shell], capture_output=True, check=True).stdout
    assert read_command(command, {"X": "12"}).words == printed.decode().split("\0")[:-1]


def test_redirections_are_not_arguments() -> None:
    command = 'a 2>/dev/null b >&2 c >>"/var/log/a b" 2>&1 d2 &>e f>g'
    assert read_command(command, {}).words == ["a", "b", "c", "d2", "f"]


@pytest.mark.parametrize(
    "command", ["a 'b", 'a "b', "a `b", "a $(b", "a; b", "a | b", "a &", "a < b", "a ${X:-1}"]
)
def test_only_a_single_simple_command_is_accepted(command: str) -> None:
    with pytest.raises(UnsupportedShellSyntax):
        read_command(command, {"X": "1"})
