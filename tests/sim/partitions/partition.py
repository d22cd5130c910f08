"""One simulated partition: the real state machine, with a model of its log, its leader and its worker."""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from node.authorization.caller import Caller
from node.cluster.partitions.directory import Directory
from node.coordinator.leader.pending_call import refusal_error
from node.coordinator.leader.scheduling.ready_attempts import key_of
from node.coordinator.run import commands as c
from node.coordinator.run.apply import apply, outstanding
from node.coordinator.run.tenant_fence import served_part
from node.coordinator.settings import Settings
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.execution import AttemptKey
from node.coordinator.state.state import State
from node.coordinator.state.timers import TimerSet
from node.errors import NotLeader, OutcomeUnknown, ThaiyyalError
from node.features import schema
from node.features.partitions.handover.background import OutcomeRelay
from node.features.partitions.moves.driver import MoveDriver, tenants_with_work
from node.features.partitions.moves.parts import ImportSender, ImportTicket, Move, MovePart
from node.features.partitions.moves.state import CloseTenant
from node.features.partitions.tenant_state.part import RowsPart
from node.language.messages import SegmentResult
from node.schema.feature_levels import LEVEL_0_23
from tests.sim.partitions.scheduler import Future
from tests.unit.coordinator.plans import Seg, done, make_plan, put, waits

if TYPE_CHECKING:
    from tests.sim.partitions.world import World

TENANT = "shop"
PLAN = make_plan([Seg(effect="write"), Seg(effect="wait", after=[0]), Seg(effect="write", after=[1])])
WAIT = 1
"""The segment of `PLAN` that sleeps between its two writes."""


class Partition:
    """The committed state of a partition, which survives its leaders."""

    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name
        self.state = schema().state()
        self.state.level = LEVEL_0_23
        self.clock_offset_s = 1e6 + world.rng.choice([0.0, 2.0, 3600.0]) * world.rng.uniform(-1, 1)
        apply(self.state, c.Batch(self.now(), 0.5, 0, [put(PLAN)]))
        self.directory = Directory()  # the copy on the node that leads
        self.tasks: dict[
            AttemptKey, SegmentResult | None
        ] = {}  # at its worker, until the result is committed
        self.leader: Leader | None = None
        self.worker_follows: Leader | None = None  # the last leader that the worker has reported to

    def now(self) -> float:
        return self.world.clock.now + self.clock_offset_s

    def apply(self, command: c.Command) -> Any:
        revision = self.state.membership.revision
        fx = apply(self.state, c.Batch(self.now(), 0.5, 0, [command]))
        self.world.checks.applied(self, command, fx)
        if self.state.membership.revision != revision:
            self.world.on_announced(self)
        return fx.answers[0]

    def lose_leader(self, outage_s: float) -> None:
        """End the term. Some of its proposals still commit, and the old leader may notice only much later."""
        leader, self.leader, rng = self.leader, None, self.world.rng
        if leader is None:
            return
        committed = rng.randint(0, len(leader.proposals))
        for position, (command, future) in enumerate(leader.proposals):
            if position < committed:
                self.apply(command)
            self.world.clock.later(0.5, future.settle, OutcomeUnknown("the leader has changed"))
        self.world.clock.later(rng.choice([0.0, 0.0, 3.0]) * rng.random(), leader.stop)
        self.world.clock.later(outage_s, self.elect)

    def elect(self) -> None:
        """Start a term. The new leader's cluster time is slightly behind that of the old one."""
        self.clock_offset_s -= min(self.world.rng.random() * 0.03, self.now() - self.state.now)
        self.leader = Leader(self)
        self.leader.wake()


class EmptyStores:
    """Stands in for `history.db`. Ended executions are not stored."""

    is_complete = True

    def all_ended_in_memory(self) -> list[Any]:
        return []

    async def query_history(self, *query: Any) -> list[int]:
        return []


