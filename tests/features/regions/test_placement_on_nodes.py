"""Tests steps with a region on real nodes, through the API, the client and the CLI."""

from __future__ import annotations

import re
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.embedded_node import run_cli
from tests.support.rigs.regions_rig import regions
from tests.transcripts import transcribed
from tests.waiting import eventually

pytestmark = [pytest.mark.shard("regions"), pytest.mark.timeout(240)]

MODULE = "tests.features.regions.placed_steps"
STEPS = ("--slots", "1", "--load", MODULE)


def chain(count: int, type: str = "glance", data: Any = None, **policy: Any) -> dict[str, Any]:
    return {
        "language": 2,
        "policy": policy,
        "nodes": [{"id": f"s{at}", "type": type, "data": data or {}} for at in range(count)],
        "edges": [{"source": f"s{at}", "target": f"s{at + 1}"} for at in range(count - 1)],
    }


@pytest.mark.smoke
def test_a_step_with_a_region_runs_there_and_why_says_when_none_of_its_nodes_is_free(tmp_path: Path) -> None:
    options = (*STEPS, "--region", "eu-west")
    with running_cluster(tmp_path, voters=1, options=options) as cluster, cluster.client() as client:
        cluster.options = []
        cluster.add("w0", options=(*STEPS, "--region", "us-east"))
        cluster.wait_formed(voters=1, up=2)
        node, gate = cluster.nodes["v0"], tmp_path / "go"

        ids = [client.start(chain(1, "until", {"file": str(gate)}, region="us-east")).id for _ in range(9)]
        assert {client.why(id)["reasons"][0]["detail"].get("worker") for id in ids[:8]} == {cluster.ids["w0"]}
        [reason] = client.why(ids[-1])["reasons"]
        assert (reason["code"], reason["detail"]["region"]) == ("workers_full", "us-east")
        assert "us-east" in run_cli("why", ids[-1], node=node).stdout
        assert re.search(r"\b1 \(1\b.*us-east", run_cli("cluster", "queues", "list", node=node).stdout)
        assert client.autoscale()["total"]["backlog_by_region"] == {"us-east": 1}
        assert [(need["labels"], need["region"]) for need in client.autoscale_work()["needs"]] == [
            ({}, "us-east")
        ]
        at_home = client.run(chain(2))
        assert (at_home.final_output, at_home.waited_for_regions_s) == (2, None)
        gate.touch()
        assert {client.wait(id).status for id in ids} == {"completed"}

        cluster.nodes["w0"].kill()
        away = client.start(chain(1, region="us-east")).id
        eventually(lambda: client.why(away)["reasons"][0]["code"] == "region_away", what="away")


@pytest.mark.slow
def test_ten_chained_steps_wait_for_ten_commits_and_remote_tasks_also_for_round_trips(tmp_path: Path) -> None:
    with regions(tmp_path, step_options=STEPS) as rig, rig.client(rig.leader()) as client:
        for policy, least_s in (({}, 0.8), ({"region": "us-east"}, 1.6)):
            client.run(chain(10, **policy))
            ended = client.run(chain(10, **policy))
            print(
                f"{policy}: waited {ended.waited_for_regions_s} s from {ended.created_at} to {ended.finished_at}"
            )
            took = datetime.fromisoformat(ended.finished_at) - datetime.fromisoformat(ended.created_at)
            assert least_s * 0.99 <= ended.waited_for_regions_s <= took.total_seconds() + 0.001

        # These checks need a real distance. The event loop counts whole milliseconds, so loopback can measure as 0.
        far = client.run(chain(2, prefer=["us-east"]))
        assert far.waited_for_regions_s > 0
        shown = rig.command(rig.leader(), "executions", "show", far.id).stdout.splitlines()
        assert [line for line in shown if re.search(r"\d\.\d+ s .*region", line)] == [transcribed()]
        response = client.graphql(f'{{ execution(id: "{far.id}") {{ waitedForRegionsS }} }}')
        assert str(far.waited_for_regions_s) in str(response)
        bundle = tmp_path / "far.tnx"
        assert rig.command(rig.leader(), "debug", far.id, "--export", str(bundle)).returncode == 0
        assert run_cli("debug", "replay", str(bundle), "--load", MODULE).returncode == 0

        rig.lose("eu-west")
        with rig.client(rig.leader(outside="eu-west")) as other:
            assert other.get(ended.id).waited_for_regions_s == ended.waited_for_regions_s
