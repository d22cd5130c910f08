"""A test cluster of coordinators, workers and their peer connections, in one process and in virtual time.

The log is a single list that all replicas apply together, and the test chooses the leader. A connection loses its
in-flight messages when it breaks, and can drop all messages in one direction. The test controls the runner pools.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections import Counter
from collections.abc import AsyncIterator, Callable, Coroutine
from functools import wraps
from pathlib import Path
from typing import Any

import msgspec

from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import StartRequest
from node.coordinator.leader.workers.remote_workers import RemoteSettings, RemoteWorkers
from node.coordinator.settings import Settings
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.invariants import check_invariants
from node.errors import Overloaded
from node.features import schema
from node.language.messages import ControlPlan, SegmentResult, Task
from node.worker.agent import AgentSettings, WorkerAgent
from node.worker.messages import AttemptLoss, TaskFrame, TaskHeartbeat, TaskOutcome
from node.worker.task_protocol import TaskPort, WorkerInfo, decode
from raft.driver import LeaderReady
from raft.effects import Role, RoleChanged
from raft.errors import NotLeader, OutcomeUnknown
from raft.errors import Overloaded as LogOverloaded
from tests.sim.coordinator.runtime.virtual_loop import run
from tests.unit.coordinator.plans import stopped
from tests.unit.coordinator.rig import Plans, echo
from tests.waiting import until

encode = msgspec.msgpack.Encoder().encode
EPOCH = 1_700_000_000.0
LATENCY_S = 0.001
HEARTBEAT_S = 0.15  # Raft heartbeat interval


def virtual(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Decorate an async test so that it runs in virtual time."""

    @wraps(test)
    def wrapper(*args: Any, **kwargs: Any) -> None:
        run(test(*args, **kwargs))

    return wrapper


def stay_running(task: Task) -> None:
    """Leave the task running until the test ends it. Pass this function as `behave`."""


async def dispatch_only_to(cluster: Cluster, name: str) -> None:
    """Make this node the only one that accepts tasks, and wait until the leader knows it."""
    for id, worker in cluster.all().items():
        if id != name:
            worker.pool.credits_max = 0
            worker.agent.set_pool(worker.pool)
    await asyncio.sleep(0.01)


class Clock:
    """Virtual time with a wall clock of its own."""

    def __init__(self, wall_offset: float = EPOCH) -> None:
        self.wall_offset = wall_offset
        self.slept_s = 0.0  # time during which the event loop's clock was suspended

    def monotonic(self) -> float:
        return asyncio.get_running_loop().time() + self.slept_s

    def wall(self) -> float:
        return asyncio.get_running_loop().time() + self.slept_s + self.wall_offset


class Links:
    """A fake `TaskLinks` for one node."""

    def __init__(self, net: Net, node_id: str) -> None:
        self.net = net
        self.node_id = node_id
        self.on_frames: Any = None
        self.on_up: Any = None
        self.on_down: Any = None
        self.full = False  # if True, every send is rejected
        net.links[node_id] = self

    def handle(self, *, on_frames: Any, on_up: Any, on_down: Any) -> None:
        self.on_frames, self.on_up, self.on_down = on_frames, on_up, on_down

    def role_of(self, peer: str) -> None:
        return None

    def peers_up(self) -> list[str]:
        return [peer for peer in self.net.links if frozenset((peer, self.node_id)) in self.net.up]

    def send(self, peer: str, frame: bytes) -> bool:
        return not self.full and self.net.send(self.node_id, peer, frame)


