"""Tests priorities, fair shares, concurrency limits and autoscaling on three nodes, across failovers."""

from __future__ import annotations

import contextlib
import re
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.support.nodes.cluster_load import kill, restart
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.servers.ledger import Attempt, Behaviour, Ledger, ledger
from tests.waiting import eventually
from thaiyyal.client import ApiError, Execution, Start

OPTIONS = ("--slots", "1", "--allow-http", "--allow-localhost", "--load", "tests.process.cluster_steps")
PATIENT = {"attempts_max": 100, "total_max_s": 60.0, "delay_max_s": 0.5}
TAKES_S = 0.3
pytestmark = pytest.mark.timeout(240)


@pytest.fixture(scope="module")
def sink() -> Iterator[Ledger]:
    with ledger() as opened:
        opened.behave = lambda _: Behaviour(delay_s=TAKES_S)
        yield opened


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, sink: Ledger) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("flow"), voters=3, options=OPTIONS) as formed:
        yield formed


def started(cluster: Cluster, starts: list[Start]) -> list[Execution]:
    with cluster.client(**PATIENT) as client:
        answers = client.batch(starts)
    assert not [answer for answer in answers if isinstance(answer, ApiError)]
    return [answer for answer in answers if isinstance(answer, Execution)]


def test_concurrency_limits_hold_and_no_slot_leaks_across_a_failover(cluster: Cluster, sink: Ledger) -> None:
    calls = {"method": "PUT", "url": sink.url("limited"), "body": {"n": "{{ inputs.n }}"}}
    policy = {
        "effect": "read",
        "concurrency": {"key": "inputs.account", "max": 2},
        "retry": {"max_attempts": 8, "initial_interval_s": 0.1},
    }
    step = {"id": "call", "type": "http", "data": calls, "policy": policy}
    workflow = {"language": 2, "nodes": [step], "edges": []}
    count = 40
    views = started(
        cluster,
        [Start(workflow=workflow, inputs={"n": n, "account": "ab"[n % 2]}) for n in range(count)],
    )
    eventually(lambda: len(sink.of("limited")) >= 8, what="the first calls")
    name = cluster.leader().data_dir.name
    kill(cluster, name)
    with cluster.client(**PATIENT) as client:
        ended = [client.wait(view.id, timeout_s=90) for view in views]
        assert {view.status for view in ended} == {"completed"}
    restart(cluster, name)
    begun = sink.of("limited")
    assert {attempt.body["n"] for attempt in begun} == set(range(count))
    for attempt in begun:
        at_once = {
            other.body["n"]
            for other in begun
            if other.at <= attempt.at < other.at + TAKES_S and other.body["n"] % 2 == attempt.body["n"] % 2
        }
        assert len(at_once) <= 2, f"{sorted(at_once)} at the same time"


def test_a_slow_read_is_hedged_and_usage_adds_up_across_a_failover(cluster: Cluster, sink: Ledger) -> None:
    """The first request of call 100 hangs. The first two of call 101 are slow, and the leader dies meanwhile."""

    def behave(attempt: Attempt) -> Behaviour:
        number, before = attempt.body["n"], len(requests(attempt.body["n"]))
        return Behaviour(
            hangs=number == 100 and not before, delay_s=5.0 if number == 101 and before < 2 else 0.0
        )

    def requests(number: int) -> list[Attempt]:
        return [attempt for attempt in sink.of("price") if attempt.body["n"] == number]

    sink.behave = behave
    calls = {"method": "PUT", "url": sink.url("price"), "body": {"n": "{{ inputs.n }}"}}
    step = {"id": "ask", "type": "http", "data": calls, "policy": {"effect": "read", "hedge": True}}
    with cluster.client(**PATIENT) as client:
        client.register_workflow({"language": 2, "nodes": [step]}, workflow_id="prices")
        views = started(cluster, [Start(workflow_id="prices", inputs={"n": n}) for n in range(30)])
        for view in views:
            client.wait(view.id, timeout_s=60)
        [slow] = started(cluster, [Start(workflow_id="prices", inputs={"n": 100})])
        assert client.wait(slow.id, timeout_s=25).status == "completed", "an http step gives up after 30 s"
        assert len({attempt.key for attempt in requests(100)}) == 1
        assert len(requests(100)) == 2
        [last] = started(cluster, [Start(workflow_id="prices", inputs={"n": 101})])
        eventually(lambda: len(requests(101)) == 2, what="a second request")
        name = cluster.leader().data_dir.name
        kill(cluster, name)
        assert client.wait(last.id, timeout_s=60).status == "completed"
        used = [client.get(view.id, steps=True).usage for view in (*views, slow, last)]
        [line] = client.usage(workflow="prices")["usage"]
    restart(cluster, name)
    assert line["executions"] == len(used)
    assert line["calls"] == sum(usage.calls for usage in used if usage is not None) == len(used)
    assert line["wall_s"] == pytest.approx(sum(usage.wall_s for usage in used if usage is not None))


