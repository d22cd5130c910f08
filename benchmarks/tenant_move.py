"""Measures a move of a large tenant under load, with three voters on loopback.

    python -m benchmarks.tenant_move --executions 100000

The tenant has real executions with business keys and idempotency keys. They wait for a signal, and therefore sleep on
disk, except for `--awake` of them, which wait for a concurrency slot. The tenant moves to a new partition and back.

Meanwhile, requests go to all nodes at a fixed rate, and none is repeated. Most run a short workflow, and one in ten
signals a waiting execution. Another tenant in the partition `default` runs the same short workflow. The `pause` is the
time from the source's `Close` to its knowledge of the target's `Open`. The `slowest request` is what clients see.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import monotonic
from typing import Any, Final

import aiohttp

from benchmarks.harness.report import machine, print_table, write_json
from tests.support.nodes import login
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.partitions import create_partition

TENANT: Final = "shop"
BATCH: Final = 100
QUIET_S: Final = 5.0
_WAIT: Final = [{"id": "renewal", "type": "wait_signal", "data": {"name": "renewed", "timeout": "720h"}}]
WORKFLOWS: Final = {
    "customer": {"language": 2, "policy": {"key": "inputs.customer"}, "nodes": _WAIT},
    "queued": {"language": 2, "policy": {"concurrency": {"max": 1}}, "nodes": _WAIT},
    "short": {"language": 2, "nodes": [{"id": "n", "type": "number", "data": {"value": 1}}]},
}


@dataclass(slots=True)
class Requests:
    """The outcomes of one tenant's requests during one move."""

    latencies: list[float] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)


class Benchmark:
    """Fills the tenant, and moves it under load."""

    def __init__(
        self, session: aiohttp.ClientSession, addresses: list[str], options: argparse.Namespace
    ) -> None:
        self._session, self._addresses, self._options = session, addresses, options
        self._customers = list(range(options.executions - options.awake))
        random.Random(0).shuffle(self._customers)

    async def _call(self, tenant: str, path: str, body: Any = None) -> Any:
        url, method = random.choice(self._addresses) + path, "GET" if body is None else "POST"
        headers = {"X-Thaiyyal-Tenant": tenant} if tenant else {}
        async with self._session.request(method, url, json=body, headers=headers) as response:
            text = await response.text()
            if response.status >= 300:
                raise aiohttp.ClientError(f"{response.status}: {text[:300]}")
            return json.loads(text)

    async def fill(self) -> None:
        for tenant in (TENANT, "other"):
            for id, workflow in WORKFLOWS.items():
                await self._call(tenant, "/v1/workflows", {"id": id, "workflow": workflow})
        firsts, sleeping = iter(range(0, self._options.executions, BATCH)), len(self._customers)

        async def start_batches() -> None:
            for first in firsts:
                starts = [
                    {
                        "workflow_id": "customer" if n < sleeping else "queued",
                        "inputs": {"customer": f"c{n}"},
                        "idempotency_key": f"k{n}",
                    }
                    for n in range(first, min(first + BATCH, self._options.executions))
                ]
                await self._call(TENANT, "/v1/executions:batch", {"executions": starts})

        await asyncio.gather(*[start_batches() for _ in range(2)])
        while (await self._call("", "/v1/status"))["engine"]["executions_sleeping"] < sleeping:
            await asyncio.sleep(0.5)

    async def _request(self, tenant: str, number: int, outcomes: Requests) -> None:
        began = monotonic()
        try:
            if tenant == TENANT and number % 10 == 1 and self._customers:
                await self._call(
                    tenant, f"/v1/executions/customer%2Fc{self._customers.pop()}/signals/renewed", {}
                )
            else:
                view = await self._call(tenant, "/v1/executions", {"workflow_id": "short", "wait_s": 30})
                if view["status"] != "completed":
                    outcomes.failures.append(f"an execution is {view['status']}")
        except (aiohttp.ClientError, TimeoutError) as error:
            outcomes.failures.append(repr(error))
        outcomes.latencies.append(monotonic() - began)

    async def _move(self, to: str) -> dict[str, Any]:
        await asyncio.sleep(QUIET_S)
        began, view = monotonic(), await self._call("", f"/v1/tenants/{TENANT}/move", {"to": to})
        while not view["move"]["ended_at"]:
            await asyncio.sleep(0.2)
            view = await self._call("", f"/v1/tenants/{TENANT}")
        assert view["partition"] == to, view
        return {**view["move"], "seconds": monotonic() - began}

    async def move_under_load(self, to: str) -> dict[str, Any]:
        """Move the tenant, and return the figures."""
        own, other, began = Requests(), Requests(), monotonic()
        async with asyncio.TaskGroup() as tasks:
            moving = tasks.create_task(self._move(to))
            for number in count():
                if moving.done():
                    break
                tasks.create_task(self._request(TENANT, number, own))
                if number % 10 == 0:
                    tasks.create_task(self._request("other", number, other))
                await asyncio.sleep(began + number / self._options.rate - monotonic())
        move, failures = moving.result(), own.failures + other.failures
        for failure in failures[:5]:
            print(failure)
        return {
            "to": to,
            "duration, s": round(move["seconds"], 1),
            "attempts": move["attempt"],
            "pause, s": move["pause_ms"] / 1000,
            "requests": len(own.latencies) + len(other.latencies),
            "failed": len(failures),
            "median request, s": round(median(own.latencies), 3),
            "slowest request, s": round(max(own.latencies), 3),
            "slowest of the other tenant, s": round(max(other.latencies), 3),
        }

    async def check_nothing_is_lost(self) -> None:
        live = (await self._call("", "/v1/status"))["engine"]["executions_live"]
        assert live == len(self._customers) + self._options.awake, live


async def _measure(addresses: list[str], options: argparse.Namespace) -> list[dict[str, Any]]:
    async with login.session(connector=aiohttp.TCPConnector(limit=0)) as session:
        benchmark = Benchmark(session, addresses, options)
        await benchmark.fill()
        rows = []
        for to in ("second", "default"):
            rows.append(await benchmark.move_under_load(to))
            print_table(f"A move of {options.executions:,} live executions", list(rows[-1].items()))
        await asyncio.sleep(QUIET_S)
        await benchmark.check_nothing_is_lost()
        return rows


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--executions", type=int, default=100_000, help="live executions of the tenant")
    parser.add_argument("--awake", type=int, default=0, help="how many of them stay in memory")
    parser.add_argument("--rate", type=float, default=50.0, help="requests of the tenant per second")
    parser.add_argument("--json", type=Path, help="also write the figures to this file")
    options = parser.parse_args()
    with TemporaryDirectory() as directory, running_cluster(Path(directory), voters=3, workers=0) as cluster:
        create_partition(cluster.nodes["v0"], "second", voters=3)
        rows = asyncio.run(_measure([node.address for node in cluster.nodes.values()], options))
    if options.json is not None:
        write_json(options.json, {"benchmark": "tenant_move", "machine": machine(), "moves": rows})


if __name__ == "__main__":
    main()
