"""Manages the leader's worker sessions: admission, heartbeats, leases, and the loss of workers.

    elected ──► Lead to all nodes ──► reports ──► running attempts are adopted, the rest decided (takeover.py)
    Report ──► MemberUp is committed, unless the state is up to date ──► Welcome ──► Tasks, by credits
    silence for `lease_s`, or a connection that stays down ──► its attempts are Lost, then MemberDown

A silent worker that has unrepeatable writes is first only *suspended*: it loses its other attempts, and retains those
writes for a grace period (write_grace.py). A new report ends the suspension.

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
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

import msgspec

from node.coordinator.leader.leader import Leader
from node.coordinator.leader.proposer import CommitReceipt
from node.coordinator.leader.workers.departures import Departures
from node.coordinator.leader.workers.lease_renewal import LeaseRenewer
from node.coordinator.leader.workers.member_recorder import MemberRecorder
from node.coordinator.leader.workers.outcome_receiver import OutcomeReceiver
from node.coordinator.leader.workers.session_sink import SessionSink
from node.coordinator.leader.workers.sessions import RemoteSettings, SessionTable, WorkerSession
from node.coordinator.leader.workers.takeover import TakeOver
from node.coordinator.leader.workers.write_grace import WriteGrace
from node.coordinator.run.commands.members import check_site_supported
from node.coordinator.state.cluster.members import SITE_REFUSED
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.execution import AttemptKey
from node.errors import RequestInvalid, ThaiyyalError
from node.language.messages import ResourceSize
from node.schema.resource_offer import ResourceOffer
from node.system.beat import BEAT_S, next_beat
from node.worker.task_protocol import (
    CancelAttempts,
    GiveBack,
    Heartbeat,
    Lead,
    Misplaced,
    Outcomes,
    Refusal,
    Report,
    TaskHeartbeats,
    TaskMessage,
    TaskPort,
    Welcome,
)

log = logging.getLogger(__name__)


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
        is_dead: Callable[[str], Awaitable[bool]] | None = None,
    ) -> None:
        """Register with the task port and the leader.

        - `term` returns the term in which this node leads.
        - `confirm` returns once a majority has confirmed the leadership after the call (`Raft.confirm_leadership`), or
          raises.
        - `gather` calls back soon, when a confirmation is cheapest, so that one confirmation covers many heartbeats.
        - `rests` returns whether the log is idle, in which case workers may idle too.
        - `stir` keeps the log from going idle, because a worker that runs tasks needs its full lease.
        - `gossip_alive` only distinguishes `deaf` from `down` in the statistics.
        - `vault_index` returns `Replica.vault_index`, which is sent with tasks and acknowledgements.
        - `is_dead` returns whether the process at a cluster address is known to have died.
        """
        self._leader = leader
        self._port = port
        self._node_id = port.node_id
        self._term_now = term
        self._rests = rests
        self._settings = settings or RemoteSettings()
        self._gossip_alive = gossip_alive
        self._vault_index = vault_index
        self._loop = asyncio.get_running_loop()
        self._since = self._announced_at = 0.0
        self._lost_heard_at: dict[str, float] = {}  # Last contact with each worker that is still lost.
        self._decided = asyncio.Event()
        self._decisions = CommitReceipt(self._decided.set)
        self._tick: asyncio.TimerHandle | None = None
        self._tick_due = 0.0
        self._was_calm = False  # As of the last tick.
        self._background: set[asyncio.Task[None]] = set()
        self._grace = WriteGrace(leader, is_dead, self._spawn)
        self._table = SessionTable(leader, self._settings, self._grace)
        self._sessions = self._table.sessions
        self._members = MemberRecorder(leader, self._settings)
        self._departures = Departures(leader, port, self._table)
        self._outcomes = OutcomeReceiver(leader, port, self._table, self._departures, self._spawn)
        self._renewer = LeaseRenewer(
            leader=leader,
            port=port,
            table=self._table,
            departures=self._departures,
            settings=self._settings,
            confirm_leading=confirm,
            gather=gather,
            stir=stir,
            rests=rests,
            vault_index=vault_index,
            spawn=self._spawn,
            announce_leadership=self._announce_leadership,
            resize=self._resize,
        )
        self.copies_members = False
        """Whether the members are copied from the partition `default`, which alone refuses unknown nodes."""
        self.stale_total = 0
        self.lost_total = 0
        self.adopted_sessions_total = 0
        port.serve_leader(self)
        leader.recovery.begin_takeover = self._begin_takeover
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
        self._table.term = self._term_now()
        self._since = self._announced_at = self._loop.time()
        self._decided = asyncio.Event()
        self._decisions = CommitReceipt(self._decided.set)
        self._grace.lead()
        self._leader.demand.is_known = False
        self._table.update_lease_extensions()
        self._schedule_tick()
        for peer in (self._node_id, *self._port.peers_up()):
            self._announce_leadership(peer)
        self._finish_takeover_if_due()

    def _step_down(self) -> None:
        """Drop all sessions. The next leader decides on the workers' attempts."""
        self._table.term = 0
        for remote in self._sessions.values():
            if remote.is_attached:
                self._leader.roster.forget(remote.peer)
                self._departures.deadlines.forget(remote.peer)
        self._sessions.clear()
        self._lost_heard_at.clear()
        self._members.losing.clear()
        self._table.refused.clear()
        self._renewer.reset()
        self._outcomes.reset()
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
            peer, Lead(self._table.term, self._node_id, self._leader.cluster_time, self._leader.cluster_level)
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
        if self._table.term:
            self._announce_leadership(peer)

    def on_down(self, peer: str, reason: str) -> None:
        """Stop dispatching to a disconnected worker. It has `link_grace_s` to reconnect."""
        remote = self._sessions.get(peer)
        if remote is not None and remote.down_at is None:
            remote.down_at = self._loop.time()
            self._table.set_capacity(remote)
            self._leader.roster.suspend_heartbeats(peer)

    def on_message(self, peer: str, message: TaskMessage) -> None:
        """Handle a worker's message, unless it is from another term."""
        if not self._table.term or message.term != self._table.term:
            self.stale_total += 1
            return
        match message:
            case Outcomes():
                self._outcomes.on_outcomes(peer, message)
            case Heartbeat():
                self._renewer.on_heartbeat(peer, message)
            case Report():
                self._on_report(peer, message)
            case TaskHeartbeats():
                self._leader.dispatcher.on_heartbeats(message.heartbeats)

    # ---- Reports -------------------------------------------------------------------------------------------

    def _on_report(self, peer: str, report: Report) -> None:
        membership = self._leader.membership
        member = membership.members.get(peer)
        if member is None and (membership.members or peer in membership.removed):
            gone = "was removed from" if peer in membership.removed else "is not a member of"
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
            remote = self._sessions[peer] = WorkerSession(peer, report, now)
            self._lost_heard_at.pop(peer, None)
        else:
            remote.report, remote.ended = report, report.ended
            remote.capacity, remote.heard_at, remote.down_at = report.capacity, now, None
            remote.is_admitted = remote.is_confirmed = remote.is_suspended = False
        self._departures.note_stop(remote, report.left_s, now)
        if remote.is_attached:
            self._leader.scheduler.workers[peer].capabilities = report.info.means
            self._leader.recovery.requeue_undelivered(peer, {*report.running, *report.ended})
            self._adopt(remote)
            self._leader.scheduler.assignments.resend_stops(peer)
        elif report.accepted and member is not None and member.up and peer not in self._members.losing:
            self._attach(remote)
        takeover = self._leader.recovery.takeover
        if takeover is not None:
            takeover.record_report(peer, continuous=report.accepted)
            self._finish_takeover_if_due()
        self._spawn(self._admit(remote, report), f"admit {peer}")

    def _refuse(self, peer: str, reason: str, *, is_misplaced: bool = False) -> None:
        membership = self._leader.membership
        if self.copies_members and peer not in membership.members and peer not in membership.removed:
            return  # Its row has not arrived yet. It is asked again after `ask_again_s`.
        if self._table.refused.get(peer) != reason:
            self._table.refused[peer] = reason
            log.warning(
                "refused to send tasks to a node",
                extra={"event": "coordinator.worker_refused", "worker_id": peer, "reason": reason},
            )
        self._port.send(peer, (Misplaced if is_misplaced else Refusal)(self._table.term, reason))

    def _attach(self, remote: WorkerSession) -> None:
        info = remote.report.info
        self._leader.roster.attach(
            remote.peer,
            SessionSink(
                self._port,
                remote.peer,
                self._table.term,
                lambda: remote.epoch,
                not_sent=self._outcomes.not_sent,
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

    def _adopt(self, remote: WorkerSession) -> None:
        """Assign the reported attempts to the worker, and make it stop those that are outdated or run elsewhere."""
        to_stop = self._leader.recovery.adopt(remote.peer, remote.report.running, remote.ended)
        hedged = [key for key in to_stop if self._leader.scheduler.assignments.is_running(key)]
        if outdated := [key for key in to_stop if key not in hedged]:
            self._port.send(remote.peer, GiveBack(self._table.term, outdated))
            self._spawn(self._stop_outdated(remote, outdated), f"stop tasks of {remote.peer}")
        self._stop(remote, hedged, gently=True)

    async def _stop_outdated(self, remote: WorkerSession, keys: list[AttemptKey]) -> None:
        """Stop the attempts that the state does not wait for. A write continues while its result is of use."""
        late, epoch = self._leader.late_outcomes, remote.epoch
        is_running = self._leader.scheduler.assignments.has
        while keys and self._sessions.get(remote.peer) is remote and remote.epoch == epoch:
            spared = set() if late is None else await late.may_continue(keys)
            self._stop(
                remote, [key for key in keys if key not in spared and not is_running(remote.peer, key)]
            )
            keys = [key for key in keys if key in spared]
            await asyncio.sleep(self._settings.tick_s)

    def _stop(self, remote: WorkerSession, keys: list[AttemptKey], *, gently: bool = False) -> None:
        if keys and self._departures.left_s(remote) is not None:  # It may have missed their handover.
            self._departures.give_up(remote.peer, keys)
        elif keys:
            self._port.send(remote.peer, CancelAttempts(self._table.term, keys, gently))

    def _finish_takeover_if_due(self) -> None:
        if (takeover := self._leader.recovery.takeover) is None:
            return
        waited_s, spares_writes = self._loop.time() - self._since, False
        if not takeover.can_decide:
            if waited_s >= self._settings.link_grace_s:  # This starts the probes before the lease ends.
                waits = [
                    self._table.waits_for_writes(id, self._since) for id in sorted(takeover.awaited_writers)
                ]
                spares_writes = any(waits)
            if waited_s < self._settings.takeover_s + self._table.longer_lease_s:
                return
        if not (spares_writes and takeover.has_only_writes):
            self._leader.recovery.decide_takeover(self._decisions, spares_writes=spares_writes)
            if takeover.is_decided:
                self._decisions.settle()

    def _is_current(self, remote: WorkerSession, report: Report) -> bool:
        return self._sessions.get(remote.peer) is remote and remote.report is report

    async def _admit(self, remote: WorkerSession, report: Report) -> None:
        """Commit that the session is up, and then welcome it. Returns early if a newer report arrives."""
        peer = remote.peer
        while peer in self._members.losing:
            await self._members.losing[peer].wait()
        members = self._leader.membership.members
        if not report.accepted and (peer not in members or members[peer].up):
            await self._decided.wait()  # Attempts of its earlier sessions must be decided first.
        while self._is_current(remote, report):
            member = self._leader.membership.members.get(peer)
            if (
                member is not None
                and member.up
                and report.accepted
                and self._members.is_up_to_date(member, report.info)
            ):
                break
            up = self._members.up_command(peer, report.info)
            try:
                check_site_supported(self._leader.state, up.labels)
                answer = await self._members.propose(up)
            except RequestInvalid as error:  # For example, a role that no replica could decode.
                answer = CommandRefused("invalid", error.message)
            except ThaiyyalError as error:
                log.info(
                    "could not record that a worker is up",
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
        self._table.refused.pop(peer, None)
        if not remote.is_attached:
            self._attach(remote)
        remote.is_admitted = True
        self._port.send(peer, Welcome(self._table.term, report.epoch))
        self._table.set_capacity(remote)

    def _resize(self, remote: WorkerSession, slots: int) -> None:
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

    # ---- Leases and lost workers ---------------------------------------------------------------------------

    def members_changed(self) -> None:
        """Update leases and capacities after a membership change, such as a pause, drain or resume."""
        if self._table.term:
            self._table.update_lease_extensions()
        for remote in self._sessions.values():
            self._table.set_capacity(remote)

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
            self._table.lease_extension_s and not self._table.extended_leases
        ) or self._table.leases_level != self._leader.cluster_level:
            self._table.update_lease_extensions()
        # A long tick can hide a pause, so let the sockets be read before any worker is declared lost.
        was_calm = self._was_calm
        self._schedule_tick()
        for remote in list(self._sessions.values()):
            reason = "" if was_calm else self._table.why_lost(remote, now)
            waits = (reason or remote.down_at is not None) and self._waits_for_writes(remote)
            if reason and not waits:
                self._lose(remote, reason)
            elif reason:
                self._suspend(remote, reason)
            else:
                self._table.set_capacity(remote)
                self._departures.review(remote)
        self._finish_takeover_if_due()
        self._leader.demand.sample(now)
        if not self._leader.demand.is_known:
            self._leader.demand.is_known = (
                self._table.have_all_sent_heartbeats() or now - self._since > 2 * settings.lease_s
            )
        if now - self._announced_at >= settings.ask_again_s:
            self._announced_at = now
            for peer in self._port.peers_up():
                if peer not in self._sessions:
                    self._announce_leadership(peer)
        if now - self._since >= settings.lease_s + self._table.longer_lease_s:
            self._give_up_silent_members()

    def _waits_for_writes(self, remote: WorkerSession) -> bool:
        return (
            remote.peer in self._leader.membership.members
            and self._leader.roster.has_writes(remote.peer, only_unrepeatable=True)
            and self._table.waits_for_writes(remote.peer, remote.heard_at)
        )

    def _suspend(self, remote: WorkerSession, reason: str) -> None:
        """Commit the loss of a silent worker's attempts, except for its unrepeatable writes."""
        if remote.is_suspended:
            return
        remote.is_suspended = True
        self._renewer.forget(remote.peer)
        self._table.set_capacity(remote)
        log.warning(
            "a worker is silent; waiting for its writes",
            extra={"event": "coordinator.worker_silent", "worker_id": remote.peer, "reason": reason},
        )
        self._hand_over_if_leaving(remote)
        self._leader.roster.suspend(remote.peer, reason, remote.losses)

    def _hand_over_if_leaving(self, remote: WorkerSession) -> None:
        if self._departures.left_s(remote) is not None:
            self._departures.deadlines.on_worker_gone(
                self._leader.scheduler.workers[remote.peer], remote.losses
            )

    def _give_up_silent_members(self) -> None:
        """Declare members down that are up in the state but have not reported to this leader."""
        if not self._decided.is_set():
            return
        for member in self._leader.membership.members.values():
            if member.up and member.id not in self._sessions and member.id not in self._members.losing:
                self._members.losing[member.id] = asyncio.Event()
                self._spawn(self._members.commit_down(member.id, "it did not report"), f"down {member.id}")

    def _lose(self, remote: WorkerSession, reason: str, *, is_down: bool = True) -> None:
        """End a session: commit the loss of its attempts, and then MemberDown unless `is_down` is false."""
        peer = remote.peer
        del self._sessions[peer]
        self._lost_heard_at[peer] = remote.heard_at
        self._renewer.forget(peer)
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
        event = self._members.losing.get(peer)
        if event is None:
            event = self._members.losing[peer] = asyncio.Event()
        if remote.is_attached:
            if remote.is_suspended:
                reason = (
                    f"worker {peer} was silent for {self._loop.time() - remote.heard_at:.0f} s, and may still "
                    "send the write and report its result"
                    if is_down
                    else reason
                )
            self._hand_over_if_leaving(remote)
            self._departures.deadlines.forget(peer)
            self._leader.roster.detach(peer, reason, remote.losses)
        remote.losses.settle()
        self._spawn(self._record_loss(remote, event, reason if is_down else ""), f"lose {peer}")

    async def _record_loss(self, remote: WorkerSession, recorded: asyncio.Event, reason: str) -> None:
        if reason and not remote.is_attached:
            await self._decided.wait()  # It has restarted, so an undecided attempt may have been its own.
        await self._members.after_losses(remote.peer, recorded, remote.losses_committed, reason)

    async def expel(self, node_id: str) -> None:
        """Prepare a member's removal by committing its attempts as lost and the member as down. Only a leader can.

        A silent member's extended lease is waited out first, because gossip declares a node dead before that lease
        ends. So is the grace period of its writes.
        """
        while self._has_writes_in_grace(node_id):  # noqa: ASYNC110 - leases are polled
            await asyncio.sleep(self._settings.tick_s)
        if self._table.longer_lease_s and self.status_of(node_id) not in ("up", "joining"):
            while self._table.term and self._table.may_write(node_id):  # noqa: ASYNC110 - leases are polled
                await asyncio.sleep(self._settings.tick_s)
        remote = self._sessions.get(node_id)
        if remote is not None:
            if remote.is_attached:
                self._stop(remote, list(self._leader.scheduler.workers[node_id].running))
            self._lose(remote, "the node is being removed from the cluster")
        while node_id in self._members.losing:
            await self._members.losing[node_id].wait()

    def _has_writes_in_grace(self, node_id: str) -> bool:
        remote = self._sessions.get(node_id)
        is_silent = self.status_of(node_id) not in ("up", "joining")
        return remote is not None and is_silent and self._waits_for_writes(remote)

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
        takeover = self._leader.recovery.takeover
        now = self._loop.time()
        members = self._leader.membership.members
        return {
            "term": self._table.term,
            "held": len(takeover) if takeover is not None else 0,
            "lost_total": self.lost_total,
            "handed_over_total": self._departures.deadlines.handed_over_total,
            "stale_total": self.stale_total,
            "waiting_reasons": [
                each.to_stats() for each in self._leader.scheduler.inspector.waiting_reasons()
            ],
            "workers": {
                id: {
                    "status": self.status_of(id),
                    "running": self.running_of(id),
                    "heard_s_ago": round(now - self._sessions[id].heard_at, 3)
                    if id in self._sessions
                    else None,
                    "refused": self._table.refused.get(id, ""),
                }
                for id in (members if self._table.term else ())
            },
        }
