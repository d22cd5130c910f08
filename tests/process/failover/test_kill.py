"""Kills nodes with `kill -9` in a cluster of three voters and three workers.

Every acknowledged execution must finish once with the correct result, and no side effect may be repeated silently. The
ledger (tests/support/servers/ledger.py) is the external service, and counts the requests that were really sent. Each
test runs a few hundred executions, or 10,000 with `THAIYYAL_ENDURANCE=1`.
"""

from __future__ import annotations

import itertools
import os
import random
import time
from collections import Counter
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.nodes.cluster_load import Load, check_audit, check_engines, check_logs, kill, restart
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.servers.ledger import Attempt, Behaviour, Ledger, ledger
from tests.waiting import eventually
from thaiyyal.client import Start

ENDURANCE = bool(os.environ.get("THAIYYAL_ENDURANCE"))
EXECUTIONS = 10_000 if ENDURANCE else 240
ATTEMPTS_MAX = 8
ANSWER_WITHIN_S = 8.0  # Allows for a busy machine. benchmarks/failover.py measures the real time.
OPTIONS = ("--slots", "1", "--allow-http", "--allow-localhost", "--load", "tests.process.cluster_steps")
VOTERS, WORKERS = ("v0", "v1", "v2"), ("w0", "w1", "w2")
pytestmark = [pytest.mark.also_in("endurance-cluster"), pytest.mark.timeout(1800 if ENDURANCE else 300)]
numbers = itertools.count(0, 100_000)  # Each test has its own range of execution numbers.


@pytest.fixture(scope="module")
def sink() -> Iterator[Ledger]:
    with ledger() as opened:
        chance = random.Random(6)
        opened.behave = lambda _: Behaviour(delay_s=chance.uniform(0.0, 0.6))
        yield opened


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, sink: Ledger) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("kill"), voters=3, workers=3, options=OPTIONS) as formed:
        yield formed
        check_logs(formed)


def order(sink: Ledger, first: int, once_max: int | None) -> Any:
    """Return a workflow with both kinds of side effects: steps that are retried, and a custom step that never is."""
    retried = {"retry": {"max_attempts": ATTEMPTS_MAX, "initial_interval_s": 0.1, "max_interval_s": 0.5}}
    once: dict[str, Any] = {"retry": {"max_attempts": 1}}
    if once_max is not None:
        once["concurrency"] = {"key": "'once'", "max": once_max}
    http = {"method": "POST", "url": sink.url(f"retried-{first}"), "body": {"n": "{{ inputs.n }}"}}
    named = {"url": sink.url(f"named-{first}"), "n": "{{ inputs.n }}", "seconds": 0.05}
    single = {"url": sink.url(f"once-{first}"), "n": "{{ inputs.n }}", "seconds": 0.05}
    return {
        "language": 2,
        "nodes": [
            {"id": "double", "type": "expression", "data": {"expression": "inputs.n * 2"}},
            {"id": "retried", "type": "http", "data": http, "policy": retried},
            {"id": "pause", "type": "delay", "data": {"duration": "400ms"}},
            {"id": "named", "type": "pays", "data": named, "policy": retried},
            {"id": "after", "type": "expression", "data": {"expression": "inputs.n * 2 + 1"}},
            {"id": "once", "type": "pays_first", "data": single, "policy": once},
            {"id": "end", "type": "expression", "data": {"expression": "inputs.n * 3"}},
        ],
        "edges": [
            {"source": "double", "target": "retried"},
            {"source": "retried", "target": "pause"},
            {"source": "pause", "target": "named"},
            {"source": "named", "target": "after"},
            {"source": "after", "target": "once"},
            {"source": "once", "target": "end"},
        ],
    }


