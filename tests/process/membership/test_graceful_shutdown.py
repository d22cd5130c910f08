"""Tests that a node shuts down without leaving writes in doubt or consuming retries, with real runners and nodes."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from node.language import codec
from node.worker.scheduling import handover
from tests.process.worker_pool import running_pool
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import run_cli
from tests.transcripts import transcribed
from tests.waiting import eventually, until
from thaiyyal.client import Start, SyncClient

STEPS = "tests.process.membership.shutdown_steps"
OPTIONS = ("--slots", "2", "--load", STEPS)
SPOT = ("--labels", "class=spot,preemptible=true")
pytestmark = pytest.mark.timeout(180)


async def test_unstarted_tasks_are_returned_and_a_running_write_continues(tmp_path: Path) -> None:
    async with running_pool(load=(STEPS,), steal_after_s=60.0, has_fixed_slots=True) as under_test:
        log = tmp_path / "log"
        data = {"log": str(log), "until": str(tmp_path / "go")}
        runs, behind = (under_test.submit("write_computes", data=data) for _ in range(2))
        await until(log.exists)
        without_plan = under_test.submit("write_awaits", data=data)
        under_test.pool.give_back([runs, behind, without_plan])
        for key in (behind, without_plan):
            lost = (await under_test.outcome(key)).lost
            assert lost is not None
            assert not lost.started
        (tmp_path / "go").touch()
        assert (await under_test.result(runs)).error is None
        assert len(log.read_text().split()) == 1


async def test_a_cancellation_sets_ctx_cancelled_in_running_writes_and_starts_no_other(
    tmp_path: Path,
) -> None:
    async with running_pool(load=(STEPS,), steal_after_s=60.0, has_fixed_slots=True) as under_test:
        pool, log, go = under_test.pool, tmp_path / "log", tmp_path / "go"
        log.touch()

        async def logged(count: int) -> None:
            await until(lambda: len(log.read_text().split()) == count)

        data = {"log": str(log), "until": str(go)}
        plain, prefetched = (under_test.submit("write_until_cancelled", data=data) for _ in range(2))
        awaiting, terminated = (under_test.submit("async_write_until_cancelled", data=data) for _ in range(2))
        await logged(3)
        pool.give_back([plain, prefetched, awaiting, terminated], cancelled=True)
        await logged(6)
        lost = (await under_test.outcome(prefetched)).lost
        assert lost is not None
        assert not lost.started
        pool.cancel(*terminated)
        error = (await under_test.result(terminated)).error
        assert error is not None
        assert error.code == "cancelled"
        go.touch()
        for key in (plain, awaiting):
            result = await under_test.result(key)
            assert (result.error, codec.decode(result.outputs[0])) == (None, "finished")

        # A pure step that returns early must not pass its incomplete result to the write of the same task.
        steps = [
            {"id": "prepare", "type": "pure_until_cancelled", "data": {"log": str(log)}},
            {"id": "send", "type": "write_computes", "data": data},
        ]
        payload = {"nodes": steps, "edges": [{"source": "prepare", "target": "send"}]}
        fused = under_test.submit("", definition=json.dumps(payload).encode())
        await logged(7)
        pool.give_back([fused], cancelled=True)
        error = (await under_test.result(fused)).error
        assert error is not None
        assert (error.code, error.node, error.in_doubt) == ("cancelled", "send", False)
        assert (len(log.read_text().split()), pool.stats().runners_lost) == (7, 0)


async def test_a_write_that_a_dead_runner_had_not_started_is_returned(tmp_path: Path) -> None:
    async with running_pool(load=(STEPS,), steal_after_s=60.0, has_fixed_slots=True) as under_test:
        log = tmp_path / "log"
        data = {"log": str(log), "until": str(tmp_path / "go")}
        runs, behind = (under_test.submit("write_computes", data=data) for _ in range(2))
        await until(log.exists)
        os.kill(under_test.pool.stats().runner_pids[0], signal.SIGKILL)
        await under_test.outcome(runs)
        under_test.pool.give_back([behind])
        (tmp_path / "go").touch()
        lost = (await under_test.outcome(behind)).lost
        assert lost is not None
        assert (lost.code, lost.started) == ("not_taken", False)


async def test_an_abandoned_step_ends_its_runner_only_after_a_concurrent_write_finishes(
    tmp_path: Path,
) -> None:
    async with running_pool(load=(STEPS,)) as under_test:
        go = tmp_path / "go"
        write = under_test.submit("write_awaits", data={"log": str(tmp_path / "w"), "until": str(go)})
        # Only async steps share a runner.
        pure = under_test.submit(
            "pure_ignores_cancellation", effect="pure", data={"log": str(tmp_path / "p")}
        )
        await until(lambda: (tmp_path / "w").exists() and (tmp_path / "p").exists())
        under_test.pool.give_up([pure])
        under_test.pool.cancel(*pure)  # As sent by a leader that does not know the task.
        await asyncio.sleep(3 * handover.CHECK_INTERVAL_S)
        assert not under_test.outcomes
        go.touch()
        assert (await under_test.result(write)).error is None
        assert (await under_test.outcome(pure)).lost is not None


def one_step(kind: str, log: Path, policy: dict[str, Any], **data: Any) -> Start:
    policy = {"retry": {"max_attempts": 1}, **policy}
    step = {"id": "s", "type": kind, "data": {"log": str(log), **data}, "policy": policy}
    return Start(workflow={"language": 2, "nodes": [step], "edges": []})


def failures(client: SyncClient, id: str) -> list[str]:
    return [event.detail["code"] for event in client.history(id) if "code" in event.detail]


@pytest.mark.parametrize("notice", ["drain", pytest.param("SIGTERM", marks=pytest.mark.slow)])
def test_a_preempted_node_leaves_under_load_without_in_doubt_writes_or_used_retries(
    tmp_path: Path, notice: str
) -> None:
    with (
        running_cluster(tmp_path / "nodes", voters=1, options=OPTIONS) as cluster,
        cluster.client() as client,
    ):
        spot = cluster.add("w0", options=(*SPOT, "--slots", "3", "--drain-time", "5s"))
        cluster.wait_formed(voters=1, up=2)
        pid, go = str(spot.pid), tmp_path / "go"
        rather, only = {"labels": {"prefer:class": "spot"}}, {"labels": {"preemptible": "true"}}
        ids: dict[str, str] = {}

        def start(name: str, kind: str, policy: dict[str, Any], **data: Any) -> None:
            (started,) = client.batch([one_step(kind, tmp_path / name, policy, **data)])
            ids[name] = started.id

        def began_on(name: str) -> list[str]:
            return (tmp_path / name).read_text().split()

        start("long pure", "pure_computes", rather, until=str(go))
        start("long read", "read_awaits", rather, until=str(go))
        start(
            "long sized",
            "pure_computes",
            rather | {"resources": {"cpu": 0.1, "memory": "256MiB"}},
            until=str(go),
        )
        start("long write", "write_awaits", rather, until=str(go))
        start("write that asks for it", "write_awaits", only, until=str(tmp_path / "written"))
        eventually(lambda: all(began_on(name) for name in ids), what="all have begun")
        assert [name for name in ids if "write" in name and began_on(name) == [pid]] == [
            "write that asks for it"
        ]
        for number in range(12):
            for kind in ("pure_computes", "read_awaits", "write_computes", "write_awaits"):
                start(f"short {kind} {number}", kind, rather, seconds=0.1)

        if notice == "drain":
            told = run_cli(
                "cluster", "drain", cluster.ids["w0"], "--within", "5s", "--json", node=cluster.nodes["v0"]
            )
            assert json.loads(told.stdout)["gone_by"]
        else:
            spot.process.terminate()
        deadline = time.monotonic() + 5
        eventually(lambda: began_on("long read")[1:], timeout_s=5, what="the read runs elsewhere")
        (tmp_path / "written").touch()
        eventually(
            lambda: spot not in cluster.alive() or not cluster.members()["w0"]["running"],
            timeout_s=deadline - time.monotonic(),
            what="the node to hand over its tasks",
        )
        assert not cluster.members()["w0"]["running"], "nothing is left to the deadline"
        if notice == "SIGTERM":
            assert spot.wait() == 0
        spot.kill()
        go.touch()

        assert {client.wait(id, timeout_s=60).status for id in ids.values()} == {"completed"}
        for name, id in ids.items():
            if "write" in name:
                assert (len(began_on(name)), failures(client, id)) == (1, []), name
            else:
                assert failures(client, id) in (
                    [["handed_over"]] if "long" in name else [[], ["handed_over"]]
                ), name


def kinds(cluster: Cluster) -> list[str]:
    return sorted(each["labels"]["class"] for each in cluster.members().values() if each["role"] == "worker")


@pytest.mark.slow
def test_pools_start_the_cheapest_suitable_node_type_and_scale_back_to_zero(tmp_path: Path) -> None:
    options = (*OPTIONS, "--queues", "nothing")
    with (
        running_cluster(tmp_path / "nodes", voters=1, options=options) as cluster,
        cluster.client() as client,
    ):
        voter = cluster.nodes["v0"]
        rows = [
            {"labels": {"class": name}, "per_hour": price} for name, price in (("spot", "0.1"), ("big", "2"))
        ]
        voter.request("PUT", "/v1/cost/prices", {"currency": "EUR", "nodes": rows})
        command = [sys.executable, "-m", "cli.main", "cluster", "autoscale", "--node", voter.address]
        command += ["--pool", "big=0-1", "--pool-resources", "big:gpu=1"]
        command += ["--pool", "spot=0-1", "--pool-labels", "spot:preemptible=true"]
        command += ["--slots", "2", "--grow-after", "1s", "--shrink-after", "2s", "--", "--load", STEPS]
        scaling = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        gpu = {"cpu": 0.1, "memory": "256MiB", "gpu": 1}
        try:
            client.batch([one_step("pure_computes", tmp_path / "never", {"labels": {"class": "other"}})])
            for kind, policy, wanted in (
                ("read_awaits", {}, "spot"),
                ("write_awaits", {}, "big"),
                ("pure_computes", {"resources": gpu}, "big"),
            ):
                log = tmp_path / kind
                (started,) = client.batch([one_step(kind, log, policy, seconds=5)])
                eventually(log.exists, what=f"{kind} runs")
                assert kinds(cluster) == [wanted]
                assert client.wait(started.id, timeout_s=60).status == "completed"
                assert len(log.read_text().split()) == 1
                eventually(lambda: not kinds(cluster), what="no worker is left")
        finally:
            scaling.terminate()
            told, _ = scaling.communicate(timeout=60)
        print(told)
        [unserved] = [line for line in told.splitlines() if "class=other" in line]
        assert unserved == transcribed("default")
