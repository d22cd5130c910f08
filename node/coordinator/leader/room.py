"""Which worker gets an attempt with `resources`, and which is kept for one that has waited long. Pure; of one leader.

Such an attempt goes only where all of its size is free: of the workers that are liked best, to the one that it fills
best, so that others stay empty for what is big, or can go. Small ones would take every gap before it is wide enough for
a big one. So a worker is *kept* for an attempt whose turn has come by its age, and one more for each `aging_s` in which
none has had room. A kept worker takes others only if they are known to end before the room is there, or leave it.
Nothing that runs is stopped.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from typing import NamedTuple

from node.coordinator.leader.bounds import Bounds
from node.coordinator.leader.lanes import AGED, Lane, Rank, Waiting
from node.coordinator.leader.workers import Worker
from node.coordinator.state.program import UNKNOWN_COST_S
from workflow.messages import Size
from workflow.resources import amounts_of


class Kept(NamedTuple):
    """`since` is cluster time; `room_at`, by the clock of hand-outs, is when the room is likely to be there at the
    earliest. It is not put off when others pass: so they cannot go on passing."""

    entry: Waiting
    since: float
    room_at: float


def could_take(worker: Worker, lane: Lane) -> bool:
    """If it had nothing else."""
    if lane.size is None or worker.offer is None or not worker.accepts(*lane.key[:2]):
        return False
    return _is_within(lane.size, amounts_of(worker.offer.size))


def _is_within(size: Size, left: dict[str, int]) -> bool:
    return all(amount <= left.get(name, 0) for name, amount in amounts_of(size).items())


def _less(left: dict[str, int], size: Size, times: int = 1) -> dict[str, int]:
    taken = amounts_of(size)
    return {name: amount - times * taken.get(name, 0) for name, amount in left.items()}


class Rooms:
    """Owner of what is kept."""

    def __init__(self, bounds: Bounds, *, aging_s: float, aging_every: int) -> None:
        self._bounds = bounds
        self._aging_s = aging_s
        self._aging_every = aging_every
        self.kept: dict[Worker, Kept] = {}

    def placed(
        self,
        lanes: Collection[Lane],
        workers: Collection[Worker],
        now: float,
        at: float,
        is_wanted: Callable[[Waiting], bool],
    ) -> Iterator[tuple[Waiting, Worker]]:
        """Who goes where, in order; the caller hands each one out before it asks for the next. `is_wanted` takes an
        attempt out of its lane when it says no."""
        open_workers = [worker for worker in workers if worker.capacity > 0 and worker.offer is not None]
        takers = {lane: [worker for worker in open_workers if could_take(worker, lane)] for lane in lanes}
        self._forget(takers)
        left = [lane for lane in lanes if takers[lane]]
        order = self._in_order(left, now)
        while order:
            rank, entry = order.pop()
            if is_wanted(entry):
                worker = self._worker_for(entry, takers[entry.lane], rank[0] <= AGED, now, at)
                if worker is None:
                    left.remove(entry.lane)
                    continue
                yield entry, worker
            self._forget(takers)
            order = self._in_order(left, now)

    def _forget(self, takers: dict[Lane, list[Worker]]) -> None:
        """What was kept for an attempt that has gone, or cannot go there any more."""
        self.kept = {
            worker: kept
            for worker, kept in self.kept.items()
            if kept.entry.ready is not None
            and worker in takers.get(kept.entry.lane, ())
            and self._bounds.admits(kept.entry)
        }
        for entry in self._bounds.kept():
            if not takers.get(entry.lane):
                self._bounds.give_up(entry)

    def _in_order(self, lanes: list[Lane], now: float) -> list[tuple[Rank, Waiting]]:
        """The next attempt of each lane, the most urgent one last."""
        horizon = now - self._aging_s
        favoured = {
            entry.lane: entry for entry in (*self._bounds.kept(), *[k.entry for k in self.kept.values()])
        }
        order: list[tuple[Rank, Waiting]] = []
        for lane in lanes:
            if lane in favoured and not lane.owed:
                entry = favoured[lane]
                order.append(((AGED, -1, 0, entry.since, 0.0, entry.number), entry))
            elif (found := lane.next(horizon, self._aging_every)) is not None:
                rank = lane.rank(horizon, self._aging_every)
                assert rank is not None, "something is next"
                order.append((rank, found))
        return sorted(order, key=lambda each: each[0], reverse=True)

    def _worker_for(
        self, entry: Waiting, takers: list[Worker], has_aged: bool, now: float, at: float
    ) -> Worker | None:
        """None: it waits, and something may have been kept for it."""
        is_old = now - entry.since >= self._aging_s
        if not self._bounds.admits(entry):
            if is_old:
                self._bounds.keep_for(entry, now, self._aging_s)
            return None
        size, preferred = entry.lane.size, entry.lane.key[2]
        assert size is not None, "its lane is one with a size"
        free = [
            each for each in takers if _is_within(size, each.room_left) and self._may_pass(entry, each, at)
        ]
        if free:
            return min(
                free,
                key=lambda worker: (
                    worker.id != entry.granted_for,
                    -worker.liking(preferred),
                    len(worker.room_left),  # what has a gpu is left to those who need one
                    worker.room_left["memory"],
                    worker.room_left["cpu"],
                ),
            )
        if has_aged and is_old:
            self._keep(entry, size, takers, now, at)
        return None

    def _may_pass(self, entry: Waiting, worker: Worker, at: float) -> bool:
        kept = self.kept.get(worker)
        if kept is None or kept.entry is entry or entry.granted_for == worker.id:
            return True
        ready, size, big = entry.ready, entry.lane.size, kept.entry.lane.size
        assert ready is not None and size is not None and big is not None  # noqa: PT018 - they wait, with sizes
        cost_s = ready.program.costs_s[ready.attempt.segment]
        ends_before = cost_s != UNKNOWN_COST_S and at + cost_s <= kept.room_at
        return ends_before or _is_within(size, _less(worker.room_left, big))

    def _keep(self, entry: Waiting, size: Size, takers: list[Worker], now: float, at: float) -> None:
        since = [kept.since for kept in self.kept.values() if kept.entry is entry]
        if since and now - max(since) < max(self._aging_s, 1.0):
            return
        others = [worker for worker in takers if worker not in self.kept]
        if others:
            worker = min(
                others, key=lambda each: (_room_at(each, size, at, is_hopeful=False), len(each.holding))
            )
            self.kept[worker] = Kept(entry, now, _room_at(worker, size, at, is_hopeful=True))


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
