"""A coordinator on an in-memory log, with fake workers that the test controls."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from node.coordinator.coordinator import Coordinator
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.engine import StartRequest
from node.coordinator.run.commands import MemberUp
from node.coordinator.settings import Settings
from node.coordinator.state.feature_levels import LEVEL
from node.features import schema
from node.language.messages import ControlPlan, SegmentResult, Task
from node.schema.feature_levels import SERVED_LEVEL_MIN
from node.worker.messages import AttemptLoss, TaskFrame, TaskOutcome
from raft.driver import LeaderReady

encode = msgspec.msgpack.Encoder().encode


class MemoryLog:
    """An in-memory log with one voter, which survives a restart of its coordinator.

    Commands are appended to `entries` before they are applied.
    """

    def __init__(self) -> None:
        self.entries: list[tuple[int, list[bytes]]] = []  # (term, commands)
        self.term = 0
        self.coordinator: Coordinator | None = None
        self.error: Exception | None = None  # raised by the next proposals
        self._queue: list[tuple[bytes, asyncio.Future[Any]]] = []
        self.held = False  # nothing is committed while True

    def open(self, coordinator: Coordinator) -> None:
        """Replay the log into the coordinator, then make it the leader."""
        self.term += 1
        self.coordinator = coordinator
        self._queue = []
        for index, (term, commands) in enumerate(self.entries, start=1):
            if index > coordinator.replica.applied_index:
                coordinator.replica.apply(index, term, commands)
        self.entries.append((self.term, []))
        coordinator.replica.apply(len(self.entries), self.term, [])
        coordinator.attach_log(self)
        coordinator.on_raft_event(LeaderReady(self.term))

    def propose_nowait(self, command: bytes) -> asyncio.Future[Any]:
        if self.error is not None:
            raise self.error
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._queue.append((command, future))
        if len(self._queue) == 1 and not self.held:
            asyncio.get_running_loop().call_soon(self.commit)
        return future

    def commit(self) -> None:
        """Commit all pending proposals as one entry, and apply it."""
        queue, self._queue = self._queue, []
        if not queue or self.coordinator is None:
            return
        commands = [command for command, _ in queue]
        self.entries.append((self.term, commands))
        results = self.coordinator.replica.apply(len(self.entries), self.term, commands)
        for (_, future), result in zip(queue, results, strict=True):
            if not future.done():
                future.set_result(result)

    async def scrub(self, make_durable: Callable[[], Awaitable[None]], *, wait_s: float) -> None:
        """Call `make_durable`. This log has no files to scrub."""
        await make_durable()

    async def read_barrier(self) -> int:
        assert self.coordinator is not None
        return self.coordinator.replica.applied_index


Behave = Callable[[Task], SegmentResult | AttemptLoss | None]


class FakeWorkers:
    """Runs each task by calling `behave` in the next turn of the loop; None leaves it running."""

    def __init__(self, coordinator: Coordinator, behave: Behave, *, id: str = "w1") -> None:
        self.id = id
        self.behave = behave
        self.running: dict[Any, TaskFrame] = {}
        self.seen: list[Task] = []
        self.cancelled: list[Any] = []
        self._coordinator = coordinator
        self._outcomes: list[TaskOutcome] = []

    def submit(self, tasks: Sequence[TaskFrame]) -> None:
        for frame in tasks:
            task = frame.task
            self.seen.append(task)
            self.running[(task.execution_id, task.segment, task.path, task.attempt)] = frame
            result = self.behave(task)
            if result is not None:
                self.finish(task, result)

    def give_back(self, key: Any, *, cancelled: bool) -> None:
        """Do nothing, because every task starts as soon as it arrives."""

    def cancel(
        self, execution_id: str, segment: int, path: tuple[int, ...], attempt: int, *, gently: bool = False
    ) -> None:
        self.cancelled.append((execution_id, segment, path, attempt))

    def finish(self, task: Task, result: SegmentResult | AttemptLoss) -> None:
        """Report the task's result to the leader."""
        key = (task.execution_id, task.segment, task.path, task.attempt)
        del self.running[key]
        if isinstance(result, AttemptLoss):
            self._outcomes.append(TaskOutcome(*key, lost=result))
        else:
            self._outcomes.append(TaskOutcome(*key, result=encode(result)))
        if len(self._outcomes) == 1:
            asyncio.get_running_loop().call_soon(self._deliver)

    def _deliver(self) -> None:
        outcomes, self._outcomes = self._outcomes, []
        self._coordinator.leader.reports.handle_outcomes(self.id, outcomes)


