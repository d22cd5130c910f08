"""Orders the lanes during one scheduling pass. This module does no I/O.

A dispatch advances its queue's turn, which changes the rank of all lanes of that queue equally. There can be many,
since each tenant with a quota has its own lane. Lanes are therefore ranked within their queue without the turn, and
queues are ranked by their first lane.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable

from node.coordinator.leader.scheduling.lanes import OWED_RANK, Lane, Rank, ReadyQueue

type _QueueRank = tuple[int, int, Rank]


class LaneOrder:
    """A two-level heap of lanes. A rank that has become less urgent is corrected when it reaches the top."""

    def __init__(self, lanes: Iterable[Lane], horizon: float, aging_every: int) -> None:
        self._horizon = horizon
        self._aging_every = aging_every
        self._lanes: dict[ReadyQueue, list[tuple[Rank, int, Lane]]] = {}
        self._queues: list[tuple[_QueueRank, int, ReadyQueue]] = []
        self.count = 0  # The number of remaining lanes.
        self._rank_all(lanes)

    def first(self) -> Lane | None:
        """Return the most urgent lane, or None if none remains."""
        queues = self._queues
        while queues:
            queue = queues[0][2]
            rank = self._rank_of_queue(queue)
            if rank is None:
                heapq.heappop(queues)
                continue
            heapq.heapreplace(queues, (rank, id(queue), queue))
            if queues[0][2] is queue:
                return self._lanes[queue][0][2]
        return None

    def drop(self, first: Lane) -> None:
        """Remove the first lane for the rest of this pass."""
        heapq.heappop(self._lanes[first.queue])
        self.count -= 1

    def rerank(self) -> None:
        """Recompute all ranks, because some may have become more urgent."""
        self._rank_all([lane for lanes in self._lanes.values() for _, _, lane in lanes])

    def _rank_all(self, lanes: Iterable[Lane]) -> None:
        self._lanes, self._queues, self.count = {}, [], 0
        for lane in lanes:
            if (rank := lane.rank(self._horizon, self._aging_every)) is not None:
                self._lanes.setdefault(lane.queue, []).append((rank, id(lane), lane))
                self.count += 1
        for queue, listed in self._lanes.items():
            heapq.heapify(listed)
            self._queues.append((_with_turn(listed[0][0], queue.turn), id(queue), queue))
        heapq.heapify(self._queues)

    def _rank_of_queue(self, queue: ReadyQueue) -> _QueueRank | None:
        lanes = self._lanes[queue]
        current: set[Lane] = set()
        while lanes:
            rank, _, lane = lanes[0]
            if lane in current:
                return _with_turn(rank, queue.turn)
            if (new := lane.rank(self._horizon, self._aging_every)) is None:
                self.drop(lane)
            else:
                current.add(lane)
                heapq.heapreplace(lanes, (new, id(lane), lane))
        return None


def _with_turn(rank: Rank, turn: int) -> _QueueRank:
    return rank[0], 0 if rank[0] == OWED_RANK else turn, rank
