"""Tests that step logs are replicated from a worker to all voters, and can be read on any node."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, cast

import msgspec
import pytest

from node.cluster.leader_watch import LeaderWatch
from node.errors import OutcomeUnknown, Unavailable
from node.features.executions.step_logs.background import StepLogService
from node.features.executions.step_logs.backup import LINES, install_logs
from node.features.executions.step_logs.gaps import reasons_for
from node.features.executions.step_logs.lines import GatheredStepLogs, StepLogReadRequest
from node.features.executions.step_logs.store import StepLogSettings, StepLogStore
from node.peers.rpc import CONNECT_WAIT_S, PeerRpc
from node.worker.messages import LogLine
from tests.support.rigs.cluster_rig import Links, MemoryCalls

VOTERS = ("v1", "v2", "v3")


class TimedCalls(MemoryCalls):
    """Calls in memory that time out as calls over peer connections do."""

    def __init__(self, links: Links, node_id: str, silent: set[str]) -> None:
        """A call to a node in `silent` waits for a connection that never comes up."""
        super().__init__(links, node_id)
        self._silent = silent

    async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes:
        if peer in self._silent:
            await asyncio.sleep(CONNECT_WAIT_S if timeout_s is None else min(timeout_s, CONNECT_WAIT_S))
            raise Unavailable(f"there is no link to {peer}")
        try:
            async with asyncio.timeout(timeout_s):
                return await super().call(peer, method, payload, timeout_s=timeout_s)
        except TimeoutError:
            raise OutcomeUnknown(f"{peer} did not answer {method} in time") from None


class Nodes:
    def __init__(self, directory: Path, settings: StepLogSettings) -> None:
        self.links = Links()
        self.silent: set[str] = set()
        self.watch = LeaderWatch()
        self.logs = {
            name: StepLogService(
                node_id=name,
                calls=cast(PeerRpc, TimedCalls(self.links, name, self.silent)),
                watch=self.watch,
                voters=lambda: frozenset(VOTERS),
                data_dir=directory / name if name in VOTERS else None,
                settings=settings,
            )
            for name in (*VOTERS, "w1")
        }

    async def read(self, name: str, execution_id: str = "e1") -> list[str]:
        return [line.text for line in await self.logs[name].read(execution_id)]


@contextlib.asynccontextmanager
async def running(directory: Path, **settings: Any) -> AsyncIterator[Nodes]:
    nodes = Nodes(directory, StepLogSettings(send_interval_s=0.0, **settings))
    tasks = [asyncio.create_task(logs.run()) for logs in nodes.logs.values()]
    yield nodes
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    for logs in nodes.logs.values():
        await logs.close()


def stdout_line(text: str, execution_id: str | None = "e1") -> LogLine:
    return LogLine(text, "stdout", 1, execution_id, step="s")


async def test_every_node_serves_the_logs_of_a_worker_after_the_leader_is_gone(tmp_path: Path) -> None:
    async with running(tmp_path) as nodes:
        nodes.watch.set("v1", 1)
        nodes.logs["w1"].on_step_logs(
            [stdout_line("one"), stdout_line("two"), stdout_line("no attempt", None)]
        )
        await nodes.logs["w1"].drain(10.0)
        assert await nodes.read("v1") == ["one", "two"]
        nodes.links.dead.add("v1")
        nodes.watch.set("v2", 2)
        for name in ("v2", "v3", "w1"):
            assert await nodes.read(name) == ["one", "two"]


async def test_a_standby_serves_the_logs_of_the_voters(tmp_path: Path) -> None:
    async with running(tmp_path) as nodes:
        watch = LeaderWatch()
        watch.is_standby = lambda: True
        for each in (watch, nodes.watch):
            each.set("v1", 1)
        calls = cast(PeerRpc, MemoryCalls(nodes.links, "s1"))
        nodes.logs["s1"] = StepLogService(
            node_id="s1", calls=calls, watch=watch, voters=frozenset, data_dir=tmp_path / "s1"
        )
        nodes.logs["w1"].on_step_logs([stdout_line("one")])
        await nodes.logs["w1"].drain(10.0)
        assert await nodes.read("s1") == ["one"]


async def test_lines_wait_for_a_leader_and_the_number_that_waits_is_bounded(tmp_path: Path) -> None:
    async with running(tmp_path, outbox_bytes_max=400) as nodes:
        nodes.logs["w1"].on_step_logs([stdout_line(f"{number}") for number in range(10)])
        nodes.watch.set("v1", 1)
        await nodes.logs["w1"].drain(10.0)
        *lines, notice = await nodes.logs["v1"].read("e1")
        assert [line.text for line in lines] == ["0", "1", "2"]
        assert notice.stream == "stderr"
        assert nodes.logs["w1"].figures() == {"lines_total": 10, "dropped_total": 7}


async def test_a_voter_that_was_down_serves_the_lines_that_the_others_have(tmp_path: Path) -> None:
    async with running(tmp_path) as nodes:
        nodes.watch.set("v1", 1)
        nodes.links.dead.add("v3")
        nodes.logs["v1"].on_step_logs([stdout_line("while v3 was away")])
        await nodes.logs["v1"].drain(10.0)
        nodes.links.dead.clear()
        nodes.logs["v2"].on_step_logs([stdout_line("later")])
        await nodes.logs["v2"].drain(10.0)
        assert await nodes.read("v3") == ["while v3 was away", "later"]


async def test_an_unreachable_voter_does_not_block_writes_or_reads(
    tmp_path: Path,
) -> None:
    async with running(tmp_path) as nodes:
        nodes.watch.set("v1", 1)
        nodes.silent.add("v3")
        nodes.logs["w1"].on_step_logs([stdout_line("while v3 was away")])
        await nodes.logs["w1"].drain(10.0)
        assert nodes.logs["w1"].figures()["dropped_total"] == 0
        found = await asyncio.gather(*map(nodes.read, ("v1", "v2", "w1")))
        assert found == [["while v3 was away"]] * 3


@pytest.mark.parametrize("name", ["v2", "w1"])
async def test_a_follower_gets_each_line_once_and_the_last_ones_too(tmp_path: Path, name: str) -> None:
    async with running(tmp_path) as nodes:
        nodes.watch.set("v1", 1)
        nodes.logs["w1"].on_step_logs([stdout_line("before")])
        await nodes.logs["w1"].drain(10.0)
        ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        heard: list[str] = []
        async for lines in nodes.logs[name].follow("e1", ended):
            heard += [line.text for line in lines]
            if heard == ["before"]:
                nodes.logs["w1"].on_step_logs([stdout_line("meanwhile")])
            elif heard == ["before", "meanwhile"] and not ended.done():
                nodes.logs["w1"].on_step_logs([stdout_line("at the end")])
                ended.set_result(None)
        assert heard == ["before", "meanwhile", "at the end"]


async def reasons(nodes: Nodes, name: str, started_at: float) -> list[str]:
    gathered = await nodes.logs[name].gather("e1")
    return list(reasons_for(gathered, started_at))


async def test_a_reader_learns_when_too_few_voters_respond(tmp_path: Path) -> None:
    async with running(tmp_path) as nodes:
        nodes.watch.set("v1", 1)
        nodes.logs["w1"].on_step_logs([stdout_line("one")])
        await nodes.logs["w1"].drain(10.0)
        nodes.links.dead.add("v2")
        assert await reasons(nodes, "w1", time.time()) == []
        assert await reasons(nodes, "w1", time.time() - 3600) == ["voters_replaced"]
        nodes.links.dead.add("v3")
        assert await reasons(nodes, "w1", time.time()) == ["voters_unreachable"]
        with pytest.raises(Unavailable):
            _ = [frame async for frame in nodes.logs["v1"].backup_frames()]


async def test_a_backup_has_the_lines_that_the_leader_missed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # One line fills a page.
    monkeypatch.setattr("node.features.executions.step_logs.background.BATCH_BYTES_MAX", 1)
    async with running(tmp_path) as nodes:
        nodes.watch.set("v1", 1)
        for text, dead in (("one", set()), ("two", {"v3"}), ("three", set())):
            nodes.links.dead.clear()
            nodes.links.dead.update(dead)
            nodes.logs["w1"].on_step_logs([stdout_line(text)])
            await nodes.logs["w1"].drain(10.0)
        frames = [frame async for frame in nodes.logs["v3"].backup_frames()]
    install_logs(tmp_path / "new", msgspec.msgpack.decode(msgspec.msgpack.encode(frames)))
    with contextlib.closing(StepLogStore(tmp_path / "new" / "logs.db", StepLogSettings())) as store:
        found = store.read(StepLogReadRequest("e1"))
    assert sorted(line.text for line in found.lines) == ["one", "three", "two"]
    assert reasons_for(GatheredStepLogs(found.lines, [found.coverage]), time.time()) == []


async def test_a_backup_omits_the_lines_that_a_scrub_deleted_and_reports_them(tmp_path: Path) -> None:
    async with running(tmp_path) as nodes:
        nodes.watch.set("v1", 1)
        nodes.logs["w1"].on_step_logs([stdout_line("ann@example.org")])
        await nodes.logs["w1"].drain(10.0)
        with contextlib.closing(StepLogStore(tmp_path / "v1" / "logs.db", StepLogSettings())) as store:
            store.drop_unencrypted({"e1": time.time()})  # The other voters have not scrubbed their disks yet.
        frames = [frame async for frame in nodes.logs["v1"].backup_frames()]
    assert [rows for table, rows in frames if table == LINES] == [[], []]
    install_logs(tmp_path / "new", msgspec.msgpack.decode(msgspec.msgpack.encode(frames)))
    with contextlib.closing(StepLogStore(tmp_path / "new" / "logs.db", StepLogSettings())) as store:
        assert store.read(StepLogReadRequest("e1")).is_reclassified