class Net:
    """Tracks the open connections between pairs of nodes. Reconnecting creates a new connection."""

    def __init__(self) -> None:
        self.links: dict[str, Links] = {}
        self.up: dict[frozenset[str], int] = {}
        self.deaf: set[tuple[str, str]] = set()  # (from, to) pairs whose messages are dropped
        self.log: list[tuple[str, str, Any]] = []
        self._arrives: dict[tuple[str, str], float] = {}
        self._number = 0

    def connect(self, a: str, b: str) -> None:
        self._number += 1
        self.up[frozenset((a, b))] = self._number
        for here, there in ((a, b), (b, a)):
            self.links[here].on_up(there)

    def cut(self, a: str, b: str) -> None:
        if self.up.pop(frozenset((a, b)), None) is not None:
            for here, there in ((a, b), (b, a)):
                if here in self.links:
                    self.links[here].on_down(there, "cut")

    def send(self, source: str, target: str, frame: bytes) -> bool:
        number = self.up.get(frozenset((source, target)))
        if number is None:
            return False
        loop = asyncio.get_running_loop()
        at = self._arrives.get((source, target), 0.0)
        at = self._arrives[source, target] = max(loop.time() + LATENCY_S, at + 1e-6)  # in order
        loop.call_at(at, self._arrive, source, target, frame, number)
        return True

    def _arrive(self, source: str, target: str, frame: bytes, number: int) -> None:
        if self.up.get(frozenset((source, target))) != number or (source, target) in self.deaf:
            return
        self.log.append((source, target, decode(frame)))
        self.links[target].on_frames(source, [frame])

    def sent(self, kind: type, target: str | None = None) -> list[Any]:
        """Return the delivered messages of this type."""
        return [m for _, to, m in self.log if isinstance(m, kind) and target in (None, to)]


Behave = Callable[[Task], SegmentResult | AttemptLoss | None]


class FakePool:
    """A fake runner pool that gets each task's result from `behave`.

    If `behave` returns None, the task runs until `finish` is called.
    """

    def __init__(self, behave: Behave, capacity: int = 10) -> None:
        self.behave = behave
        self.credits_max = capacity
        self.frames: dict[Any, TaskFrame] = {}
        self.started: list[Any] = []
        self.cancelled: list[Any] = []
        self.unbegun: set[Any] = set()  # keys of `frames` that are waiting for a runner
        self.see_cancelled: set[Any] = set()  # Tasks whose `ctx.cancelled` is set without an interruption.
        self.agent: WorkerAgent | None = None
        self.peak = 0
        self.full = False

    def submit(self, frames: Any) -> None:
        if self.full:
            raise Overloaded("the pool is full", limit="backlog_max")
        for frame in frames:
            task = frame.task
            key = (task.execution_id, task.segment, task.path, task.attempt)
            if key in self.frames:
                continue
            self.frames[key] = frame
            self.started.append(key)
            result = self.behave(task)
            if result is not None:
                self.finish(key, result)
        self.peak = max(self.peak, len(self.frames))

    def finish(self, key: Any, result: SegmentResult | AttemptLoss) -> None:
        del self.frames[key]
        lost = result if isinstance(result, AttemptLoss) else None
        outcome = TaskOutcome(*key, None if lost else encode(result), lost)
        asyncio.get_running_loop().call_soon(self._deliver, outcome)

    def _deliver(self, outcome: TaskOutcome) -> None:
        if self.agent is not None:
            self.agent.outcomes([outcome])

    def beat(self, key: Any, details: bytes) -> None:
        assert self.agent is not None
        self.agent.heartbeats([TaskHeartbeat(*key, details)])

    def cancel(self, *key: Any, gently: bool = False) -> None:
        self.cancelled.append(key)
        if key in self.frames:
            self.finish(key, stopped())

    def lose_writes(self, code: Any, reason: str, expired_s: float) -> int:
        writes = [key for key, frame in self.frames.items() if frame.effect == "write"]
        keys = [key for key in writes if self.frames[key].grace_s <= expired_s]
        self.give_back([key for key in writes if key not in keys])
        for key in keys:
            self.finish(key, AttemptLoss(code, reason, True, False))
        return len(keys)

    def give_back(self, keys: Any, *, cancelled: bool = False) -> None:
        if cancelled:
            self.see_cancelled.update(keys)
        for key in keys:
            if key in self.frames and key in self.unbegun:
                self.started.remove(key)
                self.finish(key, AttemptLoss("not_taken", "the node leaves", False, False))

    def give_up(self, keys: Any) -> None:
        for key in keys:
            self.cancel(*key, gently=True)

    def running(self) -> list[Any]:
        return list(self.frames)


