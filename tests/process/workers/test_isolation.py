"""Checks that a deployed step that times out, crashes, leaks or blocks harms no other call."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.process.worker_pool import is_alive
from tests.process.workers.isolation_project import apply, create_project, results_of, start, start_payments
from tests.support.nodes.node_process import node
from tests.support.servers.ledger import Behaviour, Ledger, ledger
from tests.waiting import DEADLINE_S, eventually
from thaiyyal import SyncClient

pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SyncClient]:
    folder = tmp_path_factory.mktemp("isolation")
    with node(folder / "node") as served, served.client() as client:
        apply(create_project(folder / "shop"), served)
        yield client


@pytest.fixture
def sink() -> Iterator[Ledger]:
    with ledger() as sink:
        yield sink


@pytest.mark.parametrize(
    ("workflow", "how", "code"),
    [
        ("late_report", "timeout", "timeout"),
        ("impatient", "asyncio.timeout", "function_failed"),
        ("slow_report", "cancel", "cancelled"),
        ("slow_report", "exit", "runner_died"),
        ("slow_report", "segfault", "runner_died"),
        ("slow_report", "leak", "out_of_memory"),
    ],
)
def test_a_fault_of_a_synchronous_step_affects_only_its_own_call(client, sink, workflow, how, code):
    payments = start_payments(client, sink, 10) + start_payments(client, sink, 2, "pay_async")
    faulty = start(client, workflow, url=sink.url("report"), how=how)
    eventually(lambda: sink.of("report"), what="the start of the faulty step")
    if how == "cancel":
        client.cancel(faulty)
    ended = client.wait(faulty, timeout_s=DEADLINE_S)
    assert (ended.error.code if ended.error else ended.status) == code
    eventually(lambda: not is_alive(sink.of("report")[0].node_pid), what="the end of its process")
    sink.answer_all()
    results_of(client, payments)
    assert len(sink.of("pay")) == len(sink.by_key("pay")) == 12


def test_a_process_with_a_stuck_async_step_is_killed_only_after_its_payment(client, sink, tmp_path: Path):
    first = start_payments(client, sink, 1, "pay_async")
    stuck = client.wait(start(client, "stuck", note=str(tmp_path / "pid")), timeout_s=DEADLINE_S)
    assert stuck.error.code == "timeout"
    pid = int((tmp_path / "pid").read_text())
    (later,) = results_of(client, [start(client, "pay_async", url=sink.url("later"))])
    assert later != pid, "a process with a stuck call gets no new work"
    assert is_alive(pid)
    sink.answer_all()
    assert results_of(client, first) == [pid]
    eventually(lambda: not is_alive(pid), what="the end of the stuck process")


def test_a_stuck_async_write_is_killed_only_after_the_payment_beside_it(client, sink, tmp_path: Path):
    first = start_payments(client, sink, 1, "pay_async")
    stuck, note = start(client, "stuck_write", note=str(tmp_path / "pid")), tmp_path / "pid"
    pid = int(eventually(lambda: note.exists() and note.read_text(), what="the start of the stuck write"))
    eventually(
        lambda: results_of(client, [start(client, "pay_async", url=sink.url("later"))]) != [pid],
        what="a call in another process",
    )
    time.sleep(0.5)  # A kill that does not wait would have happened by now.
    sink.answer_all()
    assert results_of(client, first) == [pid]
    assert client.wait(stuck, timeout_s=DEADLINE_S).error is not None
    eventually(lambda: not is_alive(pid), what="the end of the stuck process")


def test_a_blocking_async_step_fails_after_10_s_and_holds_up_no_workflow_function(client, sink):
    payments = start_payments(client, sink, 1, "pay_async")
    blocker = start(client, "blocker", url=sink.url("pay"))
    eventually(lambda: len(sink.of("pay")) == 2, what="the blocking call")
    assert results_of(client, [client.start(workflow_id="trivial").id]) == ["ok"]
    assert client.get(blocker).status == "running"
    error = client.wait(blocker, timeout_s=DEADLINE_S).error
    assert error.code == "timeout"
    assert "did not yield to the event loop for 10 s" in error.message
    sink.answer_all()
    results_of(client, payments)


def test_many_async_steps_that_block_briefly_hold_up_no_workflow_function(client, tmp_path: Path):
    blockers = [start(client, "frequent_blocker", note=str(tmp_path / str(number))) for number in range(30)]
    eventually(lambda: len(list(tmp_path.iterdir())) >= 2, what="the first blocking calls")
    assert results_of(client, [client.start(workflow_id="trivial").id]) == ["ok"]
    assert len(list(tmp_path.iterdir())) < 15, "the workflow function did not wait behind all of them"
    results_of(client, blockers)


def test_a_burst_of_payments_that_each_take_7_of_their_10_s_completes(client, sink):
    sink.behave = lambda _: Behaviour(delay_s=7)
    results_of(client, [start(client, "pay_in_10_s", url=sink.url("pay")) for _ in range(64)])
    assert len(sink.attempts) == len(sink.by_key("pay")) == 64


def test_forks_draw_different_random_numbers(client, sink):
    payments = start_payments(client, sink, 6)
    sink.answer_all()
    pids, templates, numbers = map(set, zip(*results_of(client, payments), strict=True))
    assert (len(pids), len(templates), len(numbers)) == (6, 1, 6)


def test_a_proxy_that_a_step_sets_applies_to_its_first_urlopen(sink, tmp_path: Path):
    with node(tmp_path / "node") as served, served.client() as client:
        apply(create_project(tmp_path / "shop"), served)
        proxy = sink.url("proxy")
        assert results_of(client, [start(client, "proxied", proxy=proxy)]) == [[{"ftp": proxy}]]


ON_IMPORT = {
    "generator": "random = random.Random()",
    "thread": "import threading\nthreading.Thread(target=time.sleep, args=(1000,), daemon=True).start()",
    "descriptor": "FILE = open(os.devnull)",
    "signal": "import signal\nsignal.signal(signal.SIGCHLD, signal.SIG_IGN)",
}


@pytest.mark.parametrize("leftover", ON_IMPORT)
def test_code_that_cannot_be_forked_is_imported_by_each_process(sink, tmp_path: Path, leftover: str):
    with node(tmp_path / "node") as served, served.client() as client:
        apply(create_project(tmp_path / "shop", on_import=f"\n{ON_IMPORT[leftover]}\n"), served)
        payments = start_payments(client, sink, 3)
        sink.answer_all()
        pids, parents, numbers = map(set, zip(*results_of(client, payments), strict=True))
        assert (len(pids), parents, len(numbers)) == (3, {served.pid}, 3)
