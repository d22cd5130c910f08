"""The follower's side of log replication: accepting and acknowledging entries (paper, section 5.3)."""

from __future__ import annotations

import zlib
from typing import TYPE_CHECKING

from raft.effects import ReceiveSnapshot, Role, WriteEntries
from raft.errors import LogWentBack
from raft.messages import Append, AppendReject, AppendReply, Heartbeat, HeartbeatReply, SnapshotChunk
from raft.storage_api import Entry

if TYPE_CHECKING:
    from raft.core import Core


def hear_leader(core: Core, now: float, sender: str, *, rests: bool = False) -> bool:
    """Record contact from `sender` as this term's leader. Return False if it cannot be the leader."""
    if core.role is Role.LEADER:
        return False
    if core.leader_id != sender or core.role is not Role.FOLLOWER:
        if core.leader_id is not None and core.leader_id != sender:
            return False
        core._become_follower(now, core.term, sender)
    core._leader_contact = core.leader_heard_at = now
    core._fast_pre_votes_left = 0
    core._reset_election_timer(now, rests=rests)
    return True


def on_append(core: Core, now: float, sender: str, message: Append) -> None:
    if not core._hear_leader(now, sender):
        return
    if message.round > core._round_seen:
        core._round_seen = message.round
    if core._installing is not None:
        return  # the log is about to be replaced; the leader will retry
    log = core.log
    prev = message.prev_index
    entries = message.entries
    end = prev + len(entries)
    if entries and (entries[0].index != prev + 1 or entries[-1].index != end):
        return  # non-contiguous entries violate the protocol
    if prev < core.commit_index:
        # Every leader has all committed entries (paper, 5.4.3), so these need no comparison.
        if end <= core.commit_index:
            core._ack_due = True
            return
        entries = entries[core.commit_index - prev :]
        prev = core.commit_index
    elif not log.matches(prev, message.prev_term):
        hint_index, hint_term = log.find_possible_match(min(prev - 1, log.last_index), message.prev_term)
        if prev > log.last_index:
            hint_index, hint_term = log.find_possible_match(log.last_index, message.prev_term)
        core._send(
            sender, AppendReject(core.term, message.prev_index, hint_index, hint_term, core._round_seen)
        )
        return
    if prev < log.last_index:
        entries = core._skip_known(entries)
    if entries:
        core._writes.append(WriteEntries(entries))
        if log.append(entries):
            core._config_changed()
    if end > core._verified:
        core._verified = end
    core._ack_due = True
    core._follow_commit(message.commit)


def skip_known(core: Core, entries: list[Entry]) -> list[Entry]:
    """Truncate any conflicting log entries, and return the `entries` that the log lacks (paper, figure 2)."""
    log = core.log
    for position, entry in enumerate(entries):
        if entry.index > log.last_index:
            return entries[position:]
        if log.term_at(entry.index) != entry.term:
            assert entry.index > core.commit_index, "a leader lacks a committed entry"
            core._truncate(entry.index)
            return entries[position:]
    return []


def truncate(core: Core, index: int) -> None:
    if core.log.truncate(index):
        core._config_changed()
    core.synced_index = min(core.synced_index, index - 1)
    for record in core._syncing:
        record[1] = min(record[1], index - 1)
    assert core._verified < index, "an entry verified in this term conflicts with its leader's"


def follow_commit(core: Core, commit: int) -> None:
    """Advance to the leader's commit index, but not beyond the entries verified against its log."""
    commit = min(commit, core._verified)
    if commit > core.commit_index:
        core.commit_index = commit


def acknowledge(core: Core) -> None:
    """Acknowledge the entries that are verified and on disk. Unsynced ones are acknowledged later."""
    match = min(core._verified, core.synced_index)
    core._ack_due = match < core._verified
    if core.leader_id is not None and core.role is Role.FOLLOWER:
        core._send(core.leader_id, AppendReply(core.term, match, core._round_seen))


def on_heartbeat(core: Core, now: float, sender: str, message: Heartbeat) -> None:
    is_unscheduled = message.rests and not message.is_due and core.rests and core.leader_id == sender
    if not is_unscheduled and not core._hear_leader(now, sender, rests=message.rests):
        return
    if message.round > core._round_seen:
        core._round_seen = message.round
    if core._installing is None and message.commit > core.commit_index:
        if message.commit > core.log.last_index:
            raise LogWentBack(
                f"the log of {core.node_id} ends at entry {core.log.last_index}, but the node has "
                f"acknowledged entry {message.commit} in this term. The data directory was replaced by an "
                "older copy, or the disk has lost synced data. Do not restart the node with this directory"
            )
        if core.log.matches(message.commit, message.commit_term):
            core._verified = max(core._verified, message.commit)
        core._follow_commit(message.commit)
    if message.rests:
        core.log.evict(min(core.applied_index, core.synced_index))
    core._send(sender, HeartbeatReply(core.term, core._round_seen, core._settings.rest_interval_s))


def on_snapshot_chunk(core: Core, now: float, sender: str, message: SnapshotChunk) -> None:
    if not core._hear_leader(now, sender):
        return
    if message.round > core._round_seen:
        core._round_seen = message.round
    if core._installing is not None:
        return
    if message.meta.index <= core.commit_index:
        core._ack_due = True  # snapshot not needed; the acknowledgement reports our position
        return
    if zlib.crc32(message.data) != message.crc:
        return  # corrupted in transit; the leader will retry
    core._effects.append(ReceiveSnapshot(message.meta, message.offset, message.data))
