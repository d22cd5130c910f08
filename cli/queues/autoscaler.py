"""Scales a fleet of workers to match the load, through an operator's command or as local processes.

Once a second, the autoscaler reads the load (`GET /v1/autoscale`), computes the desired number of workers
(node/worker/autoscaling/scaler.py), and acts on the difference. A surplus worker is drained first and stopped once it
is idle. If the load returns before then, the drain is cancelled. Nothing changes while no node responds.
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
    """A group of workers that the autoscaler can add to and remove from."""

    @property
    def count(self) -> int:
        """The number of workers that exist or were requested, including those that are draining."""
        ...

    def own_members(self, members: Sequence[Member]) -> list[Member]:
        """Return the cluster members that belong to this fleet."""
        ...

    def reap_exited(self, client: Client) -> None:
        """Stop tracking workers that have exited on their own."""
        ...

    async def add(self, client: Client, members: Sequence[Member], count: int) -> None:
        """Add `count` workers."""
        ...

    async def end(self, client: Client, drained: Sequence[Member], staying: int = 0) -> bool:
        """Stop the `drained` workers, but keep at least `staying` workers, even if fewer were requested.

        Return False if that is not possible now and the caller should retry.
        """
        ...

    async def withdraw(self, client: Client, members: Sequence[Member], count: int) -> None:
        """Cancel `count` requested workers that have not joined yet."""
        ...

    async def close(self, client: Client) -> None:
        """Clean up when `cluster autoscale` exits."""
        ...


@dataclass(frozen=True, slots=True)
class ScalingActions:
    """The actions that bring a fleet to a new size."""

    undrain: tuple[str, ...] = ()  # Draining workers that are needed again.
    add: int = 0
    drain: tuple[str, ...] = ()


def plan_scaling(
    wanted: int, count: int, mine: Sequence[Member], leaving: Collection[str], holding: Collection[str] = ()
) -> ScalingActions:
    """Plan how to get from `count` workers, some of which are `leaving`, to `wanted`.

    The least busy worker is drained first, and the newest one wins a tie. Workers in `holding` run steps that declare
    `resources`, and are drained last. When scaling up, the busiest leaving workers are restored first.
    """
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
    """Applies `ScalingActions` to a fleet and tracks which workers are leaving. Methods raise `ClientError`."""

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self.leaving: set[str] = set()

    def own_members(self, client: Client, members: Sequence[Member]) -> list[Member]:
        """Return the fleet's members, and stop tracking workers that have exited on their own."""
        self._fleet.reap_exited(client)
        mine = self._fleet.own_members(members)
        self.leaving.intersection_update([worker.id for worker in mine])
        return mine

    async def apply(self, client: Client, members: Sequence[Member], actions: ScalingActions) -> None:
        """Undrain, drain and add workers, in that order."""
        for worker in actions.undrain:
            await client.cluster.drain(worker, on=False)
            self.leaving.discard(worker)
            log_action(f"worker {worker} is needed again")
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
        """Stop the leaving workers that are idle or down, and return their ids.

        With `keeps_others`, all other workers in `mine` remain, including those that were never requested.
        """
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
    """Keeps a fleet at the size that its `Scaler` chooses."""

    def __init__(self, fleet: Fleet, bounds: ScalingLimits, queue: str | None, slots: int | None) -> None:
        self._fleet = fleet
        self._scaler = Scaler(bounds, fleet.count)
        self._queue = queue
        self._slots = slots  # Per worker. None uses the workers' average.
        self._controller = FleetController(fleet)
        self._last_problem = ""

    async def poll(self, client: Client, now: float) -> None:
        """Run one scaling round. Errors from the cluster are reported, not raised."""
        try:
            demand, members = await asyncio.gather(client.autoscale(self._queue), client.cluster.members())
        except ClientError as error:
            self._scaler.update(now, None)
            self._report_problem(f"no response from the cluster, so nothing changes: {error}")
            return
        load = demand["queues"][self._queue] if self._queue is not None else demand["total"]
        mine = self._controller.own_members(client, members)
        before = self._scaler.number
        wanted = self._scaler.update(now, load["load"], self._capacity(load, mine))
        if wanted != before:
            log_action(
                f"load {load['load']:.1f}, {load['backlog']} tasks waiting: {before} -> {wanted} workers"
            )
        try:
            await self._controller.apply(
                client, members, plan_scaling(wanted, self._fleet.count, mine, self._controller.leaving)
            )
            await self._controller.end_drained(client, mine)
            self._last_problem = ""
        except ClientError as error:
            self._report_problem(f"scaling failed and will be retried: {error}")

    def _report_problem(self, text: str) -> None:
        if text != self._last_problem:
            log_action(text)
        self._last_problem = text

    def _capacity(self, load: Mapping[str, Any], mine: Sequence[Member]) -> ScalingCapacity:
        """Return the slots per worker, and the slots of nodes outside this fleet."""
        working = [
            worker for worker in mine if worker.status == "up" and not worker.draining and not worker.paused
        ]
        slots = sum(worker.slots for worker in working)
        each = self._slots or slots / max(len(working), 1) or 1.0
        return ScalingCapacity(each, max(load["slots"] - slots, 0))


def log_action(text: str) -> None:
    """Print a timestamped line on standard output, because these actions are the output of `cluster autoscale`."""
    click.echo(with_node(f"{time.strftime('%H:%M:%S')} {text}"))
