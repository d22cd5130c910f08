"""Simulates a whole cluster in one process and in virtual time, to test its guarantees under faults.

There are three voters and two or three workers. The Raft driver, coordinators, stores, task protocol, worker agents and
request forwarding are real. The network (`sim_mesh`), disks, clocks, processes (`processes`) and step code are
simulated.

During the fault phase, nodes are killed at any point, lose power, pause, are partitioned in one or both directions,
drain, transfer leadership, and see their wall clocks jump. Clients start, cancel and signal all kinds of workflows
through random nodes. Then all faults are healed, and every execution must end. `checks.py` lists what is checked and
when.

The seed determines the whole run. `python -m tests.sim.coordinator --seed 7` reproduces one with its trace.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import random
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

from node.api.shared.queries import SendSignal
from node.cluster.leader_watch import LeaderWatch
from node.cluster.membership import facts
from node.cluster.membership.quorum_clock import QuorumClock
from node.cluster.rpc.engine_server import EngineServer
from node.cluster.rpc.forwarding import ClusterEngine
from node.cluster.rpc.replica_calls import ReplicaCalls
from node.cluster.rpc.task_transport import MeshTaskLinks
from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import TERMINAL, ExecutionView, StartRequest
from node.coordinator.leader.workers.remote_workers import RemoteSettings, RemoteWorkers
from node.coordinator.settings import Settings
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.executions.execution import Stage
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.limits import Limits
from node.errors import Conflict, NotFound, RequestInvalid, ThaiyyalError
from node.features import leader_request_types, schema
from node.features.executions.control.queries import CancelExecution
from node.language import codec
from node.peers.raft_transport import MeshTransport
from node.peers.rpc import PeerRpc
from node.peers.settings import TrafficClass
from node.schema.feature_levels import LEVEL_0_23
from node.worker.agent import AgentSettings, WorkerAgent
from node.worker.messages import TaskFrame
from node.worker.task_protocol import TaskPort, WorkerInfo, decode
from raft import Raft
from raft import Settings as RaftSettings
from raft.effects import RoleChanged
from raft.errors import RaftError
from raft.journal import FileJournal, JournalSettings
from raft.snapshots import FileSnapshotStore
from tests.property.raft.simulated_disk import SimulatedDisk
from tests.sim.coordinator.checks import Checks
from tests.sim.coordinator.runtime.processes import Process, ProcessLoop, run
from tests.sim.coordinator.runtime.sim_mesh import Link, SimMesh, SimNet
from tests.sim.coordinator.runtime.sim_pool import SimPool
from tests.sim.coordinator.workflows import Workflows, true_time
from tests.sim.raft.drivers import VirtualWorker

TRACE = 200
_BEATS = (7, 22)  # The tags of `Heartbeat` and `HeartbeatTaken`, which follow the array header.
CALM_S = 240.0
"""Virtual time in which everything has to end after the last fault."""
JOURNAL = JournalSettings(segment_bytes=512 * 1024, reserve_bytes=4096, cache_bytes_max=20_000)


FAULTS = [
    *[
        "kill",
        "kill",
        "kill worker",
        "kill leader",
        "kill leader",
        "kill leader at a step",
        "kill leader at a step",
    ],
    *[
        "kill all voters",
        "power",
        "power of all",
        "stop",
        "stop leader",
        "stop leader",
        "slow",
        "wall",
        "drain",
    ],
    *["isolate", "isolate worker", "isolate leader", "isolate leader", "deafen", "mute", "mute leader"],
    *["split", "split leader"],
    *["break", "break", "break", "lead again", "stuck tasks", "stuck tasks", "stuck report", "stuck report"],
    *["reset", "reset", "reset all of one", "heal", "heal", "heal", "transfer", "transfer"],
]


LONG_FAULTS = [
    *["isolate worker", "isolate worker", "isolate", "isolate leader", "mute", "mute leader", "deafen"],
    *["split leader", "split leader", "reset all of one", "heal", "heal", "kill leader"],
]
"""The faults for runs in which steps outlive a lease while peer connections break and recover."""


class NodeClock:
    """A node's clocks in virtual time. The wall clock may be wrong, and may jump."""

    def __init__(self) -> None:
        self.ahead_s = 0.0

    def monotonic(self) -> float:
        return asyncio.get_running_loop().time()

    def wall(self) -> float:
        return true_time() + self.ahead_s


