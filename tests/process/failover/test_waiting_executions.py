"""Tests that executions waiting for timers or signals all resume once, and never early, across a failover.

The tests use 1,000 executions, or 10,000 with `THAIYYAL_ENDURANCE=1`.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from datetime import datetime

import pytest

from tests.support.nodes.cluster_load import Load, check_engines, check_logs, kill, restart
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.waiting import eventually
from thaiyyal.client import ApiError, Event, Execution, Start

ENDURANCE = bool(os.environ.get("THAIYYAL_ENDURANCE"))
WAITING = 10_000 if ENDURANCE else 1_000
NAP_S = 60 if ENDURANCE else 15
WAKE_WITHIN_S = 20.0  # Allows for all timers firing at once on a busy machine.
pytestmark = [pytest.mark.also_in("endurance-cluster"), pytest.mark.timeout(900 if ENDURANCE else 240)]

NAP = {
    "language": 2,
    "nodes": [
        {"id": "before", "type": "expression", "data": {"expression": "inputs.n + 1"}},
        {"id": "nap", "type": "delay", "data": {"duration": f"{NAP_S}s"}},
        {"id": "after", "type": "expression", "data": {"expression": "inputs.n * 2"}},
    ],
    "edges": [{"source": "before", "target": "nap"}, {"source": "nap", "target": "after"}],
}
SIGNAL = {
    "language": 2,
    "nodes": [
        {"id": "wait", "type": "wait_signal", "data": {"name": "go"}},
        {"id": "after", "type": "expression", "data": {"expression": "inputs.n + input.payload"}},
    ],
    "edges": [{"source": "wait", "target": "after"}],
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(
        tmp_path_factory.mktemp("waiting"),
        voters=3,
        options=("--slots", "1", "--load", "tests.process.cluster_steps"),
    ) as formed:
        yield formed
        check_logs(formed)


def starts(cluster: Cluster, payload: object, name: str, first: int) -> Load:
    with cluster.client() as client:
        workflow_id = client.register_workflow(payload, name=name).id  # type: ignore[arg-type]

    def make(number: int) -> Start:
        return Start(workflow_id=workflow_id, inputs={"n": number}, idempotency_key=f"{name}-{number}")

    return Load(cluster, make, executions=WAITING, first=first, batch=100)


def waiting(cluster: Cluster) -> int:
    return int(cluster.view()["executions_live"])


def parse_timestamp(text: str | None) -> float:
    assert text is not None
    return datetime.fromisoformat(text).timestamp()


def event(events: list[Event], type: str) -> float:
    [found] = [parse_timestamp(event.time) for event in events if event.type == type]
    return found


def lose_leader(cluster: Cluster) -> str:
    name = cluster.leader().data_dir.name
    check_engines(cluster)
    kill(cluster, name)
    return name


def test_many_timers_fire_once_and_never_early_across_a_failover(cluster: Cluster) -> None:
    with starts(cluster, NAP, "nap", 0) as load:
        load.wait_started(1)
        first_due = time.monotonic() + NAP_S
        load.wait_all_started()
        eventually(lambda: waiting(cluster) == WAITING, timeout_s=NAP_S, what="all wait")
        name = lose_leader(cluster)
        eventually(lambda: waiting(cluster) == WAITING, timeout_s=10, what="the next leader has them all")
        restart(cluster, name)
        time.sleep(max(0.0, first_due - time.monotonic()))
        name = lose_leader(cluster)  # While the timers are firing.
        views = load.finish(NAP_S + 120)
        for number, view in views.items():
            assert view.status == "completed", view
            assert view.final_output == number * 2
        lateness = []
        for events in load.histories(list(load.acknowledged)).values():
            late = event(events, "timer_fired") - event(events, "step_waiting") - NAP_S
            assert late >= -0.001, "a durable timer fired early"  # Times have millisecond precision.
            lateness.append(late)
        load.check_ended_once()
        lateness.sort()
        print(
            f"{WAITING} timers: {lateness[len(lateness) // 2]:.3f} s late at the median, {lateness[-1]:.3f} s at most"
        )
        assert lateness[-1] < WAKE_WITHIN_S
        restart(cluster, name)
    cluster.wait_formed(voters=3, up=3)
    check_engines(cluster)


def test_many_executions_receive_their_signals_across_a_failover(
    cluster: Cluster,
) -> None:
    with starts(cluster, SIGNAL, "signal", 1_000_000) as load, cluster.client(attempts_max=50) as client:
        load.wait_all_started()
        eventually(lambda: waiting(cluster) == WAITING, what="all wait")
        began = time.monotonic()
        name, in_doubt = "", 0
        for count, (execution_id, number) in enumerate(load.acknowledged.items()):
            if count == WAITING // 3:
                name = lose_leader(cluster)
            try:
                client.signal(execution_id, "go", number)
            except ApiError as error:
                # The signal was accepted, its response was lost, and the retry came after the execution ended.
                if error.code not in ("conflict", "outcome_unknown"):
                    raise
                in_doubt += 1
        took = time.monotonic() - began
        assert in_doubt <= 2
        views: dict[int, Execution] = load.finish(120)
        for number, view in views.items():
            assert view.status == "completed", view
            assert view.final_output == number * 2
        load.check_ended_once()
        print(f"{WAITING} signals, one by one: {took:.1f} s with the loss of a leader, {in_doubt} in doubt")
        restart(cluster, name)
    cluster.wait_formed(voters=3, up=3)
    check_engines(cluster)
