"""Measures the cost of schedules, on the same three-voter cluster with and without them.

    python -m benchmarks.features.schedules      100,000 schedules, about 15 minutes
    python -m benchmarks.features.schedules --schedules 5000 --due 1000 --rounds 3

Each figure is the ratio of two measurements from the same run:

- idle: the leader's CPU time while nothing is due, with all schedules and with none
- killed: the time from kill -9 of the leader to the first task of a later start, with all schedules and with none
- leader: the part of that time after the others notice the loss (the kernel frees a process's memory before it closes
  its connections)
- start: the CPU time of all nodes for a scheduled start and for an HTTP start, at the same rate
- at once: the p99 of starts sent every 20 ms, while many schedules are due at once and before that
"""

from __future__ import annotations

import argparse
import asyncio
import time
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from itertools import chain
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any, Final

import aiohttp

from benchmarks.failover import deploy_failover_steps, lose_leader
from benchmarks.harness.report import machine, percentile, print_table, write_json
from benchmarks.idle import cpu_s
from tests.support.nodes import login
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.waiting import eventually

PER_TENANT: Final = 10_000
IDLE_S: Final = 30.0
SETTLE_S: Final = 5.0
CONCURRENCY: Final = 32
EVERY_S: Final = 0.02
TASK: Final = {
    "language": 2,
    "nodes": [{"id": "t", "type": "expression", "data": {"expression": "1"}}],
    "edges": [],
}


async def _send_all(address: str, calls: Iterable[tuple[str, str, str, Any]]) -> None:
    """Send requests given as (tenant, method, path, body), with limited concurrency."""
    waiting = iter(calls)

    async def work(session: aiohttp.ClientSession) -> None:
        for tenant, method, path, body in waiting:
            headers = {"X-Thaiyyal-Tenant": tenant}
            async with session.request(method, address + path, json=body, headers=headers) as answer:
                if answer.status >= 300:
                    raise SystemExit(f"{method} {path}: {answer.status} {(await answer.text())[:500]}")

    async with login.session(connector=aiohttp.TCPConnector(limit=0)) as session:
        await asyncio.gather(*[work(session) for _ in range(CONCURRENCY)])


