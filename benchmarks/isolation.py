"""Measures a quiet tenant's latency and failures while another tenant is flooded, in the same or another partition.

    python -m benchmarks.isolation                 three nodes (two minutes)
    python -m benchmarks.isolation --nodes 1 --flood batches

Topology: all nodes run on loopback, and vote in the partitions `busy` and `calm`. The first node leads both and
receives all requests, which is the worst case. `busy` has the flooded tenant, and each partition has a quiet tenant.

Load: a quiet tenant starts 20 one-task executions per second, and each request waits for its result. A flood has a
fixed number of connections. Each sends its next request as soon as it has a response, even a rejection.

    batches       8 connections, each with 1,000 one-task executions in a request
    connections   1,000 connections, each with one execution in a request
    long-steps    2 connections, whose one-second steps fill all slots twice

Each flood runs three times: alone, with the quiet tenant of its own partition, and with that of the other partition.
Ratios compare the quiet tenant's median with its median without a flood, and the flood's throughput with its
throughput alone. Elections are counted in all partitions.
"""

from __future__ import annotations

import argparse
import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from time import perf_counter
from typing import Any, Final, NamedTuple

import uvloop

from benchmarks.harness.load_client import Connection, get, post, with_credentials
from benchmarks.harness.node_under_test import running_nodes
from benchmarks.harness.partitions import call, create_partition, poll, wait_for_voters, with_header
from benchmarks.harness.report import machine, print_table
from benchmarks.harness.workloads import Workload, batch_body, one_task, registration, start_body
from node.coordinator.loop_share import ACTIVE_S

SLOTS: Final = 2
QUIET_PER_S: Final = 20
WAIT_S: Final = 60
RAMP_S: Final = 1.0
"""The time for which a flood runs after its connections were accepted, before the measurement starts."""
TENANTS: Final = {"flooded": "busy", "same": "busy", "other": "calm"}
_COMPLETED: Final = b'"status":"completed"'
_SHORT: Final = one_task(2)
_LONG: Final = Workload(
    "long",
    "a one-second step",
    {"language": 2, "nodes": [{"id": "s", "type": "busy_for", "data": {"seconds": 1}}], "edges": []},
    0,
    _COMPLETED,
)


class Flood(NamedTuple):
    """A request, and the number of connections that repeat it."""

    request: bytes
    connections: int


def floods(nodes: int) -> dict[str, Flood]:
    """Return the floods by name."""
    return {
        "batches": Flood(post("/v1/executions:batch", batch_body(_SHORT, 1000, wait_s=WAIT_S)), 8),
        "connections": Flood(post("/v1/executions", start_body(_SHORT, wait_s=WAIT_S)), 1000),
        "long-steps": Flood(post("/v1/executions:batch", batch_body(_LONG, SLOTS * nodes, wait_s=WAIT_S)), 2),
    }


@dataclass(slots=True)
class Client:
    """Sends one tenant's request over keep-alive connections, and records the outcomes."""

    port: int
    request: bytes
    repeats: bool = False
    completed: int = 0
    failed: int = 0
    latencies: list[float] = field(default_factory=list)
    _idle: list[Connection] = field(default_factory=list)
    _busy: set[Connection] = field(default_factory=set)

    async def send(self) -> None:
        """Send the request on an idle connection, or else on a new one."""
        if not self._idle:
            _, new = await asyncio.get_running_loop().create_connection(
                lambda: Connection(self._on_response), "127.0.0.1", self.port
            )
            self._idle.append(new)
        self._busy.add(connection := self._idle.pop())
        connection.send(self.request)

    async def finish(self) -> None:
        """Wait for all responses, and close the connections."""
        self.repeats = False
        async with asyncio.timeout(2 * WAIT_S):
            while self._busy:
                await asyncio.sleep(0.01)
        for connection in self._idle:
            connection.close()

    def _on_response(self, connection: Connection, status: int, body: bytes) -> None:
        completed = body.count(_COMPLETED) if status == 200 else 0
        self.completed += completed
        self.failed += not completed
        self.latencies.append(perf_counter() - connection.sent_at)
        if status and self.repeats:
            connection.send(self.request)
            return
        self._busy.discard(connection)
        if status:
            self._idle.append(connection)


def client_of(port: int, tenant: str, request: bytes) -> Client:
    """Create a client that sends a request as a tenant."""
    return Client(port, with_credentials("127.0.0.1", port, with_header(request, "Tenant", tenant)))


