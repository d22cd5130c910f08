"""Measures a node's memory a minute after many executions were started and went to sleep, without a restart."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from itertools import batched, islice
from typing import Final

from benchmarks.harness.customers import REGISTRATION, batch_of
from benchmarks.harness.node_under_test import NodeFailed, running_nodes
from benchmarks.harness.tree_meter import TreeMeter
from benchmarks.wide.blocking_api import STALL_RUNS, BlockingApi
from benchmarks.wide.row import Row

EXECUTIONS: Final = 640_000
BATCH: Final = 1_000
SETTLE_S: Final = 60.0
MEMORY_MIB_MAX: Final = 250


async def rows() -> AsyncIterator[Row]:
    async with running_nodes(nodes=1, data_parent=None, steps=()) as node:
        api, batches = BlockingApi(node), batched(range(EXECUTIONS), BATCH, strict=True)

        def start_some() -> None:
            for customers in islice(batches, EXECUTIONS // BATCH // STALL_RUNS):
                api.send("POST", "/v1/executions:batch", batch_of(customers))

        api.send("POST", "/v1/workflows", REGISTRATION)
        yield await asyncio.to_thread(api.stall_row, f"Consecutive batches of {BATCH:,} starts", start_some)
        await asyncio.sleep(SETTLE_S)
        memory_mib = TreeMeter({"node": node.pids}).memory_mib()["node"]
        sleeping = json.loads(api.send("GET", "/v1/status"))["engine"]["executions_sleeping"]
        if sleeping != EXECUTIONS:
            raise NodeFailed(f"only {sleeping:,} of {EXECUTIONS:,} executions were accepted and sleep")
        case = f"Memory a minute after starting {EXECUTIONS:,} executions that sleep"
        yield Row(case, "HTTP", memory_mib, f"{MEMORY_MIB_MAX} MiB", MEMORY_MIB_MAX, 1, unit="MiB")
