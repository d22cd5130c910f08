"""Real coordinators, assigners and consumer managers in virtual time, on an unreliable network."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import compress
from pathlib import Path
from typing import Any

import msgspec

from node.cluster.rpc.queries import response_decoder
from node.coordinator.state.resources.packages import StoredPackage
from node.errors import OutcomeUnknown, Overloaded, ThaiyyalError
from node.features.triggers.message_triggers.assigner import PartitionAssigner
from node.features.triggers.message_triggers.assignment_task import ConsumerContext
from node.features.triggers.message_triggers.consumer_manager import ConsumerManager
from node.features.triggers.message_triggers.dry_run import MessagePeeker
from node.features.triggers.message_triggers.rows import PARTITIONS
from node.features.triggers.message_triggers.wire import PEEK_METHOD
from node.language import codec
from node.language.packages.descriptions import PackageDescription, TriggerTypeDescription
from tests.features.triggers.message_triggers.brokers import FakeBrokers
from tests.features.triggers.rig import ScheduleCluster, scheduled

_FIELDS = {
    "type": "object",
    "properties": {"topic": {"type": "string"}, "poll_s": {"type": "number"}},
    "additionalProperties": False,
}
ACME = PackageDescription(
    name="acme",
    version="1.0",
    triggers={
        "acme.topic": TriggerTypeDescription(schema=_FIELDS, has_positions=True, has_partitions=True),
        "acme.queue": TriggerTypeDescription(schema=_FIELDS),
    },
)


class TriggerCluster:
    """A cluster that runs message triggers.

    `trouble` is the fraction of requests that are lost, delayed or duplicated. `deaf` holds the nodes that the leader
    cannot reach, although they can reach it.
    """

    def __init__(self, schedules: ScheduleCluster, group: asyncio.TaskGroup, seed: int) -> None:
        self.schedules, self.cluster = schedules, schedules.cluster
        self.rng = random.Random(seed)
        self.servers = FakeBrokers()
        self.trouble = 0.0
        self.deaf: set[str] = set()
        self.lacking: set[str] = set()
        self.calls = 0
        self.holders: dict[str, tuple[ConsumerManager, asyncio.Task[None]]] = {}
        self._group = group
        self.tasks: list[asyncio.Task[None]] = []
        self.add(ACME)
        for id, node in self.cluster.nodes.items():
            self.restart(id)
            self.spawn(PartitionAssigner(node.coordinator, self, self.cluster).run())
        self.spawn(self._tell_packages())

    def add(self, package: PackageDescription) -> None:
        for node in self.cluster.nodes.values():
            node.coordinator.state.packages[package.pin] = StoredPackage(package, (), "r1")

    def spawn(self, work: Any) -> asyncio.Task[None]:
        self.tasks.append(self._group.create_task(work))
        return self.tasks[-1]

    def restart(self, id: str) -> None:
        """Kill and restart the node's consumer manager."""
        if id in self.holders:
            self.holders[id][1].cancel()
        means = ConsumerContext(
            node_id=id,
            call_leader=self._ask,
            start=lambda requests: self._sent(partial(self._start, requests)),
            sources=self.servers,
            encryptor_for_new=lambda tenant: asyncio.sleep(0),
            level=lambda: self.cluster.coordinator.state.level,
            rng=self.rng,
        )
        holder = ConsumerManager(means)
        self.holders[id] = holder, self.spawn(holder.run())

    async def _tell_packages(self) -> None:
        while True:
            leader = self.cluster.coordinator
            for id, worker in leader.leader.scheduler.workers.items():
                why = "no build for it" if id in self.lacking else ""
                worker.packages = dict.fromkeys(leader.state.packages, why)
            await asyncio.sleep(0.25)

    async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float) -> bytes:
        self.calls += 1
        if peer in self.deaf:
            raise OutcomeUnknown("no answer")
        if method == PEEK_METHOD:
            return await MessagePeeker(self.servers).peek("leader", payload)
        return await self._sent(partial(self.holders[peer][0].handle_assignments, "leader", payload))

    async def _start(self, requests: list[Any]) -> list[Any]:
        """Start executions. Any request of the batch may be rejected at random before it is proposed."""
        passes = [self.rng.random() >= self.trouble / 2 for _ in requests]
        answers = iter(await self.cluster.coordinator.starts.start(list(compress(requests, passes))))
        return [next(answers) if each else Overloaded("full", limit="inbox") for each in passes]

    async def _ask(self, question: Any) -> Any:
        answer = await self._sent(partial(self.schedules.ask, question))
        return response_decoder(type(question))(msgspec.msgpack.encode(answer))

    async def _sent(self, request: Callable[[], Awaitable[Any]]) -> Any:
        await asyncio.sleep(self.rng.uniform(0.001, 0.01))
        if self.rng.random() >= self.trouble:
            return await request()
        for _ in range(self.rng.randrange(3)):
            self.spawn(self._late(request, self.rng.choice([0.0, 0.03, 0.3, 3.0]) * self.rng.random()))
        raise OutcomeUnknown("no answer")

    async def _late(self, request: Callable[[], Awaitable[Any]], delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        with suppress(ThaiyyalError):
            await request()

    async def put(self, kind: str, when: dict[str, Any] | None = None, **definition: Any) -> None:
        """Save the schedule `s`, and wait two seconds."""
        await self.schedules.put(when={f"acme.{kind}": {}, **(when or {})}, **definition)
        await asyncio.sleep(2.0)

    async def pause_and_resume(self, times: int = 1) -> None:
        for _ in range(times):
            for pause in (True, False):
                await self.schedules.pause(pause=pause)
                await asyncio.sleep(0.5)

    async def trigger(self) -> Any:
        return (await self.schedules.view()).trigger

    def ledger(self, partition: str = "") -> Any:
        return PARTITIONS.of(self.cluster.coordinator.state)["default", "s", partition].ledger

    def executions(self) -> list[Any]:
        """Return all executions in start order."""
        found = [*self.schedules.ended, *self.cluster.coordinator.state.executions.values()]
        return sorted(found, key=lambda x: x.number)

    async def started(self, after_s: float = 3.0) -> list[Any]:
        """Wait, then return the `event` input of each execution."""
        await asyncio.sleep(after_s)
        return [codec.decode(x.context).get("event") for x in self.executions()]


@asynccontextmanager
async def world(directory: Path, *, seed: int = 0, **cluster: Any) -> AsyncIterator[TriggerCluster]:
    async with scheduled(directory, **cluster) as schedules, asyncio.TaskGroup() as group:
        found = TriggerCluster(schedules, group, seed)
        yield found
        for task in found.tasks:
            task.cancel()