async def prepare(port: int, nodes: int) -> None:
    """Create the partitions, and the tenants with their workflows."""
    for name in set(TENANTS.values()):
        await create_partition(port, name)
    for tenant, name in TENANTS.items():
        await wait_for_voters(port, name, nodes)
        await call(port, post(f"/v1/tenants/{tenant}/move", json.dumps({"to": name}).encode()))
        await poll(port, get(f"/v1/tenants/{tenant}"), lambda view: view["partition"] != "default")
        for workload in (_SHORT, _LONG):
            await call(port, with_header(post("/v1/workflows", registration(workload)), "Tenant", tenant))


async def lead_all(port: int) -> int:
    """Make one node the leader of all partitions, and return the sum of their terms."""
    terms = 0
    for name in ("default", *set(TENANTS.values())):
        request = with_header(get("/v1/status"), "Partition", name)
        status = await call(port, request)
        if status["raft"]["role"] != "leader":
            transfer = post("/v1/cluster/leadership", json.dumps({"to": status["node_id"]}).encode())
            await call(port, with_header(transfer, "Partition", name))
            status = await poll(port, request, lambda view: view["raft"]["role"] == "leader")
        terms += status["raft"]["term"]
    return terms


async def quiet_figures(port: int, tenant: str, seconds: float) -> dict[str, Any]:
    """Send a quiet tenant's evenly spaced requests, and return its latency and failures."""
    client = client_of(port, tenant, post("/v1/executions", start_body(_SHORT, wait_s=WAIT_S)))
    started = perf_counter()
    for number in range(int(seconds * QUIET_PER_S)):
        await asyncio.sleep(started + number / QUIET_PER_S - perf_counter())
        await client.send()
    await client.finish()
    took = sorted(client.latencies)
    shares = {"p50_ms": 0.5, "p90_ms": 0.9, "max_ms": 1.0}
    figures = {name: round(took[int(share * (len(took) - 1))] * 1e3, 1) for name, share in shares.items()}
    return figures | {"failed": client.failed}


@asynccontextmanager
async def flooding(port: int, flood: Flood) -> AsyncIterator[dict[str, Any]]:
    """Run a flood for the duration of the block. The yielded figures have its throughput afterwards."""
    client, figures = client_of(port, "flooded", flood.request), dict[str, Any]()
    client.repeats, started, terms = True, perf_counter(), await lead_all(port)
    await asyncio.gather(*[client.send() for _ in range(flood.connections)])
    await call(port, get("/v1/status"))  # The node accepts connections in order.
    await asyncio.sleep(RAMP_S)
    yield figures
    await client.finish()
    figures["flood_per_s"] = round(client.completed / (perf_counter() - started), 1)
    figures["elections"] = await lead_all(port) - terms


async def measure(chosen: argparse.Namespace) -> list[tuple[str, dict[str, Any]]]:
    """Return one row for each phase."""
    async with running_nodes(
        nodes=chosen.nodes, data_parent=None, slots=str(SLOTS), uses_load=True
    ) as cluster:
        port, seconds = cluster.port, chosen.seconds
        await prepare(port, chosen.nodes)
        await lead_all(port)
        chosen_floods = {
            name: each for name, each in floods(chosen.nodes).items() if chosen.flood in (None, name)
        }
        await quiet_figures(port, "same", ACTIVE_S)  # The runners start, and `calm` stops counting as active.
        unshared = {}
        for name, flood in chosen_floods.items():
            async with flooding(port, flood) as unshared[name]:
                await asyncio.sleep(seconds)
        await quiet_figures(port, "other", RAMP_S)  # The runners start.
        alone = await quiet_figures(port, "other", seconds)
        rows = [("no flood", alone)]
        for name, flood in chosen_floods.items():
            rows.append((f"{name}, alone", unshared[name]))
            for tenant in ("other", "same"):
                async with flooding(port, flood) as shared:
                    quiet = await quiet_figures(port, tenant, seconds)
                ratios = {
                    "p50_ratio": round(quiet["p50_ms"] / alone["p50_ms"], 1),
                    "flood_ratio": round(shared["flood_per_s"] / unshared[name]["flood_per_s"], 2),
                }
                rows.append((f"{name}, {tenant} partition", quiet | shared | ratios))
        return rows


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--nodes", type=int, choices=[1, 3], default=3)
    parser.add_argument("--flood", choices=list(floods(1)), help="run only this flood")
    parser.add_argument("--seconds", type=float, default=4.0, help="of one phase")
    chosen = parser.parse_args()
    facts = machine()
    rows = uvloop.run(measure(chosen))
    print_table(f"A quiet tenant during floods, on {chosen.nodes} nodes", [*rows, ("machine", facts)])


if __name__ == "__main__":
    main()
