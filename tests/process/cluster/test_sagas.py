"""Tests that a saga that the CLI runs survives the loss of the leader during its compensation."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.support.nodes.cluster_load import check_logs, kill
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import run_cli
from tests.support.rigs.saga_rig import step, workflow
from tests.support.servers.ledger import Behaviour, ledger
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(240)


def test_each_write_is_compensated_once_and_in_order_when_the_leader_is_killed(tmp_path: Path) -> None:
    options = ("--slots", "1", "--allow-http", "--allow-localhost")
    with ledger() as sink, running_cluster(tmp_path / "nodes", voters=3, options=options) as cluster:
        responses = {"pay": Behaviour(status=504), "undo_hotel": Behaviour(hangs=True)}
        sink.behave = lambda attempt: responses.get(attempt.name, Behaviour())

        def post(id: str, attempts: int = 1, **policy: str) -> object:
            retry = {"max_attempts": attempts}
            return step(id, "http", {"retry": retry, **policy}, method="POST", url=sink.url(id), body={})

        def cli(*arguments: str) -> str:
            return run_cli(*arguments, node=cluster.alive()[0]).stdout

        names = ("flight", "hotel", "pay")
        nodes = [*(post(id, undo=f"undo_{id}") for id in names), *(post(f"undo_{id}", 5) for id in names)]
        file = tmp_path / "trip.json"
        file.write_text(
            json.dumps(workflow([*nodes, post("close")], " ".join(names), **{"finally": "close"}))
        )

        id = cli("run", str(file), "--no-wait").strip()
        eventually(lambda: f"executions resolve {id} pay" in cli("why", id), what="the blocked cleanup")
        cli("executions", "resolve", id, "pay", "--took-effect")
        eventually(lambda: sink.of("undo_hotel"), what="the second compensation")
        kill(cluster, cluster.leader().data_dir.name)
        sink.answer_all()
        cluster.leader()

        ended = json.loads(cli("executions", "show", id, "--wait", "120", "--json"))
        cleanup = ended["cleanup"]
        assert (ended["status"], cleanup["compensation"], cleanup["finally"]) == (
            "failed",
            "completed",
            "completed",
        )
        effects = [each.name for each in sink.attempts if each.is_first and each.name != "pay"]
        assert effects == ["flight", "hotel", "undo_pay", "undo_hotel", "undo_flight", "close"]
        assert "(compensated)" in run_cli("executions", "retry", id, node=cluster.alive()[0]).stderr
        check_logs(cluster)