class Worker:
    """A node's agent and pool. `restart` simulates a new process with the same id."""

    def __init__(self, cluster: Cluster, node_id: str, role: str, **info: Any) -> None:
        self.cluster = cluster
        self.id = node_id
        self.info = WorkerInfo(
            address=f"{node_id}:7411",
            api_address=f"{node_id}:7410",
            role=role,
            version="1",
            **{"level": LEVEL, "slots": 2, **info},
        )
        self.port = TaskPort(node_id, Links(cluster.net, node_id))
        self.leaders: list[tuple[str, int]] = []
        self.on_time: Any = None
        self._begin()

    def _begin(self) -> None:
        self.pool = FakePool(self.cluster.behave)
        self.agent = WorkerAgent(
            self.port,
            self.info,
            settings=AgentSettings(),
            on_leader=lambda leader, term: self.leaders.append((leader, term)),
            on_time=lambda *told: self.on_time(*told) if self.on_time is not None else None,
            rng=self.cluster.rng,
        )
        self.pool.agent = self.agent
        self.agent.set_pool(self.pool)

    def stop(self) -> None:
        """Simulate kill -9: connections break and running tasks are lost."""
        self.pool.agent = None
        self.agent.close()
        for other in list(self.cluster.net.links):
            self.cluster.net.cut(self.id, other)

    def restart(self) -> None:
        self.stop()
        self._begin()


class Log:
    """One replica's interface to the shared log."""

    def __init__(self, cluster: Cluster, node_id: str) -> None:
        self.cluster = cluster
        self.node_id = node_id

    def propose_nowait(self, command: bytes) -> asyncio.Future[Any]:
        return self.cluster.propose(self.node_id, command)

    async def read_barrier(self) -> int:
        await asyncio.sleep(LATENCY_S)
        if self.cluster.leader != self.node_id or self.cluster.isolated:
            raise NotLeader("not confirmed", leader_id=None)
        return len(self.cluster.entries)


class Node(Worker):
    """A voter, which has a replica as well as a worker."""

    def __init__(self, cluster: Cluster, node_id: str, clock: Clock, settings: Settings) -> None:
        self.clock = clock
        self.coordinator = Coordinator(
            cluster.directory / node_id,
            schema=schema(),
            compile_payload=Plans(*cluster.plans.items()),
            settings=settings,
            clock=clock,
            rng=cluster.rng,
            run_blocking=_at_once,
        )
        self.coordinator.cluster.level_max = lambda: cluster.level_max
        super().__init__(cluster, node_id, "voter")
        self.coordinator.attach_log(Log(cluster, node_id))
        self.workers = RemoteWorkers(
            self.coordinator.leader,
            self.port,
            term=lambda: cluster.term,
            confirm=Log(cluster, node_id).read_barrier,
            gather=lambda ready: asyncio.get_running_loop().call_later(HEARTBEAT_S, ready),
            stir=lambda: setattr(cluster, "rests", False),
            rests=lambda: cluster.rests,
            settings=RemoteSettings(),
            gossip_alive=lambda _: True,
            is_dead=cluster.is_dead,
        )
        self.coordinator.on_members = self.workers.members_changed
        self.on_time = self.coordinator.leader.observe_time


async def _at_once(work: Any) -> Any:
    await asyncio.sleep(LATENCY_S)
    return work()


