"""A real coordinator in virtual time, with fake nodes that run each step for its configured duration."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import replace

from node.authorization.caller import Caller, acting_as
from node.coordinator.operations import StepWaitReason
from node.coordinator.run import commands as c
from node.coordinator.settings import Settings
from node.coordinator.state.auth.access import Quota
from node.coordinator.state.feature_levels import LEVEL
from node.language.messages import ControlPlan, Resources, ResourceSize, StepPolicy, Usage
from node.language.policies.resources import GIB
from node.schema.resource_offer import ResourceOffer
from node.worker.messages import TaskFrame, TaskOutcome
from tests.sim.coordinator.runtime import virtual_loop
from tests.unit.coordinator.plans import Seg, done, failed, make_plan, stopped
from tests.unit.coordinator.rig import Rig, encode, running, settle


def size(cpu: float, gib: float, **counts: int) -> ResourceSize:
    return ResourceSize(int(cpu * 1000), int(gib * GIB), tuple(sorted(counts.items())))


class Step(NamedTuple):
    """A one-step workflow. It fails with `out_of_memory` if it gets less than `needs_gib`."""

    takes_s: float
    size: ResourceSize | None = None
    effect: str = "read"
    policy: StepPolicy = StepPolicy()
    max_gib: float = 0.0
    needs_gib: float = 0.0
    usage: Usage | None = None

    def plan(self, name: str) -> ControlPlan:
        asked = self.size and Resources(self.size, max(self.size.memory, int(self.max_gib * GIB)))
        return make_plan([Seg(effect=self.effect, policy=replace(self.policy, resources=asked))], name=name)


class Run(NamedTuple):
    workflow: str
    tenant: str
    node: str
    began: float
    ended: float
    size: ResourceSize | None
    id: str


class Node:
    """A fake node. Tasks that declare resources start at once, and the others queue for its slots."""

    def __init__(self, cluster: Cluster, id: str, slots: int) -> None:
        self._cluster, self.id, self._free = cluster, id, slots
        self._backlog: deque[TaskFrame] = deque()
        self._ends: dict[Any, tuple[asyncio.TimerHandle, TaskFrame, float]] = {}

    def submit(self, tasks: Sequence[TaskFrame]) -> None:
        for frame in tasks:
            (self._backlog.append if frame.size is None else self._begin)(frame)
        self._fill()

    def give_back(self, key: Any, *, cancelled: bool) -> None:
        """Do nothing, because every task starts as soon as it arrives."""

    def cancel(self, *key: Any, gently: bool = False) -> None:
        if key in self._ends:
            self._ends[key][0].cancel()
            asyncio.get_running_loop().call_soon(self._end, key, True)

    def _fill(self) -> None:
        while self._free and self._backlog:
            self._free -= 1
            self._begin(self._backlog.popleft())

    def _begin(self, frame: TaskFrame) -> None:
        task, loop = frame.task, asyncio.get_running_loop()
        key = (task.execution_id, task.segment, task.path, task.attempt)
        step = self._cluster.steps[self._cluster.names[task.plan_hash]]
        self._ends[key] = loop.call_later(step.takes_s, self._end, key, False), frame, loop.time()

    def _end(self, key: Any, is_stopped: bool) -> None:
        _, frame, began = self._ends.pop(key)
        cluster, now = self._cluster, asyncio.get_running_loop().time()
        name = cluster.names[frame.task.plan_hash]
        step, wall_us = cluster.steps[name], int((now - began) * 1e6)
        result = replace(done(cluster.plans[name], 0), timings={0: (0, wall_us)})
        if is_stopped:
            result = stopped()
        elif frame.size is not None and frame.size.memory < step.needs_gib * GIB:
            result = failed(code="out_of_memory")
        result = replace(result, usage=step.usage or Usage(wall_us, wall_us))
        cluster.runs.append(Run(name, frame.tenant, self.id, began, now, frame.size, key[0]))
        cluster.leader.reports.handle_outcomes(self.id, [TaskOutcome(*key, encode(result))])
        self._free += frame.size is None
        self._fill()


class Cluster:
    rig: Rig

    def __init__(self, steps: dict[str, Step]) -> None:
        self.steps = steps
        self.plans = {name: step.plan(name) for name, step in steps.items()}
        self.names = {plan.hash: name for name, plan in self.plans.items()}
        self.runs: list[Run] = []

    @property
    def leader(self):
        return self.rig.engine.leader

    def add(self, id: str, offers: ResourceSize | None = None, *, slots: int = 1, **labels: str) -> None:
        self.leader.roster.attach(id, Node(self, id, slots), capacity=1000, labels=labels, slots=slots)
        self.leader.scheduler.workers[id].offer = offers and ResourceOffer(offers, offers.memory)

    async def start(self, name: str, count: int = 1, tenant: str = "default", **more: Any) -> list[str]:
        requests = [self.rig.request(name, tenant=tenant, **more) for _ in range(count)]
        with acting_as(Caller("ada", tenant, "admin", "token")):
            views = await self.rig.engine.starts.start(requests)
        await settle()
        return [view.id for view in views]

    async def quota(self, tenant: str, **fields: Any) -> None:
        await self.rig.engine.commands.propose(c.SetQuota(tenant, Quota(**fields)))

    def lack(self, id: str) -> StepWaitReason:
        return self.leader.scheduler.inspector.queue_position((id, 0, (), 1)).lack

    def of(self, name: str) -> list[Run]:
        return [run for run in self.runs if run.workflow == name]

    def most_at_once(self, amount: Callable[[Run], float]) -> float:
        return max(sum(amount(b) for b in self.runs if b.began <= a.began < b.ended) for a in self.runs)


class _Clock:
    def monotonic(self) -> float:
        return asyncio.get_running_loop().time()

    def wall(self) -> float:
        return 1_700_000_000.0 + self.monotonic()


async def _at_once(work: Callable[[], Any]) -> Any:
    return work()


def play(
    directory: Path, steps: dict[str, Step], scene: Callable[[Cluster], Awaitable[None]], **settings: Any
):
    async def main() -> Cluster:
        cluster = Cluster(steps)
        more = {"clock": _Clock(), "run_blocking": _at_once, "settings": Settings(**settings)}
        async with running(directory, cluster.plans, level=LEVEL, **more) as cluster.rig:
            cluster.leader.roster.forget("w1")
            await scene(cluster)
        return cluster

    return virtual_loop.run(main())
