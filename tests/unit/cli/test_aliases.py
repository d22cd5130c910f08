"""Tests that old commands and options do what they did, and that `--before` excludes its date or time."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

import click
import pytest

from cli.aliases import OldValue
from cli.common.files import json_named_after_file, read_workflow_file
from cli.common.time_options import last_moment_before
from cli.main import commands
from cli.optimizer.common import command_line
from tests.support.command_tree import leaves
from tests.transcripts import transcribed
from tests.unit.cli.conftest import Command


def parsed(line: str) -> tuple[str, dict]:
    """Return the current name of the command that a command line runs, and the values of its parameters."""
    command, words, context = commands, line.split(), None
    while isinstance(command, click.Group):
        context = command.make_context("", words, context)
        _, command, words = command.resolve_command(context, [*context._protected_args, *context.args])
    path = next(path for path, each in leaves().items() if each is command)
    return path, command.make_context("", words, context).params


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("get abcdef --save out", "executions show abcdef --output out"),
        ("secret delete key", "secrets delete key"),
        ("data class put health --keep 30d", "privacy classes set health --keep 30d"),
        ("workflows apply . --hold", "apply . --stage"),
        ("restore /dev/null --check", "cluster restore /dev/null --dry-run"),
        ("decisions", "approvals list"),
        ("decisions --all --node 7420", "approvals list --all --node 7420"),
        ("decisions --node 7420 agree rq-1", "approvals approve rq-1 --node 7420"),
        ("debug abcdef --at 3", "debug inspect abcdef --at 3"),
        ("debug --step replay abcdef", "debug inspect abcdef --step replay"),
        ("debug -- replay", "debug inspect replay"),
        ("cost --by day --until=2027-01-31", "cost report --by day --before 2027-02-01"),
        ("cost budgets shop", "cost budgets list shop"),
        ("cost budgets set", "cost budgets list set"),
        ("cost budgets --node 7420 delete --json", "cost budgets list delete --node 7420 --json"),
        ("cost budgets -- list", "cost budgets list list"),
        ("cost budgets --json delete shop", "cost budgets delete shop --json"),
        ("cost -- budgets", "cost budgets list"),
        ("optimize decline --json", "workflows optimizations list decline --json"),
        ("access reach --since 15552000", "access egress-log --since 180d"),
        ("cost budget shop --month 5", "cost budgets set shop --month 5"),
        ("usage --until 2026-12-31", "cost usage --before 2027-01-01"),
        ("audit list --until 2027-01-01", "audit list --before 2027-01-01"),
        ("optimize no order 1", "workflows optimizations decline order 1"),
        (
            "compliance report soc2 --from 2026-01-01 --to 2026-03-31 --out q1",
            "audit compliance report soc2 --since 2026-01-01 --before 2026-04-01 -o q1",
        ),
    ],
)
def test_an_old_command_line_means_the_same_as_the_new_one(old: str, new: str) -> None:
    path, values = parsed(old)
    assert new.startswith(path)
    assert (path, values) == parsed(new)


def test_a_debug_bundle_may_have_the_name_of_a_verb(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert parsed("debug replay")[0] == "debug replay"
    for name in ("replay", "inspect", "breakpoints", "dap"):
        (tmp_path / name).touch()
    for name in ("replay", "inspect", "breakpoints"):
        assert parsed(f"debug {name} --at 3") == parsed(f"debug inspect {name} --at 3")
    for line in ("debug replay abcdef", "debug replay --workflow order", "debug dap"):
        assert line.startswith(parsed(line)[0])


def test_a_verb_with_its_own_options_still_asks_for_its_argument() -> None:
    with pytest.raises(click.MissingParameter):
        parsed("cost budgets set --month 5")


@pytest.mark.parametrize("workflow", ["no", "decline", "order"])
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
        (OldValue("2027-02-01T06:00"), "2027-02-01T06:00"),
    ],
)
def test_before_excludes_its_time_in_the_zone_of_the_schedule(before: str, last: str) -> None:
    assert last_moment_before(before, "Europe/Berlin") == last


@pytest.mark.parametrize(
    "line",
    [
        "cost report --until 2027-01-01 --before 2027-01-02",
        "cost report --before 2027-01-01T12:00",
        "cost report --before 0001-01-01",
        "secrets lst",
        "decision",
        "cost reprot",
    ],
)
async def test_a_wrong_command_line_gets_an_error_with_the_current_names(command: Command, line: str) -> None:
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
