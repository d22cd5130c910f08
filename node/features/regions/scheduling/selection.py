"""Chooses the worker for an attempt in a multi-region cluster. This module does no I/O.

Preferred labels come first, as in a single region. Among the best matches, the leader's region wins, unless the attempt
would start sooner in the next region, round trip included, and so on outwards.

A worker's assigned tasks determine whether it has a free slot in time. Each task counts only up to that time, because
even a very long task occupies just one slot. When all slots are taken, the prefetch windows fill evenly.

A nearby worker whose window is full of short tasks will soon accept more. An attempt waits for that worker as long as
the worker could finish the whole backlog before a remote result would arrive, but for at most `HOLD_S_MAX`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sized
from itertools import groupby
from typing import Final

from node.coordinator.leader.scheduling.lanes import LaneKey
from node.coordinator.leader.scheduling.worker_selection import LOCAL_WORK_S, Worker, WorkerCandidates
from node.coordinator.state.effects import ReadyAttempt
from node.language.policies.policy import preference_score
from node.language.policies.regions import REGION

HOLD_S_MAX: Final = 0.5
"""How long an attempt may be held back, counted from when it became ready, since others may keep overtaking it."""


def region_of(worker: Worker) -> str:
    """Return the worker's region, or "" if it has none."""
    return worker.labels.get(REGION, "")


def spare_s(worker: Worker, within_s: float, at: float) -> float:
    """Return the worker's free slot time within the next `within_s`. An overdue task counts for the whole period."""
    spare = worker.slots * within_s
    overdue_at = at - within_s - worker.way_s
    for key, reservation in worker.reserved.items():
        if key not in worker.holding and not reservation.ready.program.awaits[key[1]]:
            spare -= min(reservation.ready.program.costs_s[key[1]], within_s)
    if len(worker.dispatched) < len(worker.running):  # Adopted from a previous leader, or hedged.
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
    """Return whether a task is about to end and free a place in the worker's prefetch window."""
    handed = reversed(worker.dispatched.values())
    return any(0 < work_s < within_s and at - since <= within_s for since, work_s in handed)


def _load(worker: Worker) -> tuple[float, float]:
    assigned = len(worker.running) + len(worker.reserved) - len(worker.holding)
    return assigned / max(worker.slots, 1), worker.way_s


class MultiRegionContext:
    """The scheduler's `WorkerSelector` while some workers are outside the leader's region."""

    def __init__(self, workers: Mapping[str, Worker], waiting: Sized, prefetch_s: float) -> None:
        """Store live views of the workers and the backlog. `prefetch_s` is how long a task may wait at a worker."""
        self.workers = workers
        self.waiting = waiting
        self.prefetch_s = prefetch_s
        self.has_held_back = False
        """Whether an attempt was held back. The dispatcher must then retry soon, as the expected report may
        not come.
        """

    def candidates(self, lane: LaneKey, now: float, at: float) -> RegionalCandidates:
        """Return the lane's candidates for one scheduling pass."""
        return RegionalCandidates(self, lane, now, at)


class RegionalCandidates:
    """The multi-region counterpart of `WorkerCandidates`, for one lane in one scheduling pass.

    `now` is cluster time, and `at` is event loop time, as in `Worker.dispatched`.
    """

    __slots__ = ("_at", "_by_preference", "_now", "_spread")

    def __init__(self, spread: MultiRegionContext, lane: LaneKey, now: float, at: float) -> None:
        self._spread, self._now, self._at = spread, now, at
        queue, required, preferred, _ = lane
        ranked = sorted(
            (-preference_score(worker.labels, preferred), worker.way_s, region_of(worker), number, worker)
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
        """The workers, grouped by how well they match the preferred labels, and then by region, nearest first."""

    def best(self, ready: ReadyAttempt, cost_s: float) -> Worker | None:
        """Return the worker for an attempt with this estimated cost, or None if all are full or it is held back."""
        for regions in self._by_preference:
            offers = [(region, region.candidates.best(ready, cost_s)) for region in regions]
            if any(worker is not None for _, worker in offers):
                return self._choose(offers, ready, cost_s)
        return None

    def _choose(
        self, offers: list[tuple[_Region, Worker | None]], ready: ReadyAttempt, cost_s: float
    ) -> Worker | None:
        """Choose a worker. `offers` pairs each region with its worker that has the most free capacity, if any."""
        at, awaits = self._at, ready.program.awaits[ready.attempt.segment]
        for index, (region, first) in enumerate(offers):
            if first is not None and awaits:  # An asynchronous task needs no slot.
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