class Cluster:
    """Owns the nodes, the network and the shared log."""

    level_max = LEVEL

    def __init__(self, directory: Path, plans: dict[str, ControlPlan], behave: Behave | None) -> None:
        self.directory = directory
        self.plans = plans
        self.behave: Behave = behave or echo({plan.hash: plan for plan in plans.values()})
        self.rng = random.Random(1)
        self.net = Net()
        self.entries: list[tuple[int, list[bytes]]] = []
        self.term = 0
        self.leader = ""
        self.rests = False  # whether Raft reports the cluster as idle
        self.refusals = 0  # number of upcoming proposals to reject
        self.isolated = False  # the leader reaches no majority: nothing is committed
        self.nodes: dict[str, Node] = {}
        self.workers: dict[str, Worker] = {}  # nodes without a log
        self._pending: list[tuple[str, bytes, asyncio.Future[Any]]] = []
        self._ids = 0

    # ---- the log

    def propose(self, node_id: str, command: bytes) -> asyncio.Future[Any]:
        if node_id != self.leader:
            raise NotLeader("not the leader", leader_id=self.leader)
        if self.refusals:
            self.refusals -= 1
            raise LogOverloaded("full", limit="queue", retry_after_s=0.1)
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._pending.append((node_id, command, future))
        if len(self._pending) == 1:
            asyncio.get_running_loop().call_later(LATENCY_S, self._commit)
        return future

    def _commit(self) -> None:
        if self.isolated or not self._pending:
            return
        pending, self._pending = self._pending, []
        results = self._apply([command for _, command, _ in pending])
        for (node_id, _, future), result in zip(pending, results[pending[0][0]], strict=True):
            assert node_id == self.leader
            if not future.done():
                future.set_result(result)

    def _apply(self, commands: list[bytes]) -> dict[str, Any]:
        self.entries.append((self.term, commands))
        return {
            id: node.coordinator.replica.apply(len(self.entries), self.term, commands)
            for id, node in self.nodes.items()
        }

    def depose(self) -> None:
        """Make the leader step down, and discard its uncommitted proposals."""
        leader, self.leader = self.leader, ""
        pending, self._pending = self._pending, []
        self.isolated = False
        for _, _, future in pending:
            if not future.done():
                future.set_exception(OutcomeUnknown("deposed"))
                future.exception()
        if leader:
            self.nodes[leader].coordinator.on_raft_event(RoleChanged(Role.FOLLOWER, self.term, None))

    def elect(self, node_id: str) -> None:
        """Start a new term with this node as the leader."""
        self.depose()
        self.term += 1
        self.leader = node_id
        for id, node in self.nodes.items():
            if id != node_id:
                node.coordinator.on_raft_event(RoleChanged(Role.FOLLOWER, self.term, node_id))
        self._apply([])
        self.nodes[node_id].coordinator.on_raft_event(LeaderReady(self.term))

    # ---- nodes

    async def is_dead(self, address: str) -> bool:
        node_id = address.partition(":")[0]
        found = self.nodes.get(node_id) or self.workers.get(node_id)
        return found is not None and found.pool.agent is None

    def add_voter(self, node_id: str, *, wall_ahead: float = 0.0, **settings: Any) -> Node:
        node = Node(self, node_id, Clock(EPOCH + wall_ahead), Settings(flush_interval_s=0.2, **settings))
        for index, (term, commands) in enumerate(self.entries, start=1):
            node.coordinator.replica.apply(index, term, commands)
        self.nodes[node_id] = node
        for other in self.nodes:
            if other != node_id:
                self.net.connect(node_id, other)
        for other in self.workers:
            self.net.connect(node_id, other)
        return node

    def add_worker(self, node_id: str, *, connected: bool = True, **info: Any) -> Worker:
        worker = self.workers[node_id] = Worker(self, node_id, "worker", **info)
        if connected:
            self.connect(node_id)
        return worker

    def connect(self, node_id: str) -> None:
        for voter in self.nodes:
            if voter != node_id:
                self.net.connect(voter, node_id)

    async def admit(self, *node_ids: str) -> None:
        """Add these nodes as members, as a join does."""
        if not node_ids:
            return
        _, token = await self.coordinator.cluster.create_token("any", 3600.0, len(node_ids))
        for id in node_ids:
            info = self.all()[id].info
            member = ClusterMember(
                id,
                info.address,
                info.api_address,
                info.role,  # type: ignore[arg-type]
                info.version,
                info.slots,
                info.queues,
                info.labels,
                key=id.encode(),
                level=info.level,
            )
            await self.coordinator.cluster.admit(token.hash, member)

    # ---- helpers for tests

    @property
    def coordinator(self) -> Coordinator:
        return self.nodes[self.leader].coordinator

    @property
    def remote(self) -> RemoteWorkers:
        return self.nodes[self.leader].workers

    def all(self) -> dict[str, Worker]:
        return {**self.nodes, **self.workers}

    def request(self, plan: str = "plan", **fields: Any) -> StartRequest:
        self._ids += 1
        return StartRequest(execution_id=f"{self._ids:026x}", **({"workflow": plan.encode()} | fields))

    async def start(self, plan: str = "plan", **fields: Any) -> str:
        (view,) = await self.coordinator.starts.start([self.request(plan, **fields)])
        assert not isinstance(view, Exception), view
        return view.id

    async def ended(self, execution_id: str, within_s: float = 30.0) -> Any:
        """Wait for the execution to end, and return its view."""
        await self.until(lambda: self._has_ended(execution_id), within_s)
        return await self.coordinator.executions.get(execution_id, stale=True)

    def _has_ended(self, execution_id: str) -> bool:
        return bool(self.leader) and execution_id not in self.coordinator.replica.state.executions

    async def until(self, condition: Callable[[], Any], within_s: float = 30.0) -> None:
        """Assert that the condition holds within a liveness bound, in virtual time."""
        await until(condition, every_s=0.005, timeout_s=within_s)

    def where(self, key_part: str) -> list[str]:
        """Return the nodes whose pools have an attempt of this execution."""
        return [id for id, worker in self.all().items() for key in worker.pool.frames if key[0] == key_part]

    def starts(self) -> Counter[Any]:
        """Count how often each attempt was started, over all nodes."""
        return Counter(key for worker in self.all().values() for key in worker.pool.started)


