"""Checks how many deployed steps a node starts at once, and what happens to the calls that it cannot start."""

from __future__ import annotations

import contextlib
import json
import os
import re
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.process.single_node.test_project_dev import dev
from tests.process.workers.isolation_project import apply, create_project, results_of, start, start_payments
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import node
from tests.support.servers.ledger import ledger
from tests.waiting import DEADLINE_S, eventually
from thaiyyal import SyncClient

pytestmark = pytest.mark.timeout(300)


def memory_of_tree(pid: int) -> int:
    """Return the proportional set size of a process and all its descendants, in bytes."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        found = re.search(r"Pss: +(\d+)", Path(f"/proc/{pid}/smaps_rollup").read_text())
        children = " ".join(each.read_text() for each in Path(f"/proc/{pid}/task").glob("*/children"))
        return int(found[1] if found else 0) * 1024 + sum(
            memory_of_tree(int(each)) for each in children.split()
        )
    return 0


def started_in(folder: Path) -> list[str]:
    """Return the executions whose step `compute` has started."""
    return (folder / "started").read_text().split() if (folder / "started").exists() else []


@contextlib.contextmanager
def serving(how: str, tmp_path: Path) -> Iterator[tuple[int, SyncClient]]:
    project = create_project(tmp_path / "shop")
    if how == "dev":
        with dev(project) as running, SyncClient(running.address) as client:
            with urlopen(f"{running.address}/v1/status") as response:
                pid = json.load(response)["pid"]
            yield pid, client
    else:
        with node(tmp_path / "node") as served, served.client() as client:
            apply(project, served)
            yield served.pid, client


@pytest.mark.parametrize("how", ["start", "dev"])
def test_200_synchronous_steps_wait_for_the_network_at_once_in_1_gib(how: str, tmp_path: Path):
    with serving(how, tmp_path) as (pid, client), ledger() as sink:
        payments = start_payments(client, sink, 200)
        used = memory_of_tree(pid)
        print(f"200 waiting steps: {used >> 20} MiB")
        assert results_of(client, [client.start(workflow_id="trivial").id]) == ["ok"]
        sink.answer_all()
        assert len({pid for pid, _, _ in results_of(client, payments)}) == len(sink.attempts) == 200
        assert 200 << 20 < used <= 1 << 30


def test_payments_that_arrive_one_at_a_time_wait_for_the_network_at_once(tmp_path: Path):
    # The leader sends no write to a worker whose slots are taken, so the worker never has a backlog here.
    with node(tmp_path / "node", "--slots", "1") as served, served.client() as client, ledger() as sink:
        apply(create_project(tmp_path / "shop"), served)
        payments = start_payments(client, sink, 1)
        time.sleep(1)  # The first payment now takes longer than the leader has estimated.
        for _ in range(7):
            payments += start_payments(client, sink, 1)
        sink.answer_all()
        results_of(client, payments)
        assert len(sink.attempts) == 8


def test_200_steps_that_compute_do_not_start_at_once(tmp_path: Path):
    with serving("start", tmp_path) as (_, client):
        ids = [start(client, "computation", folder=str(tmp_path)) for _ in range(200)]
        eventually(lambda: started_in(tmp_path))
        time.sleep(3)  # Steps that only wait would all have started by now.
        assert len(started_in(tmp_path)) <= 2 * (os.cpu_count() or 1)
        (tmp_path / "end").touch()
        results_of(client, ids)
        assert sorted(started_in(tmp_path)) == sorted(ids)


def test_no_time_limit_runs_while_a_call_waits_for_a_slot_and_a_cancelled_one_never_starts(tmp_path: Path):
    (later := tmp_path / "later").mkdir()
    (later / "end").touch()
    with node(tmp_path / "node", "--slots", "1") as served, served.client() as client:
        apply(create_project(tmp_path / "shop"), served)
        first = start(client, "computation", folder=str(tmp_path))
        eventually(lambda: started_in(tmp_path))
        # Calls of another workflow may start beside a slow one, so these calls wait behind one of their own.
        watched = [start(client, "watched_computation", folder=str(tmp_path)) for _ in range(5)]
        limited = start(client, "short_computation", folder=str(later))
        time.sleep(5)  # Longer than both limits.
        waiting = [id for id in watched if id not in started_in(tmp_path)]
        assert len(waiting) >= 2
        watched.remove(waiting[-1])
        client.terminate(waiting[-1])
        ended = client.wait(waiting[-1], timeout_s=DEADLINE_S)
        (tmp_path / "end").touch()
        results_of(client, [first, limited, *watched])
        assert ended.id not in started_in(tmp_path)


@pytest.mark.parametrize(("workflow", "backlog"), [("repeatable_computation", 2), ("computation", 0)])
def test_calls_that_a_node_cannot_start_move_to_a_free_node(workflow: str, backlog: int, tmp_path: Path):
    """Reads wait in the worker's backlog, and writes wait at the leader."""
    with running_cluster(tmp_path / "cluster", voters=1, options=("--slots", "1")) as cluster:
        apply(create_project(tmp_path / "shop"), cluster.nodes["v0"])
        with cluster.client() as client:
            ids = [start(client, workflow, folder=str(tmp_path)) for _ in range(3)]
            eventually(lambda: started_in(tmp_path))
            eventually(
                lambda: cluster.nodes["v0"].request("GET", "/v1/status")["runners"]["backlog"] == backlog,
                timeout_s=30,
            )
            assert len(started_in(tmp_path)) == 1
            for count, name in enumerate(["w0", "w1"], 2):
                cluster.add(name)
                eventually(
                    lambda count=count: len(started_in(tmp_path)) == count,
                    what=f"a call on {name}",
                    timeout_s=60,
                )
            (tmp_path / "end").touch()
            results_of(client, ids)
            assert sorted(started_in(tmp_path)) == sorted(ids), "each call started once"
