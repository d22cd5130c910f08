"""Tests the schedule commands on each of three nodes, and a leader that dies exactly at a scheduled time."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.errors import ApiError

WORK = {
    "language": 2,
    "inputs": {"to": {"type": "string"}},
    "nodes": [{"id": "a", "type": "expression", "data": {"expression": "inputs.to"}}],
    "edges": [],
}
pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("schedules"), voters=3) as formed:
        with formed.client() as client:
            client.register_workflow(WORK, workflow_id="report")
        yield formed


@pytest.fixture
def command(cluster: Cluster) -> Any:
    """Return a function that runs `thaiyyal-node ARGUMENTS --json` against each node in turn and parses the output."""
    asked = 0

    def run(*arguments: str) -> Any:
        nonlocal asked
        asked += 1
        alive, answers = cluster.alive(), arguments[1] != "delete"
        options = ["--node", alive[asked % len(alive)].address, *(["--json"] if answers else [])]
        line = [sys.executable, "-m", "cli.main", *arguments, *options]
        done = subprocess.run(line, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{arguments}: {done.stderr}"
        return json.loads(done.stdout) if answers else None

    return run


def test_each_command_works_at_any_node(command: Any, tmp_path: Path) -> None:
    today = datetime.now(UTC).date()
    closed = ("--closed", f"{today.year + 1}-01-01", "--last-day", f"{today.year + 2}-12-31")
    command("schedules", "calendars", "set", "office", "--open", "MON-FRI", *closed)
    file = tmp_path / "nightly.json"
    when = {"cron": "0 2 * * *", "zone": "Europe/Berlin"}
    inputs = {"to": "{{ schedule.time }}"}
    file.write_text(
        json.dumps({"workflow": "report", "when": when, "inputs": inputs, "calendar": "office"}), "utf-8"
    )
    assert len(command("schedules", "set", "nightly", str(file))["next"]) == 5
    year = command("schedules", "next", "nightly", "--before", str(today + timedelta(days=367)))["items"]
    assert sorted({each["note"] for each in year if each.get("note")}) == [transcribed()] * 2
    command("schedules", "pause", "nightly")
    command("schedules", "resume", "nightly")
    assert command("schedules", "run", "nightly")["status"] == "completed"
    week = ("--since", "2026-12-01", "--before", "2026-12-08")  # From a Tuesday to the next.
    command("schedules", "backfills", "create", "nightly", *week, "--max", "4", "--yes")

    def is_done() -> bool:
        [backfill] = command("schedules", "backfills", "list", "nightly")
        return bool(backfill["status"] == "done")

    eventually(is_done, what="the backfill is done")
    log = command("schedules", "log", "nightly")["items"]
    days = {line["time"][:10]: line["status"] for line in log if "backfill" in line}
    assert days == dict.fromkeys((f"2026-12-0{day}" for day in (1, 2, 3, 4, 7)), "completed")
    crontab = tmp_path / "crontab"
    crontab.write_text("0 3 * * * thaiyyal-node run --id report -i to=x --no-wait\n")
    assert [line["became"] for line in command("schedules", "import", str(crontab))] == ["new"]
    assert command("schedules", "show", "report")["definition"]["inputs"] == {"to": "x"}
    command("schedules", "delete", "nightly")
    assert [each["name"] for each in command("schedules", "list")["items"]] == ["report"]


def test_inputs_that_the_workflow_does_not_take_are_refused_at_once(cluster: Cluster) -> None:
    """The error must appear when the schedule is saved, not when it first runs."""
    with cluster.client() as client, pytest.raises(ApiError, check=transcribed("'to'", "string")):
        client.schedules.put("lacks", {"workflow": "report", "when": {"cron": "@daily"}, "inputs": {"to": 5}})


def test_a_leader_that_dies_at_a_scheduled_time_leaves_exactly_one_run(
    cluster: Cluster, command: Any, tmp_path: Path
) -> None:
    file = tmp_path / "minute.json"
    inputs = {"to": "{{ schedule.time }}"}
    file.write_text(
        json.dumps({"workflow": "report", "when": {"cron": "* * * * *"}, "inputs": inputs}), "utf-8"
    )
    command("schedules", "set", "minute", str(file))
    leader = cluster.leader()
    time.sleep(60.0 - time.time() % 60.0)
    leader.kill()
    due = time.time() // 60 * 60

    def runs() -> list[Any]:
        log = command("schedules", "log", "minute")["items"]
        return [line for line in log if line.get("status") == "completed"]

    eventually(runs, timeout_s=40, what="the due time has its run")
    leader.start()
    [run] = [
        line for line in runs() if line["time"].startswith(time.strftime("%Y-%m-%dT%H:%M", time.gmtime(due)))
    ]
    with cluster.client() as client:
        assert client.get(run["execution_id"]).raw["started_by"]["name"] == "minute"
