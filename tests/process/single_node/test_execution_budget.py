"""Tests how much an execution writes to the Raft log. benchmarks/call_counts.py counts its function calls."""

from __future__ import annotations

import pytest

from benchmarks.harness.engine_run import register
from benchmarks.harness.load_client import Load, post
from benchmarks.harness.node_under_test import Node, deploy_steps
from benchmarks.harness.workloads import effectful_chain, one_task, start_body
from node.process.peer import Peer
from node.process.settings import NodeSettings

pytestmark = pytest.mark.smoke

BUDGETS = [(one_task(2), 2, 411), (effectful_chain(2), 11, 1833)]
"""Each workload with the log entries and log bytes of one execution."""
BYTES_TOLERANCE = 1.05
"""Times and ids in the log have no fixed length."""
EXECUTIONS = 5
ROUNDS_MAX = 100
"""The node's timers can add entries to a round, so the test continues until one round is within the budget."""


async def test_an_execution_writes_no_more_entries_and_bytes_than_its_budget(tmp_path):
    peer = Peer(NodeSettings.from_options(data_dir=tmp_path, api_port=0, cluster_port=0, slots=1))
    await peer.start()
    try:
        node, journal = Node(*peer.address, (), 0.0), peer._running.node.voter.log._journal
        await deploy_steps(node)
        for workload, entries_max, bytes_max in BUDGETS:
            await register(node, workload)
            start = post("/v1/executions", start_body(workload, wait_s=30))
            load = Load(start, statuses=(200,), must_hold=workload.holds)
            for _ in range(ROUNDS_MAX):
                before = journal.last_index
                await load.run(*peer.address, in_flight=1, requests=EXECUTIONS)
                entries = (journal.last_index - before) / EXECUTIONS
                size = journal.bytes_after(before) / EXECUTIONS
                if 0 < entries <= entries_max and size <= bytes_max * BYTES_TOLERANCE:
                    break
            else:
                pytest.fail(
                    f"{workload.name} writes {entries:g} entries and {size:g} bytes for each execution."
                )
    finally:
        await peer.stop()
