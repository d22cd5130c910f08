"""Checks deployed steps that start processes, or change the state of their own process."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.process.workers.isolation_project import apply, create_project, results_of, start
from tests.support.nodes.node_process import node
from tests.waiting import DEADLINE_S, eventually
from thaiyyal import SyncClient

pytestmark = pytest.mark.timeout(300)

SOURCE = """
import ctypes, mmap, multiprocessing, resource, signal, sys, tempfile
from concurrent.futures import ProcessPoolExecutor

LOCK, FILES = mmap.mmap(-1, 1), []


def square(number):
    return number * number


def square_in_pool(number):
    with ProcessPoolExecutor(1) as pool:
        return pool.submit(square, number).result()


@step_type("use_process", effect="write")
def use_process(*, how: str):
    if how in ("fork", "spawn", "forkserver"):
        with ProcessPoolExecutor(1, multiprocessing.get_context(how)) as pool:
            return pool.submit(square, 3).result()
    if how == "nested":
        with ProcessPoolExecutor(1) as pool:
            return pool.submit(square_in_pool, 3).result()
    if how == "change":
        found = [os.getcwd(), signal.alarm(1000)]
        with tempfile.TemporaryDirectory() as folder:
            os.chdir(folder)
        return found
    if how == "leak":
        FILES.extend(open(os.devnull) for _ in range(resource.getrlimit(resource.RLIMIT_NOFILE)[0] // 5))
    if how == "die_with_lock":
        LOCK[0] = 1
        os._exit(1)
    return not LOCK[0]


@step_type("exit_in_task", effect="read")
async def exit_in_task():
    async def leave():
        sys.exit(2)

    await asyncio.create_task(leave())


@step_type("crash_in_thread", effect="read")
async def crash_in_thread():
    await asyncio.to_thread(lambda: (time.sleep(0.1), ctypes.string_at(0)))


@step_type("bystander", effect="read")
async def bystander(*, note: str):
    Path(note).touch()
    while not os.path.exists(f"{note}.end"):
        await asyncio.sleep(0.02)
""" + "".join(
    f"""

@workflow("{name}")
async def call_{name}(ctx, arguments: dict):
    return await ctx.with_policy(timeout_s=100, retry={{"max_attempts": 1}}).call({name}, **arguments)
"""
    for name in ("use_process", "exit_in_task", "crash_in_thread", "bystander")
)


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SyncClient]:
    folder = tmp_path_factory.mktemp("state")
    with node(folder / "node") as served, served.client() as client:
        apply(create_project(folder / "shop", on_import=SOURCE), served)
        yield client


def call(client: SyncClient, how: str):
    return results_of(client, [start(client, "use_process", how=how)])[0]


@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_a_step_can_use_a_process_pool(client, method):
    assert call(client, method) == 9


def test_pools_with_the_default_start_method_can_be_nested_and_used_again(client):
    assert [call(client, "nested") for _ in range(2)] == [9, 9]


def test_the_working_directory_and_the_alarm_of_a_call_do_not_reach_the_next(client):
    first, *later = (call(client, "change") for _ in range(5))
    assert later == [[first[0], 0]] * 4


def test_a_runner_is_replaced_before_leaked_descriptors_fail_a_call(client):
    assert all(call(client, "leak") for _ in range(12))


def test_a_call_that_dies_leaves_no_lock_in_the_shared_memory_of_its_module(client):
    died = client.wait(start(client, "use_process", how="die_with_lock"), timeout_s=DEADLINE_S)
    assert died.error.code == "outcome_unknown"
    assert call(client, "lock") is True


@pytest.mark.parametrize(
    ("workflow", "code"), [("exit_in_task", "step_failed"), ("crash_in_thread", "runner_died")]
)
def test_a_fault_in_a_task_or_thread_of_an_async_step_fails_only_that_step(client, tmp_path, workflow, code):
    other = start(client, "bystander", note=str(tmp_path / "note"))
    eventually((tmp_path / "note").exists, what="the start of the other step")
    assert client.wait(start(client, workflow), timeout_s=DEADLINE_S).error.code == code
    (tmp_path / "note.end").touch()
    results_of(client, [other])


def test_runners_are_forked_after_an_import_of_aiohttp():
    """The node imports aiohttp too, for each project that has its own copy of a library such as idna."""
    source = "import aiohttp, node.worker.runtime.fork_server as f; assert f.can_fork(f.open_descriptors())"
    subprocess.run([sys.executable, "-c", source], check=True)
