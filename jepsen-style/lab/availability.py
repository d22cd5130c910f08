"""How well a cluster served while it was broken: to a program with the client library, and how soon again."""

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
    """Begin a start and the reading of it in each second, as a program does that uses the library as it is."""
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
    """Ask one node after the other to start something, without waiting for the last answer.

    The clients of the workloads wait for theirs, so that in the end all of them stand at a node that is cut off: what
    they get accepted says too little about the cluster.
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
    """(seconds in which the library's start and read succeeded, all seconds) of a history."""
    counts = [event["type"] == "served" for event in events if event["workload"] == "probe"]
    return sum(counts), len(counts)


def slowest_s(events: Sequence[Mapping[str, Any]]) -> float:
    """The longest that a program has waited for a start and a read."""
    return max((event["value"] for event in events if event["type"] == "served"), default=0.0)


def gaps(events: Sequence[Mapping[str, Any]]) -> dict[str, list[float]]:
    """By fault: the longest time without any accepted start, from its begin to the first one after its end."""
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
    """A line for each kind of fault."""
    lines = [f"{'fault':20} {'times':>5} {'median s':>9} {'most s':>7}"]
    for kind, each in sorted(found.items()):
        lines.append(f"{kind:20} {len(each):5} {median(each):9.2f} {max(each):7.2f}")
    return "\n".join(lines)
