"""What rules of access cost: processor time of a node with a hundred rules against that of one without any, for W1 to
W5 and for reads; and what one decision takes.

    python -m benchmarks.rules [--rounds 40] [--only W1]
    python -m benchmarks.rules --decisions      a decision alone

Two nodes get short bursts of load at the same moments, so that what else the machine does meets both. They change their
parts after each burst, so that what differs between two processes does, too.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from itertools import product
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

import uvloop

from benchmarks.cost import Variant, cpu_us
from benchmarks.engine_run import WAIT_S, register
from benchmarks.load_client import Load, ask, get, post
from benchmarks.node_under_test import Node, running_nodes
from benchmarks.report import machine, print_table
from benchmarks.workloads import Workload, effectful_chain, fan_out, one_task, pure_chain, start_body, waiting
from node.caller import Caller
from node.coordinator.clock import ClusterClock, SystemClock
from node.coordinator.leader.rights import Rights
from node.coordinator.state.state import State
from node.rights.judge import Judge, Thing
from node.rights.permissions import Permission

COUNT: Final = 100
IN_FLIGHT: Final = 32
DECISIONS: Final = 300
ANN: Final = Caller("jwt:ann", "default", "operator", "jwt", "10.1.2.3", groups=("support",), login_at=1000.0)


def rules(count: int) -> str:
    """As a company has them: who may do what to which workflow, and some walls."""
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


class Kind(NamedTuple):
    """A burst."""

    load: Callable[[], Load]
    requests: int
    in_flight: int = IN_FLIGHT


def _starts(workload: Workload, wait_s: float = WAIT_S) -> Callable[[], Load]:
    request = post("/v1/executions", start_body(workload, wait_s=wait_s))
    return lambda: Load(request, statuses=(200 if wait_s else 202,), must_hold=workload.holds)


WORKLOADS: Final = (one_task(2), effectful_chain(2), pure_chain(2), fan_out(2), waiting(2))
KINDS: Final = {
    "W1": Kind(_starts(WORKLOADS[0]), 600),
    "W2": Kind(_starts(WORKLOADS[1]), 200),
    "W2p": Kind(_starts(WORKLOADS[2]), 600),
    "W3": Kind(_starts(WORKLOADS[3]), 32),
    "W5": Kind(_starts(WORKLOADS[0]), 200, 1),
    "a workflow is read": Kind(
        lambda: Load(get("/v1/workflows/w1"), statuses=(200,), must_hold=b'"hash"'), 2000
    ),
    "W4": Kind(_starts(WORKLOADS[4], 0.0), 600),  # the last, for these stay
}


async def loads(rounds: int, kinds: Iterable[str]) -> dict[str, list[tuple[float, float]]]:
    """Microseconds of processor time for a request: without rules, and with them."""
    found: dict[str, list[tuple[float, float]]] = {}
    async with AsyncExitStack() as stack:
        nodes = [
            await stack.enter_async_context(running_nodes(nodes=1, data_parent=None, slots="1"))
            for _ in range(2)
        ]
        for node, workload in product(nodes, WORKLOADS):
            await register(node, workload)
        for name in kinds:
            await _burst(nodes, KINDS[name])  # to warm up
            for _ in range(rounds):
                there, back = await _burst(nodes, KINDS[name]), await _burst(nodes[::-1], KINDS[name])
                found.setdefault(name, []).append(((there[0] + back[0]) / 2, (there[1] + back[1]) / 2))
    return found


async def _burst(nodes: Sequence[Node], kind: Kind) -> list[float]:
    """Of the first one without rules, and of the second one with them."""
    for node, text in zip(nodes, ("", rules(COUNT)), strict=True):
        put = b"PUT" + post("/v1/access/rules", json.dumps({"text": text}).encode())[4:]
        status, answer = await ask(node.host, node.port, put)
        assert status == 200, answer
    for node in nodes:  # rules are read when they are first asked
        await kind.load().run(node.host, node.port, in_flight=1, requests=2)
    return await asyncio.gather(*(_cpu_us(node, kind) for node in nodes))


async def _cpu_us(node: Node, kind: Kind) -> float:
    pids = node.groups()["node"]
    before = sum(map(cpu_us, pids))
    await kind.load().run(node.host, node.port, in_flight=kind.in_flight, requests=kind.requests)
    return (sum(map(cpu_us, pids)) - before) / kind.requests


def decisions() -> list[tuple[str, str]]:
    """One decision, anew and remembered; and the question whether there are any rules at all."""
    rows = []
    refund = Thing("Workflow", "refund")
    for count in (20, COUNT, 300):
        judge = Judge([rules(count)])
        took = _took_us(partial(judge.decide, ANN, ANN.role, Permission.READ, refund, 1060.0))
        rows.append((f"a decision of {count} rules", f"{took:.0f} µs"))
    state, clock = State(), SystemClock()
    rights = Rights(lambda: state, clock, ClusterClock(clock))
    rows.append(("without rules", f"{_took_us(lambda: rights.are_given('default')):.2f} µs"))
    state.rights.put_rules("default", rules(COUNT), 0, 0.0, "")
    took = _took_us(lambda: rights.verdict(ANN, Permission.READ, refund))
    rows.append(("one that is remembered", f"{took:.1f} µs"))
    return rows


def _took_us(work: Callable[[], object]) -> float:
    """The median of some hundred times."""
    took = []
    for _ in range(DECISIONS):
        began = time.perf_counter()
        work()
        took.append(time.perf_counter() - began)
    return median(took) * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--rounds", type=int, default=40)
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
