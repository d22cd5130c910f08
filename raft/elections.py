"""Leader election: pre-votes, votes, terms and role changes (paper, section 5.2; dissertation, 9.6)."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

from raft import wan
from raft.effects import ReadRefused, Role, RoleChanged, WriteTermVote
from raft.messages import PreVoteReply, PreVoteRequest, TimeoutNow, VoteReply, VoteRequest
from raft.quorum import has_quorum
from raft.slow_disk import SlowDiskDetector
from raft.storage_api import KIND_NOOP, Entry

if TYPE_CHECKING:
    from raft.core import Core


def hears_leader(core: Core, now: float) -> bool:
    """Return whether a leader was heard within the minimum election timeout. If so, votes are denied."""
    if core.role is Role.LEADER:
        return True
    return core.leader_id is not None and now - core._leader_contact < _timeout_min_s(core)


def _timeout_min_s(core: Core) -> float:
    return core._settings.rest_timeout_min_s if core.rests else core._settings.election_timeout_min_s


def reset_election_timer(core: Core, now: float, *, rests: bool = False) -> None:
    """Pick a new random election deadline. `rests` says whether the leader has announced idle mode."""
    core.rests = rests
    timeout_min_s = _timeout_min_s(core)
    core._election_deadline = (
        now + timeout_min_s + core._rng.random() * (core._settings.election_timeout_max_s - timeout_min_s)
    )
    if core._settings.is_reluctant:
        core._election_deadline += core._settings.election_timeout_max_s


def may_campaign(core: Core) -> bool:
    """Return whether this node may start an election.

    A voter may. So may a former voter whose removal is in its log but not known to be committed. It may be the only
    node with that entry, so that no other could be elected (dissertation, section 4.2.2). Its own vote does not count
    in that case.
    """
    log = core.log
    if core.node_id in log.config.voters:
        return True
    return log.config_index > core.commit_index and core.node_id in log.config_at(log.config_index - 1).voters


def set_term_vote(core: Core, term: int, voted_for: str) -> None:
    """Set the term and vote, and queue their write. Messages are deferred until both are on disk."""
    core.term = term
    core.voted_for = voted_for
    core._writes.append(WriteTermVote(term, voted_for))
    core._term_vote_seq = core._write_seq + 1


def become_follower(core: Core, now: float, term: int, leader_id: str | None) -> None:
    """Enter `term` (or stay in it) as a follower of `leader_id`."""
    previous = (core.role, core.term, core.leader_id)
    if term > core.term:
        core._set_term_vote(term, "")
        core._verified = core.commit_index
        core._ack_due = False
        core._round_seen = 0
    if core.role is Role.LEADER:
        core._stop_leading()
        core._verified = core.commit_index
    if core.role is not Role.FOLLOWER or term > previous[1]:
        core._reset_election_timer(now)
    core.role = Role.FOLLOWER
    core.leader_id = leader_id
    if leader_id is not None:
        core._fast_pre_votes_left = 0
    if leader_id != previous[2] or term > previous[1]:
        core._refuse_forwarded()
    if (core.role, core.term, core.leader_id) != previous:
        core._effects.append(RoleChanged(core.role, core.term, core.leader_id))


def stop_leading(core: Core) -> None:
    """Discard the leader-only state, and reject the pending local reads."""
    earlier = [read for _, _, reads in core._earlier_rounds for read in reads]
    core._earlier_rounds.clear()
    contexts = [
        context for peer, context in earlier + core._round_reads + core._waiting_reads if peer is None
    ]
    if contexts:
        core._effects.append(ReadRefused(tuple(contexts)))
    core._round_reads = []
    core._round_at = inf
    core._waiting_reads = []
    core.progress = {}
    core._uncommitted.clear()
    core.uncommitted_bytes = 0
    core._heartbeat_at = core._commit_notice_at = core._transfer_deadline = inf
    core.transfer_target = None


def campaign_pre(core: Core, now: float) -> None:
    """Ask whether an election could be won, before raising the term (dissertation, section 9.6)."""
    previous = (core.role, core.leader_id)
    core.role = Role.PRECANDIDATE
    core.leader_id = None
    core._refuse_forwarded()
    core._votes = {core.node_id}
    core._refusals = set()
    core._reset_election_timer(now)
    if core._fast_pre_votes_left:
        core._fast_pre_votes_left -= 1
        core._election_deadline = now + (0.5 + core._rng.random()) * core._settings.link_closed_timeout_s
    else:
        wan.extend_election_deadline(core, now)
    if previous != (core.role, core.leader_id):
        core._effects.append(RoleChanged(core.role, core.term, None))
    if core._has_votes():
        core._campaign(now, transfer=False)
        return
    request = PreVoteRequest(core.term + 1, core.log.last_index, core.log.last_term)
    for peer in sorted(core.log.config.voters):
        if peer != core.node_id:
            core._send(peer, request)


def campaign(core: Core, now: float, *, transfer: bool) -> None:
    """Increment the term and request votes. Requests are sent once the term and our own vote are on disk."""
    core.role = Role.CANDIDATE
    core.leader_id = None
    core._refuse_forwarded()
    core._set_term_vote(core.term + 1, core.node_id)
    core._verified = core.commit_index
    core._ack_due = False
    core._round_seen = 0
    core._votes = set()
    core._refusals = set()
    core._reset_election_timer(now)
    wan.extend_election_deadline(core, now)
    core._campaign_at = now
    core._effects.append(RoleChanged(core.role, core.term, None))
    request = VoteRequest(core.term, core.log.last_index, core.log.last_term, transfer)
    for peer in sorted(core.log.config.voters):
        if peer != core.node_id:
            core._send(peer, request)


def has_votes(core: Core) -> bool:
    """Return whether the votes received form a majority."""
    return has_quorum(core._votes, core.log.config.voters)


def on_pre_vote_request(core: Core, now: float, sender: str, message: PreVoteRequest) -> None:
    granted = (
        message.term > core.term
        and core.log.is_up_to_date(message.last_index, message.last_term)
        and not core._hears_leader(now)
    )
    core._send(sender, PreVoteReply(message.term if granted else core.term, granted))
    if core.round_trip_s or core._settings.is_reluctant:
        if granted:
            wan.yield_candidacy(core, now, sender, message)
        elif not core._hears_leader(now) and not core.log.is_up_to_date(
            message.last_index, message.last_term
        ):
            wan.campaign_sooner(core, now, sender)


def on_pre_vote_reply(core: Core, now: float, sender: str, message: PreVoteReply) -> None:
    if not message.granted:
        if message.term > core.term:
            core._become_follower(now, message.term, None)
        return
    if core.role is Role.PRECANDIDATE and message.term == core.term + 1 and core.node_id in core._votes:
        core._votes.add(sender)
        if core._has_votes():
            core._campaign(now, transfer=False)


def on_vote_request(core: Core, now: float, sender: str, message: VoteRequest) -> None:
    granted = (
        core.role in (Role.FOLLOWER, Role.PRECANDIDATE)
        and core.leader_id is None
        and core.voted_for in ("", sender)
        and core.log.is_up_to_date(message.last_index, message.last_term)
    )
    if granted:
        if not core.voted_for:
            core._set_term_vote(core.term, sender)
        core._become_follower(now, core.term, None)
        core._reset_election_timer(now)
        wan.extend_election_deadline(core, now)
    core._send(sender, VoteReply(core.term, granted))


def on_vote_reply(core: Core, now: float, sender: str, message: VoteReply) -> None:
    if core.role is not Role.CANDIDATE:
        return
    if message.granted:
        core._count_vote(now, sender)
        return
    core._refusals.add(sender)
    if has_quorum(core._refusals, core.log.config.voters):
        core._become_follower(now, core.term, None)


def count_vote(core: Core, now: float, voter: str) -> None:
    """Count a vote for this node, and become the leader if that makes a majority."""
    if voter == core.node_id and voter not in core._votes:
        # Assume that peers take as long to sync their votes as this node did.
        wait_s = now - core._campaign_at
        if core._fast_pre_votes_left:
            # The leader is known to be gone, so a split vote can be retried without a full timeout.
            wait_s = max(core._settings.link_closed_timeout_s, wait_s)
        if core._fast_pre_votes_left or now + 2 * wait_s > core._election_deadline:
            core._election_deadline = now + (1.0 + core._rng.random()) * wait_s
            wan.extend_election_deadline(core, now)
    core._votes.add(voter)
    if core._has_votes():
        core._become_leader(now)


def on_timeout_now(core: Core, now: float, sender: str, message: TimeoutNow) -> None:
    if core.role is not Role.LEADER and core._may_campaign():
        core._campaign(now, transfer=True)


def become_leader(core: Core, now: float) -> None:
    """Become the leader of the current term, and append a no-op entry."""
    core.role = Role.LEADER
    core.leader_id = core.node_id
    core._fast_pre_votes_left = 0
    core._round = 0
    core.progress = {}
    core._track_members(now)
    core._slow_disk = SlowDiskDetector()
    core._heartbeat_at = now
    core.term_start = core.log.last_index + 1
    core._effects.append(RoleChanged(core.role, core.term, core.node_id))
    core._append_own([Entry(core.term_start, core.term, KIND_NOOP, b"")])
