"""Runs failover drills in virtual time, with the real coordinators, agents, controller and participants.

The log and the task connections come from `dispatch_rig`. This module simulates reachability and elections.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Collection
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.invariants import check_invariants
from node.errors import Conflict, ThaiyyalError, Unavailable
from node.features.regions.drills.controller import DrillController
from node.features.regions.drills.participant import DrillParticipant
from node.features.regions.queries import StartDrillMutation
from node.features.regions.rows import Drill, RegionTables
from node.features.regions.scheduling.placer import region_placer
from node.identity.sites import Site
from node.language.messages import StepPolicy, Task
from node.language.policies.placement import PREFERRED
from node.language.policies.regions import REGION
from tests.unit.coordinator.dispatch_rig import Cluster, Worker
from tests.unit.coordinator.plans import Seg, done, make_plan
from tests.waiting import until

PLANS = {
    "write": make_plan([Seg(effect="write")], name="write"),
    "long": make_plan([Seg(effect="write", policy=StepPolicy(labels={REGION: "us"}))], name="long"),
    "wish": make_plan([Seg(effect="write", policy=StepPolicy(labels={PREFERRED: "us"}))], name="wish"),
    "eu": make_plan([Seg(effect="write", policy=StepPolicy(labels={REGION: "eu"}))], name="eu"),
    "read": make_plan([Seg(effect="read", policy=StepPolicy(labels={REGION: "us"}))], name="read"),
}
SITES = {
    "eu1": Site("eu"),
    "eu2": Site("eu"),
    "us1": Site("us"),
    "us2": Site("us"),
    "ap1": Site("ap", is_witness=True),
    "euw": Site("eu"),
}
VOTERS = frozenset(SITES) - {"euw"}
WAY_S = 0.04
NOTICED_S = 1.5
"""The time after which a silent peer connection counts as lost."""


class FakeSilence:
    """A mock of one node's `SimulatedPartition`."""

    def __init__(self, world: DrillCluster, id: str) -> None:
        self.world = world
        self.id = id
        self.reason = ""
        self.times = 0

    def begin(self, inside: Collection[str], reason: str) -> list[Any]:
        self.reason = reason
        self.times += 1
        self.world.rewire()
        return self.world.all()[self.id].agent.suspend()

    def end(self) -> None:
        self.reason = ""
        self.world.all()[self.id].agent.resume()
        self.world.rewire()

    def connected_peers(self, cls: object) -> list[str]:
        return self.world.net.links[self.id].peers_up()

    async def send(self, id: str, word: bytes) -> bytes:
        if id in self.world.hanging:
            self.world.hanging.remove(id)
            await asyncio.Event().wait()
        await asyncio.sleep(0 if id == self.id else WAY_S)
        if {id, self.id} & self.world.dead or id in self.world.hard_of_hearing:
            raise Unavailable("no answer")
        return await self.world.listeners[id].handle_message(word)


