"""Runs a real node on the oldest supported SQLite."""

import os
import sqlite3
from pathlib import Path

import pytest

from tests.support.nodes.node_process import node, run_cli
from tests.waiting import eventually

pytestmark = [
    pytest.mark.shard("old-sqlite"),
    pytest.mark.skipif(
        "old_sqlite" not in os.environ.get("PYTHONPATH", ""),
        reason="needs SQLite 3.26: make soak SHARD=old-sqlite",
    ),
]

WAITS = {
    "language": 2,
    "nodes": [
        {"id": "wait", "type": "wait_signal", "data": {"name": "go"}},
        {"id": "say", "type": "log", "data": {"message": "went"}},
        {"id": "answer", "type": "expression", "data": {"expression": "42"}},
    ],
    "edges": [{"source": "wait", "target": "say"}, {"source": "say", "target": "answer"}],
}


def test_a_node_runs_survives_a_kill_and_fills_its_analytics_tables(tmp_path):
    assert sqlite3.sqlite_version == "3.26.0"
    with node(tmp_path / "data") as process:
        assert "sqlite-3.26" in Path(f"/proc/{process.process.pid}/maps").read_text()
        with process.client() as client:
            started = client.start(WAITS)
        process.kill()
        process.start()
        with process.client() as client:
            client.signal(started.id, "go")
            assert client.wait(started.id, timeout_s=30).final_output == 42
        count = ("analytics", "sql", "--csv", "SELECT 4200 + count(*) FROM executions")
        eventually(lambda: "4201" in run_cli(*count, node=process).stdout)
