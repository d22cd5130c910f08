"""Runs the faults of the self-test in sequence, and prints the report."""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from rich.text import Text

from cli.common import exits
from cli.server.chaos.cluster import WORKER, ChaosCluster, ChaosFailed
from cli.server.chaos.load import (
    ChaosWorkload,
    check_executions,
    linearizability_violation,
    outcome_counts,
    recovery_time_s,
    slowest_s,
)
from cli.ui.output import note, print_json
from cli.ui.tables import plain_table
lazy from cli.ui.consoles import out_console

SETTLE_S: Final = 2.0
"""The quiet time before the first fault and after each one, so that their effects do not overlap."""
FAULT_S: Final = 4.0
"""The duration of each fault. The other nodes need 1 to 2 s to replace a leader."""
RECOVERY_TIMEOUT_S: Final = 30.0
"""A cluster that completes no execution within this time has failed to recover."""


class Outage(NamedTuple):
    """The impact of a fault: the seconds until work resumed, and the longest client wait."""

    fault: str
    went_on_s: float | None
    slowest_s: float


def run_chaos(*, as_json: bool) -> None:
    """Run the self-test and print its report. Exit with status 1 if anything was lost, duplicated or misordered."""
    directory = Path(tempfile.mkdtemp(prefix="thaiyyal-chaos-"))
    try:
        note("starting a temporary cluster of 4 nodes on this machine; your own nodes are not affected")
        document = asyncio.run(run_faults(directory))
    except (ChaosFailed, OSError) as error:
        raise exits.Stop(f"cannot run the self-test on this machine: {error}", exits.CANNOT_START) from None
    if as_json:
        print_json(document)
    else:
        _print(document)
    if not document["well"]:
        raise SystemExit(exits.NOT_OK)


async def run_faults(directory: Path, faults: Sequence[str] = ()) -> dict[str, Any]:
    """Run the named `faults`, or all of `FAULTS`, and return the JSON report. Raises `ChaosFailed`."""
    async with ChaosCluster(directory) as cluster:
        load = ChaosWorkload(cluster.addresses, cluster.ledger)
        running = asyncio.create_task(load.run(), name="clients")
        try:
            await asyncio.sleep(SETTLE_S)
            outages = [await _outage(load, fault, cluster) for fault in faults or FAULTS]
        finally:
            running.cancel()
            await asyncio.wait({running})
        if not running.cancelled():
            raise ChaosFailed(f"the test clients stopped unexpectedly: {running.exception()!r}")
        await load.settle()
        effects = cluster.ledger.read_text().split() if cluster.ledger.exists() else []
    outcome = check_executions(load.requested, effects)
    order = linearizability_violation(load.operations)
    bad = bool(outcome.lost or outcome.doubled or outcome.missing or order)
    return {
        "well": not bad and all(outage.went_on_s is not None for outage in outages),
        "outages": [outage._asdict() for outage in outages],
        "executions": dict(outcome_counts(outcome)),
        "operations": {"answered": len(load.operations), "disorder": order},
    }


async def _outage(load: ChaosWorkload, fault: str, cluster: ChaosCluster) -> Outage:
    note(f"{fault} …")
    began = await FAULTS[fault](cluster)
    deadline = began + RECOVERY_TIMEOUT_S
    while recovery_time_s(load.requested, began) is None and time.monotonic() < deadline:  # noqa: ASYNC110 - many tasks update it
        await asyncio.sleep(0.05)
    await asyncio.sleep(SETTLE_S)
    return Outage(
        fault, recovery_time_s(load.requested, began), slowest_s(load.requested, began, time.monotonic())
    )


async def _kill_worker(cluster: ChaosCluster) -> float:
    began = time.monotonic()
    await cluster.kill(WORKER)
    await asyncio.sleep(FAULT_S)
    await cluster.restart(WORKER)
    return began


async def _pause_leader(cluster: ChaosCluster) -> float:
    leader = await cluster.leader()
    began = time.monotonic()
    cluster.pause(leader)
    await asyncio.sleep(FAULT_S)
    cluster.pause(leader, on=False)
    return began


async def _cut_leader(cluster: ChaosCluster) -> float:
    leader = await cluster.leader()
    began = time.monotonic()
    cluster.network.isolate(leader)
    await asyncio.sleep(FAULT_S)
    cluster.network.heal()
    return began


async def _kill_leader(cluster: ChaosCluster) -> float:
    leader = await cluster.leader()
    began = time.monotonic()
    await cluster.kill(leader)
    await asyncio.sleep(FAULT_S)
    await cluster.restart(leader)
    return began


FAULTS: Final[Mapping[str, Callable[[ChaosCluster], Awaitable[float]]]] = {
    "a worker is killed": _kill_worker,
    "the leader stands still": _pause_leader,
    "the leader is cut off": _cut_leader,
    "the leader is killed": _kill_leader,
}
"""The faults by name. Each function returns the fault's start time once the fault is over."""


def _print(document: dict[str, Any]) -> None:
    console = out_console()
    rows = [
        (
            outage["fault"],
            "never" if outage["went_on_s"] is None else f"{outage['went_on_s']:.2f} s",
            f"{outage['slowest_s']:.2f} s",
        )
        for outage in document["outages"]
    ]
    console.print(plain_table(("FAULT", "RECOVERY TIME", "LONGEST CLIENT WAIT"), rows))
    found = document["executions"]
    console.print(
        f"{found['accepted']} executions accepted: {found['completed']} completed, {found['in_doubt']} in doubt "
        f"(a write whose node was lost), {found['lost']} lost"
    )
    console.print(f"effects: {found['doubled']} duplicated, {found['missing']} missing")
    operations = document["operations"]
    order = operations["disorder"] or "linearizable"
    console.print(f"{operations['answered']} reads and writes of one key: {order}")
    verdict = (
        ("nothing was lost or done twice", "green")
        if document["well"]
        else ("the self-test failed; please report this as a bug", "red")
    )
    console.print(Text(*verdict))
