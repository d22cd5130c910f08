"""Backs up a node under load, kills it, and checks that a restore contains every acknowledged execution."""

from __future__ import annotations

import asyncio
import json
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.support.nodes import login
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import ROOT, NodeProcess, node, run_cli
from tests.waiting import eventually, until

LOAD_S = 1.0  # Before the backup, and again after it starts.
BATCH = 20

# Most executions finish at once. Some wait long enough to be running during the backup on any machine.
WORKFLOW: dict[str, Any] = {
    "nodes": [
        {"id": "a", "type": "number", "data": {"value": 3}},
        {"id": "b", "type": "expression", "data": {"expression": "input * context.factor"}},
        {"id": "c", "type": "delay", "data": {"duration": "20ms"}},
        {"id": "d", "type": "expression", "data": {"expression": "input.value + 1"}},
    ],
    "edges": [
        {"source": "a", "target": "b"},
        {"source": "b", "target": "c"},
        {"source": "c", "target": "d"},
    ],
}
SLOW = json.loads(json.dumps(WORKFLOW).replace("20ms", "4s"))


class Load:
    """Starts batches of executions until stopped. `acknowledged` maps each accepted ID to its input factor."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.acknowledged: dict[str, int] = {}
        self.stopped = False
        self.slowest_s = 0.0
        self._factor = 0

    async def run(self) -> None:
        async with login.session() as session, asyncio.TaskGroup() as group:
            for _ in range(2):
                group.create_task(self._run(session))

    async def _run(self, session: aiohttp.ClientSession) -> None:
        while not self.stopped:
            factors = range(self._factor, self._factor + BATCH)
            self._factor += BATCH
            body = {
                "executions": [
                    {
                        "workflow": SLOW if f % BATCH == 0 else WORKFLOW,
                        "inputs": {"factor": f},
                        "idempotency_key": f"k{f}",
                    }
                    for f in factors
                ]
            }
            began = time.monotonic()
            async with session.post(self.address + "/v1/executions:batch", json=body) as answer:
                assert answer.status in (200, 202), await answer.text()
                views = (await answer.json())["executions"]
            self.slowest_s = max(self.slowest_s, time.monotonic() - began)
            self.acknowledged.update({view["id"]: f for view, f in zip(views, factors, strict=True)})


async def check_results(address: str, expected: dict[str, int]) -> None:
    gate = asyncio.Semaphore(32)

    async def check(session: aiohttp.ClientSession, execution_id: str, factor: int) -> None:
        async with gate, session.get(f"{address}/v1/executions/{execution_id}?wait_s=30") as answer:
            assert answer.status == 200, await answer.text()
            view = await answer.json()
        assert view["status"] == "completed", view
        assert view["node_results"]["d"] == 3 * factor + 1, view

    async with login.session() as session, asyncio.TaskGroup() as checks:
        for execution_id, factor in expected.items():
            checks.create_task(check(session, execution_id, factor))


@pytest.mark.smoke
async def test_a_backup_under_load_restores_every_acknowledged_execution(
    tmp_path: Path,
) -> None:
    file = tmp_path / "backup"
    with node(tmp_path / "old") as old:
        load = Load(old.address)
        loading = asyncio.create_task(load.run())
        await asyncio.sleep(LOAD_S)
        await until(lambda: len(load.acknowledged) > 100)
        expected = dict(load.acknowledged)
        done = await asyncio.to_thread(run_cli, "cluster", "backup", str(file), "--json", node=old)
        await asyncio.sleep(LOAD_S / 4)
        load.stopped = True
        await loading
        old.kill()
    assert done.returncode == 0, done.stderr
    summary = json.loads(done.stdout)
    assert summary["executions_live"] > 0, "the backup has what was under way"
    assert summary["executions_ended"] > 0
    restored = await asyncio.to_thread(
        run_cli, "cluster", "restore", str(file), "--data-dir", str(tmp_path / "new")
    )
    assert restored.returncode == 0, restored.stderr
    with node(tmp_path / "new") as new:
        new.request("POST", "/v1/cluster/resume", {"repeat_writes": True})
        await check_results(new.address, expected)
        async with login.session() as session:
            some_id, factor = next(iter(expected.items()))
            body = {"workflow": SLOW if factor % BATCH == 0 else WORKFLOW, "inputs": {"factor": factor}}
            headers = {"Idempotency-Key": f"k{factor}"}
            async with session.post(new.address + "/v1/executions", json=body, headers=headers) as answer:
                assert (await answer.json())["id"] == some_id, "a repeated start is the same execution"
        assert new.stop() == 0
    ids = {(tmp_path / name / "raft" / "node_id").read_text() for name in ("old", "new")}
    assert len(ids) == 2


async def test_a_node_does_not_start_from_an_interrupted_restore(
    tmp_path: Path,
) -> None:
    file = tmp_path / "backup"
    with node(tmp_path / "old") as old:
        load = Load(old.address)
        loading = asyncio.create_task(load.run())
        await until(lambda: len(load.acknowledged) >= 4 * BATCH)
        load.stopped = True
        await loading
        assert (await asyncio.to_thread(run_cli, "cluster", "backup", str(file), node=old)).returncode == 0
        old.kill()
    refused = 0
    for stage in ("raft/incomplete", "live.db", "history.db", "raft/node_id", "raft/journal"):
        target = tmp_path / f"new-{stage.replace('/', '-')}"
        if await asyncio.to_thread(kill_restore_at, stage, file, target):
            refused += 1
            done = await asyncio.to_thread(
                run_cli, "start", "--data-dir", str(target), "--api", "127.0.0.1:0"
            )
            assert done.returncode != 0
            assert str(file) in done.stderr, "the error names the backup whose restore was interrupted"
        else:
            with node(target) as whole:
                whole.request("POST", "/v1/cluster/resume", {"repeat_writes": True})
                await check_results(whole.address, load.acknowledged)
    assert refused > 0


def kill_restore_at(stage: str, file: Path, target: Path) -> bool:
    """Kill a restore as soon as the file `stage` exists. Return whether the restore was still incomplete."""
    command = [sys.executable, "-m", "cli.main", "cluster", "restore", str(file), "--data-dir", str(target)]
    process = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.DEVNULL)
    while not (target / stage).exists():
        assert process.poll() is None, f"it ended and made no {stage}"
    process.send_signal(signal.SIGKILL)
    process.wait()
    return (target / "raft" / "incomplete").exists()


def test_one_voter_of_three_recovers_alone_and_is_isolated_from_the_old_cluster(tmp_path: Path) -> None:
    quick = {**WORKFLOW, "nodes": [WORKFLOW["nodes"][0]], "edges": []}
    with running_cluster(tmp_path / "cluster", voters=3) as cluster:
        first = cluster.leader()
        ids = [
            first.request("POST", "/v1/executions", {"workflow": quick, "wait_s": 20})["id"]
            for _ in range(20)
        ]
        eventually(
            lambda: len({cluster.view(n)["applied_index"] for n in cluster.alive()}) == 1,
            what="all voters at the same entry",
        )
        old_cluster = cluster.view()["cluster_id"]
        for name in ("v0", "v1", "v2"):
            cluster.nodes[name].kill()
        directory = cluster.nodes["v1"].data_dir
        done = run_cli("cluster", "recover", "--single", "--yes", "--data-dir", str(directory))
        assert done.returncode == 0, done.stderr
        for name in ("v0", "v2"):
            assert cluster.ids[name] in done.stdout, "it names the voters whose writes may be lost"

        alone = NodeProcess(directory, "--cluster", cluster.nodes["v1"].options[1])
        try:
            alone.start()
            view = cluster.view(alone)
            assert (view["voters"], view["members"]) == (1, 1)
            assert view["cluster_id"] != old_cluster
            for execution_id in ids:
                assert alone.request("GET", f"/v1/executions/{execution_id}")["status"] == "completed"

            old = [cluster.nodes[name] for name in ("v0", "v2")]
            for voter in old:  # A majority of the old cluster, which knows the third voter's address.
                voter.launch()
            for voter in old:
                voter.address = voter.wait_event("node.ready")["api"]
            eventually(lambda: cluster.view(cluster.nodes["v0"])["leader_id"], what="the old ones elect")
            assert cluster.view(cluster.nodes["v0"])["cluster_id"] == old_cluster
            alone.request("POST", "/v1/cluster/resume", {"repeat_writes": True})
            written = alone.request("POST", "/v1/executions", {"workflow": quick, "wait_s": 20})["id"]
            after = cluster.view(alone)
            assert (after["leader_id"], after["term"], after["voters"]) == (
                view["leader_id"],
                view["term"],
                1,
            )
            assert alone.request("GET", f"/v1/executions/{written}")["status"] == "completed"
            assert [member["id"] for member in alone.request("GET", "/v1/cluster/members")["members"]] == [
                view["leader_id"]
            ]
        finally:
            alone.kill()
