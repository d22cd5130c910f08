"""Tests a service outage on three nodes, with the leader killed while the circuit breaker is open."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.nodes.cluster_load import kill, restart
from tests.support.nodes.cluster_process import running_cluster
from tests.support.servers.ledger import Behaviour, ledger
from tests.waiting import eventually
from thaiyyal.client import Execution, Start

OPTIONS = (
    "--slots", "1", "--allow-http", "--allow-localhost",
    "--limit", "breaker_calls_min=10", "--limit", "breaker_open_s=5",
)  # fmt: skip
PATIENT = {"attempts_max": 100, "total_max_s": 60.0, "delay_max_s": 0.5}
pytestmark = pytest.mark.timeout(240)


def test_calls_to_a_failing_service_are_parked_and_run_when_it_recovers(tmp_path: Path) -> None:
    with ledger() as sink, running_cluster(tmp_path, voters=3, options=OPTIONS) as cluster:
        sink.behave = lambda _: Behaviour(status=503)
        data = {"method": "PUT", "url": sink.url("down"), "body": {"n": "{{ inputs.n }}"}}
        policy = {"retry": {"max_attempts": 4, "initial_interval_s": 0.1}}
        step = {"id": "call", "type": "http", "data": data, "policy": policy}
        workflow = {"language": 2, "nodes": [step], "edges": []}
        with cluster.client(**PATIENT) as client:
            client.batch([Start(workflow=workflow, inputs={"n": n}) for n in range(20)])

            def opened() -> str | None:
                return next((str(b["id"]) for b in client.breakers() if b["state"] == "open"), None)

            id = eventually(opened, what="an open breaker")
            answers = client.batch([Start(workflow=workflow, inputs={"n": n}) for n in range(100, 130)])
            views = [answer for answer in answers if isinstance(answer, Execution)]
            assert len(views) == 30

            def held() -> int:
                return next(int(b["parked"]) for b in client.breakers() if b["id"] == id)

            eventually(lambda: held() >= 29, what="that all is held")
            # The count includes retries of the first batch, so the last execution may not be parked yet.
            reason = eventually(
                lambda: (first := client.why(views[-1].id)["reasons"][0])["code"] == "breaker" and first,
                what="the breaker as the reason for the wait",
            )
            assert "127.0.0.1:" in reason["text"]

            name = cluster.leader().data_dir.name
            kill(cluster, name)
            assert eventually(lambda: held() >= 20, what="the breaker at the new leader")
            sink.behave = lambda _: Behaviour()
            ended = [client.wait(view.id, timeout_s=90) for view in views]
            restart(cluster, name)
            # Only failed probes consume an attempt, and no execution runs out of attempts.
            assert [view.status for view in ended] == ["completed"] * 30
            assert not [b for b in client.breakers() if b["state"] != "closed"]
            calls = [attempt.body["n"] for attempt in sink.of("down") if attempt.body["n"] >= 100]
            assert len(calls) <= 30 + 5, "those that were held were not tried"
