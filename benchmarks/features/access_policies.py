"""Measures the CPU cost of 100 access policies for W1 to W5 and for reads, and the time per decision.

    python -m benchmarks.features.access_policies [--rounds 200] [--only W1]
    python -m benchmarks.features.access_policies --decisions      a single decision

Two processes differ by more than the policies cost, so one node serves two tenants, with and without policies. They get
alternating short bursts of load. The result is the median ratio of neighbouring bursts.
"""

from __future__ import annotations

import argparse
import json
import time
from collections.abc import Callable, Iterable
from functools import partial
from itertools import product
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

import uvloop

from benchmarks.cost import Variant, cpu_us
from benchmarks.harness.engine_run import WAIT_S
from benchmarks.harness.load_client import Load, get, post, send_request
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.report import machine, print_table
from benchmarks.harness.workloads import (
    Workload,
    effectful_chain,
    fan_out,
    one_task,
    pure_chain,
    registration,
    start_body,
    waiting,
)
from node.authorization.caller import Caller
from node.authorization.evaluator import PolicyEvaluator, PolicyResource
from node.authorization.permissions import Permission
from node.coordinator.clock import ClusterClock, SystemClock
from node.coordinator.leader.security.authorizer import Authorizer
from node.features import schema

COUNT: Final = 100
IN_FLIGHT: Final = 32
WARM_UP: Final = 10
DECISIONS: Final = 300
ANN: Final = Caller("jwt:ann", "default", "operator", "jwt", "10.1.2.3", groups=("support",), login_at=1000.0)


def rules(count: int) -> str:
    """Return typical company policies: permits per team and workflow, and some bans by IP range."""
    lines = []
    for number in range(count):
        group, workflow = f'Group::"team {number % 10}"', f'Workflow::"w{number}"'
        if number % 5:
            actions = 'action in [Action::"executions:read", Action::"executions:operate"]'
            lines.append(f"permit (principal in {group}, {actions}, resource == {workflow});")
        else:
            where = 'context.address.isInRange(ip("192.0.2.0/24"))'
            lines.append(f"forbid (principal in {group}, action, resource == {workflow}) when {{ {where} }};")
    return "\n".join(lines)


class BurstKind(NamedTuple):
    """The request, expected response, and size of a burst."""

    request: bytes
    status: int
    holds: bytes
    requests: int
    in_flight: int = IN_FLIGHT


def _starts(
    workload: Workload, requests: int, *, wait_s: float = WAIT_S, in_flight: int = IN_FLIGHT
) -> BurstKind:
    request = post("/v1/executions", start_body(workload, wait_s=wait_s))
    return BurstKind(request, 200 if wait_s else 202, workload.holds, requests, in_flight)


WORKLOADS: Final = (one_task(2), effectful_chain(2), pure_chain(2), fan_out(2), waiting(2))
KINDS: Final = {
    "W1": _starts(WORKLOADS[0], 128),
    "W2": _starts(WORKLOADS[1], 32),
    "W2p": _starts(WORKLOADS[2], 128),
    "W3": _starts(WORKLOADS[3], 4),
    "W5": _starts(WORKLOADS[0], 20, in_flight=1),
    "a workflow is read": BurstKind(get("/v1/workflows/w1"), 200, b'"hash"', 320),
    "W4": _starts(WORKLOADS[4], 96, wait_s=0.0),  # last, because its executions keep waiting
}
PLAIN, RULED = "plain", "ruled"


async def loads(rounds: int, kinds: Iterable[str]) -> dict[str, list[tuple[float, float]]]:
    """Return the CPU microseconds per request, as pairs of (without policies, with policies)."""
    found: dict[str, list[tuple[float, float]]] = {}
    async with running_nodes(nodes=1, data_parent=None, slots="1") as node:
        put = b"PUT" + post("/v1/access/rules", json.dumps({"text": rules(COUNT)}).encode())[4:]
        registers = [post("/v1/workflows", registration(workload)) for workload in WORKLOADS]
        for tenant, request in (*product((PLAIN, RULED), registers), (RULED, put)):
            status, answer = await send_request(node.host, node.port, with_tenant_header(tenant, request))
            assert status < 300, answer
        for name in kinds:
            for round in range(-WARM_UP, rounds):
                order = (PLAIN, RULED) if round % 2 else (RULED, PLAIN)
                costs = {tenant: await _cpu_us(node, tenant, KINDS[name]) for tenant in order}
                if round >= 0:
                    found.setdefault(name, []).append((costs[PLAIN], costs[RULED]))
    return found


def with_tenant_header(tenant: str, request: bytes) -> bytes:
    return request.replace(b"\r\n", b"\r\nX-Thaiyyal-Tenant: %b\r\n" % tenant.encode(), 1)


async def _cpu_us(node: Node, tenant: str, kind: BurstKind) -> float:
    load = Load(with_tenant_header(tenant, kind.request), statuses=(kind.status,), must_hold=kind.holds)
    pids = node.groups()["node"]
    before = sum(map(cpu_us, pids))
    await load.run(node.host, node.port, in_flight=kind.in_flight, requests=kind.requests)
    return (sum(map(cpu_us, pids)) - before) / kind.requests


def decisions() -> list[tuple[str, str]]:
    """Time an uncached decision, a cached one, and the check for whether a tenant has any policies."""
    rows = []
    refund = PolicyResource("Workflow", "refund")
    for count in (20, COUNT, 300):
        judge = PolicyEvaluator([rules(count)])
        took = _took_us(partial(judge.decide, ANN, ANN.role, Permission.READ, refund, 1060.0))
        rows.append((f"a decision of {count} rules", f"{took:.0f} µs"))
    state, clock = schema().state(), SystemClock()
    rights = Authorizer(lambda: state, clock, ClusterClock(clock))
    rows.append(("without rules", f"{_took_us(lambda: rights.has_rules_or_grants('default')):.2f} µs"))
    state.rights.put_rules("default", rules(COUNT), 0, 0.0, "")
    took = _took_us(lambda: rights.verdict(ANN, Permission.READ, refund))
    rows.append(("one that is remembered", f"{took:.1f} µs"))
    return rows


def _took_us(work: Callable[[], object]) -> float:
    """Return the median duration of `DECISIONS` calls."""
    took = []
    for _ in range(DECISIONS):
        began = time.perf_counter()
        work()
        took.append(time.perf_counter() - began)
    return median(took) * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--rounds", type=int, default=200)
    parser.add_argument("--only", choices=list(KINDS), action="append", help="may be repeated")
    parser.add_argument("--decisions", action="store_true", help="one decision alone")
    arguments = parser.parse_args()
    if arguments.decisions:
        rows = decisions()
    else:
        found = uvloop.run(loads(arguments.rounds, arguments.only or KINDS))
        rows = [(kind, _compared(pairs)) for kind, pairs in found.items()]
    print_table(f"Rules of access: {COUNT} against none", [*rows, ("machine", machine())])


def _compared(pairs: list[tuple[float, float]]) -> str:
    plain, ruled = (Variant(Path(), costs=[[each] for each in part]) for part in zip(*pairs, strict=True))
    return f"{ruled.ratio_to(plain)} of {median(each for each, _ in pairs):.0f} µs"


if __name__ == "__main__":
    main()
