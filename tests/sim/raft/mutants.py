"""Raft cores that each break one rule on purpose. The simulation must detect every one of them.

They are subclasses, so the product needs no flags for them. Random seeds expose some of them, and others need a
scripted scenario. For the latter, passing seeds say little about the rule, and only the scenario protects it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from msgspec.structs import replace

from raft.core import Core
from raft.effects import Role
from raft.errors import MembershipRefused
from raft.log import encode_config
from raft.messages import Append, AppendReply, Heartbeat, Message, VoteReply, VoteRequest
from raft.quorum import majority
from raft.storage_api import KIND_CONFIG, Config, Entry, SnapshotMeta
from tests.sim.raft import schedules as s
from tests.sim.raft.world import Node


class AcknowledgesBeforeSync(Core):
    """A follower acknowledges what it has verified, synced or not."""

    def _acknowledge(self) -> None:
        if self.leader_id is not None and self.role is Role.FOLLOWER:
            self._ack_due = False
            self._send(self.leader_id, AppendReply(self.term, self._verified, self._round_seen))

    def output(self, now: float) -> Any:
        if self._ack_due and self.role is Role.FOLLOWER:
            self._acknowledge()
        return super().output(now)


class LeaderCountsItselfBeforeSync(Core):
    """The leader counts itself towards the majority for entries that are not on its disk."""

    def _advance_commit(self, now: float) -> None:
        real, self.synced_index = self.synced_index, self.log.last_index
        super()._advance_commit(now)
        self.synced_index = real


class VotesBeforeSync(Core):
    """Messages are sent before the term and vote that they reveal are on disk."""

    def _send(self, to: str, message: Message) -> None:
        self._messages.append((to, message))


class VotesIgnoreTheLog(Core):
    """The first candidate gets the vote, however outdated its log is."""

    def _on_vote_request(self, now: float, sender: str, message: VoteRequest) -> None:
        self.log.is_up_to_date = lambda last_index, last_term: True  # type: ignore[method-assign]
        super()._on_vote_request(now, sender, message)

    def _on_pre_vote_request(self, now: float, sender: str, message: Any) -> None:
        self.log.is_up_to_date = lambda last_index, last_term: True  # type: ignore[method-assign]
        super()._on_pre_vote_request(now, sender, message)


class CountsVotesNotVoters(Core):
    """A vote that is delivered twice counts twice."""

    _counted = 0

    def _campaign(self, now: float, *, transfer: bool) -> None:
        self._counted = 0
        super()._campaign(now, transfer=transfer)

    def _count_vote(self, now: float, voter: str) -> None:
        self._counted += 1
        if self._counted >= majority(len(self.log.config.voters)):
            self._become_leader(now)


class TruncatesBlindly(Core):
    """All entries after the previous one are replaced even without a conflict (PySyncObj; CONSENSUS section A, 3a)."""

    def _skip_known(self, entries: list[Entry]) -> list[Entry]:
        if entries and entries[0].index <= self.log.last_index:
            self.synced_index = min(self.synced_index, entries[0].index - 1)
            for record in self._syncing:
                record[1] = min(record[1], entries[0].index - 1)
            self.log.truncate(entries[0].index)
            self._verified = entries[0].index - 1
        return entries


class CommitsOlderTerms(Core):
    """A majority is enough, whatever the entry's term (paper, figure 8)."""

    def _advance_commit(self, now: float) -> None:
        real, self.term_start = self.term_start, 0
        super()._advance_commit(now)
        self.term_start = real


class TakesAcksOfAnyTerm(Core):
    """An acknowledgement from an older term advances this leader's match index."""

    def handle(self, now: float, sender: str, message: Message) -> None:
        if isinstance(message, AppendReply) and message.term < self.term:
            message = AppendReply(self.term, min(message.match, self.log.last_index), message.round)
        super().handle(now, sender, message)


class SnapshotClearsAgreeingLog(Core):
    """Installing a snapshot drops acknowledged entries that follow it."""

    def snapshot_received(self, meta: SnapshotMeta, offset: int) -> None:
        real = self.log.matches
        self.log.matches = lambda index, term: False  # type: ignore[method-assign]
        super().snapshot_received(meta, offset)
        self.log.matches = real  # type: ignore[method-assign]

    def snapshot_installed(self, meta: SnapshotMeta) -> None:
        self.log.reset(meta.index, meta.term, meta.config)
        self._syncing.clear()
        self.synced_index = meta.index
        super().snapshot_installed(meta)


class AcknowledgesMoreThanTheSnapshot(Core):
    """After an install the whole remaining log counts as verified."""

    def snapshot_installed(self, meta: SnapshotMeta) -> None:
        super().snapshot_installed(meta)
        self._verified = self.log.last_index


