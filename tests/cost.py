"""Measures the cost of an execution, in units that do not depend on the load of the machine.

An in-process node runs executions of a deployed project one by one, while function calls, log entries and log bytes are
counted. Calls are counted on the node's event loop, in its runners, and in its ingester (see support/call_probe/).
`python -m tests.cost` writes the counts to tests/data/cost.json, and test_execution_budget.py compares against them.

The node's timers also fire during a round, more often on a slow machine, so the cheapest of several rounds is used.
Timers only ever add to the cost, so the test continues until a round is within the budget, up to `ROUNDS_MAX`.
"""

from __future__ import annotations

import json
import shutil
import socket
import sys
import tempfile
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from cProfile import Profile
from pathlib import Path
from typing import Final
from unittest.mock import patch

import msgspec
import uvloop
from msgspec import Struct
from msgspec.structs import asdict, replace

from benchmarks.harness.engine_run import register
from benchmarks.harness.load_client import Load, post, send_request
from benchmarks.harness.node_under_test import Node, deploy_steps
from benchmarks.harness.workloads import Workload, effectful_chain, one_task, start_body
from node.process.peer import Peer
from node.process.settings import NodeSettings
from tests.support.call_probe import sitecustomize as call_probe

RECORD: Final = Path(__file__).parent / "data" / "cost.json"
ROOT: Final = Path(__file__).parents[1]
PARTS: Final = ("node", "raft", "gossip", "thaiyyal")
WORKLOADS: Final = {"W1": one_task(2), "W2": effectful_chain(2)}
WARM_UP: Final = 10
ROUNDS: Final = 6
ROUNDS_MAX: Final = 100
EXECUTIONS: Final = 5
"""The number of executions per round."""
BATCH_ROUNDS: Final = 3
BATCH_ROUNDS_MAX: Final = 6
BATCH: Final = 100
"""The number of executions per round of the ingester, which works in batches."""

CALLS_TOLERANCE: Final = 1.04
"""Rounds differ by 1%, because events that arrive in the same event loop iteration are handled as a batch."""
BYTES_TOLERANCE: Final = 1.05
"""Times and ids in the log have no fixed length."""


class Cost(Struct):
    """The mean cost of one execution."""

    calls: float
    """The event loop's calls of the project's functions, plus their direct calls of built-in functions."""
    runner_calls: float
    ingester_calls: float
    entries: float
    log_bytes: float
    files: dict[str, float]
    """The calls by file. The files of a runner or ingester have its name as a prefix."""


async def measure(data_dir: Path, budget: dict[str, Cost]) -> dict[str, Cost]:
    """Return the cost of each workload. Pass an empty budget to record a new one."""
    settings = NodeSettings.from_options(data_dir=data_dir, api_port=0, cluster_port=0, slots=1)
    with tempfile.TemporaryDirectory() as probes, patch.object(sys, "path", [probes, *sys.path]):
        shutil.copy(call_probe.__file__, probes)
        peer = Peer(settings)
        await peer.start()
        try:
            await deploy_steps(Node(*peer.address, (), 0.0))
            return {
                name: await _cheapest(peer, Path(probes), workload, budget.get(name))
                for name, workload in WORKLOADS.items()
            }
        finally:
            await peer.stop()


async def _cheapest(peer: Peer, probes: Path, workload: Workload, budget: Cost | None) -> Cost:
    host, port = peer.address
    await register(Node(host, port, (), 0.0), workload)
    load = Load(
        post("/v1/executions", start_body(workload, wait_s=30)), statuses=(200,), must_hold=workload.holds
    )
    await load.run(host, port, in_flight=1, requests=WARM_UP)
    rounds = []
    for _ in range(ROUNDS if budget is None else ROUNDS_MAX):
        rounds.append(await _round(peer, probes, load))
        if budget is not None and not excess("", rounds[-1], budget):
            del rounds[:-1]
            break
    cost = min(rounds, key=lambda cost: cost.calls + cost.runner_calls)
    await _wait_for_ingester(peer)
    batches = []
    for _ in range(BATCH_ROUNDS if budget is None else BATCH_ROUNDS_MAX):
        batches.append(await _ingester_round(peer, probes, load))
        if budget is not None and _total(batches[-1]) <= budget.ingester_calls * CALLS_TOLERANCE:
            break
    files = min(batches, key=_total)
    return replace(cost, ingester_calls=_total(files), files=cost.files | files)