class SimNode:
    """A simulated node: the state that survives restarts, and its current process."""

    def __init__(self, world: ClusterWorld, name: str, role: str) -> None:
        self.world = world
        self.name = name
        self.role = role
        self.clock = NodeClock()
        self.disk = SimulatedDisk()
        self.directory = world.directory / name
        self.directory.mkdir(parents=True)
        self.life = 0
        self.process: Process | None = None
        self.engine: ClusterEngine | None = None
        self.coordinator: Coordinator | None = None
        self.workers: RemoteWorkers | None = None
        self.agent: WorkerAgent | None = None
        self.pool: SimPool | None = None
        self.raft: Raft | None = None

    @property
    def is_up(self) -> bool:
        return self.process is not None and self.process.alive and not self.process.stopped

    @property
    def leads(self) -> bool:
        return self.is_up and self.coordinator is not None and self.coordinator.is_leading

    def job_time(self) -> float:
        """Return a random duration for a disk job. See `VirtualWorker`."""
        rng = self.world.rng
        if self.world.calm:
            return 0.0005
        return rng.uniform(0.0001, 0.003) if rng.random() < 0.97 else rng.uniform(0.01, 0.3)

    # ---- lifecycle

    def boot(self) -> None:
        """Start a new process for this node."""
        assert self.process is None or not self.process.alive
        self.life += 1
        self.world.note(self.name, "boots")
        process = self.process = Process(self.world.loop, f"{self.name}.{self.life}", self.world.fault)
        process.on_death = self.kill
        self.world.loop.call_soon(self._compose, context=process.context)

    def _compose(self) -> None:
        """Assemble every component except the Raft log, in the same order as node/process/peer.py."""
        world, process = self.world, self.process
        assert process is not None
        rng = random.Random(f"{world.seed}/{self.name}/{self.life}")
        watch = LeaderWatch()
        mesh = SimMesh(world.net, process, self.name)
        calls = PeerRpc(mesh)  # type: ignore[arg-type]
        calls._last_id = rng.getrandbits(40)
        coordinator: Coordinator | None = None
        if self.role == "voter":
            coordinator = Coordinator(
                self.directory,
                compile_payload=world.workflows.compile,
                schema=schema(),
                settings=world.settings,
                clock=self.clock,
                rng=rng,
                run_blocking=self._run_blocking,
            )
            world.checks.watch(self, coordinator)
            ReplicaCalls(
                node_id=self.name,
                coordinator=coordinator,
                calls=calls,
                watch=watch,
                voters=lambda: frozenset(world.voters),
            )
            EngineServer(calls, coordinator, watch, node_id=self.name, request_types=leader_request_types())
            book = facts.NodeFactsRegistry(self.clock.monotonic)
            clocks = QuorumClock(self.name, self.clock, book, lambda: world.voters)
            calls.serve(facts.METHOD, book.handle_report)
            coordinator.set_wall(clocks.now)
            watch.add_listener(lambda leader_id, term: clocks.reset())
        self.coordinator = coordinator
        self.engine = ClusterEngine(
            node_id=self.name, local=coordinator, calls=calls, watch=watch, rng=rng, wall=self.clock.wall
        )
        if coordinator is not None:
            world.add_parts(self, process, coordinator)
        port = TaskPort(self.name, MeshTaskLinks(mesh))  # type: ignore[arg-type]
        self.workers = None
        if coordinator is not None:
            self.workers = RemoteWorkers(
                coordinator.leader,
                port,
                term=lambda: self._log().status().term,
                confirm=lambda: self._log().read_barrier(),
                gather=lambda ready: self._log().call_at_heartbeat(ready),
                stir=lambda: self._log().record_activity(),
                rests=lambda: self._log().rests,
                settings=RemoteSettings(),
                is_dead=self._refuses_connections,
            )
            coordinator.on_members = self.workers.members_changed
        self.agent = agent = WorkerAgent(
            port,
            world.described(
                self.name,
                WorkerInfo(
                    address=f"{self.name}:7411",
                    api_address=f"{self.name}:7410",
                    role=self.role,
                    version="1",
                    slots=world.slots,
                    level=LEVEL,
                ),
            ),
            settings=AgentSettings(),
            on_leader=watch.set,
            on_time=coordinator.leader.observe_time if coordinator is not None else None,
            rng=rng,
        )
        self.pool = SimPool(world, self, process, agent)
        self.raft = None
        world.net.meshes[self.name] = mesh
        if coordinator is not None:
            process.spawn(self._run_log(coordinator, mesh, watch, agent, self.pool), "log")
            telling = facts.report_facts(self.name, calls, watch, self._facts, interval_s=facts.INTERVAL_S)
            process.spawn(telling, "facts")
        else:
            agent.set_pool(self.pool)

    async def _refuses_connections(self, address: str) -> bool:
        process = self.world.nodes[address.partition(":")[0]].process
        return process is None or not process.alive

    def _facts(self) -> facts.NodeFacts:
        return facts.NodeFacts(wall=self.clock.wall())

    def _log(self) -> Raft:
        assert self.raft is not None
        return self.raft

    async def _run_log(
        self, coordinator: Coordinator, mesh: SimMesh, watch: LeaderWatch, agent: WorkerAgent, pool: SimPool
    ) -> None:
        world, process = self.world, self.process
        assert process is not None

        def on_event(event: object) -> None:
            coordinator.on_raft_event(event)
            if isinstance(event, RoleChanged):
                world.led_since = world.loop.time()
                world.note(self.name, f"{event.role.value} in term {event.term}, leader {event.leader_id}")
                watch.set(event.leader_id, event.term)

        try:
            self.raft = raft = await Raft.open(
                data_dir=self.directory / f"log{self.life}",  # Holds only the lock and the node name.
                node_id=self.name,
                initial_voters=dict.fromkeys(world.voters, ""),
                state_machine=coordinator.replica,
                transport=MeshTransport(mesh),  # type: ignore[arg-type]
                settings=world.raft_settings,
                rng=random.Random(f"{world.seed}/{self.name}/{self.life}/log"),
                listener=on_event,
                journal=FileJournal.open("/j", files=self.disk, settings=JOURNAL, monotonic=world.loop.time),
                snapshots=FileSnapshotStore.open("/s", files=self.disk),
                workers=lambda name, loop: VirtualWorker(name, loop, self),  # type: ignore[arg-type]
            )
            coordinator.cluster.level_max = lambda: LEVEL_0_23  # Each run includes an upgrade.
            coordinator.attach_log(raft)
            agent.set_pool(pool)
            async with asyncio.TaskGroup() as parts:
                parts.create_task(coordinator.serve())
                parts.create_task(raft.wait_stopped())
                parts.create_task(self._raise_level(coordinator))
        except Exception as error:
            world.fault(process, error)
            raise

    async def _raise_level(self, coordinator: Coordinator) -> None:
        """Raise the feature level some time after all members have joined, as a real leader does."""
        rng = random.Random(f"{self.world.seed}/{self.name}/{self.life}/level")
        while True:
            await asyncio.sleep(rng.uniform(0.5, 4.0))
            members = coordinator.replica.state.membership.members
            if coordinator.is_leading and len(members) == len(self.world.nodes):
                coordinator.cluster.level_max = lambda: LEVEL
                with contextlib.suppress(ThaiyyalError):
                    await coordinator.cluster.raise_level()

    async def _run_blocking(self, work: Callable[[], Any]) -> Any:
        await asyncio.sleep(self.job_time())
        return work()

    def kill(self, *, power: bool = False) -> None:
        """Simulate `kill -9` or a power loss. The node restarts automatically after a random delay."""
        process, world = self.process, self.world
        if process is None or not process.alive:
            return
        process.kill()
        world.crashes += 1
        world.note(self.name, "loses power" if power else "is killed")
        world.net.gone(self.name, silently=power)
        if power and self.role == "voter":
            self.disk.lose_power(world.rng)
        else:
            self.disk.kill()
        if self.raft is not None:
            self.raft._lock.release()
        if self.coordinator is not None:
            world.checks.process_ended(self, self.coordinator)
        if self.pool is not None:
            self.pool.die()
        self.engine = self.coordinator = self.workers = self.agent = self.pool = self.raft = None
        world.later(world.rng.uniform(0.05, 2.5), self.boot_if_down)

    def boot_if_down(self) -> None:
        if self.process is None or not self.process.alive:
            self.boot()


