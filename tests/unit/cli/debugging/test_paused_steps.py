"""Tests the commands and messages for steps that are paused at breakpoints."""

from __future__ import annotations

import socket
from datetime import datetime

import pytest
from click.testing import CliRunner

from cli.debugging.commands import breakpoints
from cli.debugging.paused_steps import clock_text
from cli.debugging.time_travel.command_parser import (
    DebugCommandError,
    ResumeCommand,
    StepTarget,
    parse_command,
)
from tests.transcripts import Transcribed, note_command, transcribed


@pytest.mark.parametrize(
    ("line", "order"),
    [
        ("continue", ResumeCommand("continue", None)),
        ("continue charge[2]", ResumeCommand("continue", StepTarget("charge", (2,)))),
        ('continue --input {"a": "b --input c"}', ResumeCommand("continue", None, '{"a": "b --input c"}')),
        ("continue pay--now --input='[1, 2]'", ResumeCommand("continue", StepTarget("pay--now"), "[1, 2]")),
        ('skip "my step" --value @~/a b.json', ResumeCommand("skip", StepTarget("my step"), "@~/a b.json")),
    ],
)
def test_the_value_for_a_paused_step_is_the_rest_of_the_line(line: str, order: ResumeCommand) -> None:
    assert parse_command(line) == order


@pytest.mark.parametrize(
    "line", ["continue --input", "continue --value 1", "skip a --input 1", "skip --help"]
)
def test_an_invalid_option_does_not_resume_the_step(line: str) -> None:
    with pytest.raises(DebugCommandError, check=transcribed()):
        parse_command(line)


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["create", "order", "charge", "--when", " "], transcribed("--when")),
        (["create", "order", "charge", "--why", ""], transcribed()),
        (["extend", "bp-1", "--for", "1h", "--why", ""], transcribed()),
    ],
)
def test_an_empty_condition_or_reason_sets_no_breakpoint(arguments: list[str], said: Transcribed) -> None:
    with socket.socket() as nobody:
        nobody.bind(("127.0.0.1", 0))
        done = CliRunner().invoke(
            breakpoints.command,
            [*arguments, "--node", f"127.0.0.1:{nobody.getsockname()[1]}"],
            prog_name="breakpoints",
        )
    note_command(["debug"], done.output)
    assert (done.exit_code, done.output) == (2, said)


def test_a_time_of_another_day_has_its_date() -> None:
    now, today, tomorrow = (
        datetime.fromisoformat(each).astimezone()
        for each in ("2026-05-30T14:02", "2026-05-30T15:02", "2026-05-31T09:00")
    )
    assert [clock_text(each.isoformat(), now) for each in (today, tomorrow)] == ["15:02", "2026-05-31 09:00"]
