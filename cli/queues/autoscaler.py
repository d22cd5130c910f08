"""`autoscale`: as many workers as the load wants, by a command of the operator's or as processes on this machine.

Once a second: how much work is there (`GET /v1/autoscale`), how many workers should there be, and what has to be done
for it (node/worker/scaling.py). Who is one too many is drained first, and ends when nothing runs there any more; when
the load comes back before that, it is taken back. While no node answers, nothing changes.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Protocol

import click

from cli.ui.hints import with_node
from node.worker.autoscaling.scaler import Scaler, ScalingCapacity, ScalingLimits
from thaiyyal.api.cluster import Member
from thaiyyal.client import ApiError, Client, ClientError

POLL_INTERVAL_S: Final = 1.0


class Fleet(Protocol):
    """The workers that are scaled, and how they come and go."""

    @property
    def count(self) -> int:
        """Workers that there are, or that were asked for; also those that are drained to be ended."""
        ...

    def own_members(self, members: Sequence[Member]) -> list[Member]:
        """Which of the members these are, as far as they have joined."""
        ...

    def reap_exited(self, client: Client) -> None:
        """Forget those that have ended by themselves."""
        ...

    async def add(self, client: Client, members: Sequence[Member], count: int) -> None:
        """Have so many more."""
        ...

    async def end(self, client: Client, drained: Sequence[Member], staying: int = 0) -> bool:
        """These have nothing to do any more: end them, and keep at least so many `staying`, also if not as many were
        asked for. False: not now, ask again."""
        ...

    async def withdraw(self, client: Client, members: Sequence[Member], count: int) -> None:
        """So many of those that have not joined are not wanted any more."""
        ...

    async def close(self, client: Client) -> None:
        """`autoscale` ends."""
        ...


@dataclass(frozen=True, slots=True)
class ScalingActions:
    """What to do for another number of workers."""

    undrain: tuple[str, ...] = ()  # leaving, and wanted again
    add: int = 0
    drain: tuple[str, ...] = ()


def plan_scaling(
    wanted: int, count: int, mine: Sequence[Member], leaving: Collection[str], holding: Collection[str] = ()
) -> ScalingActions:
    """From `count` workers, of which some are leaving, to `wanted`. Who does least goes first, of equals the youngest,
    and last who is `holding` steps with `resources`; who is leaving and still does something comes back first."""
    more = wanted - (count - len(leaving))
    if more > 0:
        back = sorted(
            (worker for worker in mine if worker.id in leaving and worker.status == "up"),
            key=lambda worker: -(worker.running or 0),
        )[:more]
        return ScalingActions(undrain=tuple(worker.id for worker in back), add=more - len(back))
    staying = [worker for worker in mine if worker.id not in leaving]
    staying.sort(key=lambda worker: worker.joined_at, reverse=True)
    staying.sort(key=lambda worker: (worker.status == "up", worker.id in holding, worker.running or 0))
    surplus = -more
    return ScalingActions(drain=tuple(worker.id for worker in staying[:surplus]))


class FleetController:
    """Does with a fleet what `moves` says. Owner of who is leaving. Its calls raise ClientError."""

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self.leaving: set[str] = set()

    def own_members(self, client: Client, members: Sequence[Member]) -> list[Member]:
        """Those of the fleet; whoever has gone by itself is forgotten."""
        self._fleet.reap_exited(client)
        mine = self._fleet.own_members(members)
        self.leaving.intersection_update([worker.id for worker in mine])
        return mine

    async def apply(self, client: Client, members: Sequence[Member], actions: ScalingActions) -> None:
        """Take back, drain, add."""
        for worker in actions.undrain:
            await client.cluster.drain(worker, on=False)
            self.leaving.discard(worker)
            log_action(f"worker {worker} is wanted again")
        for worker in actions.drain:
            self.leaving.add(worker)
            try:
                await client.cluster.drain(worker)
            except ApiError:
                self.leaving.discard(worker)
                raise
        if actions.add:
            await self._fleet.add(client, members, actions.add)

    async def end_drained(
        self, client: Client, mine: Sequence[Member], *, keeps_others: bool = False
    ) -> list[str]:
        """End those that are leaving and have nothing left. The answer: who these are. `keeps_others`: all of `mine`
        count, also those that nobody has asked for."""
        done = [
            worker
            for worker in mine
            if worker.id in self.leaving and (worker.drained or worker.status == "down")
        ]
        if not done or not await self._fleet.end(client, done, len(mine) - len(done) if keeps_others else 0):
            return []
        self.leaving.difference_update([worker.id for worker in done])
        return [worker.id for worker in done]


class Autoscaler:
    """Brings a fleet to the number that its scaler decides on."""

    def __init__(self, fleet: Fleet, bounds: ScalingLimits, queue: str | None, slots: int | None) -> None:
        self._fleet = fleet
        self._scaler = Scaler(bounds, fleet.count)
        self._queue = queue
        self._slots = slots  # of each worker; None: as many as they have
        self._controller = FleetController(fleet)
        self._last_problem = ""  # as it was told last

    async def poll(self, client: Client, now: float) -> None:
        """One round. Raises nothing that a cluster in trouble may say."""
        try:
            demand, members = await asyncio.gather(client.autoscale(self._queue), client.cluster.members())
        except ClientError as error:
            self._scaler.update(now, None)
            self._report_problem(f"no answer, so nothing changes: {error}")
            return
        load = demand["queues"][self._queue] if self._queue is not None else demand["total"]
        mine = self._controller.own_members(client, members)
        before = self._scaler.number
        wanted = self._scaler.update(now, load["load"], self._capacity(load, mine))
        if wanted != before:
            log_action(f"load {load['load']:.1f}, {load['backlog']} tasks wait: {before} -> {wanted} workers")
        try:
            await self._controller.apply(
                client, members, plan_scaling(wanted, self._fleet.count, mine, self._controller.leaving)
            )
            await self._controller.end_drained(client, mine)
            self._last_problem = ""
        except ClientError as error:
            self._report_problem(f"not done, and tried again: {error}")

    def _report_problem(self, text: str) -> None:
        if text != self._last_problem:
            log_action(text)
        self._last_problem = text

    def _capacity(self, load: Mapping[str, Any], mine: Sequence[Member]) -> ScalingCapacity:
        """What the workers can do, beside those that nobody scales here."""
        working = [
            worker for worker in mine if worker.status == "up" and not worker.draining and not worker.paused
        ]
        slots = sum(worker.slots for worker in working)
        each = self._slots or slots / max(len(working), 1) or 1.0
        return ScalingCapacity(each, max(load["slots"] - slots, 0))


def log_action(text: str) -> None:
    """A line with its time, on standard output: what `autoscale` does is its result."""
    click.echo(with_node(f"{time.strftime('%H:%M:%S')} {text}"))
