"""Tests that three voters agree on a stream when leaders fail and workers repeat themselves."""

import asyncio
from functools import partial

import pytest
from msgspec import msgpack

from node.cluster.leader_watch import LeaderWatch
from node.errors import Unavailable
from node.features.executions.step_logs.background import StepLogService
from node.features.executions.step_logs.lines import StepLine
from node.features.executions.streams import sequencer
from node.features.executions.streams.sequencer import APPEND, FOLLOW, StreamSequencer
from node.features.executions.streams.stream import StreamPage, StreamReadRequest
from tests.support.rigs.cluster_rig import Links, MemoryCalls

VOTERS = ("v1", "v2", "v3")


class Calls(MemoryCalls):
    def reaches(self, peer):
        return self._links.reaches(self._node_id, peer)


class Voters:
    def __init__(self, folder):
        self.links, self.watches, self.logs, self.sequencers = Links(), {}, {}, []
        for name in VOTERS:
            calls, watch, voters = Calls(self.links, name), LeaderWatch(), partial(frozenset, VOTERS)
            self.watches[name] = watch
            self.logs[name] = StepLogService(
                node_id=name, calls=calls, watch=watch, voters=voters, data_dir=folder / name
            )
            logs, barrier = partial(self.logs.get, name), partial(asyncio.sleep, 0)
            self.sequencers.append(StreamSequencer(name, calls, watch, voters, logs, barrier))
        self.term = 0
        self.elect("v1")

    def elect(self, leader, *dead):
        self.leader, self.term = leader, self.term + 1
        self.links.dead.clear()
        self.links.dead.update(dead)
        for name in set(VOTERS) - set(dead):
            self.watches[name].set(leader, self.term)

    async def call(self, method, request, at=None):
        node = at or self.leader
        return await self.links.calls[node].call(node, method, msgpack.encode(request), timeout_s=None)

    async def emit(self, *lines, at=None):
        await self.call(APPEND, lines, at)

    async def read(self, after=0, wait_s=0.0):
        page = await self.call(FOLLOW, StreamReadRequest("e", after, wait_s))
        return msgpack.decode(page, type=StreamPage).entries

    async def shown(self, after=0):
        return " ".join("reset:" * each.is_reset + each.line.text for each in await self.read(after))


@pytest.fixture
async def voters(tmp_path, monkeypatch):
    monkeypatch.setattr(sequencer, "SETTLE_S", 0.0)
    voters = Voters(tmp_path)
    yield voters
    for each in (*voters.sequencers, *voters.logs.values()):
        await each.close()


def value(text, run=None):
    fields = {"cause": text} | ({"run": run} if run else {})
    return StepLine("", 0, 1.0, "e/stream", "s", (), 1, "emit", text, fields)


async def test_a_waiting_reader_is_woken_by_the_next_value(voters):
    await voters.emit(value("a"))
    [first] = await voters.read()
    waiting = asyncio.create_task(voters.read(first.line.number, wait_s=3600))
    await voters.read()
    await voters.emit(value("b"))
    assert [each.line.text for each in await waiting] == ["b"]


async def test_a_leader_that_was_down_continues_the_stream_and_drops_repetitions(voters, monkeypatch):
    voters.elect("v1", "v3")
    await voters.emit(value("a"), value("b"))
    seen = await voters.read()
    voters.elect("v3", "v1")
    monkeypatch.setattr(sequencer.time, "time", lambda: 1.0)  # Its clock is far behind.
    await voters.emit(value("b"), value("c"))
    assert await voters.shown() == "a b c"
    assert await voters.shown(seen[-1].line.number) == "c"


async def test_a_value_that_only_a_deposed_leader_stored_appears_once(voters):
    await voters.emit(value("a"))
    voters.links.dead.update(["v2", "v3"])
    with pytest.raises(Unavailable):
        await voters.emit(value("b"))
    voters.elect("v2", "v1")
    await voters.emit(value("c"), value("b"))
    seen = await voters.read()
    voters.elect("v1", "v3")
    assert await voters.read() == seen
    assert await voters.shown() == "a c b"


async def test_a_value_that_a_new_leader_shows_is_on_a_majority(voters):
    await voters.emit(value("a"))
    voters.links.dead.update(["v2", "v3"])
    with pytest.raises(Unavailable):
        await voters.emit(value("b"))
    voters.elect("v2", "v3")
    assert await voters.shown() == "a b"
    voters.elect("v3", "v1")
    assert await voters.shown() == "a b"


async def test_the_voters_refuse_the_values_of_a_deposed_leader(voters):
    await voters.emit(value("a"))
    voters.elect("v2", "v1")
    voters.links.dead.clear()
    with pytest.raises(Unavailable):
        await voters.emit(value("b"), at="v1")


async def test_a_superseded_attempt_adds_nothing_after_its_reset(voters):
    await voters.emit(value("a", [1, 5.0]), value("b", [1, 9.0]), value("late", [1, 5.0]))
    voters.elect("v2", "v1")
    await voters.emit(value("later", [1, 5.0]), value("c", [2, 7.0]), value("d", [2, 7.0]))
    assert await voters.shown() == "a reset:b reset:c d"
