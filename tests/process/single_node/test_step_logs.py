"""Tests that step output is available through the API and `thaiyyal-node logs`, also after a restart."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.support.nodes.node_process import node, run_cli
from tests.waiting import eventually
from thaiyyal.api.executions.step_logs import StepLine
from thaiyyal.client import SyncClient

pytestmark = pytest.mark.smoke

TALKS = {
    "language": 2,
    "nodes": [
        {"id": "first", "type": "says", "data": {"text": "in the same task"}},
        {"id": "second", "type": "talks", "data": {}},
        {"id": "third", "type": "fails_loudly", "data": {}},
    ],
    "edges": [{"source": "first", "target": "second"}, {"source": "second", "target": "third"}],
}


def lines(client: SyncClient, execution_id: str) -> tuple[StepLine, ...]:
    found = client.logs(execution_id)
    return found if any(line.step == "third" and line.stream == "stderr" for line in found) else ()


def test_log_lines_of_every_kind_are_stored_with_their_step_and_returned(tmp_path: Path) -> None:
    with node(tmp_path / "n", "--slots", "1", "--load", "tests.process.logging_steps") as running:
        with running.client() as client:
            execution = client.start(TALKS, wait_s=20)
            assert execution.status == "failed"
            live = [line.text for line in client.follow_logs(execution.id)]
            found = eventually(lambda: lines(client, execution.id), what="the last line")
            steps = [{"id": id, "type": "log", "data": {"message": id}} for id in ("one", "two", "three")]
            edges = [{"source": "one", "target": "two"}, {"source": "two", "target": "three"}]
            chain = client.start({"language": 2, "nodes": steps, "edges": edges}, wait_s=20)
            assert [line.step for line in client.follow_logs(chain.id)] == ["one", "two", "three"]
        by_text = {line.text: line for line in found}
        assert by_text["in the same task"].step == "first"
        for text, stream in (
            ("printed", "stdout"),
            ("without an end", "stdout"),
            ("to standard error", "stderr"),
            ("order 7", "log"),
            ("through the context", "log"),
            ("from a library", "stdout"),
        ):
            assert (by_text[text].step, by_text[text].stream) == ("second", stream), text
        assert by_text["order 7"].fields == {"level": "info", "logger": "shop", "order_id": "o7"}
        assert "not wanted" not in by_text
        caught = next(line for line in found if line.text.startswith("could not reserve"))
        assert "ValueError: no stock" in caught.text
        assert set(live) == set(by_text)

        running.kill()
        running.start()
        shown = run_cli("logs", execution.id, "--step", "first", node=running)
        assert shown.stdout.split(maxsplit=1)[1] == "first in the same task\n"
        told = run_cli("logs", execution.id, "--follow", "--json", node=running)
        assert {json.loads(line)["text"] for line in told.stdout.splitlines()} == set(by_text)
        assert run_cli("logs", "nobody", node=running).returncode != 0
