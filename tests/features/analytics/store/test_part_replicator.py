"""Tests how voters compare their tables and send files."""

import asyncio
import io
import math
import threading
from types import SimpleNamespace

import msgspec
import pytest

from node.features.analytics.part_replicator import PartReplicator, VoterInventory, read_file_chunks
from node.features.analytics.store import jobs
from node.features.analytics.store.coverage import TableCoverage, merge_coverage
from tests.features.analytics.store.ingester_rig import DAY_S, voter
from tests.waiting import until


class InProcessUpkeep:
    """Runs jobs in the real ingester, and lets a test queue other jobs to run just before them."""

    def __init__(self, node):
        self.node = node
        self.queued = []

    async def run_job(self, chore):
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
        return msgspec.msgpack.encode(VoterInventory({}, TableCoverage(0.0), False))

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
        copying = PartReplicator(SimpleNamespace(node_id="here", calls=calls), coordinator, upkeep)
        await upkeep.run_job(jobs.MaintainParts())
        assert upkeep.copy_request, "A new catalog requests copies."

        [part] = node.parts()
        (node.folder / part.path("steps")).write_bytes(b"PAR1")
        upkeep.queued.append(jobs.VerifyParts((part.name,)))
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
        node.do(jobs.VerifyParts((part.name,)))
        damaged = node.look(lambda catalog: catalog.coverage(node.machine.now, DAY_S))
    [gap] = damaged.gaps
    assert gap.since < complete.since
    assert merge_coverage(complete, [damaged]) == complete
    assert merge_coverage(TableCoverage(math.inf), [damaged, complete]) == complete


async def test_a_download_that_is_cancelled_while_its_file_opens_closes_the_file():
    file, started, may_finish = io.BytesIO(b"rows"), threading.Event(), threading.Event()

    def open_slowly(mode):
        started.set()
        may_finish.wait()
        return file

    download = asyncio.ensure_future(anext(read_file_chunks(SimpleNamespace(open=open_slowly))))
    try:
        await until(started.is_set)
        download.cancel()
        with pytest.raises(asyncio.CancelledError):
            await download
    finally:
        may_finish.set()
    await until(lambda: file.closed)
