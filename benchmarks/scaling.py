"""Compares the CPU time of one leader with that of three partitions that share the same total load.

    python -m benchmarks.scaling                   nine nodes, three for each partition (eight minutes)
    python -m benchmarks.scaling --nodes 3         three nodes, each of which leads one partition and follows two
    python -m benchmarks.scaling --loads 1000x10   1,000 executions per second, ten in each request

Topology: one cluster on loopback has the partitions p0, p1 and p2, with three voters and one tenant each. `default` is
idle. With nine nodes, each partition is confined to its own three nodes by `--within`, so a leader's process does
nothing else. With three nodes, a leader's process also does the work of two followers.

Load: one-task executions are started at a fixed total rate, and each request waits for its results. A request goes to
the node that leads its tenant's partition. Rounds alternate between sending all requests to p0, and a third to each.

Counted: user and system CPU time for each execution, as the median of the rounds. A *leader* is the whole node process,
including its API and threads, without its child processes. *All processes* are all nodes and their child processes,
such as runners and analytics ingesters. The load client is not counted. Ingesters lag by up to 10 s, so part of their
work falls into the next round. Use long rounds.

Each figure includes the idle CPU time of the processes, which matters at low rates. A leader combines the commands that
arrive together into one log entry, so the cost of an execution falls as a partition's rate rises. The result therefore
depends on the load, and the table shows how many log entries each execution needed.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import json
from collections.abc import Sequence
from statistics import median
from time import perf_counter
from typing import Any, Final, NamedTuple

import uvloop

from benchmarks.harness.load_client import Connection, UnexpectedResponse, get, post, with_credentials
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.partitions import call, create_partition, poll, wait_for_voters, with_header
from benchmarks.harness.report import CpuMeter, machine, print_table
from benchmarks.harness.tree_meter import TreeMeter
from benchmarks.harness.workloads import batch_body, one_task, registration, start_body

NAMES: Final = ("p0", "p1", "p2")
CONNECTIONS: Final = 48
"""The maximum number of requests in flight to one leader. It is below `clients_waiting_min`."""
_WORKLOAD: Final = one_task(2)


class Target(NamedTuple):
    """A partition, whose tenant has the same name, and the node that leads it."""

    name: str
    pid: int
    port: int


class Load(NamedTuple):
    """The total number of executions per second, and the number of executions in each request."""

    rate: int
    batch: int


class Cost(NamedTuple):
    """The CPU time in µs for each execution of the total load."""

    leader: float  # the busiest one
    nodes: float
    processes: float
    log_entries: float  # a count, not a time


async def prepare(cluster: Node) -> list[Target]:
    """Create the partitions and their tenants, and put their leaders on different nodes."""
    ports = (cluster.port, *cluster.others)
    nodes = [await call(port, get("/v1/status")) | {"port": port} for port in ports]
    targets = []
    for number, name in enumerate(NAMES):
        own = [node for node in nodes if node.get("region") == name]
        node = own[-1] if own else nodes[number]
        port = node["port"]
        await create_partition(port, name, **({"within": [name]} if own else {}))
        await wait_for_voters(port, name, 3)
        await call(port, post(f"/v1/tenants/{name}/move", json.dumps({"to": name}).encode()))
        await poll(port, get(f"/v1/tenants/{name}"), lambda tenant: tenant["partition"] != "default")
        await call(port, with_header(post("/v1/workflows", registration(_WORKLOAD)), "Tenant", name))
        targets.append(Target(name, node["pid"], port))
    await restore_leaders(targets)
    return targets


def start_request(target: Target, batch: int) -> bytes:
    """Return a request that starts executions in the target's tenant, and waits for their results."""
    if batch == 1:
        request = post("/v1/executions", start_body(_WORKLOAD, wait_s=30))
    else:
        request = post("/v1/executions:batch", batch_body(_WORKLOAD, batch, wait_s=30))
    return with_credentials("127.0.0.1", target.port, with_header(request, "Tenant", target.name))


async def status_of(target: Target) -> Any:
    """Return the node's status in the target's partition."""
    return await call(target.port, with_header(get("/v1/status"), "Partition", target.name))


async def log_entries(targets: Sequence[Target]) -> int:
    """Return the total number of entries that the partitions have committed."""
    return sum([(await status_of(target))["raft"]["commit_index"] for target in targets])


async def restore_leaders(targets: Sequence[Target]) -> bool:
    """Move each leadership to its target node, and return whether any was elsewhere."""
    has_moved = False
    for target in targets:
        status = await status_of(target)
        if status["raft"]["role"] != "leader":
            has_moved = True
            transfer = post("/v1/cluster/leadership", json.dumps({"to": status["node_id"]}).encode())
            await call(target.port, with_header(transfer, "Partition", target.name))
    return has_moved


