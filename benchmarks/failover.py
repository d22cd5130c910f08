"""Measures how long a cluster stalls after losing a node, with three voters and two workers on loopback.

    python -m benchmarks.failover --rounds 10

- killed: from kill -9 of the leader until the first task starts of an execution requested after the kill
- paused: the same, with SIGSTOP
- worker: from kill -9 of a busy worker until each of its tasks has started elsewhere

The nodes are real processes. An execution is requested every 20 ms from the surviving nodes, round robin, so the
figures are what clients see: election, takeover, and dispatch. `slowest answer` is the longest client wait in each
round. `writes in doubt` counts steps that ran on the lost node and must not be repeated, out of 350 per round. All
times come from one machine's wall clock.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import time
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import aiohttp

from benchmarks.harness.project import apply_project, file_of
from benchmarks.harness.report import descendants_of, latency_figures, machine, print_table, write_json
from tests.support.nodes import login
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import NodeProcess
from tests.waiting import eventually

EVERY_S = 0.02
WATCH_S = 6.0
TASKS = 30
ONE_TASK = {"language": 2, "nodes": [{"id": "t", "type": "starts_at", "data": {}}], "edges": []}


@dataclass(slots=True)
class Watch:
    """Requests executions at a fixed interval, without waiting for earlier ones, and records the outcomes."""

    starts: list[tuple[float, float]] = field(default_factory=list)  # wall clock (requested, task started)
    answers: list[float] = field(default_factory=list)  # seconds
    errors: list[str] = field(default_factory=list)

    async def run(self, addresses: list[str], seconds: float) -> None:
        body = {"workflow": ONE_TASK, "wait_s": 20}
        connector = aiohttp.TCPConnector(limit=0)
        async with login.session(connector=connector) as session, asyncio.TaskGroup() as asked:
            end = time.monotonic() + seconds
            number = 0
            while time.monotonic() < end:
                address = addresses[number % len(addresses)]
                asked.create_task(self._ask(session, address, body))
                number += 1
                await asyncio.sleep(EVERY_S)

    async def _ask(self, session: aiohttp.ClientSession, address: str, body: Any) -> None:
        began = time.time()
        try:
            async with session.post(address + "/v1/executions", json=body) as answer:
                view = await answer.json()
                if answer.status != 200 or view["status"] != "completed":
                    self.errors.append(f"{answer.status}: {json.dumps(view)[:300]}")
                    return
        except aiohttp.ClientError as error:
            self.errors.append(repr(error))
            return
        self.answers.append(time.time() - began)
        self.starts.append((began, float(view["final_output"])))

    def first_start_after(self, moment: float) -> float:
        """Return the seconds from `moment` to the first task start among executions requested after it."""
        return min(started for asked, started in self.starts if asked >= moment) - moment


class LeaderLoss(NamedTuple):
    """The loss of a leader, as clients saw it."""

    at: float
    first_start_s: float
    slowest_s: float
    errors: list[str]


def deploy_failover_steps(cluster: Cluster) -> None:
    """Apply the steps that `lose_leader` and `lose_worker` run."""
    apply_project(cluster.leader().address, steps=[file_of("benchmarks.failover_steps")])


def lose_leader(cluster: Cluster, *, pause: bool) -> LeaderLoss:
    """Kill or pause the leader once, then restore the cluster."""
    leader = cluster.leader()
    others = [node.address for node in cluster.alive() if node is not leader]
    watch = Watch()
    lost_at = 0.0

    async def lose() -> None:
        nonlocal lost_at
        await asyncio.sleep(1.0)
        lost_at = time.time()
        if pause:
            cluster.pause(leader)
        else:
            leader.kill()

    async def both() -> None:
        await asyncio.gather(watch.run(others, 1.0 + WATCH_S), lose())

    try:
        asyncio.run(both())
    finally:
        if pause:
            cluster.resume(leader)
        else:
            leader.start()
    cluster.wait_formed(voters=3, up=5)
    return LeaderLoss(lost_at, watch.first_start_after(lost_at), max(watch.answers), watch.errors)


def lose_worker(cluster: Cluster, worker: NodeProcess, file: Path) -> tuple[float, float]:
    """Kill a worker, and return the seconds until the first and the last of its tasks restart elsewhere."""
    step = {"id": "t", "type": "notes_its_start", "data": {"file": str(file), "seconds": 120}}
    file.write_text("")

    def lines() -> list[tuple[str, int, float]]:
        found = []
        for line in file.read_text().splitlines():
            execution, pid, moment = line.split()
            found.append((execution, int(pid), float(moment)))
        return found

    with cluster.client() as client:
        ids = [
            client.start({"language": 2, "nodes": [step], "edges": []}, idempotency_key=f"{file.name}-{n}").id
            for n in range(TASKS)
        ]
        eventually(lambda: len(lines()) >= TASKS, timeout_s=30, what="all tasks run")
        runners = descendants_of(worker.pid)
        had = {execution for execution, pid, _ in lines() if pid in runners}
        assert had, "the worker had no task"
        lost_at = time.time()
        worker.kill()

        def elsewhere() -> dict[str, float]:
            again = {e: moment for e, pid, moment in lines() if pid not in runners and e in had}
            return again if len(again) == len(had) else {}

        again = eventually(elsewhere, timeout_s=30, what="they run elsewhere", every_s=0.01)
        for execution_id in ids:
            client.cancel(execution_id)
        worker.start()
        cluster.wait_formed(voters=3, up=5)
    return min(again.values()) - lost_at, max(again.values()) - lost_at


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--only", choices=["killed", "paused", "worker"], help="one of the three")
    parser.add_argument("--json", type=Path, help="write the figures to this file")
    options = parser.parse_args()
    report: dict[str, Any] = {"rounds": options.rounds}
    wanted = [options.only] if options.only else ["killed", "paused", "worker"]
    nodes = ("--slots", "1")
    with (
        TemporaryDirectory(prefix="thaiyyal-failover-") as folder,
        running_cluster(Path(folder), voters=3, workers=2, options=nodes) as cluster,
    ):
        deploy_failover_steps(cluster)
        for what in wanted:
            firsts, lasts = [], []
            for number in range(options.rounds):
                if what == "worker":
                    worker = cluster.nodes[f"w{number % 2}"]
                    first, last = lose_worker(cluster, worker, Path(folder) / f"starts-{number}")
                else:
                    _, first, last, errors = lose_leader(cluster, pause=what == "paused")
                    in_doubt = [error for error in errors if "outcome_unknown" in error]
                    report[f"{what}: writes in doubt"] = report.get(f"{what}: writes in doubt", 0) + len(
                        in_doubt
                    )
                    if len(errors) > len(in_doubt):
                        report.setdefault("errors", []).extend(set(errors) - set(in_doubt))
                firsts.append(first)
                lasts.append(last)
            report[f"{what}: first start"] = latency_figures(firsts)
            name = "last task" if what == "worker" else "slowest answer"
            report[f"{what}: {name}"] = latency_figures(lasts)
    report["machine"] = machine()
    print_table("Failover, 3 voters and 2 workers", list(report.items()))
    if options.json is not None:
        write_json(options.json, {"benchmark": "failover", **report})


if __name__ == "__main__":
    main()
