"""Offers three times the workers' capacity, and measures latency, memory, and recovery.

    python -m benchmarks.overload                    three nodes, 60 s of overload
    python -m benchmarks.overload --nodes 1 --overload-s 10

The nodes are real, with two runner slots each and default settings. Each execution is one 20 ms task, and arrivals are
random (open loop). The benchmark measures capacity, then offers 0.7 times that (normal), 3 times, and 0.7 times again.
Each start waits for its result on its connection, and rejected starts are not retried. It reports:

- the p99 start-to-result latency of admitted starts, which may at most double in overload
- the node's RSS, and whether every acknowledged execution ended as `completed`
- the recovery time, until rejections and p99 are back to normal for two consecutive seconds
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from time import perf_counter
from typing import Any, Final

import uvloop

from benchmarks.harness.load_client import Connection, get, post, send_request, with_credentials
from benchmarks.harness.node_under_test import Node, NodeFailed, running_nodes
from benchmarks.harness.report import machine

TASK_S: Final = 0.02
SLOTS: Final = 2
CONNECTIONS_MAX: Final = 2000
_PAYLOAD: Final = {
    "language": 2,
    "workflow_id": "overload",
    "nodes": [{"id": "s", "type": "busy_for", "data": {"seconds": TASK_S}}],
    "edges": [],
}


@dataclass(slots=True)
class Phase:
    """The outcomes of the starts in one phase."""

    name: str
    # (sent at, seconds) per admitted start
    latencies: list[tuple[float, float]] = field(default_factory=list)
    refused: int = 0
    refused_at: list[float] = field(default_factory=list)
    wrong: int = 0

    def p99_ms(self) -> float:
        """Return the p99 latency of admitted starts."""
        return _p99([took for _, took in self.latencies]) * 1e3


def _quantile(values: Sequence[float], share: float) -> float:
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(len(ordered) * share))] if ordered else 0.0


def _p99(values: Sequence[float]) -> float:
    return _quantile(values, 0.99)


class Load:
    """An open-loop load that sends `request` repeatedly, opening connections as needed."""

    def __init__(self, node: Node, request: bytes) -> None:
        self._node = node
        self._idle: list[Connection] = []
        self._phase_of: dict[Connection, Phase] = {}
        self.connections = 0
        self._request = with_credentials(node.host, node.port, request)
        self.not_sent = 0
        self.wrong = b""  # the first unexpected response

    async def run(self, phase: Phase, rate: float, seconds: float, rng: random.Random) -> Phase:
        """Send starts at `rate` for `seconds`, then wait for all responses."""
        begun = perf_counter()
        at = begun
        while at - begun < seconds:
            at += rng.expovariate(rate)
            wait = at - perf_counter()
            if wait > 0:
                await asyncio.sleep(wait)
            await self._send(phase)
        while self._phase_of:
            await asyncio.sleep(0.01)
        return phase

    async def closed(self, phase: Phase, clients: int, seconds: float) -> float:
        """Return the completions per second in a closed loop with `clients` requests in flight."""
        begun = perf_counter()
        while perf_counter() - begun < seconds:
            while len(self._phase_of) < clients:
                await self._send(phase)
            await asyncio.sleep(0.0005)
        done = len(phase.latencies)
        while self._phase_of:
            await asyncio.sleep(0.01)
        return done / seconds

    async def _send(self, phase: Phase) -> None:
        while self._idle and self._idle[-1].lost.done():  # the node closes long-idle connections
            self._idle.pop()
            self.connections -= 1
        if not self._idle:
            if self.connections >= CONNECTIONS_MAX:
                self.not_sent += 1
                return
            self.connections += 1
            loop = asyncio.get_running_loop()
            _, connection = await loop.create_connection(
                lambda: Connection(self._answered), self._node.host, self._node.port
            )
        else:
            connection = self._idle.pop()
        self._phase_of[connection] = phase
        connection.send(self._request)

    def _answered(self, connection: Connection, status: int, body: bytes) -> None:
        phase = self._phase_of.pop(connection)
        self._idle.append(connection)
        now = perf_counter()
        if status == 429:
            phase.refused += 1
            phase.refused_at.append(now)
        elif status == 200 and b'"status":"completed"' in body:
            phase.latencies.append((connection.sent_at, now - connection.sent_at))
        else:
            phase.wrong += 1
            self.wrong = self.wrong or body

    def close(self) -> None:
        for connection in self._idle:
            connection.close()


def _rss_mb(pid: int) -> float:
    with open(f"/proc/{pid}/statm") as file:
        return int(file.read().split()[1]) * 4096 / 1e6


def recovery_s(after: Phase, began: float, normal_p99_ms: float) -> float:
    """Return the time from the end of overload to two consecutive seconds with normal p99 and at most 5 %
    rejections.
    """
    took: dict[int, list[float]] = {}
    refused: dict[int, int] = {}
    for sent, seconds in after.latencies:
        took.setdefault(int(sent - began), []).append(seconds)
    for at in after.refused_at:
        refused[int(at - began)] = refused.get(int(at - began), 0) + 1
    good = 0
    for second in range(max(took, default=0) + 1):
        here = took.get(second, [])
        is_good = _p99(here) * 1e3 <= 2 * normal_p99_ms and refused.get(second, 0) <= 0.05 * len(here)
        good = good + 1 if is_good else 0
        if good == 2:
            return second - 1.0
    return float("inf")


def _admission(stats: dict[str, Any]) -> dict[str, Any]:
    found = stats.get("engine", {}).get("admission")
    if found is None:
        raise NodeFailed(f"the node tells nothing of admission: {sorted(stats)}")
    return dict(found)


async def measure(arguments: argparse.Namespace) -> dict[str, Any]:
    """All phases on a fresh node."""
    rng = random.Random(arguments.seed)
    options = [part for limit in arguments.limit for part in ("--limit", limit)]
    slots = SLOTS * arguments.nodes
    async with running_nodes(
        nodes=arguments.nodes,
        data_parent=None,
        slots=str(SLOTS),
        ask=arguments.ask,
        options=options,
        uses_load=True,
    ) as node:
        body = {"workflow": _PAYLOAD, "wait_s": 60.0}
        load = Load(node, post("/v1/executions", json.dumps(body).encode()))
        await load.closed(Phase("warm"), slots * 2, 2.0)
        capacity = await load.closed(Phase("capacity"), slots * 6, arguments.normal_s / 2)
        if load.wrong:
            raise NodeFailed(f"not an answer to expect: {load.wrong[:500]!r}")
        normal = await load.run(Phase("normal"), 0.7 * capacity, arguments.normal_s, rng)
        before = _rss_mb(node.pids[0])
        overload = await load.run(Phase("overload"), 3 * capacity, arguments.overload_s, rng)
        peak = _rss_mb(node.pids[0])
        ended = perf_counter()
        if arguments.raw:
            with open(arguments.raw, "w") as file:
                json.dump([normal.latencies, overload.latencies], file)
        after = await load.run(Phase("after"), 0.7 * capacity, max(arguments.normal_s, 8.0), rng)
        _, stats = await send_request(node.host, node.port, get("/v1/status"))
        load.close()
    refused = _admission(json.loads(stats))["refused_by_limit"]
    phases = (normal, overload, after)
    return {
        "capacity_per_s": round(capacity, 1),
        "normal_p99_ms": round(normal.p99_ms(), 1),
        "overload_p99_ms": round(overload.p99_ms(), 1),
        "overload_p50_ms": round(_quantile([took for _, took in overload.latencies], 0.5) * 1e3, 1),
        "overload_slowest_ms": round(max((took for _, took in overload.latencies), default=0.0) * 1e3, 1),
        "ratio": round(overload.p99_ms() / normal.p99_ms(), 2),
        "overload_taken_per_s": round(len(overload.latencies) / arguments.overload_s, 1),
        "overload_refused": overload.refused,
        "refused_by_limit": refused,
        "acknowledged_and_not_completed": sum(phase.wrong for phase in phases),
        "rss_before_mb": round(before, 1),
        "rss_after_overload_mb": round(peak, 1),
        "recovery_s": round(recovery_s(after, ended, normal.p99_ms()), 2),
        "not_sent": load.not_sent,
        "machine": machine(),
    }


def main() -> int:
    """Return 0 if all targets are met."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--overload-s", type=float, default=60.0)
    parser.add_argument("--normal-s", type=float, default=10.0)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--ask", choices=("leader", "follower"), default="leader", help="whom the load asks")
    parser.add_argument("--limit", action="append", default=[], help="NAME=NUMBER, as `start` takes it")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--raw", help="a file for the latencies")
    found = uvloop.run(measure(parser.parse_args()))
    for name, value in found.items():
        print(f"{name:32} {value}")
    held = (
        found["ratio"] <= 2.0
        and found["recovery_s"] <= 5.0
        and not found["acknowledged_and_not_completed"]
        and found["rss_after_overload_mb"] - found["rss_before_mb"] <= 64
    )
    print("held" if held else "NOT held")
    return 0 if held else 1


if __name__ == "__main__":
    sys.exit(main())