class Leader:
    """One term of a partition. It is the driver's `MoveEnvironment`, and acts as a `Coordinator`."""

    settings, stores = Settings(), EmptyStores()

    def __init__(self, partition: Partition) -> None:
        self._partition = partition
        self._world = world = partition.world
        self._clock = world.clock
        self.partition = partition.name
        self.state: State = partition.state
        self.is_leading = True  # as far as this node knows
        self.proposals: deque[tuple[c.Command, Future]] = deque()
        self._assigned: set[AttemptKey] = set()
        self._has_report = False
        self._is_paused = False
        self._timers: set[object] = set()
        self._loops: set[str] = set()
        self._driver = MoveDriver(self, TENANT)
        handover = SimpleNamespace(stop_order=lambda key: None)
        self.leader = SimpleNamespace(on_leadership_change=[], on_tenants_changed=[], handover=handover)
        self.commands, self.payloads = self, self.state.payloads
        self._relay = OutcomeRelay(self, self, None)  # type: ignore[arg-type]
        self._clock.later(world.delay(), self._receive_report)

    def stop(self) -> None:
        self.is_leading = False

    @property
    def is_current(self) -> bool:
        return self._partition.leader is self

    # ---- The log

    def submit(self, command: c.Command) -> Future:
        future = Future()
        if not self.is_current:
            self._clock.later(0.5, future.settle, NotLeader("this node is not the leader"))
        else:
            self.proposals.append((command, future))
            self._clock.later(self._world.rng.random() * 0.02, self._commit)
        return future

    def _commit(self) -> None:
        if not self.is_current:
            return
        command, future = self.proposals.popleft()
        answer = self._partition.apply(command)
        if isinstance(command, c.Completed | c.AttemptWithheld):
            key = command.id, command.segment, command.path, command.attempt
            self._assigned.discard(key)
            self._partition.tasks.pop(key, None)
        self._schedule_work()
        future.settle(refusal_error(answer) if isinstance(answer, CommandRefused) else answer)

    async def propose(self, command: c.Command, size: int = 0, caller: Caller | None = None) -> Any:
        self.state.tenant_homes.check_caller(caller)
        command = served_part(self.state, command, caller.tenant if caller else None)
        return await self.submit(command)

    # ---- Tasks and timers

    def _receive_report(self) -> None:
        if self.is_current:
            self._has_report, self._partition.worker_follows = True, self
            self._assigned = set(self._partition.tasks)
            for key, result in self._partition.tasks.items():
                if result is not None:
                    self.submit(c.Completed(*key, result))
            self._schedule_work()

    def is_held(self) -> bool:
        return self._is_paused or TENANT in self.state.tenant_homes.unconfirmed

    def _schedule_work(self) -> None:
        ready, timers = outstanding(self.state)
        for timer in timers:
            if (timer.key, timer.due) not in self._timers:
                self._timers.add((timer.key, timer.due))
                self._clock.later(max(timer.due - self.now(), 0.0) + 1e-6, self._fire, timer)
        for each in ready if self._has_report else ():
            if (key := key_of(each)) in self._assigned:
                continue
            if not self.state.tenant_homes.serves(
                TENANT
            ):  # It was handed over, but never reached the worker.
                self._assigned.add(key)
                self.submit(c.AttemptWithheld(*key))
            elif not self.is_held():
                self._assigned.add(key)
                self._clock.later(self._world.delay(), self._run_task, key, each.attempt.resume is not None)

    def _fire(self, timer: TimerSet) -> None:
        key = timer.key
        if self.is_current:
            fired = self.submit(c.TimerFired(key.id, key.segment, key.path, key.attempt))
            fired.waiter = lambda: self._timers.discard((key, timer.due))

    def _run_task(self, key: AttemptKey, is_resumed: bool) -> None:
        """Start a task at the worker, unless that has already reported to a newer leader."""
        partition, rng, segment = self._partition, self._world.rng, key[1]
        if partition.worker_follows is not self:
            return
        if segment == WAIT and not is_resumed:
            result = waits(PLAN, segment, duration_s=rng.uniform(0.2, 4.0))
        else:
            result = done(PLAN, segment, live=PLAN.segments[segment].edges_out)
        self._world.checks.task_started(key)
        partition.tasks[key] = None
        self._clock.later(rng.choice([0.05, 0.5, 3.0]) * rng.random(), self._end_task, key, result)

    def _end_task(self, key: AttemptKey, result: SegmentResult) -> None:
        self._partition.tasks[key] = result
        leader = self._partition.leader
        if leader is not None and leader._has_report:
            leader.submit(c.Completed(*key, result))

    # ---- The driver and the relay

    def wake(self) -> None:
        if TENANT in tenants_with_work(self) or self._loops:
            for step in (self._driver.advance, self._driver.report, self._relay_outcomes):
                if step.__name__ not in self._loops:
                    self._clock.spawn(self._repeat(step), lambda: self.is_leading)

    async def _repeat(self, step: Callable[[], Awaitable[bool]]) -> None:
        self._loops.add(step.__name__)
        while True:
            try:
                if not await step():
                    break
            except ThaiyyalError:
                await self.sleep(0.2)
        self._loops.remove(step.__name__)

    async def _relay_outcomes(self) -> bool:
        if TENANT not in self.state.handed.by_tenant or TENANT not in self.state.tenant_homes.fenced:
            return False
        if not await self._relay.relay(TENANT):
            await self.sleep(0.3)
        return True

    async def query(self, partition: str, query: Any, *, timeout_s: float) -> Any:
        return await self._world.call(self.partition, partition, query.execute)

    # ---- `MoveEnvironment`

    @property
    def directory(self) -> Directory:
        return self._partition.directory

    def now(self) -> float:
        return self._partition.now()

    async def sleep(self, seconds: float) -> None:
        await self._clock.sleep(seconds)

    async def commit_in(self, partition: str, commands: Sequence[c.Command]) -> bytes:
        async def serve(leader: Leader) -> bytes:
            return [await each or b"" for each in [leader.submit(command) for command in commands]][-1]

        result: bytes = await self._world.call(self.partition, partition, serve)
        return result

    async def time_in(self, partition: str) -> float:
        async def serve(leader: Leader) -> float:
            return leader.now()

        now: float = await self._world.call(self.partition, partition, serve, is_replayed=False)
        return now

    def create_parts(
        self, ticket: ImportTicket, target: str, offset_s: float, send: ImportSender
    ) -> list[MovePart]:
        node = SimpleNamespace(partition_calls=self, partitions=self)
        return [RowsPart(Move(TENANT, ticket.epoch, target, offset_s, node, self, send))]  # type: ignore[arg-type]

    async def close_tenant(self, tenant: str, epoch: int) -> None:
        self._is_paused = True
        try:
            await self.sleep(self._world.rng.random() * 0.1)
            running = self._assigned if self._has_report else map(key_of, outstanding(self.state)[0])
            await self.propose(CloseTenant(tenant, epoch, sorted(running)))
        finally:
            self._is_paused = False
            if self.is_current:
                self._schedule_work()

    async def complete_parts(self, tenant: str, epoch: int, target: str) -> None:
        await self.sleep(0.01)

    async def purge_parts(self, tenant: str, epoch: int) -> None:
        await RowsPart.purge(None, self, tenant, epoch)  # type: ignore[arg-type]
