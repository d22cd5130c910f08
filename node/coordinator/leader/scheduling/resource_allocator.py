"""Assigns attempts that declare `resources` to workers that have enough free capacity.

Workers are chosen by preferred labels, then by round-trip time, and then by best fit. Best fit leaves other workers
empty, for large attempts or for scaling in.

Small attempts would fill every gap before it is wide enough for a large one. A worker is therefore *reserved* for an
attempt that gets its turn by aging, plus another worker for each `aging_s` that it still waits. A reserved worker
accepts other attempts only if they are known to end before the capacity is free, or if they leave enough of it. A
reservation uses the aging turn, as a dispatch does. Running attempts are never preempted.

Reservations exist only in the leader's memory. This module does no I/O.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from node.coordinator.leader.scheduling.lanes import AGED_RANK, Labels, Lane, LaneEntry, Rank
from node.coordinator.leader.scheduling.resource_quota import ResourceQuotas
from node.coordinator.leader.scheduling.worker_selection import Worker
from node.coordinator.state.executions.program import UNKNOWN_COST_S
from node.language.messages import ResourceSize
from node.language.policies.policy import preference_score
from node.language.policies.resources import CPU, MEMORY, amounts_of, fits

_LANES_PER_DISPATCH: Final = 32
"""The number of lanes that are re-ranked per dispatch, on average.

With more lanes, the order of flows lags by a few dispatches, which their accounts later make up for.
"""


class WorkerReservation(NamedTuple):
    """The reservation of a worker for a large attempt.

    `since` is cluster time. `free_at` is the earliest event loop time at which the capacity is likely to be free. It is
    never postponed, so other attempts cannot keep overtaking.
    """

    entry: LaneEntry
    since: float
    free_at: float


def could_take(worker: Worker, lane: Lane) -> bool:
    """Return whether the worker could run the lane's attempts if it were idle."""
    size, offer = lane.size, worker.offer
    return (
        size is not None
        and offer is not None
        and can_contain(offer.size, size)
        and worker.accepts(*lane.key[:2])
    )


def can_contain(available: ResourceSize, size: ResourceSize) -> bool:
    """Return whether `size` fits in `available`. This is faster than `fits` if there are no counted resources."""
    return (
        size.millicpu <= available.millicpu
        and size.memory <= available.memory
        and (not size.counts or fits(size, available))
    )


def _is_within(size: ResourceSize, left: dict[str, int]) -> bool:
    if size.millicpu > left[CPU] or size.memory > left[MEMORY]:
        return False
    return not size.counts or all(amount <= left.get(name, 0) for name, amount in size.counts)


def _subtract(left: dict[str, int], size: ResourceSize, times: int = 1) -> dict[str, int]:
    taken = amounts_of(size)
    return {name: amount - times * taken.get(name, 0) for name, amount in left.items()}


class _FreeCapacity:
    """The free capacity of the workers during one scheduling pass."""

    def __init__(self, workers: Collection[Worker], lanes: Collection[Lane]) -> None:
        self.open = [worker for worker in workers if worker.capacity > 0 and worker.offer is not None]
        self.left = {worker: worker.free_resources for worker in self.open}
        sizes = [lane.size for lane in lanes if lane.size is not None]
        least = ResourceSize(
            min([size.millicpu for size in sizes], default=0), min([size.memory for size in sizes], default=0)
        )
        self._usable = [worker for worker in self.open if _is_within(least, self.left[worker])]
        self._accepting: dict[tuple[str, Labels], list[Worker]] = {}

    def workers_with_capacity(self, lane: Lane, size: ResourceSize) -> list[Worker]:
        """Return the workers that match the lane's queue and labels, and have enough free capacity."""
        requirements = lane.key[:2]
        if requirements not in self._accepting:
            self._accepting[requirements] = [
                worker for worker in self._usable if worker.accepts(*requirements)
            ]
        return [worker for worker in self._accepting[requirements] if _is_within(size, self.left[worker])]

    def has_capable_worker(self, lane: Lane) -> bool:
        """Return whether any worker could run the lane's attempts if it were idle."""
        return any(could_take(worker, lane) for worker in self.open)


