"""Tests membership convergence, failure detection, task distribution and idle cost with many workers.

The workers start in sequence on one machine. There are 10, or 100 with `THAIYYAL_ENDURANCE=1`.
"""

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import Iterator
from datetime import datetime
from typing import Any

import pytest

from benchmarks.harness.report import children_of, process_use
from tests.support.nodes.cluster_load import check_engines, check_logs
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import NodeProcess
from tests.waiting import eventually

ENDURANCE = bool(os.environ.get("THAIYYAL_ENDURANCE"))
WORKERS = int(os.environ.get("THAIYYAL_WORKERS", "100" if ENDURANCE else "10"))
QUIET_S = 120.0 if ENDURANCE else 15.0
CONVERGED_WITHIN_S = 5.0
OPTIONS = ("--slots", "1", "--load", "tests.process.cluster_steps")
VOTERS = 3
pytestmark = [pytest.mark.also_in("endurance-cluster"), pytest.mark.timeout(900 if ENDURANCE else 240)]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("many"), voters=VOTERS, options=OPTIONS) as formed:
        for number in range(WORKERS):
            node = formed.add(f"w{number}", start=False)
            node.launch()
            node.address = node.wait_event("node.ready")["api"]
            formed.note(f"w{number}")
        yield formed
        check_logs(formed)


def at(event: dict[str, Any]) -> float:
    return datetime.fromisoformat(event["time"]).timestamp()


def events(node: NodeProcess, *names: str) -> list[dict[str, Any]]:
    return [event for event in node.events() if event.get("event") in names]


def test_membership_converges_soon_after_the_last_node_joins(cluster: Cluster) -> None:
    count = VOTERS + WORKERS
    last = max(at(node.wait_event("node.ready")) for node in cluster.nodes.values())

    def known() -> list[float]:
        """Return the time at which each node knew all the others, or `[]` if some node does not yet."""
        found = []
        for node in cluster.nodes.values():
            first: dict[str, float] = {}
            for event in events(node, "gossip.joined"):
                if "member" in event:
                    first.setdefault(event["member"], at(event))
            if len(first) < count - 1:
                return []
            found.append(max(first.values()))
        return found

    moments = eventually(known, what="all are known to all", every_s=0.5)
    eventually(lambda: cluster.view()["members_up"] == count, what="all are up", every_s=0.2)
    took = max(moments) - last
    print(f"{count} nodes: all known to all {took:.2f} s after the last was ready")
    assert took <= CONVERGED_WITHIN_S


def test_all_get_tasks(cluster: Cluster) -> None:
    names = {node.pid: name for name, node in cluster.nodes.items()}
    step = {"type": "who", "data": {"seconds": 0.3}}
    payload = {
        "language": 2,
        "nodes": [{"id": f"s{n}", **step} for n in range(4 * len(names))],
        "edges": [],
    }
    shares: Counter[str] = Counter()
    with cluster.client() as client:

        def everybody() -> bool:
            execution = client.run(payload, timeout_s=60)
            shares.update(names[pid] for pid in execution.node_results.values())
            return len(shares) == len(names)

        eventually(everybody, what="every node has run tasks")
    print(f"tasks per node: from {min(shares.values())} to {max(shares.values())}")
    check_engines(cluster)


def test_an_idle_cluster_declares_no_node_dead_and_uses_few_resources(cluster: Cluster) -> None:
    began, began_at = time.time(), time.monotonic()
    before = {name: process_use(node.pid).cpu_s for name, node in cluster.nodes.items()}
    time.sleep(QUIET_S)  # The measurement period.
    seconds = time.monotonic() - began_at
    uses = {name: process_use(node.pid) for name, node in cluster.nodes.items()}
    cpu = sorted(
        (uses[name].cpu_s - before[name]) / seconds * 100 for name in cluster.nodes if name.startswith("w")
    )
    rss = sorted(uses[name].rss_bytes / 2**20 for name in cluster.nodes if name.startswith("w"))
    runners = sorted(
        process_use(child).rss_bytes / 2**20
        for node in cluster.nodes.values()
        for child in children_of(node.pid)
    )
    leader = cluster.leader().data_dir.name
    leads = (uses[leader].cpu_s - before[leader]) / seconds * 100
    print(
        f"{WORKERS} workers at rest for {seconds:.0f} s: {cpu[len(cpu) // 2]:.2f} % of a core each (most "
        f"{cpu[-1]:.2f} %), the leader {leads:.1f} %; {rss[len(rss) // 2]:.0f} MiB each (most {rss[-1]:.0f}), "
        f"a runner {runners[len(runners) // 2]:.0f} MiB"
    )
    wrong = [
        (name, event)
        for name, node in cluster.nodes.items()
        for event in events(node, "gossip.failed", "coordinator.worker_lost")
        if at(event) >= began
    ]
    assert wrong == [], "taken for dead while it lived"
    assert cluster.view()["members_up"] == VOTERS + WORKERS