class Plans:
    """A compiler that knows plans by name: the payload b"name" is the plan registered under it."""

    def __init__(self, *plans: tuple[str, ControlPlan]) -> None:
        self.plans = dict(plans)
        self.compiled = 0

    def __call__(self, raw: bytes, packages: object = None) -> CompiledDefinition:
        self.compiled += 1
        name = raw.decode().strip().strip('"')
        plan = self.plans[name]
        return CompiledDefinition(plan.hash, f'"{name}"'.encode(), plan, encode(plan), "w")


class Rig:
    """The coordinator, log and workers of one test."""

    def __init__(self, coordinator: Coordinator, log: MemoryLog, workers: FakeWorkers) -> None:
        self.engine = coordinator
        self.log = log
        self.workers = workers
        self._ids = 0

    def request(self, plan: str = "plan", **fields: Any) -> StartRequest:
        """Return a request that starts an inline plan with the next execution id."""
        self._ids += 1
        return StartRequest(execution_id=f"{self._ids:026x}", **({"workflow": plan.encode()} | fields))

    async def run(self, plan: str = "plan", **fields: Any) -> Any:
        """Start an execution and wait for it to end."""
        (view,) = await self.engine.starts.start([self.request(plan, **fields)], wait_s=10)
        if isinstance(view, Exception):
            raise view
        return view


def echo(plan_of: dict[bytes, ControlPlan]) -> Behave:
    """Return a `behave` function in which every step outputs its own index."""

    def behave(task: Task) -> SegmentResult:
        plan = plan_of[task.plan_hash]
        steps = plan.segments[task.segment].steps
        live = tuple(edge.index for edge in plan.edges if edge.source_segment == task.segment)
        return SegmentResult({s: bytes([s % 128]) for s in steps}, live, None, dict.fromkeys(steps, (0, 10)))

    return behave


@contextlib.asynccontextmanager
async def running(
    directory: Path,
    plans: dict[str, ControlPlan],
    *,
    log: MemoryLog | None = None,
    behave: Behave | None = None,
    settings: Settings | None = None,
    capacity: int = 1000,
    seed: int = 1,
    serve: bool = False,
    level: int = LEVEL,
    **more: Any,
) -> AsyncIterator[Rig]:
    """Yield a rig with a leading coordinator and one worker. `level` is the cluster feature level."""
    assert level >= SERVED_LEVEL_MIN, "no leader serves a lower level; use `Machine` for its rules"
    log = log or MemoryLog()
    coordinator = Coordinator(
        directory,
        compile_payload=more.pop("compile_payload", None) or Plans(*plans.items()),
        settings=settings,
        rng=random.Random(seed),
        schema=schema(),
        **more,
    )
    workers = FakeWorkers(coordinator, behave or echo({plan.hash: plan for plan in plans.values()}))
    background = None
    try:
        level_max, coordinator.cluster.level_max = coordinator.cluster.level_max, lambda: level
        log.open(coordinator)
        coordinator.leader.roster.attach("w1", workers, capacity=capacity)
        await coordinator.wait_leading()
        coordinator.cluster.level_max = level_max
        if level > coordinator.state.level:
            await raise_level(coordinator, level)
        background = asyncio.create_task(coordinator.serve()) if serve else None
        yield Rig(coordinator, log, workers)
    finally:
        if background is not None:
            background.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await background
        log.coordinator = None
        await coordinator.close()


async def member_up(coordinator: Coordinator, **fields: Any) -> Any:
    """Record that a member is up, as its first report to the leader would. Return the member."""
    return await coordinator.commands.propose(
        MemberUp(**{"queues": None, "labels": {}, "level": LEVEL} | fields)
    )


async def raise_level(coordinator: Coordinator, level: int) -> None:
    """Raise the feature level by registering a single member that supports it."""
    await member_up(
        coordinator,
        id="n1",
        address="a:1",
        api_address="a:2",
        role="voter",
        version="1",
        slots=1,
        level=level,
    )
    await coordinator.cluster.raise_level()


async def settle() -> None:
    """Yield to the event loop often enough for pending callbacks to run."""
    for _ in range(50):
        await asyncio.sleep(0)