class ResourceAllocator:
    """Places attempts with `resources`, and tracks the workers that are reserved for them."""

    def __init__(self, quotas: ResourceQuotas, *, aging_s: float, aging_every: int) -> None:
        self._quotas = quotas
        self._aging_s = aging_s
        self._aging_every = aging_every
        self.reservations: dict[Worker, WorkerReservation] = {}
        self.has_yielded = False
        """Whether the last pass left a tenant's quota to a step without `resources`."""
        self.has_released = False
        """Whether the last pass released a reservation that may have blocked other attempts."""

    def placements(
        self,
        lanes: Collection[Lane],
        workers: Collection[Worker],
        rivals: Mapping[str, Sequence[LaneEntry]],
        now: float,
        at: float,
        is_wanted: Callable[[LaneEntry], bool],
    ) -> Iterator[tuple[LaneEntry, Worker, bool]]:
        """Run one pass, and yield (entry, worker, whether it is its flow's turn) in dispatch order.

        The caller must dispatch each entry before it takes the next. `rivals` is keyed by tenant (see
        `ResourceQuotas.should_yield`). If `is_wanted` returns False, it must remove the entry from its lane.
        """
        capacity, horizon = _FreeCapacity(workers, lanes), now - self._aging_s
        self.has_yielded = self.has_released = False
        self._quotas.blocked_tenants.clear()
        favoured = self._prune_reservations(set(lanes), capacity)
        order, dispatched = self._in_order(lanes, favoured, horizon), 0
        while order:
            rank, _, lane = heapq.heappop(order)
            if (found := self._next(lane, favoured, horizon)) is None:
                continue
            if found[0][0] <= rank[0]:  # Otherwise the aging turn has passed.
                entry = found[1]
                if is_wanted(entry):
                    worker = self._worker_for(entry, capacity, rivals, found[0][0] <= AGED_RANK, now, at)
                    if worker is None:
                        continue
                    yield entry, worker, not dispatched and found[0][0] > AGED_RANK
                    capacity.left[worker] = worker.free_resources
                self._release_stale()
                dispatched += 1
                found = self._next(lane, favoured, horizon)
            if found is not None:
                heapq.heappush(order, (found[0], id(lane), lane))
            if dispatched and dispatched >= len(order) // _LANES_PER_DISPATCH:
                order, dispatched = self._in_order([each for _, _, each in order], favoured, horizon), 0

    def _prune_reservations(self, lanes: set[Lane], capacity: _FreeCapacity) -> dict[Lane, LaneEntry]:
        """Drop the reservations that can no longer be used, and return the entries of the others by lane."""
        for entry in self._quotas.reserved_entries():
            if entry.lane not in lanes or not capacity.has_capable_worker(entry.lane):
                self._quotas.cancel_reservation(entry)
        self.reservations = {
            worker: reservation
            for worker, reservation in self.reservations.items()
            if self._is_dispatchable(reservation.entry)
            and reservation.entry.lane in lanes
            and worker in capacity.left
            and could_take(worker, reservation.entry.lane)
        }
        return {
            entry.lane: entry
            for entry in (*self._quotas.reserved_entries(), *[k.entry for k in self.reservations.values()])
        }

    @property
    def has_stale_reservation(self) -> bool:
        """Whether a worker is reserved for an attempt that cannot be dispatched."""
        return not all(self._is_dispatchable(reservation.entry) for reservation in self.reservations.values())

    def _is_dispatchable(self, entry: LaneEntry) -> bool:
        return entry.ready is not None and (not entry.lane.tenant or self._quotas.admits(entry))

    def _release_stale(self) -> None:
        for worker in [
            worker
            for worker, reservation in self.reservations.items()
            if not self._is_dispatchable(reservation.entry)
        ]:
            del self.reservations[worker]
            self.has_released = True

    def _next(
        self, lane: Lane, favoured: Mapping[Lane, LaneEntry], horizon: float
    ) -> tuple[Rank, LaneEntry] | None:
        """Return the lane's next entry with its rank."""
        entry = favoured.get(lane)
        if entry is not None and entry.ready is not None and not lane.owed:
            return (AGED_RANK, -1, entry.since, 0.0, entry.number), entry
        entry, rank = lane.next(horizon, self._aging_every), lane.rank(horizon, self._aging_every)
        return None if entry is None or rank is None else (rank, entry)

    def _in_order(
        self, lanes: Collection[Lane], favoured: Mapping[Lane, LaneEntry], horizon: float
    ) -> list[tuple[Rank, int, Lane]]:
        """Return a heap of the lanes, ordered by the rank of their next attempt."""
        order = [
            (found[0], id(lane), lane) for lane in lanes if (found := self._next(lane, favoured, horizon))
        ]
        heapq.heapify(order)
        return order

    def _worker_for(
        self,
        entry: LaneEntry,
        capacity: _FreeCapacity,
        rivals: Mapping[str, Sequence[LaneEntry]],
        has_aged: bool,
        now: float,
        at: float,
    ) -> Worker | None:
        """Return the best worker, or None if the entry must wait. It may then get a reservation."""
        lane, is_old = entry.lane, now - entry.since >= self._aging_s
        if lane.tenant and not self._quotas.admits(entry):
            self._quotas.blocked_tenants.add(lane.tenant)
            if is_old and capacity.has_capable_worker(lane):
                self._quotas.reserve_for(entry, now)
            return None
        size, preferred = lane.size, lane.key[2]
        assert size is not None, "its lane is one with a size"
        free = [
            each
            for each in capacity.workers_with_capacity(lane, size)
            if self._may_backfill(entry, each, capacity, at)
        ]
        if not free:
            if has_aged and is_old:
                self._reserve(entry, size, capacity, now, at)
            return None
        if lane.tenant in rivals and self._quotas.should_yield(entry, rivals[lane.tenant], now):
            self._quotas.blocked_tenants.add(lane.tenant)
            self.has_yielded = True
            return None
        return min(
            free,
            key=lambda worker: (
                worker.id != entry.granted_for,
                -preference_score(worker.labels, preferred) if preferred else 0,
                worker.way_s,
                # Save workers with extras, such as a GPU, for steps that need them.
                len(capacity.left[worker]),
                capacity.left[worker][MEMORY],
                capacity.left[worker][CPU],
            ),
        )

    def _may_backfill(self, entry: LaneEntry, worker: Worker, capacity: _FreeCapacity, at: float) -> bool:
        reservation = self.reservations.get(worker)
        if reservation is None or reservation.entry is entry or entry.granted_for == worker.id:
            return True
        ready, size, big = entry.ready, entry.lane.size, reservation.entry.lane.size
        assert ready is not None, "it waits"
        assert size is not None, "its lane is one with a size"
        assert big is not None, "nodes are kept for those with a size"
        cost_s = ready.program.costs_s[ready.attempt.segment]
        ends_before = cost_s != UNKNOWN_COST_S and at + cost_s <= reservation.free_at
        return ends_before or _is_within(size, _subtract(capacity.left[worker], big))

    def _reserve(
        self, entry: LaneEntry, size: ResourceSize, capacity: _FreeCapacity, now: float, at: float
    ) -> None:
        since = [
            reservation.since for reservation in self.reservations.values() if reservation.entry is entry
        ]
        if since and now - max(since) < max(self._aging_s, 1.0):
            return
        others = [
            worker
            for worker in capacity.open
            if worker not in self.reservations and could_take(worker, entry.lane)
        ]
        if others:
            worker = min(
                others,
                key=lambda each: (_estimate_free_at(each, size, at, is_optimistic=False), len(each.holding)),
            )
            self.reservations[worker] = WorkerReservation(
                entry, now, _estimate_free_at(worker, size, at, is_optimistic=True)
            )
            if not entry.has_aged_turn and entry.ready is not None:
                entry.has_aged_turn = True
                cost_s = entry.ready.program.occupies_s[entry.key[1]] * worker.dominant_share(size)
                entry.lane.queue.give_to_aged(entry.account, cost_s, self._aging_s, self._aging_every)


def _estimate_free_at(worker: Worker, size: ResourceSize, at: float, *, is_optimistic: bool) -> float:
    """Estimate when enough of the worker's attempts will have ended for `size` to fit.

    An attempt that is overdue or has no known duration ends at once in the optimistic estimate. Otherwise it is
    expected to run as long again as it has so far.
    """
    ends = []
    for key, (held, since) in worker.holding.items():
        ready = worker.running.get(key)
        cost_s = UNKNOWN_COST_S if ready is None else ready.program.costs_s[key[1]]
        is_known = cost_s != UNKNOWN_COST_S and since + cost_s > at
        ends.append((since + cost_s if is_known else at if is_optimistic else 2 * at - since + cost_s, held))
    left = worker.free_resources
    for end, held in sorted(ends, key=lambda each: each[0]):
        if _is_within(size, left := _subtract(left, held, -1)):
            return end
    return at