class ClusterWorld:
    """Owns the nodes, network, clients, faults and checks of one simulation run."""

    def __init__(self, seed: int, directory: Path) -> None:
        self.seed = seed
        self.rng = random.Random(f"{seed}/cluster")
        self.directory = directory
        self.loop: ProcessLoop = asyncio.get_running_loop()  # type: ignore[assignment]
        self.trace: deque[tuple[float, str, Any]] = deque(maxlen=TRACE)
        self.failure: BaseException | None = None
        self.failed = self.loop.create_future()
        self.calm = True  # No faults until every node is up.
        self.crashes = 0
        self.led_since = 0.0  # The time of the last role change on any node.
        self.faults: Counter[str] = Counter()
        self.slots = self.rng.choice([2, 3, 6])
        self.voters = ["v1", "v2", "v3"]
        self.names = [*self.voters, *(f"w{n}" for n in range(1, self.rng.choice([2, 3]) + 1))]
        self.long_steps = self.rng.random() < 0.3
        self.workflows = Workflows(random.Random(f"{seed}/workflows"))
        self.settings = Settings(
            limits=Limits(
                write_window=self.rng.choice([1, 3, 64]),
                write_grace_s=random.Random(f"{seed}/grace").choice(
                    [2.0, 3.0, 20.0]
                ),  # Pauses outlast the short ones.
            ),
            flush_interval_s=self.rng.choice([0.1, 1.0]),
            encode_slice=5,
            retry_s=0.1,
            entry_bytes_max=self.rng.choice([4_000, 900 * 1024]),
            hedge_sample_min=1,
            hedge_share=1.0,
        )
        self.raft_settings = RaftSettings(
            snapshot_log_entries=self.rng.choice([40, 150, 500_000]),
            snapshot_chunk_bytes=8 * 1024,
            snapshot_retry_s=0.4,
            apply_slice_s=1e9,
            stall_s=1e9,
        )
        self.checks = Checks(self)
        self.net = SimNet(random.Random(f"{seed}/net"), set(self.voters), self._listen)
        self.nodes = {
            name: SimNode(self, name, "voter" if name in self.voters else "worker") for name in self.names
        }
        self.ended_at = 0.0
        clock_rng = random.Random(f"{seed}/walls")
        for name in self.voters:
            self.nodes[name].clock.ahead_s = clock_rng.choice([0.0, 0.0, 7200.0, -7200.0])
        self.checks.wall_is_wrong = any(self.nodes[name].clock.ahead_s for name in self.voters)
        self.checks.were_ahead.update(name for name in self.voters if self.nodes[name].clock.ahead_s > 0.0)
        self._context_tasks: set[asyncio.Task[Any]] = set()

    # ---- tracing

    def note(self, who: str, what: Any) -> None:
        """Add an event to the trace that is shown after a failure."""
        self.trace.append((self.loop.time(), who, what))

    def _listen(self, sender: str, to: str, cls: TrafficClass, frame: bytes) -> None:
        if cls is TrafficClass.TASK and frame[1] not in _BEATS:
            self.note(f"{sender}>{to}", frame)

    def story(self) -> str:
        """Format the most recent trace events."""
        lines = []
        for at, who, what in self.trace:
            if isinstance(what, bytes):
                message = decode(what)
                what = str(message)[:400]
            lines.append(f"{at:9.4f} {who:8} {what}")
        return "\n".join(lines)

    def fault(self, process: Process, error: BaseException) -> None:
        """Fail the run because of an unexpected error in a live process."""
        if self.failure is None and process.alive:
            self.failure = error
            self.failed.set_result(None)

    def wrong(self, text: str) -> None:
        """Fail the run because a guarantee was violated."""
        if self.failure is None:
            self.note("!", text)
            self.failure = AssertionError(text)
            self.failed.set_result(None)

    def later(self, delay_s: float, act: Callable[[], Any]) -> None:
        """Schedule a callback that belongs to no simulated process."""
        self.loop.call_at(self.loop.time() + delay_s, act, context=self.net._nobody)

    def spawn(self, work: Any) -> asyncio.Task[Any]:
        task = self.loop.create_task(work, context=self.net._nobody)
        self._context_tasks.add(task)
        task.add_done_callback(self._spawned_ended)
        return task

    def _spawned_ended(self, task: asyncio.Task[Any]) -> None:
        self._context_tasks.discard(task)
        if not task.cancelled() and task.exception() is not None and self.failure is None:
            self.failure = task.exception()
            self.failed.set_result(None)

    # ---- the run

    async def play(self, faults_s: float) -> None:
        self.net.calm = True
        self.net.start()
        for node in self.nodes.values():
            self.loop.call_soon(node.boot)
        await self._until(self._founded, 20.0, "a cluster is founded")
        await self._admit()
        await self._until(self._everybody_works, 20.0, "every node works")
        await self.prepare()
        self.note("-", "faults begin")
        self.calm = self.net.calm = False
        clients = [self.spawn(self.client(number)) for number in range(self.rng.choice(self.clients))]
        await self._faults(faults_s)
        self._heal()
        await self._until(lambda: all(client.done() for client in clients), CALM_S, "every client is served")
        await self.settle()
        # No client knows about these executions.
        for id in sorted(self.checks.begun.keys() - self.checks.acked.keys()):
            self.spawn(self._signal_all(id, self.checks.request_of[id][1]))
        await self._until(self._at_rest, CALM_S, "everything has ended and all replicas agree")
        await self.checks.at_the_end()
        await self.judge()
        await self._check_recordings()
        self.ended_at = self.loop.time()

    async def _check_recordings(self) -> None:
        for name in self.voters:
            node = self.nodes[name]
            assert node.coordinator is not None
            assert node.process is not None
            stores = node.coordinator.stores
            await self._until(lambda stores=stores: stores.is_complete, 60.0, f"{name} has the whole history")
            await self.checks.recordings.check(name, stores)

    # ---- hooks for subclasses

    option = ""
    """The command line option that selects this kind of world."""
    clients: Sequence[int] = (6, 12, 25)
    """The possible numbers of clients."""

    def add_parts(self, node: SimNode, process: Process, coordinator: Coordinator) -> None:
        """Start additional services on a voter."""

    def described(self, name: str, info: WorkerInfo) -> WorkerInfo:
        """Return the description that a node advertises."""
        return info

    def given_to(self, node: SimNode, frames: Sequence[TaskFrame]) -> None:
        """Observe that a node received tasks. `frames` holds all its tasks that it was not told to stop."""

    async def prepare(self) -> None:
        """Set up the cluster before the faults start."""

    async def settle(self) -> None:
        """Stop creating new work. This is called after the faults have ended and all clients have finished."""

    async def judge(self) -> None:
        """Run additional final checks."""

    async def _until(self, condition: Callable[[], bool], within_s: float, what: str) -> None:
        end = self.loop.time() + within_s
        while not condition():
            if self.failure is not None:
                raise self.failure
            if self.loop.time() > end:
                raise AssertionError(f"not within {within_s:g} s: {what}; {self._why()}")
            await asyncio.sleep(0.02)
        if self.failure is not None:
            raise self.failure

    def _why(self) -> str:
        lines = []
        for node in self.nodes.values():
            if node.coordinator is not None:
                state = node.coordinator.replica.state
                live = [
                    (
                        x.id,
                        x.ending,
                        a.segment,
                        scope.path,
                        a.number,
                        Stage(a.stage).name,
                        a.due and a.due - state.now,
                        a.name,
                    )
                    for x in state.executions.values()
                    for scope in scopes_of(x)
                    for a in scope.attempts.values()
                ]
                status = node.raft.status() if node.raft is not None else None
                leads, applied = node.coordinator.is_leading, node.coordinator.replica.applied_index
                lines.append(
                    f"{node.name} leads: {leads} applied: {applied} {status and status.role} {live[:9]}"
                )
            agent = node.agent.stats() if node.agent is not None else None
            lines.append(f"{node.name} {node.is_up} {agent}")
        return "\n".join(lines)

    def leader(self) -> SimNode | None:
        """Return the node with the highest term among those that consider themselves the leader."""
        leading = [node for node in self.nodes.values() if node.leads and node.raft is not None]
        return max(leading, key=lambda node: node._log().status().term) if leading else None

    def _founded(self) -> bool:
        leader = self.leader()
        if leader is None or leader.coordinator is None:
            return False
        return any(member.up for member in leader.coordinator.cluster.members())

    async def _admit(self) -> None:
        leader = self.leader()
        assert leader is not None
        assert leader.process is not None

        async def admit(coordinator: Coordinator) -> None:
            _, token = await coordinator.cluster.create_token("any", 3600.0, len(self.nodes))
            known = {member.id for member in coordinator.cluster.members()}
            for node in self.nodes.values():
                if node.name not in known:
                    member = ClusterMember(
                        node.name,
                        f"{node.name}:7411",
                        f"{node.name}:7410",
                        node.role,  # type: ignore[arg-type]
                        "1",
                        self.slots,
                        None,
                        {},
                        key=node.name.encode(),
                        level=LEVEL,
                    )
                    await coordinator.cluster.admit(token.hash, member)

        assert leader.coordinator is not None
        await leader.process.spawn(admit(leader.coordinator))

    def _everybody_works(self) -> bool:
        leader = self.leader()
        return (
            leader is not None
            and leader.workers is not None
            and all(leader.workers.status_of(name) == "up" for name in self.names)
        )

    def _at_rest(self) -> bool:
        """Return whether all executions have ended and all replicas have applied the same entries."""
        indexes = set()
        for name in self.voters:
            node = self.nodes[name]
            if node.coordinator is None or node.raft is None:
                return False
            status = node.raft.status()
            if status.applied_index != status.last_index or node.coordinator.replica.state.executions:
                return False
            indexes.add(status.applied_index)
        return len(indexes) == 1 and self._everybody_works()

    # ---- faults

    async def _faults(self, faults_s: float) -> None:
        rng = self.rng
        if self.long_steps:  # These steps outlive a lease while connections break and recover.
            chosen = LONG_FAULTS
            pace, faults_s = 1.2, faults_s + 8.0
        else:
            chosen = rng.sample(FAULTS, rng.randint(4, len(FAULTS)))  # Each seed has its own mix of faults.
            pace = rng.choice([0.15, 0.5, 1.2])
        end = self.loop.time() + faults_s
        while self.loop.time() < end:
            await asyncio.sleep(rng.expovariate(1 / pace))
            if self.failure is not None:
                raise self.failure
            self._fault(rng.choice(chosen))

    def _fault(self, kind: str) -> None:
        rng, net = self.rng, self.net
        self.faults[kind] += 1
        node = self.nodes[rng.choice(self.names)]
        if "leader" in kind:
            leader = self.leader()
            if leader is None:
                return
            node = leader
        self.note("*", f"{kind} {node.name}")
        process = node.process
        match kind.split()[0]:
            case "kill" if kind == "kill all voters":
                for name in self.voters:
                    self.nodes[name].kill()
            case "kill" if kind == "kill leader at a step":
                assert process is not None
                process.die_at = process.steps + rng.randint(1, rng.choice([20, 400]))
            case "kill" if kind == "kill worker":
                self.nodes[rng.choice(self.names[3:])].kill()
            case "kill":
                node.kill()
            case "power" if kind == "power of all":
                for each in self.nodes.values():
                    each.kill(power=True)
            case "power":
                node.kill(power=True)
            case "stop":
                if process is not None and process.alive and not process.stopped:
                    process.stop()
                    self.later(
                        rng.choice([0.2, 1.0, 2.2, 4.0]) * rng.uniform(0.5, 1.5), lambda: self._go_on(process)
                    )
            case "split":
                side = {node.name, *rng.sample(self.names[3:], rng.randint(1, len(self.names) - 3))}
                for one in side:
                    for other in set(self.names) - side:
                        net.cut(one, other)
                        net.cut(other, one)
            case "isolate" if kind == "isolate worker":
                net.isolate(rng.choice(self.names[3:]))
            case "isolate":
                net.isolate(node.name)
            case "deafen":
                net.isolate(node.name, outgoing=False)
            case "mute":
                net.isolate(node.name, incoming=False)
            case "reset" if kind == "reset":
                whole = [link for link in net.links.values() if link.whole]
                if whole:
                    net.reset(rng.choice(whole))
            case "reset":
                for link in list(net.links.values()):
                    if node.name in link.open and link.whole:
                        net.reset(link)
            case "break":
                # Break the connection during a `Welcome`, `Tasks`, `OutcomesTaken`, `Report` or `Outcomes` message.
                net.catch = (rng.choice([2, 4, 4, 4, 6, 20, 21]), lambda link, sender: net.reset(link))
            case "stuck" if kind == "stuck tasks":
                net.catch = (4, self._stuck_tasks)
            case "stuck":
                net.catch = (20, self._hold_up)
                self._fault("lead again")
            case "lead":
                leader = self.leader()
                if leader is not None:
                    workers, context = leader.workers, leader.process.context  # type: ignore[union-attr]
                    for name in self.names:
                        self.loop.call_soon(workers._announce_leadership, name, context=context)  # type: ignore[union-attr]
            case "heal":
                net.heal()
            case "transfer":
                self.spawn(self._transfer())
            case "wall":
                voter = self.nodes[rng.choice(self.voters)]
                voter.clock.ahead_s = rng.choice([7200.0, -7200.0, 0.0])
                self.checks.wall_is_wrong = True
                if voter.clock.ahead_s > 0.0:
                    self.checks.were_ahead.add(voter.name)
            case "drain":
                self.spawn(self._drain(rng.choice(self.names), rng.uniform(0.2, 3.0)))
            case "slow":
                net.slowness = rng.choice([1.0, 3.0, 10.0])

    def _hold_up(self, link: Link, sender: str) -> None:
        """Delay the sender's messages on this connection."""
        to = link.peer_of[sender]
        self.net.cut(sender, to)
        self.later(self.rng.uniform(0.1, 1.5), lambda: self.net.heal_one(sender, to))

    def _stuck_tasks(self, link: Link, sender: str) -> None:
        """Delay tasks in flight while another node becomes the leader."""
        self._hold_up(link, sender)
        self.spawn(self._transfer())

    def _go_on(self, process: Process) -> None:
        if process.stopped:
            self.note(process.name, "goes on")
            process.go_on(packets_first=self.rng.random() < 0.5)

    def _heal(self) -> None:
        self.note("-", "faults end")
        self.calm = self.net.calm = True
        self.net.catch = None
        self.net.slowness = 1.0
        self.net.heal()
        for node in self.nodes.values():
            node.clock.ahead_s = 0.0  # Otherwise, a wait for a date could last hours.
            if node.process is not None:
                node.process.die_at = None
                self._go_on(node.process)
            node.boot_if_down()

    async def _transfer(self) -> None:
        leader = self.leader()
        if leader is not None and leader.process is not None:
            await self.ask(leader, lambda _: self._hand_over(leader._log()), 2.0)

    async def _hand_over(self, raft: Raft) -> None:
        try:
            await raft.transfer_leadership()
        except RaftError:
            return

    async def _drain(self, name: str, seconds: float) -> None:
        for on in (True, False):
            done = False
            while not done:
                leader = self.leader()
                if leader is None:
                    await asyncio.sleep(0.1)
                    continue
                coordinator = leader.coordinator
                assert coordinator is not None
                answer = await self.ask(
                    leader, lambda _, c=coordinator, on=on: c.cluster.drain_member(name, on), 2.0
                )
                done = answer is not None and not isinstance(answer, ThaiyyalError)
                await asyncio.sleep(0.1)
            await asyncio.sleep(seconds if on else 0.0)

    # ---- clients

    async def ask(
        self, node: SimNode, call: Callable[[ClusterEngine], Awaitable[Any]], patience_s: float
    ) -> Any:
        """Send one request to a node. Return its response, its error, or None if it did not respond."""
        process, engine = node.process, node.engine
        if process is None or engine is None or not process.alive:
            await asyncio.sleep(0.05)
            return None

        async def work() -> Any:
            try:
                return await call(engine)
            except ThaiyyalError as error:
                return error

        request = process.spawn(work(), "request")
        died = asyncio.ensure_future(asyncio.shield(process.died))
        await asyncio.wait({request, died}, timeout=patience_s, return_when=asyncio.FIRST_COMPLETED)
        died.cancel()
        if request.done() and not request.cancelled():
            error = request.exception()
            if error is not None:
                self.fault(process, error)
                return None
            return request.result()
        request.cancel()
        return None

    def anybody(self) -> SimNode:
        up = [node for node in self.nodes.values() if node.is_up and node.engine is not None]
        return self.rng.choice(up or list(self.nodes.values()))

    async def client(self, number: int) -> None:
        """Act as one client: start a workflow, send the signals that it needs, and wait for its end."""
        rng = random.Random(f"{self.seed}/client{number}")
        checks = self.checks
        await asyncio.sleep(rng.random() * rng.choice([0.1, 3.0, 8.0]))
        name = rng.choice(sorted(self.workflows.plans))
        key = f"k{number}" if rng.random() < 0.7 else None
        inputs = codec.encode("x" * 9000) if rng.random() < 0.15 else None
        acknowledged: ExecutionView | None = None
        tries = 0
        while acknowledged is None and (key is not None or not tries):
            tries += 1
            request = StartRequest(
                execution_id=f"{number:04x}{tries:022x}",
                workflow=name.encode(),
                idempotency_key=key,
                tags={"client": str(number)},
                inputs=inputs,
            )
            checks.asked(request, name)
            wait_s = rng.choice([0.0, 0.0, 2.0])
            answer = await self.ask(
                self.anybody(),
                lambda engine, r=request, w=wait_s: engine.start([r], wait_s=w),
                rng.choice([1.0, 20.0]),
            )
            if isinstance(answer, list) and isinstance(answer[0], ExecutionView):
                acknowledged = answer[0]
            else:
                await asyncio.sleep(rng.random() * 0.3)
        if acknowledged is None:
            return
        id = acknowledged.id
        checks.acknowledged(id, request)
        self.note("client", f"{number} started {id} of {name}")
        if rng.random() < 0.2:
            self.spawn(self._cancel(id, rng.random() * 3))
        await self._signal_all(id, name)
        while True:
            view = await self.ask(
                self.anybody(), lambda engine: engine.get(id, wait_s=3.0), rng.choice([2.0, 15.0])
            )
            if isinstance(view, NotFound):
                self.wrong(f"{id} was acknowledged and is lost")
            if isinstance(view, ExecutionView) and view.status in TERMINAL:
                checks.seen_ended(view)
                return
            await asyncio.sleep(0.02)

    async def _cancel(self, id: str, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        self.checks.cancel_asked.add(id)
        while True:
            answer = await self.ask(
                self.anybody(), lambda engine: engine.call_leader(CancelExecution(id, reason="enough")), 20.0
            )
            if isinstance(answer, ExecutionView):
                self.note("client", f"cancelled {id}: {answer.status}")
                self.checks.cancel_acknowledged(answer)
                return
            if isinstance(answer, Conflict):
                return
            await asyncio.sleep(0.1)

    async def _signal_all(self, id: str, plan: str) -> None:
        for signal, payload in self.workflows.signals[plan]:
            await self._signal(id, signal, payload)

    async def _signal(self, id: str, name: str, payload: int) -> None:
        key = f"{name}/{payload}"
        while True:
            answer = await self.ask(
                self.anybody(),
                lambda engine: engine.call_leader(
                    SendSignal(id, name, codec.encode(float(payload)), key=key)
                ),
                20.0,
            )
            if isinstance(answer, ExecutionView | Conflict | NotFound):
                return
            if isinstance(answer, RequestInvalid):
                self.wrong(f"a step of {id} waits for {name}, and its signal is refused: {answer}")
            await asyncio.sleep(0.1)


def clean_up(world: ClusterWorld) -> None:
    """Close the files that the simulated processes left open."""
    world.checks.close_all()


def simulate(
    seed: int, directory: Path, *, faults_s: float | None = None, kind: type[ClusterWorld] = ClusterWorld
) -> ClusterWorld:
    """Run one simulation. A failure is raised with the end of the trace attached as a note."""
    logging.disable(logging.CRITICAL)
    made: list[ClusterWorld] = []
    collects = gc.isenabled()
    gc.disable()  # The objects of a dead process must not be finalized during a run.

    async def main() -> None:
        world = kind(seed, directory)
        made.append(world)
        world.loop.set_exception_handler(lambda loop, context: None)  # Callbacks report their own errors.
        seconds = faults_s if faults_s is not None else random.Random(seed).choice([4.0, 8.0, 12.0])
        try:
            async with asyncio.timeout(1000):
                with world.checks.recordings.watching():
                    await world.play(seconds)
        finally:
            for node in world.nodes.values():
                if node.process is not None and node.process.alive:
                    node.process.kill()
                    if node.coordinator is not None and world.failure is None:
                        world.checks.process_ended(node, node.coordinator)
            for task in list(world._context_tasks):
                task.cancel()

    try:
        run(main)
        if made[0].failure is not None:
            raise made[0].failure
    except BaseException as error:
        if made:
            error.add_note(made[0].story())
        error.add_note(f"repeat with: python -m tests.sim.coordinator{kind.option} --seed {seed}")
        raise
    finally:
        if made:
            clean_up(made[0])
        if collects:
            gc.enable()
        logging.disable(logging.NOTSET)
    return made[0]
