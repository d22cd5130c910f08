"""Which worker gets an attempt when they stand in several regions. Pure; of one leader.

Wishes come first, as in one region. Of the workers that are liked best, those of the leader's region get it, unless it
would begin sooner in the next region, the way there and back included; and so on outwards. Whether a slot is free in
time follows from what the worker was given, each task counted up to that time: one long task keeps one slot, however
long it is. When every slot everywhere is taken, windows fill alike.

A near worker whose window is full of short tasks takes more in a moment. So an attempt is held back for it while all
that waits would be done there before it could be back from afar, and for no longer than HOLD_S_MAX.
"""

from __future__ import annotations

from collections.abc import Mapping, Sized
from itertools import groupby
from typing import Final

from node.coordinator.leader.scheduling.lanes import LaneKey
from node.coordinator.leader.scheduling.worker_selection import LOCAL_WORK_S, Worker, WorkerCandidates
from node.coordinator.state.effects import ReadyAttempt

HOLD_S_MAX: Final = 0.5
"""Since an attempt became ready: others may go on passing it."""


def spare_s(worker: Worker, within_s: float, at: float) -> float:
    """Time of its slots that is not spoken for within so long. A task that is overdue may take any time."""
    spare = worker.slots * within_s
    overdue_at = at - within_s - worker.way_s
    for key, reservation in worker.reserved.items():
        if key not in worker.holding and not reservation.ready.program.awaits[key[1]]:
            spare -= min(reservation.ready.program.costs_s[key[1]], within_s)
    if len(worker.dispatched) < len(worker.running):  # of another leader, or hedged
        for key, ready in worker.running.items():
            if (
                key not in worker.dispatched
                and key not in worker.holding
                and not ready.program.awaits[key[1]]
            ):
                spare -= within_s
    if worker.work_s < spare and next(iter(worker.dispatched.values()), (at,))[0] >= overdue_at:
        return spare - worker.work_s
    for since, work_s in worker.dispatched.values():
        if work_s:
            spare -= work_s if work_s < within_s and since >= overdue_at else within_s
            if spare < 1e-9:
                break
    return spare if spare >= 1e-9 else 0.0


def _reports_soon(worker: Worker, within_s: float, at: float) -> bool:
    """Is a place in its window about to be free?"""
    handed = reversed(worker.dispatched.values())
    return any(0 < work_s < within_s and at - since <= within_s for since, work_s in handed)


def _load(worker: Worker) -> tuple[float, float]:
    assigned = len(worker.running) + len(worker.reserved) - len(worker.holding)
    return assigned / max(worker.slots, 1), worker.way_s


class MultiRegionContext:
    """Of a scheduler whose workers are not all in the leader's region."""

    def __init__(self, workers: Mapping[str, Worker], waiting: Sized, prefetch_s: float) -> None:
        """Both are seen as they change. `ahead_s`: what a task may wait at a worker."""
        self.workers = workers
        self.waiting = waiting
        self.prefetch_s = prefetch_s
        self.has_held_back = False
        """Whoever hands out has to look again soon: the report that is waited for may not come."""


class RegionalCandidates:
    """As `Candidates`, for one lane and one look. `now` is cluster time, `at` that of `Worker.handed`."""

    __slots__ = ("_at", "_by_preference", "_now", "_spread")

    def __init__(self, spread: MultiRegionContext, lane: LaneKey, now: float, at: float) -> None:
        self._spread, self._now, self._at = spread, now, at
        queue, required, preferred, _ = lane
        ranked = sorted(
            (-worker.preference_score(preferred), worker.way_s, worker.region, number, worker)
            for number, worker in enumerate(spread.workers.values())
            if worker.capacity and worker.accepts(queue, required)
        )
        self._by_preference = [
            [
                _Region([each[4] for each in in_region], lane)
                for _, in_region in groupby(alike, lambda each: each[2])
            ]
            for _, alike in groupby(ranked, lambda each: each[0])
        ]
        """Those that are liked alike, by region, the nearest first."""

    def best(self, ready: ReadyAttempt, cost_s: float) -> Worker | None:
        """Who gets this one, which is likely to take so long; None when nobody has room, or it is held back."""
        for regions in self._by_preference:
            offers = [(region, region.candidates.best(ready, cost_s)) for region in regions]
            if any(worker is not None for _, worker in offers):
                return self._choose(offers, ready, cost_s)
        return None

    def _choose(
        self, offers: list[tuple[_Region, Worker | None]], ready: ReadyAttempt, cost_s: float
    ) -> Worker | None:
        """Each region with its worker that has most room, if any has some."""
        at, awaits = self._at, ready.program.awaits[ready.attempt.segment]
        for index, (region, first) in enumerate(offers):
            if first is not None and awaits:  # it waits for no slot
                return first
            beyond = next((each.way_s for each, worker in offers[index + 1 :] if worker is not None), None)
            within_s = region.way_s + self._spread.prefetch_s if beyond is None else beyond + LOCAL_WORK_S
            if first is not None:
                for worker in (first, *region.workers):
                    if worker.left > 0 and spare_s(worker, within_s, at):
                        return worker
            if beyond is not None and not awaits and self._is_worth_waiting(region, ready, cost_s, within_s):
                self._spread.has_held_back = True
                return None
        return min(
            (worker for region, _ in offers for worker in region.workers if worker.left > 0), key=_load
        )

    def _is_worth_waiting(self, region: _Region, ready: ReadyAttempt, cost_s: float, within_s: float) -> bool:
        if self._now - ready.attempt.since > HOLD_S_MAX:
            return False
        soon = [each for each in region.workers if _reports_soon(each, within_s - each.way_s, self._at)]
        spare = sum([spare_s(worker, within_s, self._at) for worker in soon])
        return spare > (len(self._spread.waiting) - 1) * min(cost_s, within_s)


class _Region:
    __slots__ = ("candidates", "way_s", "workers")

    def __init__(self, workers: list[Worker], lane: LaneKey) -> None:
        self.workers = workers
        self.way_s = workers[0].way_s
        self.candidates = WorkerCandidates([worker for worker in workers if worker.left > 0], lane)
