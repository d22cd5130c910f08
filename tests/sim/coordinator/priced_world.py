"""Simulates differently priced nodes whose steps reserve CPU, memory and a GPU, under all kinds of faults.

- After each fault, occupied plus idle cost on each replica equals the independently computed cost of the nodes, and no
  line of the bill is negative.
- No dispatch exceeds the capacity of a node.
- At the end, the usage totals match the usage that the executions report.

`python -m tests.sim.coordinator --prices --seed 7` reproduces a run.
"""

from __future__ import annotations

import dataclasses
import random
from collections import Counter
from collections.abc import Sequence
from decimal import Decimal
from pathlib import Path
from typing import Any, Final

import pytest
from msgspec.structs import replace

from node.coordinator.engine import ExecutionView
from node.coordinator.state.cost.node_time import labels_in
from node.coordinator.state.cost.usage import DAY_S, add_quantities, per_second
from node.coordinator.state.state import State
from node.features.cost.prices.price_list import NodePrice, Prices
from node.features.cost.prices.state import SetPrices
from node.features.cost.pricing import compute_bill
from node.language.messages import Resources, ResourceSize, StepPolicy
from node.language.policies.resources import GIB, amounts_of
from node.schema.feature_levels import LEVEL_0_24
from node.schema.resource_offer import ResourceOffer
from node.worker.messages import TaskFrame
from node.worker.task_protocol import WorkerInfo
from tests.sim.coordinator.cluster_world import ClusterWorld, SimNode

NODES: Final = {
    "v": ({"class": "standard"}, ResourceSize(2000, 4 * GIB), "3600"),
    "w1": ({"class": "gpu"}, ResourceSize(4000, 8 * GIB, (("gpu", 1),)), "36000"),
    "w": ({"class": "spot", "preemptible": "true"}, ResourceSize(2000, 4 * GIB), "720"),
}
SIZES: Final = (
    None,
    None,
    ResourceSize(500, GIB),
    ResourceSize(1000, 3 * GIB),
    ResourceSize(4000, 8 * GIB),
    ResourceSize(500, GIB, (("gpu", 1),)),
)


def kind_of(name: str) -> tuple[dict[str, str], ResourceSize, str]:
    return NODES.get(name) or NODES[name[0]]


class PricedWorld(ClusterWorld):
    option = " --prices"

    def __init__(self, seed: int, directory: Path) -> None:
        super().__init__(seed, directory)
        self.settings = dataclasses.replace(self.settings, aging_s=2.0)
        self.given: Counter[str] = Counter()
        rng, plans = random.Random(f"{seed}/sizes"), self.workflows.plans
        for name, plan in plans.items():
            segments = []
            for segment in plan.segments:
                size = rng.choice(SIZES) if segment.effect != "wait" and segment.body is None else None
                policy = segment.policy or StepPolicy()
                sized = replace(policy, hedge=False, resources=size and Resources(size, size.memory))
                segments.append(replace(segment, policy=sized) if size else segment)
            plans[name] = replace(plan, segments=tuple(segments))

    def described(self, name: str, info: WorkerInfo) -> WorkerInfo:
        labels, size, _ = kind_of(name)
        return replace(info, labels=labels, offer=ResourceOffer(size, size.memory))

    def given_to(self, node: SimNode, frames: Sequence[TaskFrame]) -> None:
        labels, has, _ = kind_of(node.name)
        taken: Counter[str] = Counter()
        for frame in frames:
            taken.update(amounts_of(frame.size) if frame.size is not None else {})
            if frame.effect == "write" and "preemptible" in labels:
                self.wrong(f"{node.name} is pre-emptible, and is given a write")
        self.given[node.name] += bool(taken)
        if taken - Counter(amounts_of(has)):
            self.wrong(f"{node.name} has {has} and is given {dict(taken)}")

    async def prepare(self) -> None:
        def leader() -> Any:
            return self.leader().coordinator

        await self._until(lambda: leader().state.level >= LEVEL_0_24, 20.0, "the level is raised")
        rows = [
            NodePrice({"class": labels["class"]}, price, parts_of(has))
            for labels, has, price in NODES.values()
        ]
        await self.leader().process.spawn(
            leader().commands.propose(SetPrices(Prices("EUR", tuple(rows), ()), by=""))
        )

    def _fault(self, kind: str) -> None:
        super()._fault(kind)
        for node in self.nodes.values():
            if node.coordinator is not None:
                check_bill(node.coordinator.replica.state)

    async def judge(self) -> None:
        leader = self.leader()
        state = leader.coordinator.replica.state
        self.bill = check_bill(state)
        told: dict[str, dict[str, float]] = {}
        for id in sorted(self.checks.begun):
            view = await self.ask(leader, lambda engine, id=id: engine.get(id, steps=True), 20.0)
            assert isinstance(view, ExecutionView)
            for each in view.usage.occupied if view.usage is not None else ():
                add_quantities(told.setdefault(each.kind, {}), per_second(each.size), each.held_us / 1e6)
        sums: dict[str, dict[str, float]] = {}
        for row in state.usage.rows.values():
            for kind, quantities in row.occupied.items():
                add_quantities(sums.setdefault(kind, {}), quantities)
        for kind, quantities in told.items():
            # Only the totals include the slower of two duplicate runs.
            for name, amount in quantities.items():
                assert -1e-6 <= sums[kind][name] - amount <= 1e-6 + self._dropped(state, kind, name)
        assert not any(worker.holding for worker in leader.coordinator.leader.scheduler.workers.values())

    @staticmethod
    def _dropped(state: State, kind: str, name: str) -> float:
        return sum(row.lost.get(kind, {}).get(name, 0.0) for row in state.usage.rows.values())


def parts_of(has: ResourceSize) -> dict[str, str]:
    return {"cpu": "0.3", "memory": "0.1", "gpu": "0.6"} if has.counts else {"cpu": "0.7", "memory": "0.3"}


def check_bill(state: State) -> Any:
    today = int(state.now // DAY_S)
    bill = compute_bill(state, state.now, range(today - 1, today + 1))
    prices = {labels["class"]: float(price) for labels, _, price in NODES.values()}
    rows = state.node_time.totals_at(state.membership.members.values(), state.now)
    cost = sum(row["nodes"] / 3600 * prices.get(labels_in(key).get("class"), 0) for key, row in rows.items())
    assert all(line.amount >= 0 for line in bill.lines)
    assert sum((line.amount for line in bill.lines), Decimal(0)) == bill.nodes_cost
    assert not bill.nodes_cost or float(bill.nodes_cost) == pytest.approx(cost, abs=1e-6)
    return bill
