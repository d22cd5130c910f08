"""Simulates a cluster in three regions, 80, 150 and 200 ms apart, whose steps require or prefer regions.

In addition to the faults of `cluster_world.py`, whole regions are lost, partitioned and drained. A step that requires a
region must be dispatched to a node there, and no execution may report more waiting time than its duration. As in every
world, `checks.py` verifies that no attempt of a write starts before the previous one has stopped.

`python -m tests.sim.coordinator --regions --seed 7` reproduces a run.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import ExecutionView
from node.errors import Conflict, ThaiyyalError
from node.features.regions.latency import majority_round_trip_s
from node.features.regions.scheduling.placer import region_placer
from node.features.regions.scheduling.region_latency import region_wait_in
from node.features.regions.state import DrainRegion
from node.language.messages import StepPolicy
from node.language.policies.policy import parse_placement
from node.language.policies.regions import REGION
from node.schema.feature_levels import LEVEL_0_24
from node.worker.messages import TaskFrame
from node.worker.task_protocol import WorkerInfo
from tests.sim.coordinator.cluster_world import ClusterWorld, SimNode
from tests.sim.coordinator.runtime.processes import Process

REGIONS: Final = ("eu", "us", "ap")
ROUND_TRIPS_S: Final = {("eu", "us"): 0.08, ("ap", "eu"): 0.15, ("ap", "us"): 0.2}
PLACEMENTS: Final = [{}, {}, *({"region": name} for name in REGIONS), {"prefer": ["ap", "us"]}]


def region_of(name: str) -> str:
    """Return a node's region from its number. For example, v1 and w1 are in the first region."""
    return REGIONS[int(name[1]) - 1]


def round_trip_s(one: str, other: str) -> float:
    return ROUND_TRIPS_S.get((min(one, other), max(one, other)), 0.0)


class _RegionLatencies:
    is_spread = True

    def __init__(self, region: str) -> None:
        self.region = region

    def to_region(self, region: str) -> float:
        return round_trip_s(self.region, region)

    def way_s(self) -> float:
        return majority_round_trip_s(map(self.to_region, REGIONS), len(REGIONS))


class MultiRegionWorld(ClusterWorld):
    option = " --regions"

    def __init__(self, seed: int, directory: Path) -> None:
        super().__init__(seed, directory)
        self.net.way_s = lambda one, other: round_trip_s(region_of(one), region_of(other)) / 2
        self.placed: Counter[str] = Counter()
        self.waited = 0
        self._drains: list[asyncio.Task[Any]] = []
        rng, plans = random.Random(f"{seed}/places"), self.workflows.plans
        for name, plan in plans.items():
            segments = [
                replace(segment, policy=replace(segment.policy or StepPolicy(), labels=labels))
                for segment in plan.segments
                for labels in [parse_placement(rng.choice(PLACEMENTS))]
            ]
            plans[name] = replace(plan, segments=tuple(segments))

    def add_parts(self, node: SimNode, process: Process, coordinator: Coordinator) -> None:
        region_placer(coordinator.leader.placement).latencies = _RegionLatencies(region_of(node.name))

    def described(self, name: str, info: WorkerInfo) -> WorkerInfo:
        return replace(info, labels={REGION: region_of(name)})

    def given_to(self, node: SimNode, frames: Sequence[TaskFrame]) -> None:
        for frame in frames:
            plan = self.workflows.plans[self.workflows.by_hash[frame.task.plan_hash]]
            required = plan.segments[frame.task.segment].policy.labels.get(REGION)
            if required is not None:
                self.placed[required] += 1
                if required != region_of(node.name):
                    self.wrong(f"{frame.task} requires {required}, and is given to {node.name}")

    async def prepare(self) -> None:
        def has_level() -> bool:
            leader = self.leader()
            return leader is not None and leader.coordinator.state.level >= LEVEL_0_24

        await self._until(has_level, 20.0, "the level is raised")

    def _fault(self, kind: str) -> None:
        if self.faults and self.rng.random() > 0.3:  # The first fault always affects a whole region.
            super()._fault(kind)
            return
        region, kind = (
            self.rng.choice(REGIONS),
            self.rng.choice(["lost", "cut", "drained" if self.faults else "cut"]),
        )
        there = [name for name in self.names if region_of(name) == region]
        self.faults[f"region {kind}"] += 1
        self.note("*", f"{region} is {kind}")
        if kind == "drained":
            self._drains.append(self.spawn(self._drain_region(region, self.rng.uniform(0.2, 3.0))))
        for name in there:
            if kind == "lost":
                self.nodes[name].kill(power=True)
            for other in sorted(set(self.names) - set(there)) if kind == "cut" else ():
                self.net.cut(name, other)
                self.net.cut(other, name)
        if kind == "cut":
            self.later(self.rng.uniform(0.5, 6.0), self.net.heal)

    async def _drain_region(self, region: str, seconds: float) -> None:
        for on in (True, False):
            answer = None
            while not answer or (isinstance(answer, ThaiyyalError) and not isinstance(answer, Conflict)):
                await asyncio.sleep(0.1)
                if (leader := self.leader()) is not None:
                    answer = await self.ask(leader, lambda _, at=leader, on=on: _drain(at, region, on), 2.0)
            await asyncio.sleep(seconds if on else 0.0)

    async def settle(self) -> None:
        await self._until(lambda: all(each.done() for each in self._drains), 60.0, "every drain is over")

    async def judge(self) -> None:
        for id in sorted(self.checks.begun):
            view = await self.ask(self.anybody(), lambda engine, id=id: engine.get(id), 20.0)
            assert isinstance(view, ExecutionView)
            if view.usage is not None:
                self.waited += 1
                assert region_wait_in(view.usage) / 1e6 <= view.finished_at - view.created_at + 1e-6


async def _drain(leader: SimNode, region: str, on: bool) -> bool:
    if leader.coordinator is None:
        return False
    await leader.coordinator.commands.propose(DrainRegion(region, on, ""))
    return True
