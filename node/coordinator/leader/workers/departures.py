"""Tracks when workers will leave the cluster."""

from __future__ import annotations

import asyncio
import math

from node.coordinator.leader.leader import Leader
from node.coordinator.leader.workers.drain_deadlines import DrainDeadlines
from node.coordinator.leader.workers.sessions import SessionTable, WorkerSession
from node.worker.messages import TaskKey
from node.worker.task_protocol import GiveBack, GiveUp, TaskPort


class Departures:
    """Computes the time that a leaving worker has left, and passes it to `DrainDeadlines`."""

    def __init__(self, leader: Leader, port: TaskPort, table: SessionTable) -> None:
        self._leader = leader
        self._port = port
        self._table = table
        self._node_id = port.node_id
        self._loop = asyncio.get_running_loop()
        self.deadlines = DrainDeadlines(leader, give_back=self._give_back, give_up=self.give_up)

    def note_stop(self, remote: WorkerSession, left_s: float | None, now: float) -> None:
        """Record a worker's announced shutdown time.

        This node's own shutdown is ignored. If it still leads while stopping, no other node can lead, so moved work
        would have no leader.
        """
        if left_s is not None and left_s >= 0 and remote.peer != self._node_id:
            remote.stops_at = now + left_s

    def left_s(self, remote: WorkerSession) -> float | None:
        """Return the seconds until the node leaves, as announced by it or by an operator, or None."""
        member = self._leader.membership.members.get(remote.peer)
        gone_by = None if member is None else member.gone_by
        if gone_by is None and remote.stops_at is None:
            return None
        return min(
            math.inf if gone_by is None else gone_by - self._leader.cluster_time,
            math.inf if remote.stops_at is None else remote.stops_at - self._loop.time(),
        )

    def review(self, remote: WorkerSession) -> None:
        left_s = self.left_s(remote)
        if left_s is None:
            self.deadlines.forget(remote.peer)
        elif remote.is_attached:
            self.deadlines.review_tasks(
                self._leader.scheduler.workers[remote.peer], left_s, self._loop.time()
            )

    def _give_back(self, peer: str, keys: list[TaskKey]) -> None:
        self._port.send(peer, GiveBack(self._table.term, keys))

    def give_up(self, peer: str, keys: list[TaskKey]) -> None:
        self._port.send(peer, GiveUp(self._table.term, keys))