class DrillCluster(Cluster):
    """A simulated multi-region cluster. `election_s` is the time it takes to elect a new leader."""

    def __init__(self, directory: Path, seed: int) -> None:
        super().__init__(directory, PLANS, None)
        self.rng = random.Random(seed)
        self.election_s = 2.5
        self.dead: set[str] = set()
        self.hard_of_hearing: set[str] = set()  # receive no drill messages
        self.behind: set[str] = set()  # voters that do not keep up with the log
        self.hanging: list[str] = []  # One message to each of these nodes hangs without an error.
        self.hushes = {id: FakeSilence(self, id) for id in SITES}
        self.listeners: dict[str, DrillParticipant] = {}
        self.sends = ""  # the leader's own in-flight sends
        # Tasks of these plans run until a test ends them.
        self.stays = {PLANS["long"].hash, PLANS["read"].hash}
        self._apart_since: dict[frozenset[str], float] = {}
        self._leaderless_since: float | None = None

    def begin_node(self, id: str) -> None:
        worker, site = self.all()[id], SITES[id]
        worker.info = replace(worker.info, labels=site.labels(), slots=0 if site.is_witness else 2)
        worker.agent.close()
        worker._begin()
        worker.pool.behave = lambda task: self._run(worker, task)
        if site.is_witness:
            worker.agent.set_pool(None)
        time = asyncio.get_running_loop().time
        self.listeners[id] = DrillParticipant(self.hushes[id], site.region, lambda: worker.agent.term, time)

    def _run(self, worker: Worker, task: Task) -> None:
        pool, key = worker.pool, (task.execution_id, task.segment, task.path, task.attempt)

        def finish() -> None:
            if key in pool.frames:
                pool.finish(key, done(PLANS["write"], 0))

        if task.plan_hash not in self.stays:
            asyncio.get_running_loop().call_later(self.rng.uniform(0.1, 3.0), finish)

    # ---- reachability

    def reaches(self, a: str, b: str) -> bool:
        is_silent = self.hushes[a].reason or self.hushes[b].reason
        return not {a, b} & self.dead and not (is_silent and SITES[a].region != SITES[b].region)

    def has_majority(self, id: str) -> bool:
        return sum(self.reaches(id, voter) for voter in VOTERS) >= 3

    def rewire(self) -> None:
        now = asyncio.get_running_loop().time()
        for a, b in [(a, b) for a in VOTERS for b in SITES if a < b or b not in VOTERS]:
            pair = frozenset((a, b))
            if self.reaches(a, b):
                if self._apart_since.pop(pair, None) is not None:
                    self.net.deaf -= {(a, b), (b, a)}
                    self.net.cut(a, b)
                    self.net.connect(a, b)
            elif now - self._apart_since.setdefault(pair, now) > NOTICED_S or pair & self.dead:
                self.net.cut(a, b)
            else:
                self.net.deaf |= {(a, b), (b, a)}
        was_isolated, self.isolated = self.isolated, bool(self.leader) and not self.has_majority(self.leader)
        if was_isolated and not self.isolated:
            self._commit()

    async def elections(self) -> None:
        while True:
            await asyncio.sleep(0.1)
            self.rewire()
            now = asyncio.get_running_loop().time()
            if self.leader and not self.isolated:
                self._leaderless_since = None
                continue
            self._leaderless_since = since = self._leaderless_since or now
            if now - since >= 1.0:
                self.depose()
            fit = [id for id in sorted(VOTERS - {"ap1"}) if self.has_majority(id)]
            if fit and now - since >= self.election_s:
                self.elect(self.rng.choice(fit))

    def kill(self, id: str) -> None:
        self.dead.add(id)
        self.listeners[id].close()
        self.hushes[id].reason = ""
        self.all()[id].stop()
        if id == self.leader:
            self.depose()
        self.rewire()

    def revive(self, id: str) -> None:
        self.begin_node(id)
        self.dead.remove(id)
        self.rewire()

    # ---- the node context of the drill controller

    def around(self, id: str) -> Any:
        def standings() -> Any:
            working = {voter for voter in VOTERS - self.behind if self.reaches(id, voter)}
            return SimpleNamespace(health={each: SimpleNamespace(working=each in working) for each in VOTERS})

        async def members() -> list[Any]:
            status_of = self.nodes[id].workers.status_of
            return [
                SimpleNamespace(id=each, status=status_of(each), gossip="alive", vote="") for each in SITES
            ]

        async def transfer_leadership(to: str) -> None:
            if not self.has_majority(to) or to in self.behind:
                raise Conflict("it does not answer")
            self.elect(to)

        control = SimpleNamespace(
            membership=SimpleNamespace(observe_now=standings),
            members=members,
            transfer_leadership=transfer_leadership,
        )
        return SimpleNamespace(
            node_id=id,
            site=SITES[id],
            watch=self,
            voters=lambda: VOTERS,
            control=lambda: control,
            background={"streams": SimpleNamespace(unrecorded_sends=lambda: self.sends)},
        )

    # ---- helpers for tests

    @property
    def row(self) -> Drill:
        drill = RegionTables(self.nodes["ap1"].coordinator.state).last_drill
        assert drill is not None
        return drill

    @property
    def silent(self) -> set[str]:
        return {id for id, hush in self.hushes.items() if hush.reason}

    async def drill(self, region: str, for_s: float = 10.0) -> None:
        await StartDrillMutation(region, for_s).execute(self.coordinator, False)

    async def when(self, condition: Any, within_s: float = 150.0) -> None:
        """Assert that the condition holds within a liveness bound, in virtual time."""
        await until(condition, every_s=0.05, timeout_s=within_s)

    async def report(self) -> Drill:
        await self.when(lambda: self.row.phase == "ended")
        return self.row

    @contextlib.asynccontextmanager
    async def paying(self) -> AsyncIterator[None]:
        """Start writes continuously. On exit, assert that each one ran exactly once and completed."""
        ids: list[str] = []

        async def pay() -> None:
            while True:
                await asyncio.sleep(self.rng.uniform(0.1, 0.5))
                if self.leader:
                    request = self.request(self.rng.choice(["write", "write", "eu"]))
                    with contextlib.suppress(ThaiyyalError):
                        (view,) = await self.coordinator.starts.start([request])
                        ids.extend([] if isinstance(view, Exception) else [view.id])

        payer = asyncio.create_task(pay())
        await asyncio.sleep(2.0)
        try:
            yield
        finally:
            payer.cancel()
        assert {(await self.ended(id, 120.0)).status for id in ids} == {"completed"}
        assert {count for key, count in self.starts().items() if key[0] in ids} == {1}


@contextlib.asynccontextmanager
async def drill_cluster(directory: Path, seed: int = 1) -> AsyncIterator[DrillCluster]:
    """Yield a cluster with a 2-2-1 voter layout and a worker in the home region. eu1 is the leader."""
    world = DrillCluster(directory, seed)
    for id in SITES:
        (directory / id).mkdir(parents=True)
        if id in VOTERS:
            ways = SimpleNamespace(
                region=SITES[id].region,
                is_spread=False,
                to_region=lambda region: WAY_S,
                way_s=lambda: WAY_S,
            )
            region_placer(
                world.add_voter(id, feature_level=LEVEL).coordinator.leader.placement
            ).latencies = ways
        else:
            world.add_worker(id)
        world.begin_node(id)
    partitions: dict[str, Any] = world.hushes
    conductors = [
        DrillController(world.around(id), node.coordinator, partitions[id])
        for id, node in world.nodes.items()
    ]
    world.elect("eu1")
    await world.until(lambda: world.remote.status_of("eu1") == "up")
    await world.admit(*list(SITES)[1:])
    await world.until(lambda: all(world.remote.status_of(id) == "up" for id in SITES))
    await world.coordinator.cluster.raise_level()
    running = [
        asyncio.create_task(work) for work in (world.elections(), *(each.run() for each in conductors))
    ]
    try:
        yield world
        assert not any(task.done() for task in running), [task for task in running if task.done()]
        check_invariants(world.nodes["ap1"].coordinator.state)
    finally:
        for task in running:
            task.cancel()
        await asyncio.wait(running)
        for id, worker in world.all().items():
            worker.agent.close()
            world.listeners[id].close()
        for node in world.nodes.values():
            await node.workers.close()
            await node.coordinator.close()
