"""Renews workers' leases by acknowledging their heartbeats. Task heartbeats are handled in heartbeats.py."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from node.coordinator.leader.leader import Leader
from node.coordinator.leader.workers.departures import Departures
from node.coordinator.leader.workers.rebalancing import apply_occupancy
from node.coordinator.leader.workers.sessions import RemoteSettings, SessionTable, WorkerSession
from node.worker.task_protocol import Heartbeat, HeartbeatTaken, HeartbeatTakenFar, TaskPort

log = logging.getLogger(__name__)


class LeaseRenewer:
    """Records worker heartbeats, and acknowledges them in batches once a majority has confirmed the leadership.

    Nothing here may wait for the log or a store. Otherwise, a stall of the leader's disk would expire every lease.

    `RemoteWorkers` supplies the callbacks and describes them.
    """

    def __init__(
        self,
        *,
        leader: Leader,
        port: TaskPort,
        table: SessionTable,
        departures: Departures,
        settings: RemoteSettings,
        confirm_leading: Callable[[], Awaitable[object]],
        gather: Callable[[Callable[[], None]], None],
        stir: Callable[[], None],
        rests: Callable[[], bool],
        vault_index: Callable[[], int],
        spawn: Callable[[Coroutine[Any, Any, None], str], None],
        announce_leadership: Callable[[str], None],
        resize: Callable[[WorkerSession, int], None],
    ) -> None:
        self._leader = leader
        self._port = port
        self._table = table
        self._departures = departures
        self._settings = settings
        self._confirm_leading = confirm_leading
        self._gather = gather
        self._stir = stir
        self._rests = rests
        self._vault_index = vault_index
        self._spawn = spawn
        self._announce_leadership = announce_leadership
        self._resize = resize
        self._loop = asyncio.get_running_loop()
        self._unconfirmed: dict[str, tuple[WorkerSession, int, float]] = {}  # Heartbeats to acknowledge.
        self._confirming = False
        self._gathering = False  # Waiting to batch more heartbeats.
        self._resting: asyncio.TimerHandle | None = None  # The batching timer while the log is idle.

    def reset(self) -> None:
        """Drop all unacknowledged heartbeats when this node stops leading."""
        self._unconfirmed.clear()
        self._confirming = self._gathering = False

    def forget(self, peer: str) -> None:
        """Drop the unacknowledged heartbeat of a lost worker."""
        self._unconfirmed.pop(peer, None)

    def on_heartbeat(self, peer: str, beat: Heartbeat) -> None:
        remote = self._table.sessions.get(peer)
        if remote is None or beat.epoch > remote.epoch or remote.is_suspended:
            if peer not in self._table.refused:
                # It was declared lost or its report is missing, so it must report again.
                self._announce_leadership(peer)
            return
        if beat.epoch < remote.epoch:
            return
        now = self._loop.time()
        if beat.running:
            self._stir()
        rests = self._rests() and not beat.running
        is_late = remote.rests or now - remote.acknowledged_at > self._settings.late_s
        is_awaited = not remote.is_confirmed or (is_late and not rests)
        remote.heard_at = now
        remote.running = beat.running
        remote.capacity = beat.capacity
        if beat.slots and beat.slots != remote.report.info.slots:
            self._resize(remote, beat.slots)
        if remote.is_attached:
            worker = self._leader.scheduler.workers[peer]
            worker.busy, worker.heard_at = beat.busy, now
            apply_occupancy(self._leader, worker, beat.occupancy, now)
            if now - remote.stops_sent_at > self._settings.stop_again_s:
                remote.stops_sent_at = now
                self._leader.scheduler.assignments.resend_stops(peer)
        self._table.set_capacity(remote)
        if beat.left_s is not None:
            self._departures.note_stop(remote, beat.left_s, now)
            self._departures.review(remote)
        self._unconfirmed[peer] = (remote, beat.epoch, beat.sent_at)
        if is_awaited or (rests and len(self._unconfirmed) == len(self._table.sessions)):
            self._start_confirming()
        elif rests:
            if self._resting is None:
                self._resting = self._loop.call_later(self._settings.rest_gather_s, self._start_confirming)
        elif not self._confirming and not self._gathering:
            self._gathering = True
            self._gather(self._start_confirming)

    def _start_confirming(self) -> None:
        self._gathering = False
        if self._resting is not None:
            self._resting.cancel()
            self._resting = None
        if self._unconfirmed and not self._confirming:
            self._confirming = True
            self._spawn(self._confirm(), "confirm heartbeats")

    async def _confirm(self) -> None:
        """Acknowledge heartbeats once a majority has confirmed the leadership after their arrival."""
        term = self._table.term
        try:
            while self._unconfirmed:
                beats, self._unconfirmed = self._unconfirmed, {}
                try:
                    await self._confirm_leading()
                except Exception as error:  # Whatever the error, never acknowledge without confirmation.
                    log.info(
                        "worker heartbeats are not being acknowledged, because this node may no longer be the leader",
                        extra={"event": "coordinator.unconfirmed", "error": str(error)},
                    )
                    return
                if self._table.term != term:
                    return
                time, level = self._leader.cluster_time, self._leader.cluster_level
                vault, rests = self._vault_index(), self._rests()
                for peer, (remote, epoch, sent_at) in beats.items():
                    if (
                        self._table.sessions.get(peer) is remote
                        and remote.epoch == epoch
                        and not remote.is_suspended
                    ):
                        taken = (term, epoch, sent_at, time, level, vault, rests)
                        if longer_s := self._table.granted_extension_s(peer):
                            self._port.send(peer, HeartbeatTakenFar(*taken, longer_s))
                        else:
                            self._port.send(peer, HeartbeatTaken(*taken))
                        remote.is_confirmed, remote.acknowledged_at, remote.rests = (
                            True,
                            self._loop.time(),
                            rests,
                        )
                        self._table.set_capacity(remote)
        finally:
            if self._table.term == term:
                self._confirming = False
