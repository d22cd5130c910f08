"""All work, by what it needs of a node, beside what each node has: what `autoscale --pool` chooses kinds of node by.

Computed when it is asked for, in a time that grows with the lanes and with what runs, not with what waits.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec import Struct

from node.coordinator.leader.demand import CLEAR_S, slots_busy, worth
from node.coordinator.leader.lanes import PACKAGE, STEADY, UNDRILLED, WALLS, Labels
from node.coordinator.leader.workers import Worker
from node.coordinator.state.effects import Ready
from node.coordinator.state.members import Member
from node.coordinator.state.state import size_of
from workflow.messages import Size

if TYPE_CHECKING:
    from node.coordinator.leader.leader import Leader

needs_max: Final = 1000
"""In one answer: those with most attempts."""


class Need(Struct, frozen=True, kw_only=True, array_like=True):
    """Attempts that any node can take if it can take one of them."""

    queue: str
    labels: dict[str, str]  # required, the region among them
    size: Size | None  # of each; None: they take slots
    is_steady: bool  # they stay off pre-emptible nodes
    needs_walls: bool
    running: int  # on nodes that get tasks
    waiting: int  # for a node; not for a quota, or in a paused queue
    load: float  # without a size: runners that they would keep busy; with one: how many of `waiting` should run at once


class Room(Struct, frozen=True, kw_only=True, array_like=True):
    """What a member has, or had when it was last up."""

    id: str
    labels: dict[str, str]
    queues: list[str] | None
    slots: int
    offer: Size | None
    held: Size | None  # of its offer; None: nothing
    has_walls: bool | None  # None: it has not told this leader
    takes_tasks: bool


class Work(Struct, frozen=True, array_like=True):
    """`rooms` are in the order of joining, without members that have never reported."""

    needs: list[Need]
    rooms: list[Room]


class _Asks(NamedTuple):
    queue: str
    labels: Labels
    size: Size | None
    is_steady: bool
    needs_walls: bool

    def fits(self, worker: Worker) -> bool:
        more = (*([STEADY] if self.is_steady else []), *([WALLS] if self.needs_walls else []))
        return worker.accepts(self.queue, (*self.labels, *more))


@dataclass(slots=True)
class _Sums:
    running: int = 0
    waiting: int = 0
    busy: float = 0.0
    cost_s: float = 0.0  # of those that run, together


class Needs:
    """Of one leader."""

    def __init__(self, leader: Leader) -> None:
        self._leader = leader
        self._mixes: dict[str, Counter[_Asks]] = {}
        """What ran in the slots of each worker when something last did: short tasks are seldom met."""

    def work(self) -> Work:
        """As it is at this moment."""
        scheduler = self._leader.scheduler
        self._leader.dispatching.keep_writes_off()  # also while no node is pre-emptible: one may be started for them
        takers = [worker for worker in scheduler.workers.values() if worker.capacity]
        sums: defaultdict[_Asks, _Sums] = defaultdict(_Sums)
        self._mixes = {worker.id: self._count(worker, sums) for worker in takers}
        for lane in scheduler.waiting_reasons():
            if not lane.is_bounded and lane.queue not in scheduler.paused_queues:
                labels = tuple(sorted(lane.labels.items()))
                sums[
                    _Asks(lane.queue, labels, lane.size, lane.is_steady, lane.needs_walls)
                ].waiting += lane.waiting
        most = sorted(sums, key=lambda asks: -sums[asks].running - sums[asks].waiting)[:needs_max]
        members = sorted(self._leader.membership.members.values(), key=lambda member: member.joined_at)
        return Work(
            [self._need(asks, sums[asks], takers) for asks in most],
            [
                _room(each, scheduler.workers.get(each.id))
                for each in members
                if each.up or each.offer is not None
            ],
        )

    def _count(self, worker: Worker, sums: defaultdict[_Asks, _Sums]) -> Counter[_Asks]:
        """Add what runs there, and divide its busy runners among those that take slots. The answer: these."""
        mix: Counter[_Asks] = Counter()
        for ready in worker.running.values():
            asks = self._asks(ready)
            sums[asks].running += 1
            sums[asks].cost_s += ready.program.costs_s[ready.attempt.segment]
            if asks.size is None:
                mix[asks] += 1
        mix = mix or self._mixes.get(worker.id, mix)
        busy, total = round(slots_busy(worker), 2), mix.total()
        for asks, count in mix.items() if busy else ():
            sums[asks].busy += busy * count / total
        return mix

    def _asks(self, ready: Ready) -> _Asks:
        required, _ = self._leader.dispatching.labels_for(ready)
        return _Asks(
            ready.program.queues[ready.attempt.segment],
            tuple(
                sorted(
                    each for each in required if each not in (STEADY, UNDRILLED, WALLS) and each[0] != PACKAGE
                )
            ),
            size_of(ready.program, ready.attempt),
            STEADY in required,
            WALLS in required,
        )

    def _need(self, asks: _Asks, sums: _Sums, takers: list[Worker]) -> Need:
        load = sums.busy
        if asks.size is not None:
            usual_s = sums.cost_s / sums.running if sums.running else CLEAR_S
            load = math.ceil(sums.waiting * min(usual_s / CLEAR_S, 1.0))
        elif sums.waiting:
            fitting = [worker for worker in takers if asks.fits(worker)]
            load += worth(
                sums.waiting,
                busy=sum(map(slots_busy, fitting)),
                slots=sum(worker.slots for worker in fitting),
                done_per_s=self._leader.demand.done_per_s(fitting),
            )
        return Need(
            queue=asks.queue,
            labels=dict(asks.labels),
            size=asks.size,
            is_steady=asks.is_steady,
            needs_walls=asks.needs_walls,
            running=sums.running,
            waiting=sums.waiting,
            load=load,
        )


def _room(member: Member, worker: Worker | None) -> Room:
    offer = worker.offer if worker is not None else member.offer
    return Room(
        id=member.id,
        labels=member.labels,
        queues=member.queues,
        slots=member.slots,
        offer=None if offer is None else offer.size,
        held=worker.held if worker is not None and worker.holding else None,
        has_walls=None if worker is None else worker.has_walls,
        takes_tasks=worker is not None and worker.capacity > 0,
    )
