"""Manages the leader's worker sessions: admission, heartbeats, leases, and the loss of workers.

    elected ──► Lead to all nodes ──► reports ──► running attempts are adopted, the rest decided (takeover.py)
    Report ──► MemberUp is committed, unless the state is up to date ──► Welcome ──► Tasks, by credits
    silence for `lease_s`, or a connection that stays down ──► its attempts are Lost, then MemberDown

The order of commits makes the next takeover safe. Every loss is committed before the following MemberDown, or before
the MemberUp of that node's next session. A member that is not up in the state therefore has no attempts, and a welcomed
session has nothing in doubt from earlier sessions.

A heartbeat is acknowledged only after a majority has confirmed this node's leadership. The acknowledgement thus proves
that no other leader has declared the worker lost since it sent the heartbeat.

This node's own worker is an agent like any other, except that its messages need no peer connection.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from typing import Any, cast

import msgspec

from node.beat import BEAT_S, next_beat
from node.coordinator.leader.leader import Leader
from node.coordinator.leader.proposer import CommitReceipt
from node.coordinator.leader.workers.drain_deadlines import DrainDeadlines
from node.coordinator.leader.workers.leases import lease_extensions
from node.coordinator.leader.workers.session_sink import SessionSink
from node.coordinator.leader.workers.takeover import TakeOver
from node.coordinator.run import commands as c
from node.coordinator.state.cluster.member_sites import SITE_REFUSED
from node.coordinator.state.cluster.members import ClusterMember, Role
from node.coordinator.state.effects import CommandRefused, CommandResponse
from node.coordinator.state.feature_levels import COST_LEVEL
from node.errors import RequestInvalid, ThaiyyalError
from node.language.messages import ResourceSize
from node.resource_offer import ResourceOffer
from node.worker.messages import TaskKey, TaskOutcome
from node.worker.task_protocol import (
    CancelAttempts,
    GiveBack,
    GiveUp,
    Heartbeat,
    HeartbeatTaken,
    HeartbeatTakenFar,
    Lead,
    Misplaced,
    Outcomes,
    OutcomesTaken,
    Refusal,
    Report,
    TaskHeartbeats,
    TaskMessage,
    TaskPort,
    Welcome,
    WorkerInfo,
)

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoteSettings:
    """The leader's timeouts for workers. Those in node/worker/agent.py are chosen to match.

    In a multi-region cluster, `lease_s`, `write_stop_s` and `takeover_s` are extended (see leases.py).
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


class _Reply:
    """A `Waiter` that delivers a command's result through a future."""

    def __init__(self) -> None:
        self.future: asyncio.Future[CommandResponse] = asyncio.get_running_loop().create_future()

    def answer(self, slot: int, answer: CommandResponse) -> None:
        """Complete the future with the result."""
        if not self.future.done():
            self.future.set_result(answer)

    def fail(self, slot: int, error: ThaiyyalError) -> None:
        """Fail the future with the error."""
        if not self.future.done():
            self.future.set_exception(error)


class _WorkerSession:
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

    @property
    def epoch(self) -> int:
        return self.report.epoch


