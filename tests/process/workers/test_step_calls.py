"""Tests that the calls of steps on existing connections, which share a real host, do not harm each other."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest
from msgspec import structs

from node.features.integrations.connections.step_calls import serve_call
from node.language import codec
from node.worker.hosts import manager, operations
from tests.process.worker_pool import is_alive
from tests.process.workers.test_package_hosts import PIN, running
from tests.waiting import until
from thaiyyal.contract.existing_connections import ConnectionCall
from thaiyyal.contract.serialization import pack

SOURCE = """
import asyncio, contextlib, os, time
from pathlib import Path
from thaiyyal import Connection, step_type

class Echo(Connection):
    async def test(self):
        os._exit(1)

def start(path):
    with open(path, "a") as file:
        file.write("started")
    return Path(path + ".end")

@step_type("t.wait")
async def wait(*, path: str, how: str, connection: Echo):
    end = start(path)
    while how and not end.exists():
        time.sleep(0.01) if how == "blocks" else None
        with contextlib.suppress(asyncio.CancelledError if how == "ignores" else ()):
            how == "blocks" or await asyncio.sleep(0.01)
    return os.getpid()

@step_type("t.thread")
def thread(*, path: str, how: str, connection: Echo):
    end = start(path)
    while not end.exists():
        time.sleep(0.01)
"""


@pytest.fixture
async def rig(tmp_path):
    async with running(tmp_path, source=SOURCE) as made:
        made.echo = replace(made.echo, fields={}, secrets=())
        yield made


def call(rig, path, how="", step="t.wait"):
    """Start a call, whose result is the process ID of its host."""
    session = manager._standalone_session("shop", "refund", "a")
    session.kind = structs.replace(session.kind, existing_connection=("a", "echo", "echo"))
    request = pack(ConnectionCall("echo", "echo", step, {"path": str(path), "how": how}, "key", True, 1))

    async def serve():
        result, failure, *_ = await serve_call(
            rig.hosts, lambda _: rig.described(PIN), session, "a", request.decode("latin-1")
        )
        assert failure is None
        return codec.decode(result)

    return asyncio.create_task(serve())


async def started(rig, path, *options):
    task = call(rig, path, *options)
    await until(lambda: path.exists() or task.done(), timeout_s=60)
    return task


@pytest.mark.parametrize("step", ["t.wait", "t.thread"])
async def test_the_host_of_a_stuck_call_is_killed_after_its_other_calls(rig, tmp_path, monkeypatch, step):
    monkeypatch.setattr(operations, "_CLOSING_S", 0.0)
    beside = await started(rig, tmp_path / "beside", "waits")
    (host,) = (each for each in rig.hosts._all if each.leases)
    (await started(rig, tmp_path / "stuck", "ignores", step)).cancel()
    await until(lambda: host.is_leaving, timeout_s=20)
    assert await call(rig, tmp_path / "later") != host.process.pid
    assert len(host.leases) == 2
    (tmp_path / "beside.end").touch()
    assert await beside == host.process.pid
    await until(lambda: not is_alive(host.process.pid), timeout_s=20)


async def test_calls_behind_a_blocking_one_move_to_another_host_or_never_start(rig, tmp_path):
    blocking = await started(rig, tmp_path / "blocking", "blocks")
    (host,) = (each for each in rig.hosts._all if each.leases)
    cancelled, moved = call(rig, tmp_path / "cancelled"), call(rig, tmp_path / "moved")
    await until(lambda: len(host.leases) == 3 or host.is_leaving, timeout_s=20)
    cancelled.cancel()
    assert await asyncio.wait_for(moved, 20) != host.process.pid
    (tmp_path / "blocking.end").touch()
    assert await blocking == host.process.pid
    await until(lambda: not is_alive(host.process.pid), timeout_s=20)
    assert (tmp_path / "moved").read_text() == "started"
    assert not (tmp_path / "cancelled").exists()


async def test_a_connection_test_that_crashes_does_not_end_a_call(rig, tmp_path):
    beside = await started(rig, tmp_path / "beside", "waits")
    with pytest.raises(manager.HostFailed, match="exited unexpectedly"):
        await rig.hosts.test(PIN, rig.echo)
    (tmp_path / "beside.end").touch()
    assert await beside