def put(cluster: Cluster, prefix: str, count: int, when: dict[str, Any]) -> None:
    """Create `count` schedules of a trivial workflow, spread over as many tenants as needed."""
    address = cluster.leader().address
    tenants = [f"{prefix}{number}" for number in range(-(-count // PER_TENANT))]
    asyncio.run(
        _send_all(
            address, [(t, "POST", "/v1/workflows", {"id": "nothing", "workflow": TASK}) for t in tenants]
        )
    )
    body = {"workflow": "nothing", "when": when}
    asyncio.run(
        _send_all(
            address,
            (
                (tenants[number // PER_TENANT], "PUT", f"/v1/schedules/s{number}", body)
                for number in range(count)
            ),
        )
    )


def idle(cluster: Cluster) -> float:
    """Processor time of the leader, in percent of a core."""
    time.sleep(SETTLE_S)
    pid = cluster.leader().pid
    before, begun = cpu_s(pid), time.monotonic()
    time.sleep(IDLE_S)
    return (cpu_s(pid) - before) / (time.monotonic() - begun) * 100


def failover_times(cluster: Cluster, rounds: int) -> tuple[float, float]:
    """Return the median outage that clients see, measured from the kill and from when the other nodes noticed it."""
    killed, known = [], []
    for _ in range(rounds):
        lost = lose_leader(cluster, pause=False)
        killed.append(lost.first_start_s)
        known.append(lost.at + lost.first_start_s - _election(cluster, lost.at))
    return median(killed), median(known)


def _election(cluster: Cluster, since: float) -> float:
    """Return the time at which the first node became a pre-candidate after `since`."""
    events = chain.from_iterable(node.events() for node in cluster.nodes.values())
    moments = [
        datetime.fromisoformat(each["time"]).timestamp()
        for each in events
        if each.get("role") == "precandidate"
    ]
    return min(moment for moment in moments if moment >= since)


def _accepted(cluster: Cluster) -> int:
    status = cluster.leader().request("GET", "/v1/status")
    return int(status["engine"]["executions_accepted_total"])


def _used(cluster: Cluster) -> float:
    return sum(cpu_s(node.pid) for node in cluster.alive())


def next_minute(least_s: float) -> datetime:
    """Return the first full minute that is at least `least_s` away."""
    return (datetime.now(UTC) + timedelta(seconds=least_s + 60)).replace(second=0, microsecond=0)


def cost_of_starts(cluster: Cluster, count: int) -> tuple[float, float]:
    """Return the CPU milliseconds of all nodes per start, as (scheduled, by API)."""
    due = next_minute(count / 300)
    put(cluster, "start", count, {"at": [due.strftime("%Y-%m-%dT%H:%M")]})
    wait_s = due.timestamp() - time.time() - 1.0
    if wait_s < 0:
        raise SystemExit(f"{count} schedules took longer to put than was planned")
    time.sleep(wait_s)
    before, accepted = _used(cluster), _accepted(cluster)
    eventually(
        lambda: _accepted(cluster) >= accepted + count, timeout_s=300, what="all have started", every_s=0.5
    )
    took_s = time.time() - due.timestamp()
    time.sleep(2.0)
    scheduled = _used(cluster) - before
    before = _used(cluster)
    asyncio.run(_start_by_api(cluster.leader().address, count, took_s))
    time.sleep(2.0)
    return scheduled / count * 1000, (_used(cluster) - before) / count * 1000


async def _start_by_api(address: str, count: int, took_s: float) -> None:
    """Send `count` API starts evenly over `took_s` seconds."""
    begun = time.monotonic()
    async with (
        login.session(connector=aiohttp.TCPConnector(limit=0)) as session,
        asyncio.TaskGroup() as requests,
    ):
        for number in range(count):
            await asyncio.sleep(max(begun + took_s * number / count - time.monotonic(), 0.0))
            requests.create_task(_start(session, address, {"workflow_id": "nothing"}, "start0"))


async def _start(
    session: aiohttp.ClientSession, address: str, body: dict[str, Any], tenant: str = "default"
) -> None:
    headers = {"X-Thaiyyal-Tenant": tenant}
    async with session.post(f"{address}/v1/executions", json=body, headers=headers) as answer:
        assert answer.status in (200, 202), await answer.text()
        await answer.read()


def latency_during_spike(cluster: Cluster, count: int) -> tuple[float, float, float]:
    """Return (p99 ms before, p99 ms while `count` schedules are due, seconds to start them all)."""
    due = next_minute(count / 300 + 20)
    put(cluster, "many", count, {"at": [due.strftime("%Y-%m-%dT%H:%M")]})
    took: list[tuple[float, float]] = []
    address, accepted = cluster.leader().address, _accepted(cluster)
    ended = 0.0

    async def ask(until: float) -> None:
        async with (
            login.session(connector=aiohttp.TCPConnector(limit=0)) as session,
            asyncio.TaskGroup() as requests,
        ):
            while time.time() < until and not ended:
                requests.create_task(one(session))
                await asyncio.sleep(EVERY_S)

    async def one(session: aiohttp.ClientSession) -> None:
        begun = time.time()
        await _start(session, address, {"workflow": TASK, "wait_s": 60})
        took.append((begun, time.time() - begun))

    async def watch() -> None:
        nonlocal ended
        while True:
            await asyncio.sleep(0.5)
            done = await asyncio.to_thread(_accepted, cluster) - accepted - len(took)
            if done >= count:
                ended = time.time()
                return

    async def both() -> None:
        await asyncio.gather(ask(due.timestamp() + 600), watch())

    time.sleep(max(due.timestamp() - time.time() - 15.0, 0.0))
    asyncio.run(both())
    moment = due.timestamp()
    before = sorted(seconds for begun, seconds in took if begun + seconds < moment)
    during = sorted(seconds for begun, seconds in took if begun >= moment)
    return percentile(before, 0.99) * 1000, percentile(during, 0.99) * 1000, ended - moment


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--schedules", type=int, default=100_000)
    parser.add_argument("--due", type=int, default=20_000, help="in one moment")
    parser.add_argument("--rounds", type=int, default=10, help="of changes of the leader")
    parser.add_argument("--only", choices=["rest", "starts"], help="idle and leader, or start and at once")
    parser.add_argument("--json", type=Path)
    options = parser.parse_args()
    rows: dict[str, Any] = {}
    nodes = ("--slots", "1")
    if options.only != "starts":
        with (
            TemporaryDirectory() as directory,
            running_cluster(Path(directory), workers=2, options=nodes) as cluster,
        ):
            deploy_failover_steps(cluster)
            without, changed = idle(cluster), failover_times(cluster, options.rounds)
            put(cluster, "rest", options.schedules, {"cron": "30 3 * * *"})
            with_all, changed_later = idle(cluster), failover_times(cluster, options.rounds)
        rows["idle"] = {"without": without, "with": with_all, "ratio": with_all / without}
        for name, before, after in zip(("killed", "leader"), changed, changed_later, strict=True):
            rows[name] = {"without": before, "with": after, "ratio": after / before}
    if options.only != "rest":
        with TemporaryDirectory() as directory, running_cluster(Path(directory), options=nodes) as cluster:
            deploy_failover_steps(cluster)
            scheduled, requests = cost_of_starts(cluster, min(options.due, 5000))
            rows["start"] = {"without": requests, "with": scheduled, "ratio": scheduled / requests}
            before, during, took_s = latency_during_spike(cluster, options.due)
            rows["at once"] = {"without": before, "with": during, "ratio": during / before, "took_s": took_s}
    rounded = {name: {key: round(value, 3) for key, value in row.items()} for name, row in rows.items()}
    print_table("schedules", [*rounded.items(), ("machine", machine())])
    if options.json:
        write_json(options.json, {"schedules": options.schedules, "due": options.due, **rounded})


if __name__ == "__main__":
    main()