class RemoteWorkers:
    """Manages all workers of the leader, including this node's own. It is idle while another node leads."""

    def __init__(
        self,
        leader: Leader,
        port: TaskPort,
        *,
        term: Callable[[], int],
        confirm: Callable[[], Awaitable[object]],
        gather: Callable[[Callable[[], None]], None],
        stir: Callable[[], None],
        rests: Callable[[], bool],
        settings: RemoteSettings | None = None,
        gossip_alive: Callable[[str], bool] | None = None,
        vault_index: Callable[[], int] = lambda: 0,
    ) -> None:
        """Register with the task port and the leader.

        - `term` returns the term in which this node leads.
        - `confirm` returns once a majority has confirmed the leadership after the call (Raft's read barrier), or
          raises.
        - `gather` calls back soon, when a confirmation is cheapest, so that one confirmation covers many heartbeats.
        - `rests` returns whether the log is idle, in which case workers may idle too.
        - `stir` keeps the log from going idle, because a worker that runs tasks needs its full lease.
        - `gossip_alive` only distinguishes `deaf` from `down` in the statistics.
        - `vault_index` returns `Replica.vault_index`, which is sent with tasks and acknowledgements.
        """
        self._leader = leader
        self._port = port
        self._node_id = port.node_id
        self._term_now = term
        self._confirm_leading = confirm
        self._gather = gather
        self._stir = stir
        self._rests = rests
        self._settings = settings or RemoteSettings()
        self._gossip_alive = gossip_alive
        self._vault_index = vault_index
        self._loop = asyncio.get_running_loop()
        self._term = 0  # 0 while this node does not lead.
        self._since = self._announced_at = 0.0
        self._sessions: dict[str, _WorkerSession] = {}
        self._lost_heard_at: dict[str, float] = {}  # Last contact with each worker that is still lost.
        self._losing: dict[str, asyncio.Event] = {}  # Workers whose losses are not committed yet.
        self._refused: dict[str, str] = {}
        self._decided = asyncio.Event()
        self._unconfirmed: dict[str, tuple[_WorkerSession, int, float]] = {}  # Heartbeats to acknowledge.
        self._confirming = False
        self._gathering = False  # Waiting to batch more heartbeats.
        self._resting: asyncio.TimerHandle | None = None  # The batching timer while the log is idle.
        self._pending_acks: dict[str, list[int]] = {}
        self._tick: asyncio.TimerHandle | None = None
        self._tick_due = 0.0
        self._has_published_offers = False
        self._extended_leases: frozenset[str] = frozenset()
        self._lease_extension_s = 0.0
        self._leases_level = 0  # The feature level for which the extensions were computed.
        self._was_calm = False  # As of the last tick.
        self._background: set[asyncio.Task[None]] = set()
        self._drain_deadlines = DrainDeadlines(leader, give_back=self._give_back, give_up=self._give_up)
        self.stale_total = 0
        self.lost_total = 0
        self.adopted_sessions_total = 0
        port.serve_leader(self)
        leader.begin_takeover = self._begin_takeover
        leader.on_leadership_change.append(self._on_leadership_change)

    # ---- Leadership ----------------------------------------------------------------------------------------

    def _begin_takeover(self) -> TakeOver:
        membership = self._leader.membership
        up = [member.id for member in membership.members.values() if member.up]
        removed_last = max(membership.removed.values(), default=float("-inf"))
        return TakeOver(
            up,
            provable=bool(membership.members),
            doubt_before=removed_last,
            without_writes=self._leader.placement.members_without_writes(),
        )

    def _on_leadership_change(self, leads: bool) -> None:
        if not leads:
            self._step_down()
            return
        self._term = self._term_now()
        self._since = self._announced_at = self._loop.time()
        self._decided = asyncio.Event()
        self._leader.demand.is_known = False
        self._update_lease_extensions()
        self._has_published_offers = self._leader.cluster_level >= COST_LEVEL
        self._schedule_tick()
        for peer in (self._node_id, *self._port.peers_up()):
            self._announce_leadership(peer)
        self._finish_takeover_if_due()

    def _step_down(self) -> None:
        """Drop all sessions. The next leader decides on the workers' attempts."""
        self._term = 0
        for remote in self._sessions.values():
            if remote.is_attached:
                self._leader.forget(remote.peer)
                self._drain_deadlines.forget(remote.peer)
        self._sessions.clear()
        self._lost_heard_at.clear()
        self._losing.clear()
        self._refused.clear()
        self._unconfirmed.clear()
        self._pending_acks.clear()
        self._confirming = self._gathering = False
        if self._tick is not None:
            self._tick.cancel()
        self._tick = None
        for background in self._background:
            background.cancel()
        self._background.clear()

    async def close(self) -> None:
        """Stop the background tasks. This does not close the leader."""
        background = list(self._background)
        self._step_down()
        if background:
            await asyncio.wait(background)

    def _announce_leadership(self, peer: str) -> None:
        self._port.send(
            peer, Lead(self._term, self._node_id, self._leader.cluster_time, self._leader.cluster_level)
        )

    def _spawn(self, work: Coroutine[Any, Any, None], name: str) -> None:
        task = self._loop.create_task(work, name=name)
        self._background.add(task)
        task.add_done_callback(self._on_background_done)

    def _on_background_done(self, task: asyncio.Task[None]) -> None:
        self._background.discard(task)
        if not task.cancelled() and task.exception() is not None:
            error = task.exception()
            context = {"message": f"{task.get_name()} failed", "exception": error, "handle": task}
            self._loop.call_exception_handler(context)

    # ---- Messages from workers (Listener) ------------------------------------------------------------------

    def on_up(self, peer: str) -> None:
        """Announce the leadership to a peer that has connected."""
        if self._term:
            self._announce_leadership(peer)

    def on_down(self, peer: str, reason: str) -> None:
        """Stop dispatching to a disconnected worker. It has `link_grace_s` to reconnect."""
        remote = self._sessions.get(peer)
        if remote is not None and remote.down_at is None:
            remote.down_at = self._loop.time()
            self._set_capacity(remote)
            self._leader.suspend_heartbeats(peer)

    def on_message(self, peer: str, message: TaskMessage) -> None:
        """Handle a worker's message, unless it is from another term."""
        if not self._term or message.term != self._term:
            self.stale_total += 1
            return
        match message:
            case Outcomes():
                self._on_outcomes(peer, message)
            case Heartbeat():
                self._on_heartbeat(peer, message)
            case Report():
                self._on_report(peer, message)
            case TaskHeartbeats():
                self._leader.dispatcher.on_heartbeats(message.heartbeats)

    # ---- Reports -------------------------------------------------------------------------------------------

    def _on_report(self, peer: str, report: Report) -> None:
        membership = self._leader.membership
        member = membership.members.get(peer)
        if member is None and (membership.members or peer in membership.removed):
            gone = "was removed from" if peer in membership.removed else "is no member of"
            self._refuse(peer, f"node {peer} {gone} this cluster")
            return
        now = self._loop.time()
        remote = self._sessions.get(peer)
        if remote is not None and remote.session != report.session:
            self._lose(remote, "the worker restarted", is_down=False)
            remote = None
        if remote is not None and report.epoch <= remote.epoch:
            self.stale_total += 1
            return
        if remote is None:
            remote = self._sessions[peer] = _WorkerSession(peer, report, now)
            self._lost_heard_at.pop(peer, None)
        else:
            remote.report, remote.ended = report, report.ended
            remote.capacity, remote.heard_at, remote.down_at = report.capacity, now, None
            remote.is_admitted = remote.is_confirmed = False
        self._note_stop(remote, report.left_s, now)
        if remote.is_attached:
            self._leader.scheduler.workers[peer].capabilities = report.info.means
            self._leader.requeue_undelivered(peer, {*report.running, *report.ended})
            self._adopt(remote)
            self._leader.scheduler.resend_stops(peer)
        elif report.accepted and member is not None and member.up and peer not in self._losing:
            self._attach(remote)
        takeover = self._leader.takeover
        if takeover is not None:
            takeover.record_report(peer, continuous=report.accepted)
            self._finish_takeover_if_due()
        self._spawn(self._admit(remote, report), f"admit {peer}")

    def _refuse(self, peer: str, reason: str, *, is_misplaced: bool = False) -> None:
        if self._refused.get(peer) != reason:
            self._refused[peer] = reason
            log.warning(
                "a node gets no tasks",
                extra={"event": "coordinator.worker_refused", "worker_id": peer, "reason": reason},
            )
        self._port.send(peer, (Misplaced if is_misplaced else Refusal)(self._term, reason))

    def _attach(self, remote: _WorkerSession) -> None:
        info = remote.report.info
        self._leader.attach(
            remote.peer,
            SessionSink(
                self._port,
                remote.peer,
                self._term,
                lambda: remote.epoch,
                not_sent=self._not_sent,
                vault_index=self._vault_index,
            ),
            capacity=0,
            queues=None if info.queues is None else frozenset(info.queues),
            labels=info.labels,
            slots=info.slots,
        )
        worker = self._leader.scheduler.workers[remote.peer]
        worker.slots, worker.votes = info.slots, info.role == "voter"
        worker.capabilities, worker.offer = info.means, info.offer
        worker.is_local = remote.peer == self._node_id
        remote.is_attached = True
        self.adopted_sessions_total += bool(remote.report.running or remote.report.ended)
        self._adopt(remote)

    def _adopt(self, remote: _WorkerSession) -> None:
        """Assign the reported attempts to the worker, and make it stop those that are outdated or run elsewhere."""
        to_stop = self._leader.adopt(remote.peer, remote.report.running, remote.ended)
        if to_stop and self._left_s(remote) is not None:  # It may have missed their handover.
            self._give_up(remote.peer, to_stop)
            return
        hedged = [key for key in to_stop if self._leader.scheduler.is_running(key)]
        if hedged:
            self._port.send(remote.peer, CancelAttempts(self._term, hedged, True))
        if len(to_stop) > len(hedged):
            not_hedged = [key for key in to_stop if key not in hedged]
            self._port.send(remote.peer, CancelAttempts(self._term, not_hedged))

    def _finish_takeover_if_due(self) -> None:
        takeover = self._leader.takeover
        if takeover is not None and (
            takeover.can_decide
            or self._loop.time() - self._since >= self._settings.takeover_s + self._lease_extension_s
        ):
            receipt = CommitReceipt(self._decided.set)
            self._leader.decide_takeover(receipt)
            receipt.settle()

    def _is_current(self, remote: _WorkerSession, report: Report) -> bool:
        return self._sessions.get(remote.peer) is remote and remote.report is report

    async def _admit(self, remote: _WorkerSession, report: Report) -> None:
        """Commit that the session is up, and then welcome it. Returns early if a newer report arrives."""
        peer = remote.peer
        while peer in self._losing:
            await self._losing[peer].wait()
        if not report.accepted:
            await self._decided.wait()  # Attempts of its earlier sessions must be decided first.
        while self._is_current(remote, report):
            member = self._leader.membership.members.get(peer)
            if (
                member is not None
                and member.up
                and report.accepted
                and self._is_up_to_date(member, report.info)
            ):
                break
            info = report.info
            up = c.MemberUp(
                peer,
                info.address,
                info.api_address,
                cast(Role, info.role),
                info.version,
                info.slots,
                info.queues,
                info.labels,
                info.level,
                self._offer_in_log(info),
            )
            try:
                answer = await self._propose(up)
            except RequestInvalid as error:  # For example, a role that no replica could decode.
                answer = CommandRefused("invalid", error.message)
            except ThaiyyalError as error:
                log.info(
                    "a worker is not up yet",
                    extra={"event": "coordinator.member_up_again", "worker_id": peer, "error": error.message},
                )
                await asyncio.sleep(self._settings.retry_s)
                continue
            if isinstance(answer, CommandRefused):
                # A newer report gets its own rejection, and a lost session needs none.
                if self._is_current(remote, report):
                    if remote.is_attached:
                        self._lose(remote, answer.message, is_down=False)
                    else:
                        del self._sessions[peer]
                    self._refuse(peer, answer.message, is_misplaced=answer.code == SITE_REFUSED)
                return
            break
        if not self._is_current(remote, report):
            return
        self._refused.pop(peer, None)
        if not remote.is_attached:
            self._attach(remote)
        remote.is_admitted = True
        self._port.send(peer, Welcome(self._term, report.epoch))
        self._set_capacity(remote)

    def _offer_in_log(self, info: WorkerInfo) -> ResourceOffer | None:
        return info.offer if self._leader.cluster_level >= COST_LEVEL else None

    def _is_up_to_date(self, member: ClusterMember, info: WorkerInfo) -> bool:
        return _matches_report(member, info) and member.offer == self._offer_in_log(info)

    def _publish_offers(self) -> None:
        """Commit the workers' resource offers, once the cluster feature level lets the state store them."""
        self._has_published_offers = True
        for remote in self._sessions.values():
            if remote.report.info.offer is not None:
                # The copy supersedes any running `_admit`.
                remote.report = msgspec.structs.replace(remote.report)
                self._spawn(self._admit(remote, remote.report), f"describe {remote.peer}")

    async def _propose(self, command: c.Command) -> CommandResponse:
        reply = _Reply()
        self._leader.proposer.submit(command, waiter=reply)
        return await reply.future

    # ---- Heartbeats and leases -----------------------------------------------------------------------------

    def _on_heartbeat(self, peer: str, beat: Heartbeat) -> None:
        remote = self._sessions.get(peer)
        if remote is None or beat.epoch > remote.epoch:
            if peer not in self._refused:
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
            self._leader.scheduler.workers[peer].busy = beat.busy
            if now - remote.stops_sent_at > self._settings.stop_again_s:
                remote.stops_sent_at = now
                self._leader.scheduler.resend_stops(peer)
        self._set_capacity(remote)
        if beat.left_s is not None:
            self._note_stop(remote, beat.left_s, now)
            self._review_departure(remote)
        self._unconfirmed[peer] = (remote, beat.epoch, beat.sent_at)
        if is_awaited or (rests and len(self._unconfirmed) == len(self._sessions)):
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

    def _resize(self, remote: _WorkerSession, slots: int) -> None:
        """Apply a change in a worker's number of runners to the scheduler and to the state."""
        report = remote.report
        remote.report = msgspec.structs.replace(
            report, info=msgspec.structs.replace(report.info, slots=slots)
        )
        worker = self._leader.scheduler.workers.get(remote.peer)
        if worker is not None:
            worker.slots = slots
            if worker.window is not None:
                worker.window.resize(slots)
        self._spawn(self._admit(remote, remote.report), f"describe {remote.peer}")

    async def _confirm(self) -> None:
        """Acknowledge heartbeats once a majority has confirmed the leadership after their arrival."""
        term = self._term
        try:
            while self._unconfirmed:
                beats, self._unconfirmed = self._unconfirmed, {}
                try:
                    await self._confirm_leading()
                except Exception as error:  # Whatever the error, never acknowledge without confirmation.
                    log.info(
                        "heartbeats are not answered: this node may not lead any more",
                        extra={"event": "coordinator.unconfirmed", "error": str(error)},
                    )
                    return
                if self._term != term:
                    return
                time, level = self._leader.cluster_time, self._leader.cluster_level
                vault, rests = self._vault_index(), self._rests()
                for peer, (remote, epoch, sent_at) in beats.items():
                    if self._sessions.get(peer) is remote and remote.epoch == epoch:
                        taken = (term, epoch, sent_at, time, level, vault, rests)
                        if peer in self._extended_leases:
                            self._port.send(peer, HeartbeatTakenFar(*taken, self._lease_extension_s))
                        else:
                            self._port.send(peer, HeartbeatTaken(*taken))
                        remote.is_confirmed, remote.acknowledged_at, remote.rests = (
                            True,
                            self._loop.time(),
                            rests,
                        )
                        self._set_capacity(remote)
        finally:
            if self._term == term:
                self._confirming = False

    def _set_capacity(self, remote: _WorkerSession) -> None:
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
            and member is not None
            and not member.draining
            and member.paused is None
            # With an extended lease, it would otherwise get tasks for seconds after its region has failed.
            and not (self._lease_extension_s and self._loop.time() - remote.heard_at > self._settings.fresh_s)
        )
        self._leader.set_capacity(remote.peer, remote.capacity if accepts_tasks else 0)

    def members_changed(self) -> None:
        """Update leases and capacities after a membership change, such as a pause, drain or resume."""
        if self._term:
            self._update_lease_extensions()
        for remote in self._sessions.values():
            self._set_capacity(remote)

    def _update_lease_extensions(self) -> None:
        leader = self._leader
        self._leases_level = leader.cluster_level
        self._extended_leases, self._lease_extension_s = lease_extensions(
            leader.membership, self._leases_level, leader.cluster_time
        )

    def _schedule_tick(self) -> None:
        self._was_calm = self._is_calm()
        self._tick_due = next_beat(self._loop, BEAT_S if self._was_calm else self._settings.tick_s)
        self._tick = self._loop.call_at(self._tick_due, self._on_tick)

    def _is_calm(self) -> bool:
        """Return whether the log is idle, the takeover is long past, and all workers are connected and responsive."""
        now, settings = self._loop.time(), self._settings
        heard_since = now - BEAT_S - settings.tick_s
        return (
            self._rests()
            and now - self._since > 2 * settings.lease_s
            and all(
                remote.down_at is None and remote.heard_at > heard_since for remote in self._sessions.values()
            )
        )

    def _on_tick(self) -> None:
        """Detect lost workers, and run the other periodic checks. A pause of this process is not held
        against workers.
        """
        settings = self._settings
        now = self._loop.time()
        paused = now - self._tick_due
        if paused > settings.tick_s:
            self._since += paused
            for remote in self._sessions.values():
                remote.heard_at += paused
                if remote.down_at is not None:
                    remote.down_at += paused
        if (
            self._lease_extension_s and not self._extended_leases
        ) or self._leases_level != self._leader.cluster_level:
            self._update_lease_extensions()
        # A long tick can hide a pause, so let the sockets be read before any worker is declared lost.
        was_calm = self._was_calm
        self._schedule_tick()
        for remote in list(self._sessions.values()):
            reason = "" if was_calm else self._why_lost(remote, now)
            if reason:
                self._lose(remote, reason)
            else:
                self._set_capacity(remote)
                self._review_departure(remote)
        self._finish_takeover_if_due()
        if not self._has_published_offers and self._leader.cluster_level >= COST_LEVEL:
            self._publish_offers()
        self._leader.demand.sample(now)
        if not self._leader.demand.is_known:
            self._leader.demand.is_known = (
                self._have_all_sent_heartbeats() or now - self._since > 2 * settings.lease_s
            )
        if now - self._announced_at >= settings.ask_again_s:
            self._announced_at = now
            for peer in self._port.peers_up():
                if peer not in self._sessions:
                    self._announce_leadership(peer)
        if now - self._since >= settings.lease_s + self._lease_extension_s:
            self._give_up_silent_members()

    def _have_all_sent_heartbeats(self) -> bool:
        """Return whether every member that is up has had a heartbeat acknowledged by this leader."""
        up = [member.id for member in self._leader.membership.members.values() if member.up]
        return all(id in self._sessions and self._sessions[id].is_confirmed for id in up)

    def _why_lost(self, remote: _WorkerSession, now: float) -> str:
        settings = self._settings
        if remote.peer not in self._leader.membership.members and remote.is_attached:
            return "the node was removed from the cluster"
        silent_s = now - remote.heard_at - self._lease_extension_s
        if silent_s > settings.lease_s:
            return f"the worker was silent for {settings.lease_s + self._lease_extension_s:g} s"
        stopped = silent_s > settings.write_stop_s or not self._leader.has_writes(remote.peer)
        if remote.down_at is not None and now - remote.down_at > settings.link_grace_s and stopped:
            return f"the link to the worker was lost for {settings.link_grace_s:g} s"
        return ""

    def _give_up_silent_members(self) -> None:
        """Declare members down that are up in the state but have not reported to this leader."""
        if not self._decided.is_set():
            return
        for member in self._leader.membership.members.values():
            if member.up and member.id not in self._sessions and member.id not in self._losing:
                self._losing[member.id] = asyncio.Event()
                self._spawn(self._down(member.id, "it did not report"), f"down {member.id}")

    def _lose(self, remote: _WorkerSession, reason: str, *, is_down: bool = True) -> None:
        """End a session: commit the loss of its attempts, and then MemberDown unless `is_down` is false."""
        peer = remote.peer
        del self._sessions[peer]
        self._lost_heard_at[peer] = remote.heard_at
        self._unconfirmed.pop(peer, None)
        self.lost_total += 1
        log.warning(
            "a worker is lost",
            extra={
                "event": "coordinator.worker_lost",
                "worker_id": peer,
                "reason": reason,
                "tasks": remote.running,
            },
        )
        event = self._losing.get(peer)
        if event is None:
            event = self._losing[peer] = asyncio.Event()
        settled = asyncio.Event()
        receipt = CommitReceipt(settled.set)
        if remote.is_attached:
            if self._left_s(remote) is not None:
                self._drain_deadlines.on_worker_gone(self._leader.scheduler.workers[peer], receipt)
            self._drain_deadlines.forget(peer)
            self._leader.detach(peer, reason, receipt)
        receipt.settle()
        self._spawn(self._after_losses(peer, event, settled, reason if is_down else ""), f"lose {peer}")

    async def _after_losses(
        self, peer: str, event: asyncio.Event, settled: asyncio.Event, down_reason: str
    ) -> None:
        await settled.wait()
        if down_reason:
            await self._down(peer, down_reason)
        elif self._losing.get(peer) is event:
            del self._losing[peer]
            event.set()

    async def _down(self, peer: str, reason: str) -> None:
        """Commit that a member is down. The loss of its attempts must already be committed."""
        while True:
            member = self._leader.membership.members.get(peer)
            if member is None or not member.up:
                break
            try:
                await self._propose(c.MemberDown(peer))
                break
            except ThaiyyalError as error:
                log.info(
                    "a worker is not down yet",
                    extra={
                        "event": "coordinator.member_down_again",
                        "worker_id": peer,
                        "error": error.message,
                    },
                )
                await asyncio.sleep(self._settings.retry_s)
        event = self._losing.pop(peer, None)
        if event is not None:
            event.set()

    async def expel(self, node_id: str) -> None:
        """Prepare a member's removal by committing its attempts as lost and the member as down. Only a leader can.

        A silent member's extended lease is waited out first, because gossip declares a node dead before that lease
        ends.
        """
        if self._lease_extension_s and self.status_of(node_id) not in ("up", "joining"):
            while self._term and self._may_write(node_id):  # noqa: ASYNC110 - leases are polled
                await asyncio.sleep(self._settings.tick_s)
        remote = self._sessions.get(node_id)
        if remote is not None:
            self._lose(remote, "the node is being removed from the cluster")
        while node_id in self._losing:
            await self._losing[node_id].wait()

    def _may_write(self, node_id: str) -> bool:
        """Return whether the node runs a write, or has neither reported to this leader nor been declared down."""
        if node_id in self._sessions:
            return self._leader.has_writes(node_id)
        member = self._leader.membership.members.get(node_id)
        return member is not None and member.up

    # ---- Leaving nodes (drain_deadlines.py) ----------------------------------------------------------------

    def _note_stop(self, remote: _WorkerSession, left_s: float | None, now: float) -> None:
        """Record a worker's announced shutdown time.

        This node's own shutdown is ignored. If it still leads while stopping, no other node can lead, so moved work
        would have no leader.
        """
        if left_s is not None and left_s >= 0 and remote.peer != self._node_id:
            remote.stops_at = now + left_s

    def _left_s(self, remote: _WorkerSession) -> float | None:
        """Return the seconds until the node leaves, as announced by it or by an operator, or None."""
        member = self._leader.membership.members.get(remote.peer)
        gone_by = None if member is None else member.gone_by
        if (gone_by is None and remote.stops_at is None) or self._leader.cluster_level < COST_LEVEL:
            return None
        return min(
            math.inf if gone_by is None else gone_by - self._leader.cluster_time,
            math.inf if remote.stops_at is None else remote.stops_at - self._loop.time(),
        )

    def _review_departure(self, remote: _WorkerSession) -> None:
        left_s = self._left_s(remote)
        if left_s is None:
            self._drain_deadlines.forget(remote.peer)
        elif remote.is_attached:
            self._drain_deadlines.review_tasks(
                self._leader.scheduler.workers[remote.peer], left_s, self._loop.time()
            )

    def _give_back(self, peer: str, keys: list[TaskKey]) -> None:
        self._port.send(peer, GiveBack(self._term, keys))

    def _give_up(self, peer: str, keys: list[TaskKey]) -> None:
        self._port.send(peer, GiveUp(self._term, keys))

    # ---- Outcomes ------------------------------------------------------------------------------------------

    def _on_outcomes(self, peer: str, message: Outcomes) -> None:
        remote = self._sessions.get(peer)
        number = message.number
        if remote is not None:
            if remote.ended:  # Never adopt an attempt whose outcome has arrived: nothing would free its slot.
                received = {
                    (end.execution_id, end.segment, end.path, end.attempt) for end in message.outcomes
                }
                remote.ended = [key for key in remote.ended if key not in received]
            if number in remote.pending_batches:
                return
            remote.pending_batches.add(number)
        term = self._term

        def taken() -> None:
            if remote is not None:
                remote.pending_batches.discard(number)
            if self._term == term:
                if not self._pending_acks:
                    self._loop.call_soon(self._acknowledge_outcomes)
                self._pending_acks.setdefault(peer, []).append(number)

        receipt = CommitReceipt(taken)
        if remote is not None and remote.is_attached and self._left_s(remote) is not None:
            self._drain_deadlines.take_outcomes(
                self._leader.scheduler.workers[peer], message.outcomes, receipt
            )
        self._leader.reports.handle_outcomes(peer, message.outcomes, receipt)
        receipt.settle()

    def _acknowledge_outcomes(self) -> None:
        taken, self._pending_acks = self._pending_acks, {}
        for peer, numbers in taken.items():
            self._port.send(peer, OutcomesTaken(self._term, numbers))

    def _not_sent(self, peer: str, outcomes: list[TaskOutcome]) -> None:
        if self._term:
            self._leader.reports.handle_outcomes(peer, outcomes)

    # ---- Statistics ----------------------------------------------------------------------------------------

    def status_of(self, node_id: str) -> str:
        """Return the worker's status: `up`, `joining`, `deaf` or `down`.

        `deaf` means that gossip sees the node alive while its task connection is silent. Gossip needs a while to notice
        a crash, so a silent node is `down` for the first `deaf_after_s`.
        """
        remote = self._sessions.get(node_id)
        now = self._loop.time()
        fresh = (
            remote is not None and remote.down_at is None and now - remote.heard_at <= self._settings.fresh_s
        )
        if remote is not None and fresh:
            return "up" if remote.is_admitted and remote.is_confirmed else "joining"
        heard_at = remote.heard_at if remote is not None else self._lost_heard_at.get(node_id, 0.0)
        noticed = now - heard_at > self._settings.deaf_after_s
        if noticed and self._gossip_alive is not None and self._gossip_alive(node_id):
            return "deaf"
        return "down"

    def running_of(self, node_id: str) -> int:
        """Return the number of unfinished attempts that the worker was given."""
        worker = self._leader.scheduler.workers.get(node_id)
        return len(worker.running) if worker is not None else 0

    def why_no_sandbox(self, node_id: str) -> str | None:
        """Return why the worker has no sandbox, "" if it has one, or None if it has not reported to this leader."""
        worker = self._leader.scheduler.workers.get(node_id)
        return worker.why_no_sandbox if worker is not None else None

    def empty_at(self, node_id: str, gone_by: float | None) -> tuple[float, float] | None:
        """Return when the worker's last task is expected to end. See `WorkerDirectory`."""
        return self._leader.eta.empty_at(node_id, by=gone_by)

    def capacity_of(self, node_id: str) -> tuple[ResourceOffer, ResourceSize] | None:
        """Return the worker's resource offer and the reserved part of it, or None if it has reported no offer."""
        worker = self._leader.scheduler.workers.get(node_id)
        return None if worker is None or worker.offer is None else (worker.offer, worker.reserved_resources)

    def stats(self) -> dict[str, Any]:
        """Return the leader's part of /v1/stats: workers, waiting reasons, and attempts undecided since the
        takeover.
        """
        takeover = self._leader.takeover
        now = self._loop.time()
        members = self._leader.membership.members
        return {
            "term": self._term,
            "held": len(takeover) if takeover is not None else 0,
            "lost_total": self.lost_total,
            "handed_over_total": self._drain_deadlines.handed_over_total,
            "stale_total": self.stale_total,
            "waiting_reasons": [each.to_stats() for each in self._leader.scheduler.waiting_reasons()],
            "workers": {
                id: {
                    "status": self.status_of(id),
                    "running": self.running_of(id),
                    "heard_s_ago": round(now - self._sessions[id].heard_at, 3)
                    if id in self._sessions
                    else None,
                    "refused": self._refused.get(id, ""),
                }
                for id in (members if self._term else ())
            },
        }


def _matches_report(member: ClusterMember, info: WorkerInfo) -> bool:
    """Return whether the member's row in the state matches what the worker reports about itself."""
    reported = (
        info.address,
        info.api_address,
        info.role,
        info.version,
        info.slots,
        info.queues,
        info.labels,
        info.level,
    )
    known = (
        member.address,
        member.api_address,
        member.role,
        member.version,
        member.slots,
        member.queues,
        member.labels,
        member.level,
    )
    return reported == known
