"""Measures real nodes with many sleeping executions, side by side with a node that has few or none.

Each execution has a business key, and waits for a signal with a timeout of 30 days. Starting millions would take hours,
so a real node starts a few, and their rows are copied into a new data directory in the way that a restore writes it.
The copies have no audit records and no recordings, so the size of those is measured on the real executions.
"""

from __future__ import annotations

import asyncio
import random
import tempfile
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from statistics import median
from time import monotonic
from typing import Any, Final

import msgspec

from benchmarks.growth.coordinator import Figures
from benchmarks.harness.customers import REGISTRATION, batch_of
from benchmarks.harness.engine_run import WAIT_S, register
from benchmarks.harness.load_client import Load, get, post, send_request
from benchmarks.harness.node_under_test import Node, NodeProcess, deploy_steps, wait_formed
from benchmarks.harness.tree_meter import TreeMeter
from benchmarks.harness.workloads import one_task, start_body
from node.coordinator.state.executions.execution import decode_execution, encode_execution
from node.coordinator.state.executions.sleep import tag_hashes
from node.coordinator.state.store.copies import Frame, install_history, install_live, live_chunks
from node.features import schema
from raft.offline import bootstrap_from_snapshot

_REAL: Final = 2_000
_FEW: Final = 1_000
_ROUNDS: Final = 9
_SIGNALS: Final = 20  # in each round
_W1: Final = one_task(2)


async def one_node(sizes: Sequence[int]) -> AsyncIterator[tuple[int, Figures]]:
    """Measure memory, disk space, restart time, throughput and signal latency."""
    for size in sizes:
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            history_bytes = await _start_real_executions(folder)
            for each, count in (("full", size), ("few", _FEW), ("empty", 0)):
                _write_copies(folder / "real", folder / each, count)
            total = {
                "live.db, bytes": _bytes_in(folder / "full", "live.db*"),
                "a snapshot, bytes": _bytes_in(folder / "full", "raft/snapshots/*"),
                "history.db (projected), bytes": history_bytes * size,
            }
            async with _running(folder, "full", "few", "empty") as (full, few, empty):
                one = await _compare(full, few, empty, size)
            yield size, {"total": total, "one": one}


async def _compare(full: NodeProcess, few: NodeProcess, empty: NodeProcess, size: int) -> dict[str, float]:
    status = await full.json(get("/v1/status"))
    assert status["engine"]["executions_sleeping"] == size, status
    restarts = [[await _restart_s(node) for node in (full, empty)] for _ in range(3)]
    signals, rates = [], []
    for node in (full, empty):
        await deploy_steps(_target(node))
        await register(_target(node), _W1)
        await _w1_per_s(node)
    customers = [random.Random(0).sample(range(count), _ROUNDS * _SIGNALS) for count in (size, _FEW)]
    for _ in range(_ROUNDS):
        signals.append([await _signal_s(*each) for each in zip((full, few), customers, strict=True)])
        rates.append([await _w1_per_s(node) for node in (full, empty)])
    return {
        "memory of all processes, MiB": TreeMeter({"node": [full.process.pid]}).memory_mib()["node"],
        "restart, s": median(a for a, _ in restarts),
        "restart of an empty node, s": median(b for _, b in restarts),
        "W1 throughput / that of an empty node": median(a / b for a, b in rates),
        "signal latency / that with 1,000": median(a / b for a, b in signals),
    }


async def three_nodes(sizes: Sequence[int]) -> AsyncIterator[tuple[int, Figures]]:
    """Measure how long new voters take to catch up, and how long starts fail after the leader is killed."""
    for size in sizes:
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            await _start_real_executions(folder)
            joining_s, failover_s = await _cluster_figures(folder, "full", size)
            _, empty_s = await _cluster_figures(folder, "empty", 0)
        one = {"failover, s": failover_s, "failover of an empty cluster, s": empty_s}
        yield size, {"total": {"two new voters catch up, s": joining_s}, "one": one}