@contextlib.asynccontextmanager
async def cluster_of(
    directory: Path,
    plans: dict[str, ControlPlan],
    *,
    voters: int = 1,
    workers: tuple[str, ...] = (),
    behave: Behave | None = None,
    ready: bool = True,
    worker_slots: int = 2,
    level: int = LEVEL,
    **settings: Any,
) -> AsyncIterator[Cluster]:
    """Yield a cluster of voters (v1, v2, …) and workers, led by v1.

    By default, all nodes are members, are up, and have a session. Invariants are checked on exit.
    """
    cluster = Cluster(directory, plans, behave)
    cluster.level_max = level
    for number in range(1, voters + 1):
        (directory / f"v{number}").mkdir(parents=True)
        cluster.add_voter(f"v{number}", **settings)
    cluster.elect("v1")
    await cluster.until(lambda: cluster.remote.status_of("v1") == "up")
    for name in workers:
        cluster.add_worker(name, slots=worker_slots)
    await cluster.admit(*(f"v{number}" for number in range(2, voters + 1)), *workers)
    serving = [asyncio.create_task(node.coordinator.serve()) for node in cluster.nodes.values()]
    try:
        if ready:
            await cluster.until(lambda: all(cluster.remote.status_of(id) == "up" for id in cluster.all()))
        yield cluster
        for node in cluster.nodes.values():
            check_invariants(node.coordinator.replica.state)
            assert node.coordinator.stats()["attempts_rescued_total"] == 0
            assert node.coordinator.stats()["executions_without_next_step"] == 0
    finally:
        for worker in cluster.all().values():
            worker.agent.close()
        for node in cluster.nodes.values():
            await node.workers.close()
        for task in serving:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task
        for node in cluster.nodes.values():
            await node.coordinator.close()