class Round:
    """The executions of one test, and the invariants that they must satisfy."""

    def __init__(self, cluster: Cluster, sink: Ledger, *, once_max: int | None = None) -> None:
        """`once_max` limits the number of executions that are in the unrepeatable step at the same time."""
        self.sink = sink
        self.cluster = cluster
        self.first = next(numbers)
        payload = order(sink, self.first, once_max)
        with cluster.client() as client:
            workflow_id = client.register_workflow(payload, name=f"order-{self.first}").id
        self.load = Load(
            cluster,
            lambda number: Start(
                workflow_id=workflow_id, inputs={"n": number}, idempotency_key=f"order-{number}"
            ),
            executions=EXECUTIONS,
            first=self.first,
            batch=100 if ENDURANCE else 10,
            pause_s=0.5,
        )

    def wait_under_way(self) -> None:
        """Wait until a third of the executions have started and side effects of every kind are being sent."""
        self.load.wait_started(EXECUTIONS // 3)
        eventually(lambda: self.sink.of(f"once-{self.first}"), what="effects")

    def check(self, *, lost_max: int) -> None:
        """Assert that every execution finished once, and that at most `lost_max` failed with an in-doubt write."""
        views = self.views = self.load.finish(1200 if ENDURANCE else 120)
        assert sorted(views) == list(range(self.first, self.first + EXECUTIONS))
        statuses = Counter(view.status for view in views.values())
        once = self.sink.effects(f"once-{self.first}")
        for number, view in views.items():
            if view.status == "completed":
                assert view.final_output == number * 3, view
                assert view.node_results["after"] == number * 2 + 1
                assert once[number] == 1, view
            else:
                assert view.status == "failed", view
                assert view.error is not None
                assert (view.error.code, view.error.node) == ("outcome_unknown", "once"), view
        assert statuses["failed"] <= lost_max, statuses
        every = dict.fromkeys(views, 1)
        for name in ("retried", "named"):
            name = f"{name}-{self.first}"
            assert self.sink.effects(name) == every, "each effect once, where keys are honoured"
            self.sink.check_attempts(name, attempts_max=ATTEMPTS_MAX)
        self.sink.check_attempts(f"once-{self.first}", attempts_max=1)
        assert set(once.values()) <= {1}
        self.load.check_ended_once()
        check_engines(self.cluster)
        check_audit(self.cluster, self.load.acknowledged)
        sent = Counter(len(rows) for rows in self.sink.by_key(f"named-{self.first}").values())
        print(f"{dict(statuses)}; attempts per effect {dict(sorted(sent.items()))}")


@pytest.mark.smoke
def test_kill_the_leader(cluster: Cluster, sink: Ledger) -> None:
    """Writes on surviving nodes complete, and only writes that were granted before the kill can be in doubt.

    The number of granted writes depends on the timing of the kill, so a concurrency limit controls it.
    """
    round_ = Round(cluster, sink, once_max=EXECUTIONS // 10)
    with round_.load as load:
        round_.wait_under_way()
        name = cluster.leader().data_dir.name
        check_engines(cluster)
        killed = time.monotonic()
        kill(cluster, name)
        load.wait_all_started()
        gap = load.gap_s(killed)
        print(f"leader killed: the first answer {gap:.2f} s later")
        assert gap < ANSWER_WITHIN_S
        restart(cluster, name)
        round_.check(lost_max=EXECUTIONS // 10)
    # A worker stops its writes if its lease expires. On an overloaded machine, that can happen to every worker.
    survivors = {
        node.pid for node in cluster.alive() if not any(line.get("writes_stopped") for line in node.events())
    }
    sent = [each.body["n"] for each in sink.of(f"once-{round_.first}") if each.node_pid in survivors]
    assert [number for number in sent if round_.views[number].status != "completed"] == []


@pytest.mark.smoke
def test_kill_a_worker(cluster: Cluster, sink: Ledger) -> None:
    round_ = Round(cluster, sink)
    with round_.load as load:
        round_.wait_under_way()
        kill(cluster, "w1")
        load.wait_all_started()
        restart(cluster, "w1")
        round_.check(lost_max=EXECUTIONS // 4)


def test_kill_all_voters(cluster: Cluster, sink: Ledger) -> None:
    round_ = Round(cluster, sink)
    with round_.load:
        round_.wait_under_way()
        check_engines(cluster)
        kill(cluster, *VOTERS)
        restart(cluster, *VOTERS)
        round_.check(lost_max=EXECUTIONS)


def test_kill_everything(cluster: Cluster, sink: Ledger) -> None:
    round_ = Round(cluster, sink)
    with round_.load:
        round_.wait_under_way()
        check_engines(cluster)
        kill(cluster, *VOTERS, *WORKERS)
        restart(cluster, *VOTERS, *WORKERS)
        round_.check(lost_max=EXECUTIONS)


def test_the_ledger_detects_duplicates(sink: Ledger) -> None:
    """The tests above can fail only if the ledger detects a repeated request, and an effect sent under two keys."""
    row = Attempt(at=0.0, method="POST", name="x", key="a", number=2, body={"n": 1}, is_first=True)
    own = Ledger(attempts=[row, row])
    with pytest.raises(AssertionError, match="2 attempts"):
        own.check_attempts("x", attempts_max=1)
    with pytest.raises(AssertionError, match="out of order"):
        own.check_attempts("x", attempts_max=3)
    other = Attempt(at=1.0, method="POST", name="x", key="b", number=1, body={"n": 1}, is_first=True)
    with pytest.raises(AssertionError, match="several keys"):
        Ledger(attempts=[row, other]).check_attempts("x", attempts_max=3)
    assert Ledger(attempts=[row, other]).effects("x") == {1: 2}