async def _cluster_figures(folder: Path, name: str, size: int) -> tuple[float, float]:
    _write_copies(folder / "real", folder / name, size)
    options = ["--voters", "3", "--slots", "1"]
    nodes = [NodeProcess(folder, name, options, None)]
    try:
        await nodes[0].wait_ready()
        await deploy_steps(_target(nodes[0]))
        await register(_target(nodes[0]), _W1)
        began = monotonic()
        for number in (1, 2):
            token = await nodes[0].json(post("/v1/cluster/tokens", b"{}"))
            join = ["--join", f"127.0.0.1:{nodes[0].cluster_port}", "--token", token["text"]]
            nodes.append(NodeProcess(folder, f"{name}{number}", [*options, *join], None))
        await wait_formed(nodes, 1800.0)
        joining_s, failovers = monotonic() - began, []
        for node in nodes:
            assert (await node.json(get("/v1/status")))["engine"]["executions_sleeping"] == size
        for _ in range(5):
            await asyncio.sleep(3.0)
            leader = nodes[await wait_formed(nodes)]
            survivor, began = next(node for node in nodes if node is not leader), monotonic()
            leader.process.kill()
            start = post("/v1/executions", start_body(_W1, wait_s=WAIT_S))
            while (await send_request("127.0.0.1", survivor.api_port, start))[0] != 200:
                await asyncio.sleep(0.01)
            failovers.append(monotonic() - began)
            await leader.restart()
        return joining_s, median(failovers)
    finally:
        for node in nodes:
            node.stop()


@asynccontextmanager
async def _running(folder: Path, *names: str) -> AsyncIterator[list[NodeProcess]]:
    nodes = [NodeProcess(folder, name, ["--slots", "1"], None) for name in names]
    try:
        for node in nodes:
            await node.wait_ready()
        yield nodes
    finally:
        for node in nodes:
            node.stop()


def _target(node: NodeProcess) -> Node:
    return Node("127.0.0.1", node.api_port, (node.process.pid,), 0.0)


async def _restart_s(node: NodeProcess) -> float:
    node.stop()
    began = monotonic()
    await node.restart()
    return monotonic() - began


async def _w1_per_s(node: NodeProcess) -> float:
    load = Load(post("/v1/executions", start_body(_W1, wait_s=WAIT_S)), statuses=(200,), must_hold=_W1.holds)
    return 1500 / await load.run("127.0.0.1", node.api_port, in_flight=48, requests=1500)


async def _signal_s(node: NodeProcess, customers: list[int]) -> float:
    """Return the median latency of signals by business key, each to another execution."""
    latencies = []
    for _ in range(_SIGNALS):
        began = monotonic()
        await node.json(post(f"/v1/executions/customer%2Fc{customers.pop()}/signals/renewed", b"{}"))
        latencies.append(monotonic() - began)
    return median(latencies)


async def _start_real_executions(folder: Path) -> float:
    """Fill the data directory `real`, and return the bytes that each execution has added to `history.db`."""
    async with _running(folder, "real") as [node]:
        await node.json(post("/v1/workflows", REGISTRATION))
        for first in range(0, _REAL, 100):
            await node.json(post("/v1/executions:batch", batch_of(range(first, first + 100))))
        while (await node.json(get("/v1/status")))["engine"]["executions_sleeping"] < _REAL:
            await asyncio.sleep(0.1)
    return _bytes_in(folder / "real", "history.db*") / _REAL


def _bytes_in(folder: Path, pattern: str) -> float:
    return sum(path.stat().st_size for path in folder.glob(pattern))


def _write_copies(source: Path, target: Path, count: int) -> None:
    """Create a data directory that has `count` copies of the first execution in `source`."""
    tables: dict[str, list[Any]] = {}
    for chunk in live_chunks(source, schema()):
        table, rows = msgspec.msgpack.decode(chunk[4:])
        tables.setdefault(table, []).extend(rows)
    [meta], [group], first = tables["meta"], tables.pop("sleeping_groups"), tables.pop("sleeping")[0]
    meta[4] = max(count, _REAL)  # the number of accepted executions
    held = decode_execution(first[-1]).held

    def frames() -> Iterator[Frame]:
        yield from tables.items()
        if count:
            yield "sleeping_groups", [(group[0], count, count * held, group[3])]
        for start in range(0, count, 1000):
            yield "sleeping", list(_copies(first, range(start, min(start + 1000, count))))

    _, index = install_live(target, frames(), schema())
    install_history(target, (), index)
    chunks = live_chunks(target, schema())
    bootstrap_from_snapshot(target, index=index, term=meta[2], chunks=chunks, commands=[])


def _copies(row: list[Any], customers: range) -> Iterator[tuple[Any, ...]]:
    _, _, group, created_at, due, wall_due, _, _, encoded = row
    x = decode_execution(encoded)
    for customer in customers:
        x.number = x.recording = customer + 1
        x.id, x.business_key = f"00{customer:024x}", f"c{customer}"
        x.keys = [x.business_key]
        yield x.number, x.id, group, created_at, due, wall_due, 0, str(tag_hashes(x)), encode_execution(x)
