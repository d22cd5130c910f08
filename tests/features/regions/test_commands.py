"""Tests the region routes, client and commands on real nodes.

Two regions have a voter each, one of them also has a worker, and a third has a witness. The tests share this cluster
and run in order; the last one breaks it.
"""

from __future__ import annotations

import json
import re
import signal
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from node.identity.sites import MAY_BE_CUT_OFF
from tests.features.masking import mask_user
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.embedded_node import run_cli
from tests.support.nodes.fork_server import AS_SCRIPT
from tests.support.nodes.node_process import NodeProcess
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.api.regions import RegionsOverview
from thaiyyal.client import ApiError

pytestmark = [pytest.mark.shard("regions"), pytest.mark.timeout(300)]

IN_US = {
    "language": 2,
    "nodes": [{"id": "a", "type": "expression", "data": {"expression": "1"}, "policy": {"region": "us"}}],
    "edges": [],
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    made = Cluster(tmp_path_factory.mktemp("regions"))
    try:
        made.add("eu", options=("--region", "eu", "--slots", "1", "--labels", "zone=a", "--home", "eu"))
        made.add("us", options=("--region", "us", "--slots", "1"))
        made.add("ap", options=("--region", "ap", "--role", "witness"))
        made.add("w", options=("--region", "us", "--slots", "1"))
        made.wait_formed(voters=3, up=4)
        yield made
    finally:
        made.close()


def view(node: NodeProcess) -> RegionsOverview:
    with node.client() as client:
        return client.regions.view()


def until(node: NodeProcess, holds: Any) -> RegionsOverview:
    return eventually(lambda: holds(found := view(node)) and found, what="the view", every_s=0.2)


def test_a_node_without_a_region_shows_a_setup_hint_and_otherwise_omits_regions(
    tmp_path: Path,
) -> None:
    with running_cluster(tmp_path, voters=1, options=("--slots", "1")) as cluster:
        node = cluster.leader()
        shown = run_cli("cluster", "regions", "list", node=node)
        assert (shown.returncode, shown.stdout) == (0, "")
        assert shown.stderr == transcribed("--region")
        assert "region" not in json.dumps(node.request("GET", "/v1/cluster/members"))
        with urlopen(f"{node.address}/metrics", timeout=30) as metrics:
            assert b"thaiyyal_region" not in metrics.read()


def test_a_worker_shows_all_regions_with_their_round_trips_and_the_verdict(cluster: Cluster) -> None:
    worker = cluster.nodes["w"]
    until(
        worker,
        lambda found: found.survives_any_loss and all(len(r.round_trips_ms) == 2 for r in found.regions),
    )
    shown = re.sub(r"[\d.]+ ms", "MS", run_cli("cluster", "regions", "list", node=worker).stdout).splitlines()
    assert [line.split() for line in shown[:4]] == [
        ["REGION", "NODES", "VOTERS", "LEADS", "TASKS/S", "eu", "us", "ap"],
        ["eu", "1", "1", "yes", "0", "-", "MS", "MS"],
        ["us", "2", "1", "0", "MS", "-", "MS"],
        ["ap", "1", "1", "(witness)", "0", "MS", "MS", "-"],
    ]
    assert shown[4] == transcribed("MS")
    assert f"{view(worker).verdict} · " in run_cli("status", node=worker).stdout


def test_members_have_region_and_witness_as_fields_and_only_their_own_labels(cluster: Cluster) -> None:
    members = {
        cluster.name_of(each["id"]): (each["region"], each.get("witness"), each["role"], each["labels"])
        for each in cluster.leader().request("GET", "/v1/cluster/members")["members"]
    }
    assert members["eu"] == ("eu", None, "voter", {"zone": "a"})
    assert members["ap"] == ("ap", True, "voter", {})
    rooms = cluster.leader().request("GET", "/v1/autoscale/work")["nodes"]
    assert "=" not in json.dumps(rooms)
    shown = run_cli("cluster", "members", node=cluster.leader()).stdout.splitlines()
    assert sorted(line.split("\t")[-1] for line in shown) == ["ap (witness)", "eu", "us", "us"]


def test_tasks_are_counted_for_the_region_in_which_they_run(cluster: Cluster) -> None:
    with cluster.client() as client:
        assert client.start(IN_US, wait_s=30).status == "completed"
    found = until(cluster.nodes["ap"], lambda found: any(each.tasks_per_s for each in found.regions))
    assert [each.name for each in found.regions if each.tasks_per_s] == ["us"]


def test_invalid_regions_and_drill_durations_are_rejected(cluster: Cluster) -> None:
    with cluster.client() as client:
        for call, code, says in (
            (lambda: client.regions.drain("Eu/West"), "invalid_value", transcribed()),
            (lambda: client.regions.drain("mars"), "not_found", transcribed("ap, eu, us")),
            (lambda: client.regions.drill("us", for_s=1), "invalid_value", transcribed("for_s")),
            (lambda: client.regions.end_drill("us"), "not_found", transcribed("us")),
        ):
            with pytest.raises(ApiError, check=says) as refused:
                call()
            assert refused.value.code == code


def test_a_drain_can_be_awaited_shown_and_cancelled(cluster: Cluster) -> None:
    node = cluster.nodes["eu"]
    drained = json.loads(run_cli("cluster", "regions", "drain", "eu", "--wait", "--json", node=node).stdout)
    assert (drained["drained"], drained["leads"]) == (True, False)
    assert [(each.name, each.leads) for each in view(node).regions if each.drain] == [("eu", False)]
    assert run_cli("cluster", "regions", "undrain", "eu", node=node).returncode == 0
    assert not any(each.drain for each in view(node).regions)


def test_a_drill_needs_confirmation_and_can_be_ended_from_another_region(cluster: Cluster) -> None:
    node = cluster.nodes["us"]
    until(node, lambda found: found.survives_any_loss)
    unasked = run_cli("cluster", "regions", "drill", "ap", "--for", "10m", node=node)
    assert (unasked.returncode, view(node).drills) == (2, ())
    assert unasked.stderr == transcribed("ap", "10 min")
    begun = run_cli("cluster", "regions", "drill", "ap", "--for", "10m", "--yes", "--detach", node=node)
    assert "cluster regions drill ap --end" in begun.stderr
    until(node, lambda found: found.regions[-1].status == "silent")
    # The leader records the pause and then the repeated tasks. Each adds a clause to the report.
    until(node, lambda found: found.drill.pause_s is not None and ";" in found.drill.detail)
    ended = run_cli("cluster", "regions", "drill", "ap", "--end", node=node)
    assert ended.returncode == 0
    assert mask_user(ended.stdout) == transcribed("ap")


@pytest.mark.slow
def test_the_command_survives_its_node_going_silent_and_ctrl_c_says_the_drill_continues(
    cluster: Cluster,
) -> None:
    node = cluster.leader()
    region = until(node, lambda found: found.survives_any_loss).served_in
    words = ("cluster", "regions", "drill", region, "--for", "30s", "--yes", "--node", node.address)
    with subprocess.Popen([*AS_SCRIPT, *words], stderr=subprocess.PIPE, text=True) as first:
        until(node, lambda found: found.leader_id is None and found.drill)
        first.send_signal(signal.SIGINT)
        assert f"drill {region} --end" in first.communicate(timeout=30)[1]
    assert first.returncode == 130
    refusal = run_cli("cluster", "regions", "drill", region, "--end", node=node).stderr
    assert re.sub(rf"\b{region}\b", "<region>", refusal) == transcribed()
    assert re.search(rf"\bdrill\b[^.]*\b{region}\b", node.request("GET", "/v1/cluster")["next"])
    report = json.loads(
        run_cli("cluster", "regions", "drill", region, "--follow", "--json", node=node).stdout
    )
    assert (report["outcome"], report["not_as_before"]) == ("completed", [])
    assert report["pause_s"] > 0


def test_without_a_leader_a_voter_and_a_worker_say_what_they_see(cluster: Cluster) -> None:
    cluster.nodes["eu"].kill()
    cluster.nodes["ap"].kill()

    def seen_by(name: str) -> RegionsOverview:
        return until(
            cluster.nodes[name],
            lambda found: (
                found.leader_id is None and [each.name for each in found.regions if each.nodes_up] == ["us"]
            ),
        )

    with ThreadPoolExecutor() as at_once:
        asked = [at_once.submit(seen_by, name) for name in ("us", "w")]
        eventually(
            lambda: MAY_BE_CUT_OFF in cluster.nodes["us"].request("GET", "/v1/cluster")["next"],
            what="a warning of a second cluster",
        )
        views = [each.result() for each in asked]
    for found in views:
        assert (found.leader_id, found.survives_any_loss, found.verdict) == (None, None, transcribed("us"))
        assert [(each.name, each.nodes_up) for each in found.regions] == [("eu", 0), ("us", 2), ("ap", 0)]