async def _round(peer: Peer, probes: Path, load: Load) -> Cost:
    """Measure everything but the ingester."""
    assert peer._running is not None
    assert peer._running.node.voter is not None
    journal = peer._running.node.voter.log._journal
    before, runner_before = journal.last_index, _child_calls(probes, "runner")
    with Profile() as profile:
        await load.run(*peer.address, in_flight=1, requests=EXECUTIONS)
    node = _per_execution(call_probe.calls_by_file([profile]), EXECUTIONS)
    runner = _per_execution(_child_calls(probes, "runner") - runner_before, EXECUTIONS, "runner ")
    return Cost(
        _total(node),
        _total(runner),
        0.0,
        round((journal.last_index - before) / EXECUTIONS, 1),
        round(journal.bytes_after(before) / EXECUTIONS),
        node | runner,
    )


async def _ingester_round(peer: Peer, probes: Path, load: Load) -> dict[str, float]:
    before = _child_calls(probes, "ingester")
    await load.run(*peer.address, in_flight=10, requests=BATCH)
    await _wait_for_ingester(peer)
    return _per_execution(_child_calls(probes, "ingester") - before, BATCH, "ingester ")


async def _wait_for_ingester(peer: Peer) -> None:
    """Send a query, which waits until all ended executions are ingested."""
    query = post("/v1/analytics/sql", b'{"sql": "SELECT count(*) FROM executions"}')
    status, body = await send_request(*peer.address, query)
    assert status == 200, body


def _child_calls(probes: Path, kind: str) -> Counter[str]:
    """Return the calls by file that the running processes of this kind have made so far."""
    found: Counter[str] = Counter()
    for address in probes.glob(f"{kind}-*"):
        with socket.socket(socket.AF_UNIX) as client, suppress(ConnectionError):  # It may have exited.
            client.connect(str(address))
            with client.makefile("rb") as reply:
                found.update(json.load(reply))
    return found


def _per_execution(calls: Counter[str], executions: int, prefix: str = "") -> dict[str, float]:
    """Return the mean calls of each source file of the project."""
    files = {file.removeprefix(f"{ROOT}/"): count for file, count in calls.items()}
    return {
        prefix + file: count / executions
        for file, count in sorted(files.items())
        if file.split("/")[0] in PARTS
    }


def _total(files: Mapping[str, float]) -> float:
    return round(sum(files.values()), 1)


def excess(name: str, now: Cost, budget: Cost) -> str:
    """Describe which costs exceed the budget and which files cause that. Return "" if none does."""
    over = [
        f"{getattr(now, field):g} {what} an execution, budget {getattr(budget, field):g}"
        for field, what, tolerance in (
            ("calls", "function calls", CALLS_TOLERANCE),
            ("runner_calls", "function calls in the runner", CALLS_TOLERANCE),
            ("ingester_calls", "function calls in the ingester", CALLS_TOLERANCE),
            ("entries", "log entries", 1.0),
            ("log_bytes", "bytes of log", BYTES_TOLERANCE),
        )
        if getattr(now, field) > getattr(budget, field) * tolerance
    ]
    if not over:
        return ""
    more = {file: calls - budget.files.get(file, 0.0) for file, calls in now.files.items()}
    most = sorted(more.items(), key=lambda item: -item[1])[:5]
    return (
        f"{name} has become dearer: {'; '.join(over)}. Function calls: "
        f"{', '.join([f'{file} {calls:+.1f}' for file, calls in most if calls > 0])}. "
        "If it is worth it, record it: python -m tests.cost"
    )


def recorded() -> dict[str, Cost]:
    """Return the recorded budget."""
    return msgspec.json.decode(RECORD.read_bytes(), type=dict[str, Cost])


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        costs = uvloop.run(measure(Path(directory), {}))
    RECORD.write_text(json.dumps({name: asdict(cost) for name, cost in costs.items()}, indent=1) + "\n")
    for name, cost in costs.items():
        calls = (
            f"{cost.calls:g} + {cost.runner_calls:g} + {cost.ingester_calls:g} calls (node, runner, ingester)"
        )
        print(f"{name}: {calls}, {cost.entries:g} entries, {cost.log_bytes:g} bytes of log")
