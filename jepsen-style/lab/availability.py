"""Measures availability during faults, as seen through the client library, and the time to recover."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections import defaultdict
from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any, Final

from workloads.base import Run

from lab.record import Failed, Unknown
from thaiyyal import ApiError, Client, Unreachable

WINDOW_S: Final = 1.0
NODE_PROBE_S: Final = 0.2
PROBE: Final = {"nodes": [{"id": "n", "type": "number", "data": {"value": 1}}], "edges": []}


async def probe(run: Run, addresses: Sequence[str], token: str) -> None:
    """Start and read one execution every second, using the client library with its defaults."""
    async with Client(addresses, token=token, tenant="probe") as client, asyncio.TaskGroup() as tries:
        while not run.stopping.is_set():
            tries.create_task(_try(run, client), name="probe")
            await run.pause(WINDOW_S)


async def _try(run: Run, client: Client) -> None:
    began = run.record.now()
    try:
        execution = await client.start(PROBE)
        await client.get(execution.id)
    except (ApiError, Unreachable) as error:
        run.record.write("probe", "refused", began=began, value=repr(error)[:300])
    else:
        run.record.write("probe", "served", began=began, value=round(run.record.now() - began, 3))


async def probe_nodes(run: Run) -> None:
    """Send a start to each node in turn, without waiting for earlier responses.

    Workload clients do wait, so they all eventually block on an isolated node. Their accepted starts therefore
    understate the cluster's availability.
    """
    async with asyncio.TaskGroup() as tries:
        for count, node in enumerate(itertools.cycle(run.nodes)):
            if run.stopping.is_set():
                return
            tries.create_task(_probe_node(run, node, count), name="knock")
            await run.pause(NODE_PROBE_S)


async def _probe_node(run: Run, node: int, count: int) -> None:
    with contextlib.suppress(Failed, Unknown), run.record.operation("knock", count, "start", node=node):
        await run.api.call(node, "POST", "/v1/executions", {"workflow": PROBE}, timeout_s=2.0)


def served(events: Sequence[Mapping[str, Any]]) -> tuple[int, int]:
    """Return (seconds in which the library's start and read succeeded, total seconds)."""
    counts = [event["type"] == "served" for event in events if event["workload"] == "probe"]
    return sum(counts), len(counts)


def slowest_s(events: Sequence[Mapping[str, Any]]) -> float:
    """Return the longest time that a successful start and read took."""
    return max((event["value"] for event in events if event["type"] == "served"), default=0.0)


def gaps(events: Sequence[Mapping[str, Any]]) -> dict[str, list[float]]:
    """Return, by fault, the longest gap between accepted starts, from each injection to the first start
    after it ends.
    """
    starts = [event["at"] for event in events if event["type"] == "ok" and event["f"] == "start"]
    found: dict[str, list[float]] = defaultdict(list)
    struck = [event for event in events if event["type"] in ("strikes", "struck")]
    for begin, end in itertools.pairwise(struck):
        if begin["type"] != "strikes":
            continue
        after = min((at for at in starts if at >= end["at"]), default=end["at"])
        moments = [begin["at"], *(at for at in starts if begin["at"] < at < after), after]
        found[begin["value"]].append(max(b - a for a, b in itertools.pairwise(moments)))
    return dict(found)


def table(found: Mapping[str, Sequence[float]]) -> str:
    """Format the gaps with one line per kind of fault."""
    lines = [f"{'fault':20} {'times':>5} {'median s':>9} {'most s':>7}"]
    for kind, each in sorted(found.items()):
        lines.append(f"{kind:20} {len(each):5} {median(each):9.2f} {max(each):7.2f}")
    return "\n".join(lines)
