"""The leader's worker sessions, and the timeouts that apply to them."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from node.coordinator.leader.leader import Leader
from node.coordinator.leader.proposer import CommitReceipt
from node.coordinator.leader.workers.write_grace import WriteGrace
from node.coordinator.state.limits import WORKER_LEASE_S_MIN
from node.worker.task_protocol import Report


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoteSettings:
    """The leader's timeouts for workers. Those in node/worker/agent.py are chosen to match.

    `TaskPlacer.lease_extensions` and the limit `worker_lease_s` can extend `lease_s`, `write_stop_s` and `takeover_s`.
    """

    lease_s: float = 2.0
    """Time without a heartbeat after which a worker is considered lost. Exceeds the worker's own lease plus the time to
    stop a write."""
    link_grace_s: float = 1.0
    """Time that a worker gets to reconnect and report after its connection breaks, before it is considered lost."""
    write_stop_s: float = 1.75
    """Minimum time since a disconnected worker's last heartbeat before its writes are given up, as it may still be
    running them."""
    takeover_s: float = 2.0
    """Time that a new leader waits for workers' reports. Equals one lease, so that silent workers have stopped their
    writes."""
    tick_s: float = 0.2
    """Interval between lease checks while a lease could expire soon."""
    late_s: float = 1.0
    """Time since the leader last acknowledged a worker after which its next heartbeat is acknowledged without batching,
    because its lease is nearly over."""
    rest_gather_s: float = 0.02
    """Time for which an idle leader collects worker heartbeats to acknowledge together, instead of waiting for the next
    Raft heartbeat."""
    fresh_s: float = 1.5
    """Maximum age of its last heartbeat at which a worker counts as up. An idle worker sends one per second."""
    stop_again_s: float = 5.0
    """Interval at which a stop request is repeated to a worker that is still running the task."""
    ask_again_s: float = 1.0
    """Interval at which the leader requests a report from connected workers that have not sent one."""
    retry_s: float = 0.2
    """Delay before a membership command is proposed again after a failure."""
    deaf_after_s: float = 6.0
    """Silence after which a worker that gossip still considers alive is shown as `deaf`. Gossip detects a crash in 3 to
    6 s."""


class WorkerSession:
    """One session of a worker. It exists until the worker is lost or this node stops leading."""

    def __init__(self, peer: str, report: Report, now: float) -> None:
        self.peer = peer
        self.session = report.session
        self.report = report  # The most recent report.
        self.ended = report.ended  # Ended attempts whose outcomes have not arrived yet.
        self.capacity = report.capacity  # As most recently reported.
        self.running = len(report.running)
        self.heard_at = self.acknowledged_at = self.stops_sent_at = now
        self.down_at: float | None = None  # When its peer connection broke.
        self.is_attached = False
        self.is_admitted = False  # In the current epoch.
        self.is_confirmed = False  # A heartbeat was acknowledged in the current epoch.
        self.rests = False  # The last acknowledgement let it idle, so little of its lease remains.
        self.pending_batches: set[int] = set()  # Outcome batches that are not applied yet.
        self.stops_at: float | None = None  # The shutdown time that it has announced.
        self.is_suspended = (
            False  # Its lease has ended, and it has only unrepeatable writes until it reports again.
        )
        self.losses_committed = asyncio.Event()
        self.losses = CommitReceipt(self.losses_committed.set)  # It is settled when the session ends.

    @property
    def epoch(self) -> int:
        return self.report.epoch


class SessionTable:
    """Holds the sessions of the current term. Decides whether a worker can take tasks, and whether it is lost."""

    def __init__(self, leader: Leader, settings: RemoteSettings, grace: WriteGrace) -> None:
        self._leader = leader
        self._grace = grace
        self._settings = settings
        self._loop = asyncio.get_running_loop()
        self.term = 0  # 0 while this node does not lead.
        self.sessions: dict[str, WorkerSession] = {}
        self.refused: dict[str, str] = {}
        self.extended_leases: frozenset[str] = frozenset()
        self.lease_extension_s = 0.0
        self.leases_level = 0  # The feature level for which the extensions were computed.

    def set_capacity(self, remote: WorkerSession) -> None:
        """Update the worker's capacity. It is 0 unless the worker is admitted, confirmed, connected and
        taking work.
        """
        if not remote.is_attached:
            return
        member = self._leader.membership.members.get(remote.peer)
        accepts_tasks = (
            remote.is_admitted
            and remote.is_confirmed
            and remote.down_at is None
            and not remote.is_suspended
            and member is not None
            and not member.draining
            and member.paused is None
            # With an extended lease, it would otherwise get tasks for seconds after it has failed.
            and not (self._loop.time() - remote.heard_at > self._settings.fresh_s and self.longer_lease_s)
        )
        self._leader.roster.set_capacity(remote.peer, remote.capacity if accepts_tasks else 0)

    def update_lease_extensions(self) -> None:
        leader = self._leader
        self.leases_level = leader.cluster_level
        self.extended_leases, self.lease_extension_s = leader.placement.lease_extensions(leader.cluster_time)

    @property
    def longer_lease_s(self) -> float:
        """The time that the leader adds to `lease_s`, `write_stop_s` and `takeover_s`."""
        return self.lease_extension_s + self._grace.longer_s()[0]

    def granted_extension_s(self, peer: str) -> float:
        """Return the time that a worker adds to its lease."""
        configured_s = self._leader.state.limits.worker_lease_s - WORKER_LEASE_S_MIN
        return configured_s + (self.lease_extension_s if peer in self.extended_leases else 0.0)

    def waits_for_writes(self, node_id: str, silent_since: float) -> bool:
        """Return whether a silent node's unrepeatable writes are still within their grace period."""
        lease_s, grace_s = self._grace.longer_s()
        silent_s = self._loop.time() - silent_since - self.lease_extension_s - self._settings.lease_s
        return grace_s > max(silent_s, lease_s) and not self._grace.has_died(node_id, silent_since)

    def have_all_sent_heartbeats(self) -> bool:
        """Return whether every member that is up has had a heartbeat acknowledged by this leader."""
        up = [member.id for member in self._leader.membership.members.values() if member.up]
        return all(id in self.sessions and self.sessions[id].is_confirmed for id in up)

    def why_lost(self, remote: WorkerSession, now: float) -> str:
        settings = self._settings
        if remote.peer not in self._leader.membership.members and remote.is_attached:
            return "the node was removed from the cluster"
        silent_s = now - remote.heard_at - self.longer_lease_s
        if silent_s > settings.lease_s:
            return f"the worker was silent for {settings.lease_s + self.longer_lease_s:g} s"
        stopped = silent_s > settings.write_stop_s or not self._leader.roster.has_writes(remote.peer)
        if remote.down_at is not None and now - remote.down_at > settings.link_grace_s and stopped:
            return f"the link to the worker was lost for {settings.link_grace_s:g} s"
        return ""

    def may_write(self, node_id: str) -> bool:
        """Return whether the node runs a write, or has neither reported to this leader nor been declared down."""
        if node_id in self.sessions:
            return self._leader.roster.has_writes(node_id)
        member = self._leader.membership.members.get(node_id)
        return member is not None and member.up
