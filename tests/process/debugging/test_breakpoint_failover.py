"""Tests that a breakpoint survives `kill -9` of the leader, which is also the worker that hit it."""

from __future__ import annotations

import pytest

from tests.support.nodes.cluster_load import check_engines, check_logs, kill
from tests.support.nodes.cluster_process import running_cluster
from tests.support.rigs.classified_data import flow, step
from tests.support.servers.ledger import ledger
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(240)
OPTIONS = ("--slots", "1", "--allow-http", "--allow-localhost")


def test_a_paused_write_survives_a_failover_and_is_sent_once_and_an_expired_pause_resumes(tmp_path):
    with (
        ledger() as sink,
        running_cluster(tmp_path, voters=3, options=OPTIONS) as cluster,
        cluster.client() as client,
    ):
        price = step("price", "expression", expression="{total: inputs.total}")
        charge = step("charge", "http", method="POST", url=sink.url("charge"), body="{{ input }}")
        workflow = client.register_workflow(flow(price, charge, edges="price>charge"), name="order").id
        leader = cluster.leader()
        others = [id for name, id in cluster.ids.items() if cluster.nodes[name] is not leader]
        for id in others:  # Make the leader the only worker.
            leader.request("POST", f"/v1/cluster/members/{id}/pause", {})

        def holds(id):
            return [each.execution_id for each in client.breakpoints.get(id).paused]

        big = client.breakpoints.add(workflow, "charge", when="input.total > 1000").id
        held = client.start(workflow_id=workflow, inputs={"total": 1200}).id
        eventually(lambda: holds(big), what="it is held")
        short = client.breakpoints.add(workflow, "charge", when="input.total < 10", for_s=4).id
        late = client.start(workflow_id=workflow, inputs={"total": 5}).id
        eventually(lambda: client.breakpoints.extend(short, for_s=4).paused, what="the other one is held")

        kill(cluster, leader.data_dir.name)
        for id in others:
            cluster.leader().request("POST", f"/v1/cluster/members/{id}/pause", {"on": False})
        assert (holds(big), client.get(held).status) == ([held], "waiting")
        assert [reason["code"] for reason in client.why(held)["reasons"]] == ["breakpoint"]
        client.breakpoints.resume(held)
        assert [client.wait(id, timeout_s=30).status for id in (held, late)] == ["completed"] * 2
        assert sorted(each.body["total"] for each in sink.of("charge")) == [5, 1200]
        [went_on] = [each.detail for each in client.history(late) if each.type == "step_continued"]
        assert went_on == {"breakpoint": short, "ended": "expired"}
        assert client.evaluate(held, "node.price.total").value == 1200
        check_engines(cluster)
        check_logs(cluster)
