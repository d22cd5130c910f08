"""Creates the partitions of a lab cluster, and moves the workloads' tenant between them while faults occur."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from workloads.base import Run
from workloads.verdicts import UNKNOWN, Event

from lab.api import ApiFailed
from lab.layout import Layout
from lab.nodes import Nodes
from lab.record import Unknown

MOVES: Final = "moves"
"""The name of the moves in the history and in the verdicts."""
REST_S: Final = (0.5, 4.0)
COPY_S: Final = 45.0
"""The longest time for which the next fault waits for a copy."""
END_S: Final = 120.0
"""The time in which the last move must end, once the faults have been reverted."""


def create_partitions(nodes: Nodes, count: int, layout: Layout | None) -> list[str]:
    """Create partitions until there are `count`, and return all names. With regions, each has another home."""
    names = [f"p{number}" for number in range(1, count)]
    homes = itertools.cycle(reversed(layout.working) if layout else ("",))
    survive = "region" if layout and len(layout.names) >= 3 else "node"
    for name, home in zip(names, homes, strict=False):
        body = {"name": name, "home": home, "survive": survive}
        nodes.all[0].ask("POST", "/v1/cluster/partitions", body, timeout_s=30)
    return ["default", *names]


def unhealthy_partitions(nodes: Nodes) -> list[dict[str, Any]]:
    """Return the partitions that have no leader, a voter that is down, or less fault tolerance than was requested."""
    listed = nodes.all[0].ask("GET", "/v1/cluster/partitions", timeout_s=10)["partitions"]
    if nodes.gone or len(nodes.voters) < 3:
        return [each for each in listed if each["problem"]]
    return [
        each
        for each in listed
        if not each["as_requested"] or not all(voter["live"] for voter in each["voters"])
    ]


def replica_folders(nodes: Nodes) -> list[list[Path]]:
    """Return the folders of the voters of each partition other than `default`."""
    by_id = {node.id: node.data_dir for node in nodes.all}
    return [
        [
            next(by_id[voter["id"]].glob(f"partitions/{each['name']}.*"))
            for voter in each["voters"]
            if voter["id"] in by_id
        ]
        for each in nodes.all[0].ask("GET", "/v1/cluster/partitions", timeout_s=10)["partitions"][1:]
    ]


async def move_repeatedly(run: Run, tenant: str, partitions: Sequence[str]) -> None:
    """Start one move after another, each to a random partition, until the run stops."""
    rng, recorded = run.rng(MOVES), set[str]()
    while not run.stopping.is_set():
        await run.pause(rng.uniform(*REST_S))
        with contextlib.suppress(ApiFailed, Unknown):
            status = await run.api.call(rng.choice(run.nodes), "GET", f"/v1/tenants/{tenant}")
            move = status["move"]
            if move is not None and move["ended_at"] is None:
                continue
            if move is not None and move["started_at"] not in recorded:
                recorded.add(move["started_at"])
                run.record.write(MOVES, "moved", value=move)
            if not run.stopping.is_set():
                target = rng.choice([name for name in partitions if name != status["partition"]])
                await run.api.call(
                    rng.choice(run.nodes), "POST", f"/v1/tenants/{tenant}/move", {"to": target}
                )
                run.record.write("faults", "fault", value=f"tenant moves: {status['partition']} to {target}")


async def wait_for_second_copy(run: Run, tenant: str) -> None:
    """Wait while a move copies the tenant again, because a fault has interrupted it.

    Between regions, a copy takes longer than the source's leader lasts under constant faults. Without this wait, no
    move would reach its pause, which the next fault now hits.
    """
    for node in itertools.cycle(list(run.nodes)):
        with contextlib.suppress(ApiFailed, Unknown):
            move = (await run.api.call(node, "GET", f"/v1/tenants/{tenant}"))["move"]
            if move is None or move["attempt"] == 1 or move["phase"] not in ("starting", "copying"):
                return
        await asyncio.sleep(0.1)


async def finish_moves(run: Run, tenant: str) -> None:
    """Wait for the end of the last move, and record it."""
    deadline = asyncio.get_running_loop().time() + END_S
    while True:
        move = (await run.ask("GET", f"/v1/tenants/{tenant}"))["move"]
        if move is None or move["ended_at"] is not None or asyncio.get_running_loop().time() > deadline:
            break
        await asyncio.sleep(0.5)
    if move is not None:
        run.record.write(MOVES, "moved", value=move)


def moves_in(events: Sequence[Event]) -> list[dict[str, Any]]:
    """Return each recorded move once."""
    return list(
        {each["value"]["started_at"]: each["value"] for each in events if each["workload"] == MOVES}.values()
    )


def judge_moves(moves: Sequence[dict[str, Any]]) -> list[str]:
    """Check that every move has ended, and that at least one has completed."""
    wrong = [
        f"a move has not ended {END_S:g} s after the last fault: {each}"
        for each in moves
        if not each["ended_at"]
    ]
    completed = any(each["phase"] == "completed" for each in moves)
    return wrong or ([] if completed else [f"{UNKNOWN}no move has completed"])
