"""Tests ETAs and recorded durations on real nodes, with their own tables and processes."""

from __future__ import annotations

import re
from datetime import datetime

import pytest

from benchmarks.optimizer import ends
from tests.features.analytics.test_slo_and_saved_query_api import Person
from tests.support.nodes.cluster_load import kill
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.embedded_node import embedded_node, run_cli
from tests.support.servers.ledger import Behaviour, ledger
from tests.waiting import eventually
from thaiyyal.client import Start

pytestmark = [pytest.mark.shard("optimizer"), pytest.mark.timeout(300)]
PATIENT = {"attempts_max": 100, "total_max_s": 60.0, "delay_max_s": 0.5}
LOAD = "--load", "benchmarks.optimizer.ends_steps"
RESTS = ends.flow(
    ends.step("rest", "delay", duration="{{ inputs.rest }}"), ends.step("end", "number", value=1)
)
CLOCK = r"(about )?[-\d :]+( to [-\d :]+)?"


def run_all(client, workflow, inputs):
    for each in client.batch([Start(workflow_id=workflow, inputs=each) for each in inputs]):
        assert client.wait(each.id, timeout_s=60).status == "completed"


def test_the_api_client_graphql_and_cli_report_an_eta(tmp_path):
    with embedded_node(tmp_path / "n") as served, served.client() as client:
        client.register_workflow(RESTS, workflow_id="order")
        run_all(client, "order", [{"rest": "10ms"}] * 20)
        started = client.start(workflow_id="order", inputs={"rest": "1h"})
        assert "expected_end" not in started.raw
        end = eventually(lambda: client.get(started.id).eta, what="an expected end")
        for each in (end.earliest, end.latest):
            assert (
                3599
                < (datetime.fromisoformat(each) - datetime.fromisoformat(started.created_at)).seconds
                < 3660
            )
        listed = client.graphql("{ executions(first: 2) { nodes { expectedEnd { earliest latest } } } }").data
        assert [bool(each["expectedEnd"]) for each in listed["executions"]["nodes"]] == [True, False]
        assert re.search(
            f"\nexpected_end {CLOCK}\n", run_cli("executions", "show", started.id, node=served).stdout
        )

        served.request("PUT", "/v1/cost/prices", {"currency": "EUR", "nodes": [{"per_hour": "100000"}]})
        served.request("PUT", "/v1/cost/budgets/default:day", {"amount": "0.000001", "then": "nothing"})
        said = run_cli("cost", "budgets", "set", "default", node=served).stdout
        assert re.search(rf"\b1 .*{CLOCK}", said), said

        bob = Person(served, "other")
        bob.register(order=RESTS)
        theirs = bob.do(
            "POST", "/v1/executions", {"workflow_id": "order", "inputs": {"rest": "1h"}, "wait_s": 0.6}
        )
        for _ in range(2):
            assert "expected_end" not in bob.do("GET", f"/v1/executions/{theirs['id']}?wait_s=0.1")
        client.pause(started.id)
        assert "expected_end" not in client.get(started.id).raw


@pytest.mark.slow
def test_hedging_uses_recorded_durations_after_the_leader_is_killed(tmp_path):
    options = "--slots", "1", "--allow-http", "--allow-localhost"
    with ledger() as sink, running_cluster(tmp_path, voters=3, options=options) as cluster:

        def requests(number):
            return [attempt for attempt in sink.of("price") if attempt.body["n"] == number]

        sink.behave = lambda each: Behaviour(hangs=each.body["n"] >= 100 and not requests(each.body["n"]))
        calls = {"method": "PUT", "url": sink.url("price"), "body": {"n": "{{ inputs.n }}"}}
        step = {"id": "ask", "type": "http", "data": calls, "policy": {"effect": "read", "hedge": True}}
        with cluster.client(**PATIENT) as client:
            client.register_workflow({"language": 2, "nodes": [step]}, workflow_id="prices")
            run_all(client, "prices", [{"n": n} for n in range(30)])
            kill(cluster, cluster.leader().data_dir.name)
            # A request times out after 30 s, and a busy machine can be slower than that.
            for number in range(100, 105):
                slow = client.wait(client.start(workflow_id="prices", inputs={"n": number}).id, timeout_s=60)
                if slow.status == "completed":
                    break
        assert (slow.status, len(requests(number))) == ("completed", 2)


@pytest.mark.slow
def test_a_drain_has_an_eta_and_every_node_reports_execution_etas(tmp_path):
    work = ends.flow(ends.call("work", 1, {"queue": "far"}, spread=0.2))
    with running_cluster(tmp_path, voters=1, options=("--slots", "1", *LOAD, "--queues", "far")) as cluster:
        cluster.add("w0")
        cluster.wait_formed(voters=1, up=2)
        leader, worker = cluster.nodes["v0"], cluster.nodes["w0"]
        with worker.client(**PATIENT) as client:
            client.register_workflow(work, workflow_id="work")
            run_all(client, "work", [{"slow": 0.1}])  # The leader learns that the step only awaits I/O.
            run_all(client, "work", [{"slow": 15}] * 24)
            slow = client.start(workflow_id="work", inputs={"slow": 1000})
            eventually(
                lambda: client.why(slow.id)["reasons"][0].get("detail", {}).get("longer_than") == 0.95,
                timeout_s=150,
                what="that it takes long",
                every_s=1.0,
            )
            client.terminate(slow.id)
            client.cluster.pause(cluster.ids["v0"])
            started = client.start(workflow_id="work", inputs={"slow": 40})
            eventually(lambda: client.get(started.id).eta, timeout_s=12, what="an expected end")
            client.cluster.pause(cluster.ids["v0"], on=False)
            client.cluster.drain(cluster.ids["w0"])
            eventually(
                lambda: any(each.drain_eta for each in client.cluster.members()),
                timeout_s=12,
                what="a range",
            )
            assert re.search(CLOCK, run_cli("cluster", "drain", cluster.ids["w0"], node=leader).stderr)
            assert (
                Person(leader, "default", "operator").refused("GET", "/v1/cluster/members").startswith("403")
            )


@pytest.mark.parametrize(
    ("within", "outside", "missing", "passes"),
    [
        (800, 200, 100, True),
        (700, 300, 0, False),
        (900, 100, 0, False),
        (800, 200, 400, False),
        (8, 2, 0, False),
    ],
)
def test_the_load_test_passes_only_if_most_reads_have_an_accurate_eta_range(within, outside, missing, passes):
    ranges = [(1.0, 3.0)] * within + [(3.0, 4.0)] * outside + [None] * missing
    assert ends.verdict_of([ends.Read("order", 0.5, 0.0, each, 2.0) for each in ranges])[0] == passes
