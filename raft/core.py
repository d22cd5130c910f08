"""The Raft protocol for one member, without I/O.

The core turns events and time into writes, messages and effects. Read `Core.output` and `Output` first: they define the
order in which the driver must process these. The core is deterministic, because the time and a `random.Random` are
passed in.

Sources: "In Search of an Understandable Consensus Algorithm" (the paper), Ongaro's dissertation, and etcd's raft
(pre-vote, check-quorum, probe and replicate modes, term-based back-off).

This module holds the inputs, the outputs and the shared state. The protocol is implemented by the functions in
`elections.py`, `leader_role.py`, `follower_role.py` and `reads.py`. `Core` binds them as methods, so that a test can
replace any of them with a faulty version. `wan.py` adjusts the timing for distant members.

These rules protect acknowledged entries:
- A message that carries a term or grants a vote is sent only after both are on disk (`_send`, `synced`).
- A follower acknowledges only entries that are on its disk and verified against this term's leader
  (`follower_role.acknowledge`).
- A follower removes entries only on a term conflict, and never at or below its commit index
  (`follower_role.on_append`).
- A follower's commit index never exceeds its verified index (`follower_role.follow_commit`).
- The leader counts itself only for entries on its own disk, and commits only entries of its own term
  (`leader_role.advance_commit`).
- An entry is applied only after it is on this node's disk (`Output.apply_to`).
"""

from __future__ import annotations

import random
import zlib
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import Any

