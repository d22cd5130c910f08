"""Checks that a suspended function continues after a tenant move, a restore, a migration and a fork on a cluster."""

from __future__ import annotations

import json

import pytest

from tests.support.nodes.cluster_load import check_logs
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import node, run_cli
from tests.support.nodes.partitions import create_partition, move_tenant, partition_view, request
from tests.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.timeout(400)

SHOP = """
from thaiyyal import step_type, workflow


@step_type("charge", effect="write")
def charge(*, ledger: str, what: str, note: str = "") -> str:
    with open(ledger, "a") as file:
        file.write(what + "\\n")
    return note


@workflow("order")
async def order(ctx, ledger: str, name: str):
    note = await ctx.call(charge, ledger=ledger, what=f"{name} deposit", note="x" * 300_000)
    await ctx.signal("delivered")
    await ctx.call(charge, ledger=ledger, what=f"{name} rest")
    return ["VERSION", len(note)]
"""


def cli(*arguments, via=None):
    done = run_cli(*map(str, arguments), node=via, timeout_s=120)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def view(via, id, query=""):
    return request(via, "GET", f"/v1/executions/{id}{query}", tenant="shop")[1]


def finish(via, id):
    """Send the signal as soon as the execution is served, and return the result."""
    eventually(lambda: view(via, id).get("status") == "waiting", timeout_s=DEADLINE_S, every_s=0.2)
    cli("executions", "signal", id, "delivered", via=via)
    ended = view(via, id, "?wait_s=25")
    assert ended["status"] == "completed", ended
    return ended["final_output"]


def test_functions_continue_after_a_move_a_leader_loss_a_migration_a_fork_and_a_restore(
    tmp_path, monkeypatch
):
    monkeypatch.setenv("THAIYYAL_TENANT", "shop")
    source, ledger = tmp_path / "shop.py", tmp_path / "ledger"

    def deploy(version, via):
        source.write_text(SHOP.replace("VERSION", version))
        cli("deploy", source, via=via)

    with running_cluster(tmp_path / "cluster", voters=3) as cluster:
        first = cluster.leader()
        create_partition(first, "eu", voters=3)
        deploy("old", first)
        ids = {}
        for name in ("moved", "migrated", "restored"):
            body = {"workflow_id": "order", "inputs": {"ledger": str(ledger), "name": name}}
            ids[name] = request(first, "POST", "/v1/executions", body, tenant="shop")[1]["id"]
        eventually(lambda: all(view(first, id)["status"] == "waiting" for id in ids.values()))
        deploy("new", first)
        move_tenant(first, "shop", "eu")
        cli("cluster", "backup", tmp_path / "backup", via=first)

        cluster.nodes[cluster.name_of(partition_view(first, "eu")["leader_id"])].kill()
        via = cluster.alive()[0]
        assert finish(via, ids["moved"]) == ["old", 300_000]

        cli("workflows", "migrate", "order", ids["migrated"], "--to", "2", via=via)
        assert finish(via, ids["migrated"]) == ["new", 300_000]

        fork = cli("executions", "fork", ids["moved"], "delivered", "--yes", "--json", via=via)
        assert finish(via, json.loads(fork)[0]["id"]) == ["old", 300_000]
        check_logs(cluster)

    cli("cluster", "restore", tmp_path / "backup", "--data-dir", tmp_path / "restored")
    with node(tmp_path / "restored") as restored:
        eventually(lambda: view(restored, ids["restored"]).get("status"), timeout_s=DEADLINE_S, every_s=0.2)
        listed = json.loads(cli("cluster", "resume", "--yes", "--json", via=restored))["writes"]
        assert {each["id"] for each in listed} == set(ids.values())
        assert finish(restored, ids["restored"]) == ["old", 300_000]

    once = [f"{name} {what}" for name in ids for what in ("deposit", "rest")]
    assert sorted(ledger.read_text().splitlines()) == sorted(
        [*once, "moved rest"]
    )  # The fork repeats one write.
