"""Tests how voters compare their tables and send files."""

import asyncio
import io
import math
import threading
from types import SimpleNamespace

import msgspec
import pytest

from node.features.analytics.copying import Copying, Days, chunks_of
from node.features.analytics.store import chores
from node.features.analytics.store.coverage import Coverage, together
from tests.features.analytics.keeper_rig import DAY_S, voter
from tests.waiting import until


class InProcessUpkeep:
    """Runs chores in the real ingester, and lets a test run one more just before them."""

    def __init__(self, node):
        self.node = node
        self.queued = []

    async def do(self, chore):
        chores_in_order, self.queued = [*self.queued, chore], []
        for each in chores_in_order:
            self.copy_request = self.node.do(each).copy_request

    async def read(self, query):
        return self.node.look(query)

    def complete_until(self, applied_until):
        return applied_until

    def gaps(self):
        return []


async def test_damage_found_during_a_comparison_causes_another_comparison(tmp_path):
    async def call(*arguments, timeout_s):
        return msgspec.msgpack.encode(Days({}, Coverage(0.0), False))

    async with voter(tmp_path) as node:
        node.run("a")
        await node.take()
        upkeep = InProcessUpkeep(node)
        calls = SimpleNamespace(call=call, serve=lambda *_: None, serve_stream=lambda *_: None)
        coordinator = SimpleNamespace(
            stores=node.stores,
            settings=node.settings,
            state=node.machine.state,
            cluster_clock=SimpleNamespace(now=lambda: node.machine.now),
        )
        copying = Copying(SimpleNamespace(node_id="here", calls=calls), coordinator, upkeep)
        await upkeep.do(chores.Tidy())
        assert upkeep.copy_request, "A new catalog requests copies."

        [part] = node.parts()
        (node.folder / part.path("steps")).write_bytes(b"PAR1")
        upkeep.queued.append(chores.Check((part.name,)))
        assert not await copying._compare(["other"])
        assert upkeep.copy_request

        assert await copying._compare(["other"])
        assert not upkeep.copy_request


async def test_damage_to_the_oldest_file_leaves_no_gap_on_a_voter_that_has_its_rows(tmp_path):
    async with voter(tmp_path) as node:
        node.run("a", after=1.0000003)  # The tables round this end time down.
        await node.take()
        complete = node.look(lambda catalog: catalog.coverage(node.machine.now, DAY_S))
        [part] = node.parts()
        (node.folder / part.path("steps")).write_bytes(b"PAR1")
        node.do(chores.Check((part.name,)))
        damaged = node.look(lambda catalog: catalog.coverage(node.machine.now, DAY_S))
    [gap] = damaged.gaps
    assert gap.since < complete.since
    assert together(complete, [damaged]) == complete
    assert together(Coverage(math.inf), [damaged, complete]) == complete


async def test_a_download_that_is_cancelled_while_its_file_opens_closes_the_file():
    file, started, may_finish = io.BytesIO(b"rows"), threading.Event(), threading.Event()

    def open_slowly(mode):
        started.set()
        may_finish.wait()
        return file

    download = asyncio.ensure_future(anext(chunks_of(SimpleNamespace(open=open_slowly))))
    try:
        await until(started.is_set)
        download.cancel()
        with pytest.raises(asyncio.CancelledError):
            await download
    finally:
        may_finish.set()
    await until(lambda: file.closed)
