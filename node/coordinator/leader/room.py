"""Which worker gets an attempt with `resources`, and which is kept for one that has waited long. Pure; of one leader.

Such an attempt goes only where all of its size is free: of the workers that are liked best, and of these in the nearest
region, to the one that it fills best, so that others stay empty for what is big, or can go. Small ones would take every
gap before it is wide enough for a big one. So a worker is *kept* for an attempt whose turn has come by its age, and one
more for each `aging_s` in which none has had room. A kept worker takes others only if they are known to end before the
room is there, or leave it. Keeping one takes the turn of what has aged, as a hand-out does. Nothing that runs is
stopped.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from node.coordinator.leader.bounds import Bounds
from node.coordinator.leader.lanes import AGED, Labels, Lane, Rank, Waiting
from node.coordinator.leader.workers import Worker
from node.coordinator.state.program import UNKNOWN_COST_S
from workflow.messages import Size
from workflow.resources import CPU, MEMORY, amounts_of, fits

_LANES_PER_HAND_OUT: Final = 32
"""So many are ranked anew for each hand-out of a look: with more lanes the order of flows lags by a few hand-outs,
which their accounts make up for."""


class Kept(NamedTuple):
    """`since` is cluster time; `room_at`, by the clock of hand-outs, is when the room is likely to be there at the
    earliest. It is not put off when others pass: so they cannot go on passing."""

    entry: Waiting
    since: float
    room_at: float


def could_take(worker: Worker, lane: Lane) -> bool:
    """If it had nothing else."""
    size, offer = lane.size, worker.offer
    return (
        size is not None and offer is not None and holds(offer.size, size) and worker.accepts(*lane.key[:2])
    )


def holds(room: Size, size: Size) -> bool:
    """As `fits`, and faster where nothing is counted."""
    return (
        size.millicpu <= room.millicpu
        and size.memory <= room.memory
        and (not size.counts or fits(size, room))
    )


def _is_within(size: Size, left: dict[str, int]) -> bool:
    if size.millicpu > left[CPU] or size.memory > left[MEMORY]:
        return False
    return not size.counts or all(amount <= left.get(name, 0) for name, amount in size.counts)


def _less(left: dict[str, int], size: Size, times: int = 1) -> dict[str, int]:
    taken = amounts_of(size)
    return {name: amount - times * taken.get(name, 0) for name, amount in left.items()}


class _Gaps:
    """The room that workers have left, during one look."""

    def __init__(self, workers: Collection[Worker], lanes: Collection[Lane]) -> None:
        self.open = [worker for worker in workers if worker.capacity > 0 and worker.offer is not None]
        self.left = {worker: worker.room_left for worker in self.open}
        sizes = [lane.size for lane in lanes if lane.size is not None]
        least = Size(
            min([size.millicpu for size in sizes], default=0), min([size.memory for size in sizes], default=0)
        )
        self._roomy = [worker for worker in self.open if _is_within(least, self.left[worker])]
        self._accepting: dict[tuple[str, Labels], list[Worker]] = {}

    def with_room(self, lane: Lane, size: Size) -> list[Worker]:
        """Of those that take its queue and have its labels."""
        asks = lane.key[:2]
        if asks not in self._accepting:
            self._accepting[asks] = [worker for worker in self._roomy if worker.accepts(*asks)]
        return [worker for worker in self._accepting[asks] if _is_within(size, self.left[worker])]

    def has_taker(self, lane: Lane) -> bool:
        """With room or without."""
        return any(could_take(worker, lane) for worker in self.open)


class Rooms:
    """Owner of what is kept."""

    def __init__(self, bounds: Bounds, *, aging_s: float, aging_every: int) -> None:
        self._bounds = bounds
        self._aging_s = aging_s
        self._aging_every = aging_every
        self.kept: dict[Worker, Kept] = {}
        self.has_yielded = False
        """In the last look one has left its tenant's quota to a step without a size."""
        self.has_let_go = False
        """In the last look something was kept no longer that others may have been refused for."""

    def placed(
        self,
        lanes: Collection[Lane],
        workers: Collection[Worker],
        rivals: Mapping[str, Sequence[Waiting]],
        now: float,
        at: float,
        is_wanted: Callable[[Waiting], bool],
    ) -> Iterator[tuple[Waiting, Worker, bool]]:
        """One look: who goes where, in order, and whether it is the turn of its flow; the caller hands each one out
        before it asks for the next. `rivals`: by tenant, see `Bounds.yields`. `is_wanted` takes an attempt out of its
        lane when it says no."""
        gaps, horizon = _Gaps(workers, lanes), now - self._aging_s
        self.has_yielded = self.has_let_go = False
        self._bounds.short.clear()
        favoured = self._forget(set(lanes), gaps)
        order, gone = self._in_order(lanes, favoured, horizon), 0
        while order:
            rank, _, lane = heapq.heappop(order)
            if (found := self._next(lane, favoured, horizon)) is None:
                continue
            if found[0][0] <= rank[0]:  # else the turn of what has aged is over
                entry = found[1]
                if is_wanted(entry):
                    worker = self._worker_for(entry, gaps, rivals, found[0][0] <= AGED, now, at)
                    if worker is None:
                        continue
                    yield entry, worker, not gone and found[0][0] > AGED
                    gaps.left[worker] = worker.room_left
                self._let_go()
                gone += 1
                found = self._next(lane, favoured, horizon)
            if found is not None:
                heapq.heappush(order, (found[0], id(lane), lane))
            if gone and gone >= len(order) // _LANES_PER_HAND_OUT:
                order, gone = self._in_order([each for _, _, each in order], favoured, horizon), 0

    def _forget(self, lanes: set[Lane], gaps: _Gaps) -> dict[Lane, Waiting]:
        """What was kept for an attempt that has gone, or cannot go there any more. The answer: the others."""
        for entry in self._bounds.kept():
            if entry.lane not in lanes or not gaps.has_taker(entry.lane):
                self._bounds.give_up(entry)
        self.kept = {
            worker: kept
            for worker, kept in self.kept.items()
            if self._may_go(kept.entry)
            and kept.entry.lane in lanes
            and worker in gaps.left
            and could_take(worker, kept.entry.lane)
        }
        return {entry.lane: entry for entry in (*self._bounds.kept(), *[k.entry for k in self.kept.values()])}

    @property
    def keeps_in_vain(self) -> bool:
        """For one that cannot go."""
        return not all(self._may_go(kept.entry) for kept in self.kept.values())

    def _may_go(self, entry: Waiting) -> bool:
        return entry.ready is not None and (not entry.lane.tenant or self._bounds.admits(entry))

    def _let_go(self) -> None:
        for worker in [worker for worker, kept in self.kept.items() if not self._may_go(kept.entry)]:
            del self.kept[worker]
            self.has_let_go = True

    def _next(
        self, lane: Lane, favoured: Mapping[Lane, Waiting], horizon: float
    ) -> tuple[Rank, Waiting] | None:
        """With its rank, in which the turn of the queue says nothing: all have the same."""
        entry = favoured.get(lane)
        if entry is not None and entry.ready is not None and not lane.owed:
            return (AGED, -1, 0, entry.since, 0.0, entry.number), entry
        entry, rank = lane.next(horizon, self._aging_every), lane.rank(horizon, self._aging_every)
        return None if entry is None or rank is None else ((rank[0], 0, *rank[2:]), entry)

    def _in_order(
        self, lanes: Collection[Lane], favoured: Mapping[Lane, Waiting], horizon: float
    ) -> list[tuple[Rank, int, Lane]]:
        """A heap of lanes by the rank of their next attempt."""
        order = [
            (found[0], id(lane), lane) for lane in lanes if (found := self._next(lane, favoured, horizon))
        ]
        heapq.heapify(order)
        return order

    def _worker_for(
        self,
        entry: Waiting,
        gaps: _Gaps,
        rivals: Mapping[str, Sequence[Waiting]],
        has_aged: bool,
        now: float,
        at: float,
    ) -> Worker | None:
        """None: it waits, and something may have been kept for it."""
        lane, is_old = entry.lane, now - entry.since >= self._aging_s
        if lane.tenant and not self._bounds.admits(entry):
            self._bounds.short.add(lane.tenant)
            if is_old and gaps.has_taker(lane):
                self._bounds.keep_for(entry, now)
            return None
        size, preferred = lane.size, lane.key[2]
        assert size is not None, "its lane is one with a size"
        free = [each for each in gaps.with_room(lane, size) if self._may_pass(entry, each, gaps, at)]
        if not free:
            if has_aged and is_old:
                self._keep(entry, size, gaps, now, at)
            return None
        if lane.tenant in rivals and self._bounds.yields(entry, rivals[lane.tenant], now):
            self._bounds.short.add(lane.tenant)
            self.has_yielded = True
            return None
        return min(
            free,
            key=lambda worker: (
                worker.id != entry.granted_for,
                -worker.liking(preferred) if preferred else 0,
                worker.way_s,
                len(gaps.left[worker]),  # what has a gpu is left to those who need one
                gaps.left[worker][MEMORY],
                gaps.left[worker][CPU],
            ),
        )

    def _may_pass(self, entry: Waiting, worker: Worker, gaps: _Gaps, at: float) -> bool:
        kept = self.kept.get(worker)
        if kept is None or kept.entry is entry or entry.granted_for == worker.id:
            return True
        ready, size, big = entry.ready, entry.lane.size, kept.entry.lane.size
        assert ready is not None, "it waits"
        assert size is not None, "its lane is one with a size"
        assert big is not None, "nodes are kept for those with a size"
        cost_s = ready.program.costs_s[ready.attempt.segment]
        ends_before = cost_s != UNKNOWN_COST_S and at + cost_s <= kept.room_at
        return ends_before or _is_within(size, _less(gaps.left[worker], big))

    def _keep(self, entry: Waiting, size: Size, gaps: _Gaps, now: float, at: float) -> None:
        since = [kept.since for kept in self.kept.values() if kept.entry is entry]
        if since and now - max(since) < max(self._aging_s, 1.0):
            return
        others = [
            worker for worker in gaps.open if worker not in self.kept and could_take(worker, entry.lane)
        ]
        if others:
            worker = min(
                others, key=lambda each: (_room_at(each, size, at, is_hopeful=False), len(each.holding))
            )
            self.kept[worker] = Kept(entry, now, _room_at(worker, size, at, is_hopeful=True))
            if not entry.has_aged_turn and entry.ready is not None:
                entry.has_aged_turn = True
                cost_s = entry.ready.program.occupies_s[entry.key[1]] * worker.slots_worth(size)
                entry.lane.queue.give_to_aged(entry.account, cost_s, self._aging_s, self._aging_every)


def _room_at(worker: Worker, size: Size, at: float, *, is_hopeful: bool) -> float:
    """When enough of what it has will have ended. What is unknown or overdue ends at once for the hopeful; for others
    it takes as long again as it has taken."""
    ends = []
    for key, (held, since) in worker.holding.items():
        ready = worker.running.get(key)
        cost_s = UNKNOWN_COST_S if ready is None else ready.program.costs_s[key[1]]
        is_known = cost_s != UNKNOWN_COST_S and since + cost_s > at
        ends.append((since + cost_s if is_known else at if is_hopeful else 2 * at - since + cost_s, held))
    left = worker.room_left
    for end, held in sorted(ends, key=lambda each: each[0]):
        if _is_within(size, left := _less(left, held, -1)):
            return end
    return at