class CommitIsNotCapped(Core):
    """A follower applies the leader's commit index to entries that were never compared with the leader's log."""

    def _follow_commit(self, commit: int) -> None:
        commit = min(commit, self.log.last_index)
        if commit > self.commit_index:
            self.commit_index = commit
            self._verified = max(self._verified, commit)

    def _on_heartbeat(self, now: float, sender: str, message: Any) -> None:
        if self.role is not Role.LEADER:
            self._follow_commit(message.commit)
        super()._on_heartbeat(now, sender, message)

    def _heartbeat(self, peer: str, progress: Any, *, is_due: bool = False) -> None:
        match, progress.match = progress.match, self.commit_index
        super()._heartbeat(peer, progress, is_due=is_due)
        progress.match = match


class ChangesMembersAnyTime(Core):
    """A membership change may start before the previous one is committed, and may change several voters."""

    def propose_config(self, config: Config) -> int:
        if self.role is not Role.LEADER or not config.voters:
            raise MembershipRefused("no")
        self._append_own([Entry(self.log.last_index + 1, self.term, KIND_CONFIG, encode_config(config))])
        return self.log.last_index


class ChangesMembersBeforeItsNoOp(Core):
    """A new leader changes members before committing an entry of its term (the 2015 single-server change bug)."""

    def propose_config(self, config: Config) -> int:
        real, self.term_start = self.term_start, 0
        index, self.log._configs[-1] = self.log._configs[-1], (0, self.log._configs[-1][1])
        try:
            return super().propose_config(config)
        finally:
            self.term_start = real
            for position, pair in enumerate(self.log._configs):
                if pair == (0, index[1]):
                    self.log._configs[position] = index


class ReadsWithoutARound(Core):
    """A leader serves reads at once, without confirming that it still leads."""

    def _round_confirmed(self) -> bool:
        return True


class ReadsBeforeItsNoOp(Core):
    """A leader answers reads with the commit index it had as a follower."""

    def _serve_reads(self) -> None:
        real, self.term_start = self.term_start, 0
        super()._serve_reads()
        self.term_start = real


class ForgetsItsVote(Core):
    """A node votes for a second candidate in the same term."""

    def _on_vote_request(self, now: float, sender: str, message: VoteRequest) -> None:
        self.voted_for = ""
        super()._on_vote_request(now, sender, message)


class DeferredMessagesOutliveTheirTerm(Core):
    """A vote that waited for a sync is sent even after the term has changed, as a vote of the new term."""

    def synced(self, now: float, write_seq: int) -> None:
        for position, (seq, _, to, message) in enumerate(self._deferred):
            if isinstance(message, VoteReply):
                self._deferred[position] = (seq, self.term, to, VoteReply(self.term, message.granted))
        super().synced(now, write_seq)


class SkipsThePreviousEntry(Core):
    """Entries are appended wherever they fit by index, without comparing the one before."""

    def _on_append(self, now: float, sender: str, message: Append) -> None:
        prev = message.prev_index
        if self.log.base_index <= prev <= self.log.last_index and self.commit_index <= prev:
            message = Append(
                message.term, prev, self.log.term_at(prev), message.commit, message.round, message.entries
            )
        super()._on_append(now, sender, message)


class AppliesTwiceAfterRestart(Node):
    """A driver that, after a restart, reapplies entries that its state machine has already stored."""

    def start(self) -> None:
        super().start()
        if self.world.plan.store and self.up and self.applied > self.core.log.base_index + 1:
            self.applied -= 1


def node_of(core_type: type[Core]) -> type[Node]:
    """Return a simulated node class that uses the given core."""
    return type(f"NodeOf{core_type.__name__}", (Node,), {"core_type": core_type})


class NeverVerifiesByHeartbeat(Core):
    """A follower that restarted within a term ignores the commit index until it receives an `Append`."""

    def _on_heartbeat(self, now: float, sender: str, message: Heartbeat) -> None:
        super()._on_heartbeat(now, sender, replace(message, commit_term=-1))


class StaysWithAnOldSnapshot(Core):
    """The leader keeps offering a snapshot that a later compaction has superseded."""

    def _on_append_reply(self, now: float, sender: str, message: AppendReply) -> None:
        progress = self.progress.get(sender)
        if progress is not None and progress.snapshot is not None and message.match < self.log.base_index:
            progress.last_contact_at = now
            return
        super()._on_append_reply(now, sender, message)


class RemovedVoterNeverCampaigns(Core):
    """A node whose removal is in its log but uncommitted never campaigns, even if no other node can win."""

    def _may_campaign(self) -> bool:
        return self.node_id in self.log.config.voters


class ReusesRequestIds(Core):
    """Request ids start at 0 after each restart, so an old response is mistaken for that of a new request."""

    def __init__(self, **arguments: Any) -> None:
        super().__init__(**arguments)
        self._request_id = 0


@dataclass(frozen=True)
class Mutant:
    """A deliberate bug, and the way to detect it.

    The class `wrong` has the bug that `name` describes. Either the scenario `schedule` exposes it, or one of the first
    `seeds` seeds does with the plan options in `where`.
    """

    name: str
    wrong: type[Core] | type[Node]
    where: dict[str, Any] = field(default_factory=dict)
    seeds: int = 0
    schedule: Callable[[type[Core]], None] | None = None

    @property
    def node_type(self) -> type[Node]:
        return self.wrong if issubclass(self.wrong, Node) else node_of(self.wrong)


