"""`Raft`, the asyncio driver that runs `core.Core` as one member of a group.

The core makes the decisions, and this module does the I/O and runs the timers. `_pump` runs after every batch of
events. It turns queued commands into entries, then processes the core's output in the order that `Output` requires. Two
threads (`workers.WorkerThread`) do the disk I/O, one for the journal and one for snapshots. The state is consistent at
every await.

`proposals.py` and `readers.py` track waiting callers, `snapshot_manager.py` handles snapshots, and `membership.py`
computes membership changes.

An exception from the core, the state machine's `apply` or the disk stops the node (`_fail`). It can then only be
closed. Everything that it acknowledged is on the disks of a majority.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from time import perf_counter
from typing import Any

from raft import membership
from raft.core import Core
from raft.effects import (
    ConfigChanged,
    DiskSlow,
    Effect,
    Output,
    ReadReady,
    ReadRefused,
    ReadSnapshot,
    ReceiveSnapshot,
    Role,
    RoleChanged,
    WriteEntries,
)
from raft.errors import (
    CommandTooLarge,
    EntryUnknown,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    RaftError,
    Stopped,
    StorageFull,
    Unavailable,
)
from raft.files import DirectoryLock
from raft.journal import FileJournal
from raft.log import encode_config
from raft.machine import Event, LeaderReady, NodeStopped, RaftCounters, RaftMeter, RaftStatus, StateMachine
from raft.messages import (
    Append,
    Message,
    decode_commands,
    decode_known_messages,
    encode_frame,
    split_into_frames,
)
from raft.proposals import COMMAND_OVERHEAD_BYTES, ProposalQueue, fail_futures
from raft.readers import PendingReads
from raft.recovery import (
    bootstrap_log,
    load_or_create_node_id,
    make_core,
    reconcile_journal,
    restore_state_machine,
)
from raft.settings import Settings
from raft.snapshot_manager import SnapshotManager
from raft.snapshots import FileSnapshotStore
from raft.storage_api import KIND_COMMANDS, KIND_CONFIG, KIND_NOOP, Config, Journal, SnapshotStore
from raft.transport import NoTransport, Transport
from raft.workers import WorkerThread

__all__ = ["LeaderReady", "NodeStopped", "Raft", "RaftStatus", "StateMachine"]

log = logging.getLogger("raft")

CLOCK_STEP_S = 0.001
"""The tolerance for timers that fire early. Without it, the loop would spin until its clock advances."""


class Raft:
    """One running member of a Raft group. Create it with `open`, and use it from a single event loop.

    A definite error (`RaftError.definite`) means that the call has not added the command to the log and never will.
    """

    def __init__(
        self,
        *,
        core: Core,
        journal: Journal,
        snapshots: SnapshotStore,
        state_machine: StateMachine,
        transport: Transport,
        settings: Settings,
        lock: DirectoryLock,
        journal_worker: WorkerThread,
        snapshot_worker: WorkerThread,
        applied_index: int,
        meter: RaftMeter | None = None,
    ) -> None:
        self._core = core
        self._journal = journal
        self._snapshots = snapshots
        self._machine = state_machine
        self._transport = transport
        self._settings = settings
        self._lock = lock
        self._journal_worker = journal_worker
        self._snapshot_worker = snapshot_worker
        self._loop = asyncio.get_running_loop()
        self._counters = RaftCounters()
        self._meter = meter
        self._listeners: list[Callable[[Event], None]] = []

        self._proposals = ProposalQueue(settings, self._counters, meter)
        self._storage_full = False
        self._readers = PendingReads()
        self._heartbeat_callbacks: list[Callable[[], None]] = []
        self._reads_count = 0

        self._applied_index = applied_index
        self._leader_ready_term = 0
        self._pump_scheduled = False
        self._syncing = False
        self._sync_started_at = 0.0
        self._unsynced_seq = 0
        """The newest write_seq that is in the journal but not yet part of a sync, or 0 if there is none."""
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0.0
        self._leader_changed = asyncio.Event()
        self._failure: BaseException | None = None
        self._closed = False
        self._stopped = asyncio.Event()
        self._snapshot_manager = SnapshotManager(
            core=core,
            journal=journal,
            store=snapshots,
            machine=state_machine,
            journal_worker=journal_worker,
            worker=snapshot_worker,
            settings=settings,
            counters=self._counters,
            is_running=self._is_running,
            raise_if_stopped=self._raise_if_stopped,
            fail=self._fail,
            installed=self._snapshot_installed,
            pump=self._schedule_pump,
        )

    # -- lifecycle -------------------------------------------------------------------------------------------

    @classmethod
    async def open(
        cls,
        *,
        data_dir: str | Path,
        state_machine: StateMachine,
        node_id: str | None = None,
        initial_voters: Mapping[str, str] | None = None,
        transport: Transport | None = None,
        settings: Settings | None = None,
        rng: random.Random | None = None,
        listener: Callable[[Event], None] | None = None,
        meter: RaftMeter | None = None,
        journal: Journal | None = None,
        snapshots: SnapshotStore | None = None,
        workers: Callable[[str, asyncio.AbstractEventLoop], WorkerThread] = WorkerThread,
    ) -> Raft:
        """Start the member stored in `<data_dir>/raft`, or create a new one. Does not wait for a leader.

        `node_id` is the permanent identity of the data directory. None means the stored id, or a new random one. A
        directory that belongs to another node raises `SettingsInvalid`. A node whose directory was wiped must rejoin as
        a new node.

        `initial_voters` (id -> address) applies only to a new directory, and must be the same on every initial voter.
        None creates a single-node group. An empty mapping makes the node wait until a leader adds it.

        Raises `DataDirectoryLocked`, `JournalDamaged`, `StorageFailed` or `StorageFull`.
        """
        settings = settings or Settings()
        directory = Path(data_dir) / "raft"
        loop = asyncio.get_running_loop()
        journal_worker = workers("raft-journal", loop)
        snapshot_worker = workers("raft-snapshots", loop)
        transport = transport or NoTransport()
        lock: DirectoryLock | None = None
        try:
            lock = await journal_worker.run(lambda: DirectoryLock(directory))
            name = await journal_worker.run(lambda: load_or_create_node_id(directory, node_id))
            if journal is None:
                journal = await journal_worker.run(lambda: FileJournal.open(directory / "journal"))
            if snapshots is None:
                snapshots = await snapshot_worker.run(lambda: FileSnapshotStore.open(directory / "snapshots"))
            await journal_worker.run(lambda: bootstrap_log(journal, snapshots, name, initial_voters))
            await journal_worker.run(lambda: reconcile_journal(journal, snapshots))
            applied = await snapshot_worker.run(
                lambda: restore_state_machine(journal, snapshots, state_machine)
            )
            raft = cls(
                core=make_core(
                    journal,
                    snapshots,
                    name,
                    applied,
                    settings,
                    rng or random.Random(),  # noqa: S311 - used for jitter
                    loop.time(),
                ),
                journal=journal,
                snapshots=snapshots,
                state_machine=state_machine,
                transport=transport,
                settings=settings,
                lock=lock,
                journal_worker=journal_worker,
                snapshot_worker=snapshot_worker,
                applied_index=applied,
                meter=meter,
            )
            if listener is not None:
                raft.add_listener(listener)
            await transport.start(name, raft._on_frame, raft._on_link_closed)
            raft._set_members(raft._core.log.config)
        except BaseException:
            await journal_worker.close()
            await snapshot_worker.close()
            if journal is not None:
                journal.close()
            if lock is not None:
                lock.release()
            raise
        raft._schedule_pump()
        return raft

    async def close(self) -> None:
        """Stop the member, and close its connections and files. Idempotent.

        New work is rejected, and in-flight commands fail with `OutcomeUnknown`.
        """
        if self._closed:
            return
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
        self._fail_pending(Stopped("the node was closed"))
        if self._snapshot_manager.background is not None:
            self._snapshot_manager.background.cancel()
            await asyncio.gather(self._snapshot_manager.background, return_exceptions=True)
        await self._transport.close()
        await self._journal_worker.close()
        await self._snapshot_worker.close()
        self._journal.close()
        self._lock.release()
        self._stopped.set()

    async def wait_stopped(self) -> None:
        """Wait until the node is closed or has failed. If it failed, raise the error that stopped it."""
        await self._stopped.wait()
        if self._failure is not None:
            raise self._failure

    def add_listener(self, listener: Callable[[Event], None]) -> None:
        """Call `listener(event)` on the loop for every future event. It must not raise or call back into Raft."""
        self._listeners.append(listener)

    @property
    def node_id(self) -> str:
        return self._core.node_id

    @property
    def is_leader(self) -> bool:
        return self._core.role is Role.LEADER and self._failure is None and not self._closed

    @property
    def rests(self) -> bool:
        """Whether the group has been inactive for a while, so that heartbeats are less frequent."""
        return self._core.rests

    @property
    def leader_heard_at(self) -> float:
        """The loop time at which this node last heard from another member as leader, or -inf if never."""
        return self._core.leader_heard_at

    def status(self) -> RaftStatus:
        core, counters = self._core, self._counters
        return RaftStatus(
            node_id=core.node_id,
            role=core.role,
            term=core.term,
            leader_id=core.leader_id,
            commit_index=core.commit_index,
            applied_index=self._applied_index,
            synced_index=core.synced_index,
            last_index=core.log.last_index,
            first_index=core.log.base_index + 1,
            snapshot_index=core.snapshot.index if core.snapshot else 0,
            voters=dict(core.log.config.voters),
            learners=dict(core.log.config.learners),
            match={peer: progress.match for peer, progress in core.progress.items()},
            proposals_waiting=len(self._proposals.queue),
            proposals_waiting_bytes=self._proposals.queued_bytes,
            uncommitted_bytes=core.uncommitted_bytes,
            storage_full=self._storage_full,
            proposals_total=counters.proposals,
            entries_applied_total=counters.entries_applied,
            commands_applied_total=counters.commands_applied,
            syncs_total=counters.syncs,
            elections_won_total=counters.elections_won,
            terms_seen_total=counters.terms_seen,
            frames_refused_total=counters.frames_refused,
            messages_unknown_total=counters.messages_unknown,
            snapshots_made_total=counters.snapshots_made,
            snapshot_bytes_sent_total=counters.snapshot_bytes_sent,
            snapshot_bytes_received_total=counters.snapshot_bytes_received,
            sync_latency_s=self._stalled_sync_s() or counters.sync_latency_s,
            commit_latency_s=counters.commit_latency_s,
            failure=str(self._failure) if self._failure is not None else None,
        )

    # -- commands ----------------------------------------------------------------------------------

    async def propose(self, command: bytes) -> object:
        """Replicate `command`, and return the result of `apply` once it is committed and applied locally.

        The definite errors are `NotLeader`, `Overloaded`, `StorageFull`, `CommandTooLarge` and `Stopped`.
        `OutcomeUnknown` means that leadership was lost or the node stopped after the command entered the log.
        Cancelling the call does not withdraw the command.
        """
        return await self.propose_nowait(command)

    def propose_nowait(self, command: bytes) -> asyncio.Future[Any]:
        """Queue `command` like `propose`, but return a future, so that many can be in flight.

        Definite errors that are already known are raised immediately.
        """
        settings, proposals = self._settings, self._proposals
        self._raise_if_stopped()
        if self._core.role is not Role.LEADER:
            raise self._not_leader()
        size = len(command) + COMMAND_OVERHEAD_BYTES
        if size + COMMAND_OVERHEAD_BYTES > settings.entry_bytes_max:
            raise CommandTooLarge(
                f"a command of {len(command)} bytes exceeds the entry limit of {settings.entry_bytes_max} "
                "bytes (entry_bytes_max); store the value elsewhere and refer to it"
            )
        if len(proposals.queue) >= settings.proposals_max:
            raise self._overloaded("proposals_max", settings.proposals_max)
        if proposals.queued_bytes + size > settings.proposals_bytes_max:
            raise self._overloaded("proposals_bytes_max", settings.proposals_bytes_max)
        future = proposals.add(command)
        self._schedule_pump()
        return future

    async def read_barrier(self) -> int:
        """Wait until a local read is linearizable, and return the applied index.

        On return, every command that any member acknowledged before the call is applied locally. This also works on
        followers. Raises `Unavailable` if no leader confirms the read in time, `Overloaded` or `Stopped`.
        """
        return await self._await_read_round(is_check=False)

    async def confirm_leadership(self) -> None:
        """Wait until a majority has confirmed, after this call, that this member is the leader.

        Unlike `read_barrier`, this does not wait for entries to be applied, and so not for this member's disk. Raises
        `NotLeader`, or the errors of `read_barrier`.
        """
        term = self._core.term
        if self._core.role is Role.LEADER:
            await self._await_read_round(is_check=True)
        # A member that has lost the leadership meanwhile gets its confirmation from the new leader.
        if self._core.role is not Role.LEADER or self._core.term != term:
            raise self._not_leader()

    async def _await_read_round(self, *, is_check: bool) -> int:
        self._raise_if_stopped()
        if self._reads_count >= self._settings.reads_max:
            raise self._overloaded("reads_max", self._settings.reads_max)
        self._reads_count += 1
        timeout_s = self._settings.read_timeout_s + 4 * self._core.round_trip_s
        try:
            async with asyncio.timeout(timeout_s):
                while True:
                    future: asyncio.Future[int | None] = self._loop.create_future()
                    (self._readers.new_checks if is_check else self._readers.new).append(future)
                    self._schedule_pump()
                    index = await future
                    if index is not None:
                        return index
                    await self._wait_leader_change()
        except TimeoutError:
            raise Unavailable(
                f"no leader confirmed the read within {timeout_s:.3} s "
                f"(term {self._core.term}, leader {self._core.leader_id}); try again, or read stale data"
            ) from None
        finally:
            self._reads_count -= 1

    def call_at_heartbeat(self, callback: Callable[[], None]) -> None:
        """Call `callback` once, the next time this member sends heartbeats as the leader.

        A read barrier that starts in that loop iteration needs no extra frame.
        """
        self._heartbeat_callbacks.append(callback)

    def record_activity(self) -> None:
        """Record activity that the log does not show, so that heartbeats stay frequent for a while."""
        self._core.record_activity()
        if self._core.rests:
            self._schedule_pump()

    def set_round_trip(self, round_trip_s: float) -> None:
        """Set the round-trip time to the furthest member, or 0.0 if all are in one region. See `wan.py`."""
        self._core.round_trip_s = min(round_trip_s, self._settings.round_trip_s_max)

    async def snapshot(self) -> int:
        """Store a snapshot of the applied state now and drop the log below it. Returns its index."""
        return await self._snapshot_manager.create()

    async def scrub(self, make_durable: Callable[[], Awaitable[None]], *, wait_s: float) -> None:
        """Erase all applied entries and older snapshots from disk and memory.

        A new snapshot replaces them, and is sent to members that lack those entries. The call is safe to cancel and to
        repeat.

        `make_durable` must return once the state machine's store and snapshots contain everything that was applied when
        it was called. Raises `Unavailable` if the end of the log is not committed within `wait_s`. Also raises
        `StorageFull`, `StorageFailed` or `Stopped`.
        """
        await self._snapshot_manager.scrub(make_durable, wait_s)

    async def wait_leader(self) -> str:
        """Wait until this node knows a leader, and return its id."""
        while self._core.leader_id is None:
            self._raise_if_stopped()
            await self._wait_leader_change()
        return self._core.leader_id

    async def _wait_leader_change(self) -> None:
        """Wait until the role or the leader changes, for at most one heartbeat interval."""
        self._leader_changed.clear()
        try:
            async with asyncio.timeout(self._settings.heartbeat_interval_s):
                await self._leader_changed.wait()
        except TimeoutError:
            return

    # -- members -----------------------------------------------------------------------------------

    async def add_learner(self, node_id: str, address: str = "") -> int:
        """Add `node_id` as a non-voting member, and return the index at which the change is committed.

        For an existing learner, this updates the address. Raises `NotLeader`, `MembershipRefused` or `OutcomeUnknown`.
        """
        return await self._commit_config(membership.with_learner(self._core.log.config, node_id, address))

    async def promote(self, node_id: str) -> int:
        """Promote a caught-up learner to voter. Raises the same errors as `add_learner`."""
        return await self._commit_config(membership.with_voter(self._core.log.config, node_id))

    async def remove(self, node_id: str) -> int:
        """Remove a member. Raises the same errors as `add_learner`.

        A leader does not remove itself. It transfers leadership and raises `NotLeader`, so that the caller retries on
        the new leader. If there is no other voter, it rejects the request.
        """
        if node_id == self.node_id and self._core.role is Role.LEADER:
            await self.transfer_leadership()
            raise self._not_leader()
        return await self._commit_config(membership.without_member(self._core.log.config, node_id))

    async def _commit_config(self, config: Config) -> int:
        """Propose `config`, wait until it is committed and applied, and return its index."""
        self._raise_if_stopped()
        if not self._journal.has_space(len(encode_config(config)), use_reserve=True):
            raise self._no_space()
        index = self._core.propose_config(config)
        applied = self._proposals.wait(index)
        self._schedule_pump()
        await applied
        return index

    async def transfer_leadership(self, target: str | None = None) -> str:
        """Transfer leadership to `target` or the most up-to-date voter, and return the new leader's id.

        Raises `NotLeader`, `MembershipRefused`, or `Unavailable` if the transfer times out.
        """
        self._raise_if_stopped()
        chosen = self._core.transfer(self._loop.time(), target)
        term = self._core.term
        self._schedule_pump()
        timeout_s = self._settings.transfer_timeout_s + self._settings.election_timeout_max_s
        deadline = self._loop.time() + timeout_s + 3 * self._core.round_trip_s
        while self._loop.time() < deadline:
            self._raise_if_stopped()
            core = self._core
            if core.term > term and core.leader_id is not None and core.role is not Role.LEADER:
                return core.leader_id
            if core.role is Role.LEADER and core.transfer_target is None:
                break
            await self._wait_leader_change()
        raise Unavailable(f"{chosen} did not take over leadership in time; {self.node_id} remains the leader")

    def resign(self) -> None:
        """Give up the leadership, if this member has it. An election follows, which this member may win again."""
        if self.is_leader:
            self._core.resign(self._loop.time())
        self._schedule_pump()

    # -- incoming events -------------------------------------------------------------------------------------

    def _on_frame(self, sender: str, frame: bytes) -> None:
        if not self._is_running():
            return
        try:
            messages, unknown = decode_known_messages(frame)
            self._counters.messages_unknown += unknown
        except ValueError as error:
            self._counters.frames_refused += 1
            log.warning(
                "frame refused", extra={"event": "raft.frame_refused", "peer": sender, "reason": str(error)}
            )
            return
        now = self._loop.time()
        core = self._core
        try:
            if not messages and not unknown:
                core.on_partial_frame(now, sender)
            for message in messages:
                if type(message) is Append and message.entries and not self._has_space_for(message):
                    continue  # treat it as lost; the leader retries, and there may be space by then
                core.handle(now, sender, message)
        except Exception as error:
            self._fail(error)
            return
        self._schedule_pump()

    def _has_space_for(self, message: Append) -> bool:
        size = sum([len(entry.payload) for entry in message.entries])
        has_space = self._journal.has_space(size + 64 * len(message.entries), use_reserve=True)
        if not has_space and not self._storage_full:
            log.error(
                "the disk is full; rejecting log entries",
                extra={"event": "raft.storage_full", "node_id": self.node_id},
            )
        self._storage_full = not has_space
        return has_space

    def _on_link_closed(self, peer: str) -> None:
        if self._failure is None and not self._closed:
            self._core.link_closed(self._loop.time(), peer)
            self._schedule_pump()

    def _on_timer(self) -> None:
        self._timer = None
        if not self._is_running():
            return
        now, deadline = self._loop.time(), self._core.next_deadline()
        if now + CLOCK_STEP_S >= deadline:
            now = max(now, deadline)
            heartbeat_at = self._core.heartbeat_at
            try:
                self._core.tick(now)
            except Exception as error:
                self._fail(error)
                return
            if self._core.heartbeat_at != heartbeat_at:
                callbacks, self._heartbeat_callbacks = self._heartbeat_callbacks, []
                for callback in callbacks:
                    callback()
            self._schedule_pump()
        else:
            self._arm_timer()

    def _arm_timer(self) -> None:
        deadline = self._core.next_deadline()
        if self._timer is not None:
            if self._timer_at == deadline or (self._timer_at < deadline and not self._core.rests):
                return  # firing early and re-arming is cheaper than a new timer for every message
            self._timer.cancel()
            self._timer = None
        if deadline != float("inf"):
            self._timer_at = deadline
            self._timer = self._loop.call_at(deadline, self._on_timer)

    # -- the pump ----------------------------------------------------------------------------------

    def _schedule_pump(self) -> None:
        if not self._pump_scheduled:
            self._pump_scheduled = True
            self._loop.call_soon(self._pump)

    def _pump(self) -> None:
        """Turn queued commands into entries and process the core's output. Runs after each batch of events."""
        self._pump_scheduled = False
        if not self._is_running():
            return
        try:
            if self._readers.new or self._readers.new_checks:
                self._core.read(self._readers.start_batch())
            if self._proposals.queue and not self._syncing:
                self._append_queued_commands()
            self._process_output(self._core.output(self._loop.time()))
        except Exception as error:
            self._fail(error)

    def _append_queued_commands(self) -> None:
        """Append the queued commands to the log, if the limits and the free disk space allow it."""
        core, settings, proposals = self._core, self._settings, self._proposals
        if core.role is not Role.LEADER or core.transfer_target is not None:
            return
        if core.uncommitted_bytes > settings.uncommitted_bytes_max:
            return
        if not self._journal.has_space(proposals.queued_bytes + 64 * len(proposals.queue)):
            if not self._storage_full:
                log.error(
                    "the disk is full; rejecting commands",
                    extra={"event": "raft.storage_full", "node_id": self.node_id},
                )
            self._storage_full = True
            proposals.reject_queued(self._no_space())
            return
        self._storage_full = False
        # Waiters are registered before the core acts, so each gets a result even if the core raises.
        core.propose(
            proposals.pack(core.log.last_index + 1, settings.uncommitted_bytes_max - core.uncommitted_bytes)
        )

    def _process_output(self, output: Output) -> None:
        if output.writes:
            journal = self._journal
            for write in output.writes:
                if type(write) is WriteEntries:
                    journal.append(write.entries)
                else:
                    journal.set_term_vote(write.term, write.voted_for)  # type: ignore[union-attr]
            self._unsynced_seq = output.write_seq
        if self._unsynced_seq and not self._syncing:
            self._start_sync()
        if output.messages:
            self._send(output.messages)
        for effect in output.effects:
            self._perform(effect)
        if output.apply_to > self._applied_index and not self._snapshot_manager.installing:
            self._apply(output.apply_to)
        self._arm_timer()

    def _stalled_sync_s(self) -> float:
        """Return the age of a sync that has stalled, or 0. The average includes only those that have ended."""
        age_s = perf_counter() - self._sync_started_at
        return age_s if self._syncing and age_s > self._core._settings.slow_disk_s else 0.0

    def _start_sync(self) -> None:
        seq, self._unsynced_seq = self._unsynced_seq, 0
        self._syncing = True
        started = self._sync_started_at = perf_counter()

        def done(_: None, error: BaseException | None) -> None:
            self._syncing = False
            if error is not None:
                self._fail(error)
                return
            if self._failure is not None or self._closed:
                return
            counters = self._counters
            counters.syncs += 1
            took = perf_counter() - started
            counters.sync_latency_s += (took - counters.sync_latency_s) * 0.1
            if self._meter is not None:
                self._meter.synced(took)
            self._core.synced(self._loop.time(), seq)
            # Call it directly instead of scheduling it, because a single command's latency depends on it.
            self._pump()

        self._journal_worker.submit(self._journal.sync, done)

    def _send(self, messages: Sequence[tuple[str, Message]]) -> None:
        """Send one frame per recipient, or several if one would be too large."""
        transport = self._transport
        if len(messages) == 1:
            to, message = messages[0]
            transport.send(to, encode_frame([message]))
            return
        batches: dict[str, list[Message]] = {}
        for to, message in messages:
            batches.setdefault(to, []).append(message)
        for to, batch in batches.items():
            if len(batch) > 1:
                for part in split_into_frames(batch, self._settings.frame_bytes_max // 2):
                    transport.send(to, encode_frame(part))
            else:
                transport.send(to, encode_frame(batch))

    # -- applying ----------------------------------------------------------------------------------

    def _apply(self, target: int) -> None:
        """Apply committed entries for one time slice, and schedule the rest for a later loop iteration."""
        core, machine, settings = self._core, self._machine, self._settings
        first = applied = self._applied_index
        log_bytes = 0
        counters = self._counters
        meter = self._meter
        started = perf_counter()  # the loop's clock may not advance during a callback
        until = started + settings.apply_slice_s
        waiting = self._proposals.waiting
        while applied < target:
            entries = core.log.slice(applied + 1, target, settings.apply_bytes_max, 256)
            for entry in entries:
                index = entry.index
                commands: Sequence[bytes] = ()
                if entry.kind == KIND_COMMANDS:
                    commands = decode_commands(entry.payload)
                elif entry.kind not in (KIND_NOOP, KIND_CONFIG):
                    raise EntryUnknown(
                        f"log entry {index} is of kind {entry.kind}, which this version does not support; "
                        "start the version that wrote it, or a newer one"
                    )
                results = machine.apply(index, entry.term, commands)
                self._applied_index = applied = index
                counters.commands_applied += len(commands)
                log_bytes += len(entry.payload)
                if waiting and waiting[0][0] == index:
                    self._proposals.resolve_next(results if entry.kind == KIND_COMMANDS else (index,))
            counters.entries_applied += len(entries)
            if perf_counter() >= until:
                break
        if meter is not None:
            meter.applied(perf_counter() - started)
        core.applied(applied)
        self._readers.applied(applied)
        if core.role is Role.LEADER:
            self._note_leader_ready()
        self._snapshot_manager.applied(applied - first, log_bytes)
        if applied < target or core.has_waiting_reads or (self._proposals.queue and not self._syncing):
            self._schedule_pump()

    def _note_leader_ready(self) -> None:
        core = self._core
        if self._leader_ready_term != core.term and core.applied_index >= core.term_start:
            self._leader_ready_term = core.term
            self._emit(LeaderReady(core.term))

    # -- effects -----------------------------------------------------------------------------------

    def _perform(self, effect: Effect) -> None:
        if isinstance(effect, ReadReady):
            self._readers.confirmed(effect.contexts, effect.index)
            self._readers.applied(self._applied_index)
        elif isinstance(effect, ReadRefused):
            self._readers.refused(effect.contexts)
        elif isinstance(effect, RoleChanged):
            self._role_changed(effect)
        elif isinstance(effect, ConfigChanged):
            self._set_members(effect.config)
            log.info("members changed", extra={"event": "raft.members_changed", "log_index": effect.index})
            self._emit(effect)
        elif isinstance(effect, DiskSlow):
            self._emit(effect)
        elif isinstance(effect, ReadSnapshot):
            self._snapshot_manager.read(effect)
        elif isinstance(effect, ReceiveSnapshot):
            self._snapshot_manager.receive(effect)
        else:
            self._snapshot_manager.install(effect)

    def _snapshot_installed(self, index: int) -> None:
        self._applied_index = index
        self._readers.applied(index)

    def _role_changed(self, change: RoleChanged) -> None:
        self._counters.terms_seen = max(self._counters.terms_seen, change.term)
        if change.role is Role.LEADER:
            self._counters.elections_won += 1
        else:
            self._lose_leadership(change)
        self._leader_changed.set()
        log.info(
            "role changed",
            extra={
                "event": "raft.role_changed",
                "node_id": self.node_id,
                "role": change.role.value,
                "term": change.term,
                "leader_id": change.leader_id,
            },
        )
        self._emit(change)

    def _lose_leadership(self, change: RoleChanged) -> None:
        def unknown(index: int) -> RaftError:
            return OutcomeUnknown(
                f"{self.node_id} lost leadership (now term {change.term}) before entry {index} was committed; "
                "it may still commit, so check the outcome before you retry"
            )

        self._proposals.fail_in_flight(unknown)
        self._proposals.reject_queued(self._not_leader())

    def _set_members(self, config: Config) -> None:
        members = {**config.learners, **config.voters}
        members.pop(self.node_id, None)
        self._transport.set_members(members)

    # -- notification and failure ----------------------------------------------------------------------------

    def _emit(self, event: Event) -> None:
        for listener in self._listeners:
            listener(event)

    def _fail(self, error: BaseException) -> None:
        """Stop the node and report `error`, because its state can no longer be trusted."""
        if not self._is_running():
            return
        self._failure = error
        log.critical(
            "raft stopped",
            exc_info=error,
            extra={"event": "raft.stopped", "node_id": self.node_id, "reason": str(error)},
        )
        if self._timer is not None:
            self._timer.cancel()
        stopped = Stopped(f"the node stopped: {error}")
        stopped.__cause__ = error
        self._fail_pending(stopped)
        self._leader_changed.set()
        self._stopped.set()
        self._emit(NodeStopped(error))

    def _fail_pending(self, reason: Stopped) -> None:
        def unknown(index: int) -> RaftError:
            error = OutcomeUnknown(f"{reason}; entry {index} may still commit on the other nodes")
            error.__cause__ = reason.__cause__
            return error

        self._proposals.fail_in_flight(unknown)
        self._proposals.reject_queued(reason)
        fail_futures(self._readers.take_all(), reason)

    def _is_running(self) -> bool:
        return self._failure is None and not self._closed

    def _raise_if_stopped(self) -> None:
        if self._failure is not None:
            raise Stopped(f"the node stopped: {self._failure}") from self._failure
        if self._closed:
            raise Stopped("the node was closed")

    def _not_leader(self) -> NotLeader:
        leader = self._core.leader_id
        where = f"send it to {leader}" if leader else "no leader is known yet, try again shortly"
        return NotLeader(
            f"{self.node_id} did not accept the command: it is not the leader in term {self._core.term}; {where}",
            leader,
        )

    def _overloaded(self, limit: str, value: int) -> Overloaded:
        return Overloaded(
            f"{self.node_id} refused the command: {limit} ({value}) is reached; try again later",
            limit=limit,
            retry_after_s=max(0.05, 2 * self._counters.commit_latency_s),
        )

    def _no_space(self) -> StorageFull:
        return StorageFull(
            f"{self.node_id} refused the command: the disk is too full to write the log; free some space. "
            "Reads still work, and no acknowledged data is lost"
        )
