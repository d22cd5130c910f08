"""The leader's side of log replication: appends, heartbeats and commits (paper, sections 5.3 and 5.4)."""

from __future__ import annotations

from math import floor, inf
from typing import TYPE_CHECKING

from raft import wan
from raft.effects import ConfigChanged, ReadSnapshot, Role, WriteEntries
from raft.errors import MembershipRefused
from raft.messages import (
    Append,
    AppendReject,
    AppendReply,
    Heartbeat,
    HeartbeatReply,
    SnapshotChunk,
    SnapshotReply,
    TimeoutNow,
)
from raft.progress import FollowerProgress, ReplicationMode
from raft.quorum import has_quorum, quorum_index
from raft.settings import Settings
from raft.storage_api import Entry

if TYPE_CHECKING:
    from raft.core import Core

_PROBE_BYTES_MAX = 65536
"""The payload limit of an append while the follower's matching index is still unknown."""


def append_own(core: Core, entries: list[Entry]) -> None:
    """Append the leader's own entries to its log, and queue their journal write."""
    size = sum(len(entry.payload) for entry in entries)
    core._uncommitted.append((entries[-1].index, size))
    core.uncommitted_bytes += size
    core._quiet_beats = 0
    core._writes.append(WriteEntries(entries))
    if core.log.append(entries):
        core._config_changed()


def track_members(core: Core, now: float) -> None:
    """Ensure that `core.progress` has exactly one entry for each peer in the newest configuration."""
    config = core.log.config
    members = config.voters.keys() | config.learners.keys()
    for peer in sorted(members):
        if peer != core.node_id and peer not in core.progress:
            core.progress[peer] = FollowerProgress(next_index=core.log.last_index + 1, now=now)
    for peer in [peer for peer in core.progress if peer not in members]:
        del core.progress[peer]


def config_changed(core: Core) -> None:
    """Report a membership change to the driver. On the leader, also update the tracked peers."""
    if core.role is Role.LEADER:
        # Silence before this moment does not count against a new member.
        core._track_members(core._heartbeat_at)
        core._match_dirty = True
    core._effects.append(ConfigChanged(core.log.config, core.log.config_index))


def check_caught_up(core: Core, node_id: str) -> None:
    """Raise `MembershipRefused` unless `node_id` is a learner that has caught up enough to vote."""
    progress = core.progress.get(node_id)
    if progress is None:
        raise MembershipRefused(f"{node_id} is not a learner; a new voter must be a learner first")
    lag = core.log.last_index - progress.match
    if progress.match < core.term_start or lag > core._settings.learner_lag_entries_max:
        raise MembershipRefused(
            f"{node_id} lags by {lag} entries, and a lagging voter would delay commits. Try again later"
        )


def lead(core: Core, now: float) -> None:
    """Do the leader's work after a batch of events: commits, reads, replication and leadership transfer."""
    if core.rests and not core._quiet_beats:
        core.rests = False
        core._heartbeat_at = min(core._heartbeat_at, now + core._settings.heartbeat_interval_s)
    if core._match_dirty:
        core._advance_commit(now)
        if core.role is not Role.LEADER:
            return
    if core.round_trip_s or core._earlier_rounds:
        core._overlap_rounds(now)
    if core._waiting_reads or core._round_reads:
        core._serve_reads()
    for peer, progress in core.progress.items():
        if progress.next <= core.log.last_index or progress.probe_due:
            core._replicate(now, peer, progress)
    if core.transfer_target is not None and not core._transfer_sent:
        target = core.progress.get(core.transfer_target)
        if target is None:
            core.transfer_target = None
            core._transfer_deadline = inf
        elif target.match == core.log.last_index:
            core._transfer_sent = True
            core._send(core.transfer_target, TimeoutNow(core.term))


def advance_commit(core: Core, now: float) -> None:
    """Commit the highest current-term entry that a majority has on disk (paper, 5.4.2 and figure 8)."""
    core._match_dirty = False
    voters = core.log.config.voters
    progress = core.progress
    matched = [progress[peer].match for peer in voters if peer in progress]
    if core.node_id in voters:
        matched.append(core.synced_index)
    index = quorum_index(matched)
    if index <= core.commit_index or index < core.term_start:
        return
    core.commit_index = index
    while core._uncommitted and core._uncommitted[0][0] <= index:
        core.uncommitted_bytes -= core._uncommitted.popleft()[1]
    if core._commit_notice_at == inf and core.progress:
        core._commit_notice_at = now + core._settings.commit_notice_s
    if core.node_id not in voters and core.log.config_index <= index:
        core._leave(now)


def leave(core: Core, now: float) -> None:
    """Step down because this leader's removal is committed.

    The peers are sent the commit index, and the most up-to-date voter is told to start an election.
    """
    core._notice_commit()
    peers = [peer for peer in core.progress if peer in core.log.config.voters]
    successor = max(peers, key=lambda peer: (core.progress[peer].match, peer))
    core._send(successor, TimeoutNow(core.term))
    core._become_follower(now, core.term, None)