MUTANTS = [
    Mutant("acknowledge before sync", AcknowledgesBeforeSync, {"crash": "power"}, 5),
    Mutant(
        "acknowledge before sync (schedule)",
        AcknowledgesBeforeSync,
        schedule=s.an_entry_is_acknowledged_when_it_is_on_disk,
    ),
    Mutant(
        "the leader counts itself before sync",
        LeaderCountsItselfBeforeSync,
        {"crash": "power", "voters": 3},
        150,
    ),
    Mutant(
        "the leader counts itself before sync (schedule)",
        LeaderCountsItselfBeforeSync,
        schedule=s.the_leader_counts_itself_when_its_own_disk_has_the_entry,
    ),
    Mutant("vote before sync", VotesBeforeSync, {"crash": "power"}, 5),
    Mutant(
        "vote before sync (schedule)", VotesBeforeSync, schedule=s.a_vote_is_sent_only_after_it_is_on_disk
    ),
    Mutant("votes ignore the log", VotesIgnoreTheLog, {"storm": True, "crash": "kill", "voters": 3}, 40),
    Mutant("votes counted twice", CountsVotesNotVoters, schedule=s.a_vote_delivered_twice_counts_once),
    Mutant("a vote forgotten", ForgetsItsVote, {"storm": True, "voters": 3}, 40),
    Mutant("a vote forgotten (schedule)", ForgetsItsVote, schedule=s.a_node_votes_once_per_term),
    Mutant("blind truncation", TruncatesBlindly, {"net": "wild", "voters": 3}, 60),
    Mutant("blind truncation (schedule)", TruncatesBlindly, schedule=s.a_late_append_removes_nothing),
    Mutant(
        "commit of older terms",
        CommitsOlderTerms,
        schedule=s.entries_of_an_older_term_are_not_committed_by_counting,
    ),
    Mutant("acks without term", TakesAcksOfAnyTerm, schedule=s.an_ack_of_an_older_term_counts_nothing),
    Mutant(
        "a snapshot clears an agreeing log",
        SnapshotClearsAgreeingLog,
        schedule=s.a_snapshot_keeps_the_agreeing_rest_of_the_log,
    ),
    Mutant(
        "acknowledging more than the snapshot",
        AcknowledgesMoreThanTheSnapshot,
        schedule=s.after_a_snapshot_only_the_snapshot_is_acknowledged,
    ),
    Mutant("uncapped commit index", CommitIsNotCapped, {"storm": True, "net": "wild", "voters": 3}, 100),
    Mutant(
        "uncapped commit index (schedule)",
        CommitIsNotCapped,
        schedule=s.the_commit_index_stops_where_the_logs_were_compared,
    ),
    Mutant(
        "change of members before the last is committed",
        ChangesMembersAnyTime,
        {"members": True, "voters": 3},
        150,
    ),
    Mutant(
        "change of members before the last is committed (schedule)",
        ChangesMembersAnyTime,
        schedule=s.one_change_of_members_at_a_time,
    ),
    Mutant(
        "change of members before the own no-op",
        ChangesMembersBeforeItsNoOp,
        schedule=s.no_change_of_members_before_the_own_no_op,
    ),
    Mutant("reads without a round", ReadsWithoutARound, {"voters": 3}, 150),
    Mutant("reads without a round (schedule)", ReadsWithoutARound, schedule=s.a_read_waits_for_a_majority),
    Mutant("reads before the own no-op", ReadsBeforeItsNoOp, {"storm": True, "voters": 3}, 30),
    Mutant(
        "reads before the own no-op (schedule)",
        ReadsBeforeItsNoOp,
        schedule=s.a_new_leader_answers_no_read_before_its_no_op,
    ),
    Mutant(
        "held messages outlive their term",
        DeferredMessagesOutliveTheirTerm,
        {"storm": True, "voters": 5},
        250,
    ),
    Mutant("append without comparing", SkipsThePreviousEntry, {"storm": True, "voters": 3}, 60),
    Mutant(
        "append without comparing (schedule)",
        SkipsThePreviousEntry,
        schedule=s.entries_are_compared_before_they_are_appended,
    ),
    Mutant(
        "an entry applied twice", AppliesTwiceAfterRestart, {"store": True, "crash": "kill", "voters": 3}, 10
    ),
    # Bugs that the simulation found in this project's own core:
    Mutant(
        "a follower restarted within a term stays behind",
        NeverVerifiesByHeartbeat,
        schedule=s.a_follower_restarted_within_a_term_learns_what_is_committed,
    ),
    Mutant("an overtaken snapshot is offered for ever", StaysWithAnOldSnapshot, {"voters": 3}, 60),
    Mutant(
        "a removed voter that alone could be elected waits",
        RemovedVoterNeverCampaigns,
        {"members": True, "voters": 3, "storm": False},
        160,
    ),
    Mutant(
        "request ids reused after a restart",
        ReusesRequestIds,
        schedule=s.a_read_reply_from_before_a_restart_is_ignored,
    ),
]
