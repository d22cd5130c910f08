"""Counts the function calls of an execution, which do not depend on the speed of the machine, against a budget.

An in-process node runs the executions of a deployed project. Calls of the project's functions, and their direct calls
of built-in functions, are counted on the node's event loop, in its runners, and in its ingester (see call_probe/).
The node's timers also fire during a round, more often on a slow machine, so the cheapest of several rounds is used.

The exit status is 1 if a count exceeds its budget. To find the cause, compare the output of `--files` on two commits.
"""

from __future__ import annotations

import argparse
import json
import shutil
import socket
import sys
import tempfile
from collections import Counter
from contextlib import suppress
from cProfile import Profile
from pathlib import Path
from typing import Final
from unittest.mock import patch

import uvloop

from benchmarks.call_probe import sitecustomize as call_probe
from benchmarks.harness.engine_run import register
from benchmarks.harness.load_client import Load, post, send_request
from benchmarks.harness.node_under_test import Node, deploy_steps
from benchmarks.harness.workloads import Workload, effectful_chain, one_task, start_body
from node.process.peer import Peer
from node.process.settings import NodeSettings

ROOT: Final = Path(__file__).parents[1]
PARTS: Final = ("node", "raft", "gossip", "thaiyyal")
WORKLOADS: Final = {"W1": one_task(2), "W2": effectful_chain(2)}
BUDGETS: Final = {
    "W1": {"node": 1155, "runner": 143, "ingester": 313},
    "W2": {"node": 6126, "runner": 1329, "ingester": 599},
}
TOLERANCE: Final = 1.04
"""Rounds differ by 1%, because events that arrive in the same event loop iteration are handled as a batch."""
WARM_UP: Final = 10
ROUNDS: Final = 60
EXECUTIONS: Final = 5
"""The number of executions per round."""
BATCH_ROUNDS: Final = 5
BATCH: Final = 100
"""The number of executions per round of the ingester, which works in batches."""

type CallsByFile = dict[str, float]


async def measure(data_dir: Path) -> dict[str, dict[str, CallsByFile]]:
    """Return the mean calls of one execution, by workload and process."""
    settings = NodeSettings.from_options(data_dir=data_dir, api_port=0, cluster_port=0, slots=1)
    with tempfile.TemporaryDirectory() as probes, patch.object(sys, "path", [probes, *sys.path]):
        shutil.copy(call_probe.__file__, probes)
        peer = Peer(settings)
        await peer.start()
        try:
            await deploy_steps(Node(*peer.address, (), 0.0))
            return {
                name: await _cheapest(peer, Path(probes), workload) for name, workload in WORKLOADS.items()
            }
        finally:
            await peer.stop()


async def _cheapest(peer: Peer, probes: Path, workload: Workload) -> dict[str, CallsByFile]:
    await register(Node(*peer.address, (), 0.0), workload)
    load = Load(
        post("/v1/executions", start_body(workload, wait_s=30)), statuses=(200,), must_hold=workload.holds
    )
    await load.run(*peer.address, in_flight=1, requests=WARM_UP)
    node, runner, ingester = [], [], []
    for _ in range(ROUNDS):
        before = _child_calls(probes, "runner")
        with Profile() as profile:
            await load.run(*peer.address, in_flight=1, requests=EXECUTIONS)
        node.append(_per_execution(call_probe.calls_by_file([profile]), EXECUTIONS))
        runner.append(_per_execution(_child_calls(probes, "runner") - before, EXECUTIONS))
    await _wait_for_ingester(peer)
    for _ in range(BATCH_ROUNDS):
        before = _child_calls(probes, "ingester")
        await load.run(*peer.address, in_flight=10, requests=BATCH)
        await _wait_for_ingester(peer)
        ingester.append(_per_execution(_child_calls(probes, "ingester") - before, BATCH))
    return {
        "node": min(node, key=_total),
        "runner": min(runner, key=_total),
        "ingester": sorted(ingester, key=_total)[
            BATCH_ROUNDS // 2
        ],  # The median: a round can miss its batch.
    }


def _total(files: CallsByFile) -> float:
    return sum(files.values())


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


def _per_execution(calls: Counter[str], executions: int) -> CallsByFile:
    """Return the mean calls of each source file of the project."""
    files = {file.removeprefix(f"{ROOT}/"): count for file, count in calls.items()}
    return {file: count / executions for file, count in sorted(files.items()) if file.split("/")[0] in PARTS}


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.call_counts", description=__doc__)
    parser.add_argument("--files", action="store_true", help="also print the calls of each source file")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        measured = uvloop.run(measure(Path(directory)))
    status = 0
    for name, processes in measured.items():
        for process, files in processes.items():
            calls, budget = _total(files), BUDGETS[name][process]
            print(f"{name} {process}: {calls:.0f} calls for each execution, with a budget of {budget}")
            if not 0 < calls <= budget * TOLERANCE:  # No calls means that the probe did not work.
                status = 1
            if arguments.files:
                print(*(f"    {file} {count:g}" for file, count in files.items()), sep="\n")
    return status


if __name__ == "__main__":
    sys.exit(main())
