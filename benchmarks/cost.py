"""Measures the CPU time per execution, optionally compared with another checkout.

    python -m benchmarks.cost --rounds 20
    python -m benchmarks.cost --against ../before --workload w2 --nodes 3

The metric is the CPU time of the node process, because rate and latency depend on other load on the machine. With
`--against`, both checkouts run at once and get alternating bursts, so that background noise affects both. Use the
median ratio of neighbouring bursts as the result.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from typing import Any, Final

import uvloop

from benchmarks.harness.engine_run import WAIT_S, register
from benchmarks.harness.load_client import Load, post
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.report import machine, print_table
from benchmarks.harness.workloads import (
    Workload,
    effectful_chain,
    fan_out,
    one_task,
    pure_chain,
    start_body,
    waiting,
)

WORKLOADS: Final = {"w1": one_task, "w2": effectful_chain, "w2p": pure_chain, "w3": fan_out, "w4": waiting}
IN_FLIGHT: Final = 48
"""Below the number of waiting clients that a node always admits (`clients_waiting_min`), so a stall causes
no errors.
"""
WARM_UP: Final = 1000


@dataclass(slots=True)
class Variant:
    """One side of a comparison: a checkout and its options for `start`.

    For each burst, `costs` holds the microseconds per execution on the node that gets the load, then on the others.
    """

    tree: Path
    options: Sequence[str] = ()
    costs: list[list[float]] = field(default_factory=list)

    async def burst(
        self, node: Node, workload: Workload, executions: int, in_flight: int = IN_FLIGHT
    ) -> None:
        """Run one burst of load and record its CPU cost."""
        wait_s, status = (0.0, 202) if workload.name == "w4" else (WAIT_S, 200)
        request = post("/v1/executions", start_body(workload, wait_s=wait_s))
        load = Load(request, statuses=(status,), must_hold=workload.holds)
        before = [cpu_us(pid) for pid in node.pids]
        await load.run(node.host, node.port, in_flight=in_flight, requests=executions)
        after = [cpu_us(pid) for pid in node.pids]
        self.costs.append([(b - a) / executions for a, b in zip(before, after, strict=True)])

    def ratio_to(self, other: Variant) -> str:
        """Format the median cost ratio of paired bursts, its 95 % confidence interval, and the interquartile range."""
        ratios = sorted(sum(a) / sum(b) for a, b in zip(self.costs, other.costs, strict=True))
        count = len(ratios)
        margin = count**0.5  # order statistics: half the count ± 0.98 times its root
        low, high = ratios[max(int(count / 2 - margin), 0)], ratios[min(int(count / 2 + margin), count - 1)]
        quarter = count // 4
        return (
            f"{median(ratios):.3f} (95 %: {low:.3f} to {high:.3f}; "
            f"half of the pairs: {ratios[quarter]:.3f} to {ratios[-1 - quarter]:.3f})"
        )

    def __str__(self) -> str:
        parts = [f"{median(costs):.1f}" for costs in zip(*self.costs, strict=True)]
        return f"{' + '.join(parts)} µs an execution"


def cpu_us(pid: int) -> float:
    """Return the CPU time of all live threads from `schedstat`, because `stat` has a resolution of only 10 ms."""
    threads = Path(f"/proc/{pid}/task").iterdir()
    return sum(int((thread / "schedstat").read_text().split()[0]) for thread in threads) / 1000


async def take_turns(
    variants: Sequence[Variant],
    workload: Workload,
    *,
    nodes: int,
    rounds: int,
    executions: int,
    uses_load: bool = False,
) -> None:
    """Run all variants at once, and give them their bursts in turn."""
    async with AsyncExitStack() as stack:
        running: list[Node] = []
        for variant in variants:
            cluster = running_nodes(
                nodes=nodes,
                data_parent=None,
                slots="1",
                options=variant.options,
                tree=variant.tree,
                uses_load=uses_load,
            )
            running.append(await stack.enter_async_context(cluster))
            await register(running[-1], workload)
            await variant.burst(running[-1], workload, WARM_UP)
            variant.costs.clear()
        for _ in range(rounds):
            for variant, node in zip(variants, running, strict=True):
                await variant.burst(node, workload, executions)


async def _compare(chosen: argparse.Namespace) -> dict[str, Any]:
    here = Variant(Path.cwd(), chosen.start)
    there = None if chosen.against is None else Variant(chosen.against.resolve(), chosen.start)
    await take_turns(
        [here] if there is None else [here, there],
        WORKLOADS[chosen.workload](2),
        nodes=chosen.nodes,
        rounds=chosen.rounds,
        executions=chosen.executions,
        uses_load=chosen.load,
    )
    compared = {} if there is None else {"there": str(there), "here / there": here.ratio_to(there)}
    return {"here": str(here), **compared, "machine": machine()}


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--workload", choices=list(WORKLOADS), default="w1")
    parser.add_argument("--nodes", type=int, choices=[1, 3], default=1)
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--executions", type=int, default=2000, help="in a burst")
    parser.add_argument("--against", type=Path, help="a checkout of another version")
    parser.add_argument("--load", action="store_true", help="load the steps, for a version without projects")
    parser.add_argument("--start", action="append", default=[], metavar="OPTION", help="one more of `start`")
    print_table("processor time", list(uvloop.run(_compare(parser.parse_args())).items()))
