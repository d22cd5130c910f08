"""Timing adjustments for wide-area networks, and for members that prefer not to lead.

They apply when `Core.round_trip_s` or `Settings.is_reluctant` is set. They affect only timing, never the safety of
entries or reads.

On a local network, two members rarely request votes within one round trip of each other. At 200 ms they usually do, and
each split vote costs another election. The non-binding pre-votes are therefore used to settle on a single candidate.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from raft.effects import Role
from raft.messages import HeartbeatReply, PreVoteRequest
from raft.quorum import has_quorum

if TYPE_CHECKING:
    from raft.core import Core

_SNAPSHOT_WINDOWS: Final = 4
"""The snapshot window multiplier. With 4 MiB in flight, only TCP's own window limits the transfer."""
_SNAPSHOT_RETRY_TRIPS: Final = 25
"""Round trips to allow before a retry. A new or lossy connection needs many to deliver a chunk."""


def extend_election_deadline(core: Core, now: float) -> None:
    """Postpone the next election until the reply to a vote or vote request has had time to arrive."""
    if core.round_trip_s:
        earliest = now + (1.5 + core._rng.random()) * core.round_trip_s
        core._election_deadline = max(core._election_deadline, earliest)


def yield_candidacy(core: Core, now: float, sender: str, message: PreVoteRequest) -> None:
    """Let `sender`, which was granted a pre-vote, campaign without competition from this node.

    Of two pre-candidates, the one with the newer log continues, or the smaller id on a tie. This node yields to each
    sender only once until it hears a leader, so a member that receives no replies cannot block elections.
    """
    if core._yielded_to.get(sender) == _leaderless_period(core):
        return
    if core.role is Role.PRECANDIDATE:
        is_equal = (message.last_index, message.last_term) == (core.log.last_index, core.log.last_term)
        if is_equal and core.node_id < sender and not core._settings.is_reluctant:
            return
        core._votes = set()  # drops our own vote too; see `elections.on_pre_vote_reply`
    core._yielded_to = {peer: at for peer, at in core._yielded_to.items() if peer in core.log.config.voters}
    core._yielded_to[sender] = _leaderless_period(core)
    if core._settings.is_reluctant:
        core._reset_election_timer(now)
    extend_election_deadline(core, now)
    core._yield_until = now + 1.5 * core.round_trip_s


def _leaderless_period(core: Core) -> tuple[int, float]:
    """Return a key that stays the same for as long as the current term has no leader."""
    return core.term, core._leader_contact


def campaign_sooner(core: Core, now: float, sender: str) -> None:
    """Bring the next election forward, because the pre-candidate `sender` lacks entries that we have.

    A reluctant node first gives other up-to-date members time to campaign, unless it already forms a majority with the
    lagging members.
    """
    if core.role is not Role.FOLLOWER and not core._settings.is_reluctant:
        return
    wait_s = 0.0
    if core._settings.is_reluctant:
        voters, settings = core.log.config.voters, core._settings
        core._lagging_peers = {
            peer: at
            for peer, at in core._lagging_peers.items()
            if at == _leaderless_period(core) and peer in voters
        }
        core._lagging_peers[sender] = _leaderless_period(core)
        if core.role is not Role.FOLLOWER or not has_quorum([*core._lagging_peers, core.node_id], voters):
            wait_s = (
                1.5 * core.round_trip_s or settings.election_timeout_max_s - settings.election_timeout_min_s
            )
    core._election_deadline = min(core._election_deadline, max(now + wait_s, core._yield_until))


def quorum_timeout_s(core: Core) -> float:
    """Return how long a leader waits to hear from a majority before it steps down.

    This does not delay failover: members that cannot hear the leader elect a new one regardless.
    """
    local_s = core._settings.election_timeout_max_s
    return max(local_s, core._settings.far_majority_s) if core.round_trip_s else local_s


def on_partial_frame(core: Core, now: float, sender: str) -> None:
    """Treat a large frame that is still arriving from the leader as a heartbeat, and reply to it.

    The leader's real heartbeats are queued after that frame.
    """
    is_due = now - core._leader_contact >= core._settings.heartbeat_interval_s / 2
    if is_due and core.role is Role.FOLLOWER and core.leader_id == sender:
        core._hear_leader(now, sender)
        core._send(sender, HeartbeatReply(core.term, core._round_seen, 0.0))


def snapshot_window_bytes(core: Core) -> int:
    """Return the maximum number of in-flight bytes for one snapshot transfer."""
    window = core._settings.snapshot_window_chunks * core._settings.snapshot_chunk_bytes
    return window * _SNAPSHOT_WINDOWS if core.round_trip_s else window


def snapshot_retry_s(core: Core) -> float:
    """Return the retry timeout for a snapshot transfer in progress. A retry resends the whole window."""
    return core._settings.snapshot_retry_s + _SNAPSHOT_RETRY_TRIPS * core.round_trip_s
