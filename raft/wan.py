"""What is other for members that stand far apart (`Core.round_trip_s`), and for one that would rather not lead
(`Settings.is_reluctant`). All of it is about when to speak: no rule that keeps entries or reads safe is here.

Near each other, two seldom ask for votes within one round trip. At 200 ms they mostly do, and each split costs another
election. So pre-votes, which bind nobody, settle who stands.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from raft.effects import Role
from raft.messages import HeartbeatReply, PreVoteRequest
from raft.quorum import has_quorum

if TYPE_CHECKING:
    from raft.core import Core

_SNAPSHOT_WINDOWS: Final = 4
"""With 4 MiB under way a snapshot is as quick as TCP's own window lets it be."""
_SNAPSHOT_RETRY_TRIPS: Final = 25
"""A connection that has just begun, or loses packets, needs many round trips for a chunk."""


def extend_election_deadline(core: Core, now: float) -> None:
    """It has asked for votes, or given one: no other election before the answer can be here."""
    if core.round_trip_s:
        earliest = now + (1.5 + core._rng.random()) * core.round_trip_s
        core._election_deadline = max(core._election_deadline, earliest)


def yield_candidacy(core: Core, now: float, sender: str, message: PreVoteRequest) -> None:
    """`sender` got a pre-vote: it may stand alone. Of two that ask each other the newer log goes on, then the smaller
    id. Once for each sender until a leader is heard: one that hears no answers keeps nobody from standing."""
    if core._yielded_to.get(sender) == _leaderless_period(core):
        return
    if core.role is Role.PRECANDIDATE:
        is_equal = (message.last_index, message.last_term) == (core.log.last_index, core.log.last_term)
        if is_equal and core.node_id < sender and not core._settings.is_reluctant:
            return
        core._votes = set()  # without its own: see `elections.on_pre_vote_reply`
    core._yielded_to = {peer: at for peer, at in core._yielded_to.items() if peer in core.log.config.voters}
    core._yielded_to[sender] = _leaderless_period(core)
    if core._settings.is_reluctant:
        core._reset_election_timer(now)
    extend_election_deadline(core, now)
    core._yield_until = now + 1.5 * core.round_trip_s


def _leaderless_period(core: Core) -> tuple[int, float]:
    """Stays the same for as long as a term has no leader."""
    return core.term, core._leader_contact


def campaign_sooner(core: Core, now: float, sender: str) -> None:
    """`sender` looks for a leader, and lacks entries that this node has. A reluctant one waits until any other that has
    them can have spoken, unless those that lack them are its majority already."""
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
    """How long a leader waits for a word of its majority. Those that do not hear it elect another all the same."""
    local_s = core._settings.election_timeout_max_s
    return max(local_s, core._settings.far_majority_s) if core.round_trip_s else local_s


def on_partial_frame(core: Core, now: float, sender: str) -> None:
    """A long frame of `sender` is on its way, with its heartbeats behind it. If that is the leader it lives, and is
    told that it is heard."""
    is_due = now - core._leader_contact >= core._settings.heartbeat_interval_s / 2
    if is_due and core.role is Role.FOLLOWER and core.leader_id == sender:
        core._hear_leader(now, sender)
        core._send(sender, HeartbeatReply(core.term, core._round_seen, 0.0))


def snapshot_window_bytes(core: Core) -> int:
    """Of one snapshot, under way at once."""
    window = core._settings.snapshot_window_chunks * core._settings.snapshot_chunk_bytes
    return window * _SNAPSHOT_WINDOWS if core.round_trip_s else window


def snapshot_retry_s(core: Core) -> float:
    """While chunks flow: to ask again means to send the whole window again."""
    return core._settings.snapshot_retry_s + _SNAPSHOT_RETRY_TRIPS * core.round_trip_s