def notice_commit(core: Core) -> None:
    core._commit_notice_at = inf
    for peer, progress in core.progress.items():
        commit = min(core.commit_index, progress.match)
        if progress.commit_sent < commit:
            core._heartbeat(peer, progress)


def heartbeat(core: Core, peer: str, progress: FollowerProgress, *, is_due: bool = False) -> None:
    # Cap it at the index acknowledged in this term. The member's later entries may differ from ours.
    commit = min(core.commit_index, progress.match)
    commit_term = core.log.term_at(commit) if commit >= core.log.base_index else 0
    progress.commit_sent = max(progress.commit_sent, commit)
    core._send(peer, Heartbeat(core.term, commit, commit_term, core._round, core.rests, is_due))


def tick_leader(core: Core, now: float) -> None:
    """Handle the leader's timers: heartbeats, check-quorum, slow disks and the leadership transfer timeout."""
    settings = core._settings
    if now >= core._transfer_deadline:
        core.transfer_target = None
        core._transfer_deadline = inf
    if now >= core._round_at:
        core._round_at = inf  # `lead` runs next and starts the round
    if now >= core._commit_notice_at:
        core._notice_commit()
    if now < core._heartbeat_at:
        return
    if now - core._heartbeat_at > settings.stall_s:
        # This process was stalled, so the peers' silence proves nothing. Allow one heartbeat interval to read the
        # sockets.
        for progress in core.progress.values():
            contact_min = now - settings.election_timeout_max_s + settings.heartbeat_interval_s
            progress.last_contact_at = max(progress.last_contact_at, contact_min)
    if core.rests:
        for progress in core.progress.values():
            if progress.rest_s:  # it replied and got no heartbeat since, so its silence is expected
                progress.last_contact_at = max(progress.last_contact_at, now - settings.heartbeat_interval_s)
    core._quiet_beats += 1
    core.rests = _can_go_idle(core)
    if core.rests:
        core.log.evict(min(core.applied_index, core.synced_index))
    core._heartbeat_at = (
        _next_idle_heartbeat_at(settings, now) if core.rests else now + settings.heartbeat_interval_s
    )
    timeout_s = wan.quorum_timeout_s(core)
    heard = [p for p, progress in core.progress.items() if now - progress.last_contact_at < timeout_s]
    if not has_quorum([*heard, core.node_id], core.log.config.voters):
        core._become_follower(now, core.term, None)
        return
    if (slow := core._slow_disk.on_heartbeat(core, now)) is not None:
        core._effects.append(slow)
    for peer, progress in core.progress.items():
        core._heartbeat(peer, progress, is_due=True)
        if progress.mode is ReplicationMode.SNAPSHOT:
            if now >= progress.snapshot_retry_at:
                core._ask_snapshot_offset(now, peer, progress)
        elif (
            progress.mode is ReplicationMode.PROBE
            or progress.match == progress.match_at_heartbeat < progress.next - 1
        ):
            # An append with no reply for a whole interval may be lost. An empty one finds the follower's position.
            progress.probe_due = True
        progress.match_at_heartbeat = progress.match
        progress.rest_s = 0.0


def _can_go_idle(core: Core) -> bool:
    """Return whether the leader may switch to the idle heartbeat interval.

    The group must have been inactive for a while. Every member must have all entries, and must have replied that it
    accepts the longer interval.
    """
    settings = core._settings
    return (
        core._quiet_beats > settings.rest_after_beats
        and core.transfer_target is None
        and core.synced_index == core.log.last_index
        and all(
            progress.match == core.log.last_index and progress.rest_s >= settings.rest_interval_s
            for progress in core.progress.values()
        )
    )


def _next_idle_heartbeat_at(settings: Settings, now: float) -> float:
    """Return the next heartbeat time aligned to `phase_s`, skipping one that is too close for replies."""
    interval_s = settings.rest_interval_s
    beats = floor((now + interval_s / 50 - settings.phase_s) / interval_s) + 1
    return settings.phase_s + beats * interval_s


def replicate(core: Core, now: float, peer: str, progress: FollowerProgress) -> None:
    """Send the member its missing entries, as far as its flow control window allows."""
    settings = core._settings
    log = core.log
    if progress.mode is ReplicationMode.SNAPSHOT:
        return
    if progress.mode is ReplicationMode.PROBE:
        if progress.probe_due:
            core._send_append(now, peer, progress, _PROBE_BYTES_MAX)
        return
    if progress.probe_due and progress.next > log.last_index:
        core._send_append(now, peer, progress, 0)
    while (
        progress.next <= log.last_index
        and progress.inflight_bytes < settings.inflight_bytes_max
        and len(progress.inflight) < settings.inflight_messages_max
        and progress.mode is ReplicationMode.REPLICATE
    ):
        core._send_append(now, peer, progress, settings.append_bytes_max)
    if progress.probe_due:
        core._send_append(now, peer, progress, 0)