def test_a_start_of_the_highest_priority_passes_a_backlog_of_the_lowest(cluster: Cluster) -> None:
    """Each task blocks a slot. Without a prefetch limit, the workers would have prefetched the whole backlog."""
    work = {"language": 2, "nodes": [{"id": "s", "type": "lasts", "data": {"seconds": 0.2}}], "edges": []}
    low = started(cluster, [Start(workflow=work, priority=0, tags={"priority": "low"}) for _ in range(150)])
    # The leader needs some results to know how long these tasks take. A node that has just restarted can delay
    # its own tasks until the others have finished the backlog, so any ten results will do.
    with cluster.client(**PATIENT) as client:
        eventually(
            lambda: len(client.list(status="completed", tag=("priority", "low"), limit=10).executions) == 10,
            what="the first results",
        )
        high = client.run(work, priority=9, timeout_s=60)
        assert high.status == "completed"
        assert high.finished_at is not None
        # The backlog shrinks while it is read, so compare the recorded times.
        ends = [client.get(view.id).finished_at for view in low]
        left = sum(end is None or end > high.finished_at for end in ends)
        assert left >= 50, f"it took {high.duration_s} s, and {left} of lower priority were left"
        for view in low:
            with contextlib.suppress(ApiError):  # It has just finished.
                client.cancel(view.id)


def test_a_rejection_names_the_limit_and_a_retrying_client_succeeds(tmp_path) -> None:
    options = (*OPTIONS, "--limit", "tasks_queued_max=5")
    work = {"language": 2, "nodes": [{"id": "s", "type": "lasts", "data": {"seconds": 0.02}}], "edges": []}
    with running_cluster(tmp_path, voters=1, options=options) as small:
        with small.client(attempts_max=1) as client:
            answers = client.batch([Start(workflow=work) for _ in range(200)])
            more = client.batch([Start(workflow=work) for _ in range(20)])
        refused = [answer for answer in (*answers, *more) if isinstance(answer, ApiError)]
        assert refused
        assert {error.code for error in refused} == {"overloaded"}
        assert all("tasks_queued_max" in error.detail for error in refused)
        assert all((error.retry_after_s or 0) > 0 for error in refused)
        with small.client(**PATIENT) as client:
            assert client.run(work, timeout_s=60).status == "completed"


def test_autoscaling_scales_up_and_down_once_across_a_failover(cluster: Cluster) -> None:
    def workers() -> int:
        return sum(member["role"] == "worker" for member in cluster.members().values())

    everybody = ",".join(node.address for node in cluster.nodes.values())
    command = [sys.executable, "-m", "cli.main", "cluster", "autoscale", "--node", everybody, "--max", "3"]
    command += ["--grow-after", "1s", "--shrink-after", "4s", "--", "--load", "tests.process.cluster_steps"]
    scaling = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    try:
        work = {"language": 2, "nodes": [{"id": "s", "type": "lasts", "data": {"seconds": 0.2}}], "edges": []}
        views = started(cluster, [Start(workflow=work) for _ in range(200)])

        def has_three_workers() -> bool:
            """Refill the backlog, which can run out on a busy machine before the workers have started."""
            with cluster.client(**PATIENT) as client:
                if client.get(views[-100].id).is_terminal:
                    views.extend(started(cluster, [Start(workflow=work) for _ in range(100)]))
            return workers() == 3

        eventually(has_three_workers, what="three workers", every_s=0.2)
        name = cluster.leader().data_dir.name
        kill(cluster, name)
        with cluster.client(**PATIENT) as client:
            assert {client.wait(view.id, timeout_s=90).status for view in views} == {"completed"}
        eventually(lambda: workers() == 1, what="one worker is left")
        restart(cluster, name)
    finally:
        scaling.terminate()
        told, _ = scaling.communicate(timeout=60)
    assert scaling.returncode == 0
    assert workers() == 0
    numbers = [int(number) for number in re.findall(r"-> (\d+) workers", told)]
    peak = numbers.index(3)
    assert numbers == sorted(numbers[:peak]) + sorted(numbers[peak:], reverse=True), told