async def send_at_rate(targets: Sequence[Target], load: Load, seconds: float) -> int:
    """Send evenly spaced requests to the targets in turn, and return the number of completed executions."""
    loop, (rate, batch) = asyncio.get_running_loop(), load
    idle: list[asyncio.Queue[Connection]] = [asyncio.Queue() for _ in targets]
    wrong: list[bytes] = []

    async def connect(port: int, queue: asyncio.Queue[Connection]) -> None:
        def on_response(connection: Connection, status: int, body: bytes) -> None:
            if body.count(_WORKLOAD.holds) != batch:
                wrong.append(body[:500])
            queue.put_nowait(connection)

        for _ in range(CONNECTIONS):
            queue.put_nowait(
                (await loop.create_connection(lambda: Connection(on_response), "127.0.0.1", port))[1]
            )

    for target, queue in zip(targets, idle, strict=True):
        await connect(target.port, queue)
    requests, started = int(rate * seconds / batch), perf_counter()
    turns = zip((start_request(target, batch) for target in targets), idle, strict=True)
    for number, (request, queue) in zip(range(requests), itertools.cycle(turns)):
        if (early_s := started + number * batch / rate - perf_counter()) > 0:
            await asyncio.sleep(early_s)
        (await queue.get()).send(request)
    for queue in idle:
        for _ in range(CONNECTIONS):
            (await queue.get()).close()
    if wrong:
        raise UnexpectedResponse(wrong[0].decode(errors="replace"))
    if perf_counter() - started > 1.1 * seconds + 1:
        print(
            f"The cluster reached only {requests * batch / (perf_counter() - started):,.0f}/s. Use a lower rate."
        )
    return requests * batch


async def cost_of(cluster: Node, targets: Sequence[Target], load: Load, seconds: float) -> Cost:
    """Measure one round."""
    entries_before = await log_entries(targets)
    groups = {str(pid): [pid] for pid in cluster.pids}
    nodes, tree, started = CpuMeter(groups), TreeMeter({"all": cluster.pids}), perf_counter()
    executions = await send_at_rate(targets, load, seconds)
    seconds = perf_counter() - started
    percent, to_us = nodes.figures(seconds)["cpu_percent"], seconds / 100 / executions * 1e6
    leader = max(percent[str(target.pid)] for target in targets)
    processes = tree.cpu_percent()["all"]
    entries = (await log_entries(targets) - entries_before) / executions
    return Cost(leader * to_us, sum(percent.values()) * to_us, processes * to_us, entries)


async def compare(
    cluster: Node, targets: Sequence[Target], load: Load, chosen: argparse.Namespace
) -> tuple[Cost, Cost]:
    """Return the cost with one loaded partition, and with three."""
    one, three = [], []
    for _ in range(chosen.rounds):
        one.append(await cost_of(cluster, targets[:1], load, chosen.seconds))
        three.append(await cost_of(cluster, targets, load, chosen.seconds))
        if await restore_leaders(targets):
            print("A leader changed during this round, which distorts it. Use an idle machine.")
    return Cost(*map(median, zip(*one, strict=True))), Cost(*map(median, zip(*three, strict=True)))


async def measure(chosen: argparse.Namespace) -> None:
    """Start the cluster, and print the results for each load."""
    facts, regions = machine(), NAMES * 3 if chosen.nodes == 9 else ()
    async with running_nodes(
        nodes=chosen.nodes, voters=3, regions=regions, data_parent=None, slots="1"
    ) as cluster:
        targets = await prepare(cluster)
        await send_at_rate(targets, chosen.loads[0], chosen.warm_up)
        await restore_leaders(targets)
        for load in chosen.loads:
            one, three = await compare(cluster, targets, load, chosen)
            ratios = Cost(*(after / before for before, after in zip(one, three, strict=True)))
            rows = [("one partition", one), ("three partitions", three), ("ratio", ratios)]
            print_table(
                f"CPU µs for each execution, at {load.rate}/s in batches of {load.batch}, on {chosen.nodes} nodes",
                [*((name, cost._asdict()) for name, cost in rows), ("machine", facts)],
            )
            if chosen.nodes == 9:
                projected = [(f"partitions: {size}", project(three, size)) for size in (1, 3, 8, 32)]
                print_table("projection, not measured", projected)


def project(three: Cost, partitions: int) -> dict[str, int]:
    """Project the throughput of equally loaded partitions whose leaders each use one core, and the cores it needs.

    The projection assumes that an execution costs what it did in this run, and that the partitions share nothing.
    """
    per_second = partitions * 1e6 / (three.leader * len(NAMES))
    return {"executions_per_s": round(per_second), "cores": round(per_second * three.processes / 1e6)}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--nodes", type=int, choices=[3, 9], default=9)
    parser.add_argument(
        "--loads",
        nargs="+",
        type=lambda text: Load(*map(int, text.split("x"))),
        default=[Load(150, 1), Load(600, 1), Load(3000, 50)],
        metavar="RATExBATCH",
        help="executions per second in total, and executions in one request",
    )
    parser.add_argument("--seconds", type=float, default=20.0, help="of one round")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--warm-up", type=float, default=75.0, help="seconds; the ingesters start after 60")
    uvloop.run(measure(parser.parse_args()))


if __name__ == "__main__":
    main()