def send_append(core: Core, now: float, peer: str, progress: FollowerProgress, bytes_max: int) -> None:
    """Send one `Append` starting at `progress.next`, or start a snapshot if that entry is compacted."""
    log = core.log
    progress.probe_due = False
    prev_index = progress.next - 1
    if prev_index < log.base_index:
        core._start_snapshot(now, peer, progress)
        return
    entries: list[Entry] = []
    if bytes_max and progress.next <= log.last_index:
        entries = log.slice(progress.next, log.last_index, bytes_max, core._settings.append_entries_max)
    commit = core.commit_index
    core._send(peer, Append(core.term, prev_index, log.term_at(prev_index), commit, core._round, entries))
    progress.commit_sent = max(progress.commit_sent, min(commit, prev_index + len(entries)))
    if progress.mode is ReplicationMode.REPLICATE and entries:
        progress.sent(entries[-1].index, sum([len(entry.payload) for entry in entries]))


def on_append_reply(core: Core, now: float, sender: str, message: AppendReply) -> None:
    progress = core.progress.get(sender)
    if core.role is not Role.LEADER or progress is None:
        return
    progress.last_contact_at = now
    if message.round > progress.acked_round:
        progress.acked_round = message.round
    if message.match > core.log.last_index:
        return  # protocol violation: it claims entries that this leader does not have
    if progress.acknowledge(message.match):
        core._match_dirty = True
    if progress.mode is not ReplicationMode.REPLICATE and progress.match >= core.log.base_index:
        progress.replicate()
    elif progress.mode is ReplicationMode.PROBE or (
        progress.snapshot is not None and progress.match >= progress.snapshot.index
    ):
        # The member needs compacted entries, perhaps because its snapshot became outdated during the transfer. Probing
        # there starts a transfer of the newest snapshot.
        progress.probe_from(progress.match + 1)


def on_append_reject(core: Core, now: float, sender: str, message: AppendReject) -> None:
    progress = core.progress.get(sender)
    if core.role is not Role.LEADER or progress is None:
        return
    progress.last_contact_at = now
    if message.round > progress.acked_round:
        progress.acked_round = message.round
    if message.prev_index <= progress.match or progress.mode is ReplicationMode.SNAPSHOT:
        return  # stale rejection
    if progress.mode is ReplicationMode.REPLICATE:
        progress.probe_from(progress.match + 1)
    elif message.prev_index == progress.next - 1:
        common_index, _ = core.log.find_possible_match(
            min(message.hint_index, message.prev_index - 1), message.hint_term
        )
        if message.hint_index < core.log.base_index:
            common_index = message.hint_index
        progress.probe_from(min(common_index + 1, message.prev_index))


def on_heartbeat_reply(core: Core, now: float, sender: str, message: HeartbeatReply) -> None:
    progress = core.progress.get(sender)
    if core.role is Role.LEADER and progress is not None:
        progress.last_contact_at = now
        progress.rest_s = message.rest_s
        if message.round > progress.acked_round:
            progress.acked_round = message.round


def start_snapshot(core: Core, now: float, peer: str, progress: FollowerProgress) -> None:
    assert core.snapshot is not None
    assert core.snapshot.index >= core.log.base_index
    progress.start_snapshot(core.snapshot, now)
    core._ask_snapshot_offset(now, peer, progress)


def ask_snapshot_offset(core: Core, now: float, peer: str, progress: FollowerProgress) -> None:
    assert progress.snapshot is not None
    progress.snapshot_synced = False
    progress.snapshot_retry_at = now + core._settings.snapshot_retry_s + core.round_trip_s
    offset = progress.snapshot_acked_bytes
    core._send(peer, SnapshotChunk(core.term, progress.snapshot, offset, b"", 0, core._round))


def on_snapshot_reply(core: Core, now: float, sender: str, message: SnapshotReply) -> None:
    progress = core.progress.get(sender)
    if core.role is not Role.LEADER or progress is None:
        return
    progress.last_contact_at = now
    if message.round > progress.acked_round:
        progress.acked_round = message.round
    meta = progress.snapshot
    if meta is None or meta.digest != message.digest:
        return
    settings = core._settings
    if not progress.snapshot_synced:
        progress.snapshot_synced = True
        progress.snapshot_next = message.offset
    elif message.offset <= progress.snapshot_acked_bytes:
        return
    progress.snapshot_acked_bytes = message.offset
    progress.snapshot_next = max(progress.snapshot_next, message.offset)
    progress.snapshot_retry_at = now + wan.snapshot_retry_s(core)
    window = wan.snapshot_window_bytes(core)
    while progress.snapshot_next < min(meta.size, progress.snapshot_acked_bytes + window):
        size = min(settings.snapshot_chunk_bytes, meta.size - progress.snapshot_next)
        core._effects.append(ReadSnapshot(sender, meta, progress.snapshot_next, size))
        progress.snapshot_next += size
