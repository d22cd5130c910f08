"""Measures the cost of an execution, in units that do not depend on the load of the machine.

An in-process node runs one execution after another, while function calls, log entries and log bytes are counted.
`python -m tests.cost` writes the counts to tests/data/cost.json, and test_execution_budget.py compares against them.

The node's timers also fire during a round, more often on a slow machine, so the cheapest of several rounds is used.
Timers only ever add to the cost, so the test continues until a round is within the budget, up to `ROUNDS_MAX`.
"""

from __future__ import annotations

import json
import tempfile
from collections import Counter
from cProfile import Profile
from pathlib import Path
from typing import Final

import msgspec
import uvloop
from msgspec import Struct
from msgspec.structs import asdict

from benchmarks.harness.engine_run import register
from benchmarks.harness.load_client import Load, post
from benchmarks.harness.node_under_test import Node
from benchmarks.harness.workloads import Workload, effectful_chain, one_task, start_body
from node.process.peer import Peer
from node.process.settings import NodeSettings

RECORD: Final = Path(__file__).parent / "data" / "cost.json"
ROOT: Final = Path(__file__).parents[1]
PARTS: Final = ("node", "raft", "gossip", "thaiyyal")
WORKLOADS: Final = {"W1": one_task(2), "W2": effectful_chain(2)}
WARM_UP: Final = 10
ROUNDS: Final = 6
ROUNDS_MAX: Final = 100
EXECUTIONS: Final = 5
"""The number of executions per round."""

CALLS_TOLERANCE: Final = 1.04
"""Rounds differ by 1%, because events that arrive in the same event loop iteration are handled as a batch."""
BYTES_TOLERANCE: Final = 1.05
"""Times and ids in the log have no fixed length."""


class Cost(Struct):
    """The mean cost of one execution."""

    calls: float
    """Calls of the project's functions, plus their direct calls of built-in functions."""
    entries: float
    log_bytes: float
    files: dict[str, float]
    """`calls` by file."""


async def measure(data_dir: Path, budget: dict[str, Cost]) -> dict[str, Cost]:
    """Return the cost of each workload. Pass an empty budget to record a new one."""
    settings = NodeSettings.from_options(
        data_dir=data_dir, api_port=0, cluster_port=0, slots=1, load=("benchmarks.steps",)
    )
    peer = Peer(settings)
    await peer.start()
    try:
        return {
            name: await _cheapest(peer, workload, budget.get(name)) for name, workload in WORKLOADS.items()
        }
    finally:
        await peer.stop()


async def _cheapest(peer: Peer, workload: Workload, budget: Cost | None) -> Cost:
    host, port = peer.address
    await register(Node(host, port, (), 0.0), workload)
    load = Load(
        post("/v1/executions", start_body(workload, wait_s=30)), statuses=(200,), must_hold=workload.holds
    )
    await load.run(host, port, in_flight=1, requests=WARM_UP)
    rounds = []
    for _ in range(ROUNDS if budget is None else ROUNDS_MAX):
        cost = await _round(peer, load)
        if budget is not None and not excess("", cost, budget):
            return cost
        rounds.append(cost)
    return min(rounds, key=lambda cost: cost.calls)


async def _round(peer: Peer, load: Load) -> Cost:
    assert peer._running is not None
    assert peer._running.node.voter is not None
    journal = peer._running.node.voter.log._journal
    before = journal.last_index
    with Profile() as profile:
        await load.run(*peer.address, in_flight=1, requests=EXECUTIONS)
    files = _calls(profile)
    return Cost(
        round(files.total() / EXECUTIONS, 1),
        round((journal.last_index - before) / EXECUTIONS, 1),
        round(journal.bytes_after(before) / EXECUTIONS),
        {file: count / EXECUTIONS for file, count in sorted(files.items())},
    )


def _calls(profile: Profile) -> Counter[str]:
    """Count the function calls for each source file of the project."""
    found: Counter[str] = Counter()
    for entry in profile.getstats():
        if isinstance(entry.code, str) or not entry.code.co_filename.startswith(str(ROOT)):
            continue
        file = entry.code.co_filename.removeprefix(f"{ROOT}/")
        if file.split("/")[0] in PARTS:
            found[file] += entry.callcount
            found[file] += sum([call.callcount for call in entry.calls or () if isinstance(call.code, str)])
    return found


def excess(name: str, now: Cost, budget: Cost) -> str:
    """Describe which costs exceed the budget and which files cause that. Return "" if none does."""
    over = [
        f"{getattr(now, field):g} {what} an execution, budget {getattr(budget, field):g}"
        for field, what, tolerance in (
            ("calls", "function calls", CALLS_TOLERANCE),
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
        print(f"{name}: {cost.calls:g} calls, {cost.entries:g} entries, {cost.log_bytes:g} bytes of log")
