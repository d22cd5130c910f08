"""A command that waits says why on standard error."""

from __future__ import annotations

import asyncio
import io
import runpy
import socket
from types import SimpleNamespace

import pytest
from rich.console import Console

from cli.cluster.commands import top
from cli.common.read_options import open_client
from cli.ui import wait_notices
from cli.ui.wait_notices import WaitNotices, explain_execution, waiting_for
from tests.waiting import eventually, until
from thaiyyal.client import RetrySettings

SIGNAL = {"language": 2, "nodes": [{"id": "pause_here", "type": "wait_signal", "data": {"name": "go"}}]}
PARENT = {"language": 2, "nodes": [{"id": "call", "type": "sub_workflow", "data": {"workflow_id": "child"}}]}


@pytest.fixture(autouse=True)
def without_delay(monkeypatch):
    monkeypatch.setattr("cli.ui.wait_notices.DELAY_S", 0.0)


@pytest.mark.parametrize("way", ["wait", "events", "follow_logs"])
async def test_every_way_to_wait_for_an_execution_prints_its_reason(tenant, capsys, way):
    async with open_client([tenant.address], token=tenant.token) as client:
        id = (await client.start(SIGNAL)).id

        async def wait():
            if way == "wait":
                return await client.wait(id)
            return [each async for each in getattr(client, way)(id)]

        task = asyncio.create_task(wait())
        await until(lambda: id in (notice := capsys.readouterr().err) and "pause_here" in notice)
        await client.signal(id, "go")
        await task


async def test_the_reason_of_a_child_is_printed_and_no_reason_is_repeated(tenant, capsys):
    async with tenant.async_client() as client:
        await client.register_workflow(SIGNAL, workflow_id="child")
        id, notices = (await client.start(PARENT)).id, WaitNotices()

        async def names_the_step_of_the_child():
            await explain_execution(client, id, notices)
            return "go --payload" in capsys.readouterr().err

        await until(names_the_step_of_the_child)
        await explain_execution(client, id, notices)
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize(
    ("to_change", "line"), [("", "x is running step a"), ("add a node", "x waits: step a: no free slot")]
)
async def test_a_running_step_is_described_as_waiting_only_if_there_is_a_remedy(capsys, to_change, line):
    async def why(id):
        reason = {"code": "running", "step": "a", "text": "no free slot", "to_change": to_change}
        return {"execution_id": id, "status": "running", "reasons": [reason]}

    await explain_execution(SimpleNamespace(why=why), "x", WaitNotices())
    assert capsys.readouterr().err.splitlines()[0] == line


async def test_a_request_that_is_retried_prints_the_error(capsys):
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))  # The socket does not listen, so connections are refused.
        address = f"127.0.0.1:{reserved.getsockname()[1]}"
        retry = RetrySettings(attempts_max=1000, delay_max_s=0.05)
        async with open_client([address], retry=retry) as client:
            task = asyncio.create_task(client.status())
            await until(lambda: address in capsys.readouterr().err)
            task.cancel()
            await asyncio.wait([task])
            assert client.pending_requests == ()


def test_a_slow_block_prints_its_subject_and_a_fast_one_prints_nothing(capsys, monkeypatch):
    with waiting_for("uv"):
        eventually(lambda: "uv" in capsys.readouterr().err)
    monkeypatch.setattr("cli.ui.wait_notices.DELAY_S", 3600.0)
    with waiting_for("git"):
        pass
    assert "git" not in capsys.readouterr().err


def test_the_default_delay_is_below_five_seconds():
    assert runpy.run_path(wait_notices.__file__)["DELAY_S"] == 2


async def test_no_notice_is_printed_into_the_full_screen_display_of_top(monkeypatch):
    watchers = []

    async def read(client):
        watchers.extend(task for task in asyncio.all_tasks() if task.get_name() == "wait notices")
        raise EOFError

    monkeypatch.setattr(top, "_read", read)
    monkeypatch.setattr(top, "live_console", lambda: Console(file=io.StringIO(), force_terminal=True))
    for once, expected in ((False, 0), (True, 1)):
        with pytest.raises(EOFError):
            await top._watch(["127.0.0.1:27400"], 1.0, once=once)
        assert len(watchers) == expected
