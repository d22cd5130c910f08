"""Tests how command lines are parsed: default verbs, periods, and the errors for wrong commands."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

import click
import pytest

from cli.common.files import json_named_after_file, read_workflow_file
from cli.common.time_options import last_moment_before
from cli.main import commands
from cli.optimizer.common import command_line
from tests.support.command_tree import leaves
from tests.transcripts import transcribed
from tests.unit.cli.conftest import Command


def parsed(line: str) -> tuple[str, dict]:
    """Return the name of the command that a command line runs, and the values of its parameters."""
    command, words, context = commands, line.split(), None
    while isinstance(command, click.Group):
        context = command.make_context("", words, context)
        _, command, words = command.resolve_command(context, [*context._protected_args, *context.args])
    path = next(path for path, each in leaves().items() if each is command)
    return path, command.make_context("", words, context).params


@pytest.mark.parametrize(
    ("short", "full"),
    [
        ("analytics slos --json", "analytics slos list --json"),
        ("cost budgets", "cost budgets list"),
        ("cost budgets shop", "cost budgets list shop"),
        ("debug abcdef --at 3", "debug inspect abcdef --at 3"),
        ("debug --step replay abcdef", "debug inspect abcdef --step replay"),
        ("debug -- replay", "debug inspect replay"),
    ],
)
def test_a_group_with_a_default_verb_runs_it(short: str, full: str) -> None:
    assert parsed(short) == parsed(full)


@pytest.mark.parametrize("workflow", ["decline", "order"])
def test_a_suggested_command_lists_a_workflow_that_is_named_like_a_verb(workflow: str) -> None:
    line = command_line("list", workflow).removeprefix("thaiyyal-node ")
    assert parsed(line) == parsed(f"workflows optimizations list {workflow}")


def test_a_period_of_days_accepts_a_duration_ago() -> None:
    days = {(datetime.now(UTC) - timedelta(days=7)).date().isoformat()}
    since = parsed("cost report --since 7d")[1]["since"]
    assert since in days | {(datetime.now(UTC) - timedelta(days=7)).date().isoformat()}


@pytest.mark.parametrize(
    ("before", "last"),
    [
        ("2027-02-01", "2027-01-31T22:59:59.999000+00:00"),
        ("2027-02-01T06:00Z", "2027-02-01T05:59:59.999000+00:00"),
        ("2027-03-28T03:00", "2027-03-28T00:59:59.999000+00:00"),  # Berlin has no 02:59 on this day.
    ],
)
def test_before_excludes_its_time_in_the_zone_of_the_schedule(before: str, last: str) -> None:
    assert last_moment_before(before, "Europe/Berlin") == last


@pytest.mark.parametrize(
    "line",
    [
        "cost report --until 2027-01-01",
        "cost report --before 2027-01-01T12:00",
        "cost report --before 0001-01-01",
        "secrets lst",
        "get abcdef",
        "cost reprot",
    ],
)
async def test_a_wrong_command_line_gets_a_usage_error(command: Command, line: str) -> None:
    status, _, err = await command(*line.split())
    assert (status, err) == (2, transcribed())


@pytest.mark.parametrize(
    ("name", "text", "id"),
    [
        ("hello.json", '{"nodes": []}\n', "hello"),
        ('say "hi".yaml', "language: 2\nnodes: []\n", 'say "hi"'),
        ("hello.json", '{"workflow_id": "greeting", "nodes": []}', "greeting"),
        ("63", '{"nodes": []}', None),  # The shell passes `<(…)` under such a name.
    ],
)
def test_a_workflow_without_an_id_is_named_after_its_file(
    tmp_path: Path, name: str, text: str, id: str | None
) -> None:
    (tmp_path / name).write_text(text)
    path = str(tmp_path / name)
    assert json.loads(json_named_after_file(path, read_workflow_file(path))).get("workflow_id") == id