from raft import elections, follower_role, leader_role, reads, wan
from raft.effects import ConfigChanged, Effect, InstallSnapshot, Output, ReadRefused, Role, Write
from raft.errors import MembershipRefused, NotLeader, Overloaded
from raft.log import Log, encode_config
from raft.messages import (
    Append,
    AppendReject,
    AppendReply,
    Heartbeat,
    HeartbeatReply,
    Message,
    PreVoteReply,
    PreVoteRequest,
    ReadReply,
    ReadRequest,
    SnapshotChunk,
    SnapshotReply,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from raft.progress import FollowerProgress
from raft.settings import Settings
from raft.slow_disk import SlowDiskDetector
from raft.storage_api import KIND_COMMANDS, KIND_CONFIG, Config, Entry, SnapshotMeta

_FAST_PRE_VOTE_ATTEMPTS = 3
"""The number of quick pre-votes after the leader disconnects. Peers may notice the loss slightly later."""

_DEFERRED_MAX = 4096
"""The limit on messages that wait for term and vote to be synced. The oldest are dropped, like lost packets."""


class Core:
    """Owns the consensus state of one voter or learner.

    After each event or batch of events, the caller must call `output()` and process the result.
    """

    def __init__(
        self,
        *,
        node_id: str,
        log: Log,
        term: int,
        voted_for: str,
        commit_index: int,
        snapshot: SnapshotMeta | None,
        settings: Settings,
        rng: random.Random,
        now: float,
    ) -> None:
        """Create the core from the recovered `log`, `term` and `voted_for`.

        `commit_index` is the highest index known to be committed: the newest snapshot's index, or the state machine's
        applied index if that is higher.
        """
        assert log.base_index <= commit_index <= log.last_index
        self.node_id = node_id
        self.log = log
        self.term = term
        self.voted_for = voted_for
        self.commit_index = commit_index
        self.applied_index = commit_index
        self.snapshot = snapshot
        self.role = Role.FOLLOWER
        self.leader_id: str | None = None
        self.round_trip_s = 0.0
        """The round-trip time to the furthest member, measured by the application. 0.0 if all are in one region."""
        self._settings = settings
        self._rng = rng

        self._writes: list[Write] = []
        self._messages: list[tuple[str, Message]] = []
        self._effects: list[Effect] = []
        self._write_seq = 0
        self._synced_seq = 0
        self._term_vote_seq = 0
        """The sync that makes the present term and vote durable."""
        self._syncing: deque[list[int]] = deque()
        """One `[write_seq, last index written]` pair for each pending sync."""
        self._deferred: deque[tuple[int, int, str, Message]] = deque(maxlen=_DEFERRED_MAX)
        """Messages that wait for a sync, as (required write_seq, term at creation, recipient, message)."""
        self.synced_index = log.last_index

        self._verified = commit_index
        """The highest index up to which this log is known to match the current leader's."""
        self._ack_due = False
        self._round_seen = 0
        self._leader_contact = -inf
        self.leader_heard_at = -inf  # not reset on disconnect, unlike `_leader_contact`
        self._fast_pre_votes_left = 0
        self._campaign_at = -inf
        self._votes: set[str] = set()
        self._refusals: set[str] = set()
        self._yielded_to: dict[str, tuple[int, float]] = {}
        self._yield_until = -inf
        self._lagging_peers: dict[str, tuple[int, float]] = {}
        self._installing: SnapshotMeta | None = None

        self.progress: dict[str, FollowerProgress] = {}
        self.term_start = 0
        """Index of the leader's own no-op."""
        self._match_dirty = False
        self._slow_disk = SlowDiskDetector()
        self._uncommitted: deque[tuple[int, int]] = deque()
        self.uncommitted_bytes = 0
        self._heartbeat_at = inf
        self._quiet_beats = 0
        self.rests = False
        """Whether the leader has slowed heartbeats to `rest_interval_s`. See `leader_role.tick_leader`."""
        self._commit_notice_at = inf
        self._round = 0
        self._round_reads: list[tuple[str | None, int]] = []
        self._round_index = 0
        self._earlier_rounds: deque[tuple[int, int, list[tuple[str | None, int]]]] = deque()
        """Unconfirmed read rounds that a newer round overlaps, as (round, commit index at its start, reads)."""
        self._round_began_at = -inf
        self._round_at = inf
        self._waiting_reads: list[tuple[str | None, int]] = []
        self._forwarded: dict[int, int] = {}
        self._request_id = rng.getrandbits(48)
        """Starts at a random value, so that a reply from before a restart matches no current request."""
        self.transfer_target: str | None = None
        self._transfer_deadline = inf
        self._transfer_sent = False

        self._handlers: Mapping[type, Callable[[float, str, Any], None]] = {
            VoteRequest: self._on_vote_request,
            VoteReply: self._on_vote_reply,
            Append: self._on_append,
            AppendReply: self._on_append_reply,
            AppendReject: self._on_append_reject,
            Heartbeat: self._on_heartbeat,
            HeartbeatReply: self._on_heartbeat_reply,
            ReadRequest: self._on_read_request,
            ReadReply: self._on_read_reply,
            TimeoutNow: self._on_timeout_now,
            SnapshotChunk: self._on_snapshot_chunk,
            SnapshotReply: self._on_snapshot_reply,
        }
        self._election_deadline = inf
        self._reset_election_timer(now)
        if set(log.config.voters) == {node_id}:
            self._election_deadline = now

    # -- output ----------------------------------------------------------------------------------------------

    def output(self, now: float) -> Output:
        """Return the work that has accumulated since the last call. `Output` defines the processing order."""
        if self.role is Role.LEADER:
            self._lead(now)
        elif self._ack_due and self.synced_index >= self._verified:
            self._acknowledge()
        writes, messages, effects = self._writes, self._messages, self._effects
        if writes:
            self._writes = []
            self._write_seq += 1
            self._syncing.append([self._write_seq, self.log.last_index])
        if messages:
            self._messages = []
        if effects:
            self._effects = []
        apply_to = self.applied_index if self._installing else min(self.commit_index, self.synced_index)
        return Output(writes, self._write_seq, messages, effects, apply_to)

    @property
    def heartbeat_at(self) -> float:
        """The time of the next heartbeat broadcast, or inf if this node is not the leader."""
        return self._heartbeat_at

    def next_deadline(self) -> float:
        """Return the time at which `tick` should next be called, or inf if no timer is pending."""
        if self.role is Role.LEADER:
            return min(self._heartbeat_at, self._commit_notice_at, self._transfer_deadline, self._round_at)
        return self._election_deadline if self._may_campaign() else inf

    # -- events ------------------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        """Handle the timers that have expired by `now`."""
        if self.role is Role.LEADER:
            self._tick_leader(now)
        elif now >= self._election_deadline and self._may_campaign():
            if now - self._election_deadline > self._settings.stall_s and self.log.config.voters.keys() != {
                self.node_id
            }:
                # This process was stalled, so the leader's heartbeats are probably waiting in the sockets.
                self._election_deadline = now + self._settings.heartbeat_interval_s
                return
            if self._term_vote_seq > self._synced_seq:
                # Our vote is still syncing to a slow disk, so no peer has seen it. A new term would not help.
                self._election_deadline = now + self._settings.election_timeout_min_s
                return
            self._campaign_pre(now)

    def synced(self, now: float, write_seq: int) -> None:
        """Record that all writes up to `write_seq` are on disk."""
        self._synced_seq = max(self._synced_seq, write_seq)
        syncing = self._syncing
        while syncing and syncing[0][0] <= write_seq:
            index = syncing.popleft()[1]
            if index > self.synced_index:
                self.synced_index = index
                self._match_dirty = True
        while self._deferred and self._deferred[0][0] <= write_seq:
            _, term, to, message = self._deferred.popleft()
            if term == self.term:
                self._messages.append((to, message))
        if self.role is Role.CANDIDATE and self._term_vote_seq <= self._synced_seq:
            self._count_vote(now, self.node_id)
        if self._ack_due:
            self._acknowledge()

    def applied(self, index: int) -> None:
        """Record that the state machine has applied all entries up to `index`."""
        self.applied_index = index
        self.log.trim(min(index, self.synced_index))

    def record_activity(self) -> None:
        """Record activity that the log does not show, so that the leader does not go idle for a while."""
        self._quiet_beats = 0

    def link_closed(self, now: float, peer: str) -> None:
        """Handle a closed connection to `peer`.

        If the peer was the leader, it has probably died, so a pre-vote starts soon. This is safe because other voters
        reject the pre-vote as long as they hear from the leader.
        """
        self.record_activity()
        if self.round_trip_s and peer in self.progress:
            self.progress[peer].snapshot_retry_at = now  # in-flight chunks were lost
        if peer == self.leader_id and self.role is Role.FOLLOWER:
            self._leader_contact = -inf
            self._yielded_to, self._lagging_peers = {}, {}
            if self._settings.is_reluctant:
                self._election_deadline = min(
                    self._election_deadline, now + self._settings.election_timeout_max_s
                )
                return
            self._fast_pre_votes_left = _FAST_PRE_VOTE_ATTEMPTS
            self._election_deadline = min(
                self._election_deadline, now + self._rng.random() * self._settings.link_closed_timeout_s
            )

    def propose(self, payloads: Sequence[bytes]) -> tuple[int, int]:
        """Append one command entry per payload, and return the first and last index.

        Raises `NotLeader`, or `Overloaded` during a leadership transfer. Nothing is appended in either case.
        """
        if self.role is not Role.LEADER:
            raise self._not_leader("accept the command")
        if self.transfer_target is not None:
            raise Overloaded(
                f"{self.node_id} is transferring leadership to {self.transfer_target}; try again in a moment",
                limit="leadership_transfer",
                retry_after_s=self._settings.heartbeat_interval_s,
            )
        first = self.log.last_index + 1
        term = self.term
        self._append_own(
            [Entry(index, term, KIND_COMMANDS, payload) for index, payload in enumerate(payloads, first)]
        )
        return first, self.log.last_index

    def propose_config(self, config: Config) -> int:
        """Append a new membership configuration, which takes effect immediately, and return its index.

        Raises `MembershipRefused` unless all of these hold:
        - The previous change and an entry of this term are committed.
        - At most one voter changes, and at least one voter remains.
        - A new voter is a learner that has caught up.
        """
        if self.role is not Role.LEADER:
            raise self._not_leader("change the members")
        old = self.log.config
        if self.log.config_index > self.commit_index or self.commit_index < self.term_start:
            raise MembershipRefused(
                f"the membership change at index {self.log.config_index} or the start of term {self.term} is "
                f"not committed yet (commit index {self.commit_index}); only one change can run at a time"
            )
        if self.transfer_target is not None:
            raise MembershipRefused(
                f"leadership is being transferred to {self.transfer_target}; send the request to the new leader"
            )
        if not config.voters:
            raise MembershipRefused("a group needs at least one voter")
        if config.voters.keys() & config.learners.keys():
            raise MembershipRefused("a member cannot be both a voter and a learner")
        added = config.voters.keys() - old.voters.keys()
        if len(added) + len(old.voters.keys() - config.voters.keys()) > 1:
            raise MembershipRefused(
                "only one voter may change at a time, so that the old and new majorities overlap"
            )
        for node_id in added:
            self._check_caught_up(node_id)
        self._append_own([Entry(self.log.last_index + 1, self.term, KIND_CONFIG, encode_config(config))])
        return self.log.last_index

    def read(self, context: int) -> None:
        """Request a linearizable read. The result is a `ReadReady` or `ReadRefused` effect with `context`."""
        if self.role is Role.LEADER:
            self._waiting_reads.append((None, context))
        elif self.leader_id is None or self.leader_id == self.node_id:
            self._effects.append(ReadRefused((context,)))
        else:
            self._request_id += 1
            self._forwarded[self._request_id] = context
            self._send(self.leader_id, ReadRequest(self.term, self._request_id))

    def resign(self, now: float) -> None:
        """Become a follower, as a leader does that has lost its majority."""
        self._become_follower(now, self.term, None)

    def transfer(self, now: float, target: str | None) -> str:
        """Start a leadership transfer to `target` or the most up-to-date voter, and return the chosen id.

        Proposals are rejected until the transfer completes or times out. Raises `NotLeader` or `MembershipRefused`.
        """
        if self.role is not Role.LEADER:
            raise self._not_leader("transfer leadership")
        if target is None:
            voters = [peer for peer in self.progress if peer in self.log.config.voters]
            if not voters:
                raise MembershipRefused("there is no other voter to transfer leadership to")
            target = max(voters, key=lambda peer: (self.progress[peer].match, peer))
        if target not in self.log.config.voters or target == self.node_id:
            raise MembershipRefused(
                f"{target} is not one of the other voters, so it cannot become the leader"
            )
        self.record_activity()
        self.transfer_target = target
        self._transfer_deadline = now + self._settings.transfer_timeout_s + 2 * self.round_trip_s
        self._transfer_sent = False
        return target

    @property
    def has_waiting_reads(self) -> bool:
        """Whether reads are queued while no read round is running, such as before the leader's no-op is applied."""
        return bool(self._waiting_reads) and not self._round_reads

    # -- snapshot events from the driver ---------------------------------------------------------------------

    def snapshot_made(self, meta: SnapshotMeta) -> None:
        """Record that a snapshot of this node's state is durable."""
        if self.snapshot is None or meta.index > self.snapshot.index:
            self.snapshot = meta

    def compacted(self, index: int) -> None:
        """Record that the journal's base moved up to `index`, at most that of the oldest retained snapshot."""
        assert self.snapshot is not None
        assert index <= self.snapshot.index
        self.log.compacted(index)

    def snapshot_read(self, to: str, meta: SnapshotMeta, offset: int, data: bytes) -> None:
        """Send the chunk that a `ReadSnapshot` effect has read."""
        progress = self.progress.get(to)
        if self.role is Role.LEADER and progress is not None and progress.snapshot == meta:
            chunk = SnapshotChunk(self.term, meta, offset, data, zlib.crc32(data), self._round)
            self._send(to, chunk)

    def snapshot_read_failed(self, to: str, meta: SnapshotMeta) -> None:
        """Handle a missing or damaged snapshot file by starting over with the newest snapshot."""
        progress = self.progress.get(to)
        if self.role is Role.LEADER and progress is not None and progress.snapshot == meta:
            progress.probe_from(progress.match + 1)

    def snapshot_received(self, meta: SnapshotMeta, offset: int) -> None:
        """Handle the result of `ReceiveSnapshot`: the first `offset` bytes of the file are stored."""
        if self._installing is not None or self.leader_id is None or self.role is not Role.FOLLOWER:
            return
        self._send(self.leader_id, SnapshotReply(self.term, meta.digest, offset, self._round_seen))
        if offset == meta.size and meta.index > self.commit_index:
            self._installing = meta
            reset = not self.log.matches(meta.index, meta.term)
            self._effects.append(InstallSnapshot(meta, reset))

    def snapshot_installed(self, meta: SnapshotMeta) -> None:
        """Record that the state machine is at `meta.index`, and the snapshot and journal reset are durable."""
        assert self._installing == meta
        self._installing = None
        self.snapshot = meta
        if not self.log.matches(meta.index, meta.term):
            self.log.reset(meta.index, meta.term, meta.config)
            self._syncing.clear()
            self.synced_index = meta.index
            self._effects.append(ConfigChanged(self.log.config, meta.index))
        self.commit_index = max(self.commit_index, meta.index)
        self.applied_index = meta.index
        # The verified index cannot exceed the end of the current log. The snapshot itself is committed.
        self._verified = max(min(self._verified, self.log.last_index), meta.index)
        self._ack_due = self.leader_id is not None

    def snapshot_install_failed(self, meta: SnapshotMeta) -> None:
        """Record that the snapshot failed its checksum and was deleted. The leader resends it from offset 0."""
        self._installing = None

    # -- messages ----------------------------------------------------------------------------------

    def handle(self, now: float, sender: str, message: Message) -> None:
        """Handle a message from `sender`, as identified by the transport."""
        kind = type(message)
        if kind is PreVoteRequest:
            self._on_pre_vote_request(now, sender, message)  # type: ignore[arg-type]
            return
        if kind is PreVoteReply:
            self._on_pre_vote_reply(now, sender, message)  # type: ignore[arg-type]
            return
        if message.term > self.term:
            if kind is VoteRequest and not message.transfer and self._hears_leader(now):  # type: ignore[union-attr]
                return  # leader stickiness (dissertation, section 4.2.3): do not even adopt the term
            self._become_follower(now, message.term, None)
        elif message.term < self.term:
            self._refuse_old_term(sender, message)
            return
        self._handlers[kind](now, sender, message)

    def _refuse_old_term(self, sender: str, message: Message) -> None:
        """Reject a message from an older term, so that a stale leader or candidate learns the current term."""
        if isinstance(message, VoteRequest):
            self._send(sender, VoteReply(self.term, False))
        elif isinstance(message, (Append, Heartbeat, SnapshotChunk)):
            self._send(sender, AppendReject(self.term, 0, 0, 0, 0))
        elif isinstance(message, ReadRequest):
            self._send(sender, ReadReply(self.term, message.request_id, 0))

    # -- sending -----------------------------------------------------------------------------------

    def _send(self, to: str, message: Message) -> None:
        """Send the message as soon as the current term and vote are on disk. Drop it if the term changes first."""
        if self._term_vote_seq > self._synced_seq:
            self._deferred.append((self._term_vote_seq, self.term, to, message))
        else:
            self._messages.append((to, message))

    def _not_leader(self, what: str) -> NotLeader:
        where = (
            f"send it to {self.leader_id}" if self.leader_id else "no leader is known yet, try again shortly"
        )
        return NotLeader(
            f"{self.node_id} did not {what}: it is not the leader in term {self.term}; {where}",
            self.leader_id,
        )

    def check_invariants(self) -> None:
        """Assert the invariants that must hold between any two events. Used by tests."""
        self.log.check_invariants()
        assert self.log.base_index <= self.commit_index <= self.log.last_index
        assert self.applied_index <= self.commit_index
        assert self.synced_index <= self.log.last_index
        assert self._verified <= self.log.last_index
        if self.role is Role.LEADER:
            assert self.leader_id == self.node_id
            for progress in self.progress.values():
                assert progress.match < progress.next <= self.log.last_index + 1
                assert progress.inflight_bytes == sum(size for _, size in progress.inflight)
        else:
            assert not self.progress

    # wan.py
    on_partial_frame = wan.on_partial_frame

    # elections.py
    _hears_leader = elections.hears_leader
    _reset_election_timer = elections.reset_election_timer
    _may_campaign = elections.may_campaign
    _set_term_vote = elections.set_term_vote
    _become_follower = elections.become_follower
    _stop_leading = elections.stop_leading
    _campaign_pre = elections.campaign_pre
    _campaign = elections.campaign
    _has_votes = elections.has_votes
    _on_pre_vote_request = elections.on_pre_vote_request
    _on_pre_vote_reply = elections.on_pre_vote_reply
    _on_vote_request = elections.on_vote_request
    _on_vote_reply = elections.on_vote_reply
    _count_vote = elections.count_vote
    _on_timeout_now = elections.on_timeout_now
    _become_leader = elections.become_leader

    # leader_role.py
    _append_own = leader_role.append_own
    _track_members = leader_role.track_members
    _config_changed = leader_role.config_changed
    _check_caught_up = leader_role.check_caught_up
    _lead = leader_role.lead
    _advance_commit = leader_role.advance_commit
    _leave = leader_role.leave
    _notice_commit = leader_role.notice_commit
    _heartbeat = leader_role.heartbeat
    _tick_leader = leader_role.tick_leader
    _replicate = leader_role.replicate
    _send_append = leader_role.send_append
    _on_append_reply = leader_role.on_append_reply
    _on_append_reject = leader_role.on_append_reject
    _on_heartbeat_reply = leader_role.on_heartbeat_reply
    _start_snapshot = leader_role.start_snapshot
    _ask_snapshot_offset = leader_role.ask_snapshot_offset
    _on_snapshot_reply = leader_role.on_snapshot_reply

    # reads.py
    _refuse_forwarded = reads.refuse_forwarded
    _overlap_rounds = reads.overlap_rounds
    _serve_reads = reads.serve_reads
    _round_confirmed = reads.round_confirmed
    _finish_reads = reads.finish_reads
    _on_read_request = reads.on_read_request
    _on_read_reply = reads.on_read_reply

    # follower_role.py
    _hear_leader = follower_role.hear_leader
    _on_append = follower_role.on_append
    _skip_known = follower_role.skip_known
    _truncate = follower_role.truncate
    _follow_commit = follower_role.follow_commit
    _acknowledge = follower_role.acknowledge
    _on_heartbeat = follower_role.on_heartbeat
    _on_snapshot_chunk = follower_role.on_snapshot_chunk
