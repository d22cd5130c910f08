"""Checks the Raft invariants, which must hold after every event under any network or disk fault.

Unlike a node, the checker has a global view. It records the only valid history: the committed entry and resulting state
at each index, the leader of each term, and every vote. Any contradiction raises `Violation`.

A few comparisons are enough. If an index and a term always identify the same entry with the same predecessor, then logs
that agree on one entry agree on all earlier ones (LogMatching, by induction). Comparing one entry therefore compares
whole prefixes. The state is a prefix of one log, so reads and writes are linearizable if their real-time order matches
their index order.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterable

from raft.log import Log
from raft.quorum import majority
from raft.storage_api import Config, Entry

_HEAD = struct.Struct("<IQQB")


class Violation(AssertionError):
    """Raised when a guarantee of the log is violated. The message starts with the name of the guarantee."""


def next_digest(digest: int, entry: Entry) -> int:
    """Return the digest of the state after `entry`, given the digest before it."""
    return zlib.crc32(entry.payload, zlib.crc32(_HEAD.pack(digest, entry.index, entry.term, entry.kind)))


class Checker:
    """Records the settled history of one run, and checks new events against it."""

    def __init__(self) -> None:
        self.leaders: dict[int, str] = {}
        self.votes: dict[tuple[str, int], str] = {}
        self.entries: dict[tuple[int, int], tuple[int, int, bytes]] = {}
        """Maps (index, term) to (term of the previous entry, kind, payload)."""
        self.committed: dict[int, int] = {}
        """The term of the committed entry at each index."""
        self.committed_in: dict[int, int] = {}
        """The highest commit index that was seen in each term."""
        self.digests: dict[int, int] = {0: 0}
        self.command_index: dict[bytes, int] = {}
        self.acknowledged: dict[bytes, int] = {}
        self.completed_max = 0
        """The highest index that a completed write or read has made visible."""
        self.shown_terms: dict[str, int] = {}
        self.acks = 0
        self.reads = 0

    # -- elections ---------------------------------------------------------------------------------------------

    def saw_leader(self, node: str, term: int, log: Log) -> None:
        other = self.leaders.setdefault(term, node)
        if other != node:
            raise Violation(f"ElectionSafety: {other} and {node} both lead term {term}")
        # Only commits of earlier terms count, because a delayed winner may not know those of a later term.
        floor = max((index for seen_in, index in self.committed_in.items() if seen_in < term), default=0)
        if floor and not (log.last_index >= floor and _holds(log, floor, self.committed[floor])):
            raise Violation(
                f"LeaderCompleteness: {node} leads term {term} without committed entry {floor} of term "
                f"{self.committed[floor]} (its log is {log.base_index}..{log.last_index})"
            )

    def saw_vote(self, voter: str, term: int, candidate: str) -> None:
        """Record that `voter` has announced a vote for `candidate`."""
        other = self.votes.setdefault((voter, term), candidate)
        if other != candidate:
            raise Violation(f"Vote: {voter} voted for {other} and for {candidate} in term {term}")

    def saw_term(self, node: str, term: int) -> None:
        """Record that `node` has revealed `term` to another node."""
        if term < self.shown_terms.get(node, 0):
            raise Violation(f"Term: {node} showed term {self.shown_terms[node]} and then {term}")
        self.shown_terms[node] = term

    # -- logs --------------------------------------------------------------------------------------------------

    def saw_entries(self, node: str, log: Log, entries: Iterable[Entry]) -> None:
        """Record that `entries` were added to `log`."""
        for entry in entries:
            previous = log.term_at(entry.index - 1)
            known = self.entries.setdefault((entry.index, entry.term), (previous, entry.kind, entry.payload))
            if known != (previous, entry.kind, entry.payload):
                raise Violation(
                    f"LogMatching: entry {entry.index} of term {entry.term} on {node} is not the one on others"
                )

    def saw_commit(self, node: str, term: int, before: int, commit: int, log: Log) -> None:
        """Record that the commit index of `node` advanced in `term`."""
        for index in range(max(before, log.base_index) + 1, commit + 1):
            entry_term = log.term_at(index)
            if self.committed.setdefault(index, entry_term) != entry_term:
                raise Violation(
                    f"StateMachineSafety: {node} commits entry {index} of term {entry_term}; committed before was one "
                    f"of term {self.committed[index]}"
                )
        self.committed_in[term] = max(self.committed_in.get(term, 0), commit)

    def saw_acknowledgement(self, node: str, match: int, on_disk: int | None, leader_log: Log | None) -> None:
        """Check that `node` really has the log up to `match`. `on_disk` is the term of its durable entry there."""
        if match == 0:
            return
        if on_disk is None:
            raise Violation(f"Durability: {node} acknowledges entry {match}, which is not on its disk")
        if leader_log is not None and match > leader_log.last_index:
            raise Violation(f"Verified: {node} acknowledges entry {match}, which its leader does not have")
        if leader_log is not None and match >= leader_log.base_index and leader_log.term_at(match) != on_disk:
            raise Violation(
                f"Verified: {node} acknowledges entry {match} of term {on_disk}; its leader's is of term "
                f"{leader_log.term_at(match)}"
            )

    # -- states ------------------------------------------------------------------------------------------------

    def applied(self, node: str, entry: Entry, digest: int, commands: list[bytes]) -> None:
        """Record that `node` applied `entry`, and that its state now has `digest`."""
        if self.committed.get(entry.index) != entry.term:
            raise Violation(
                f"StateMachineSafety: {node} applies entry {entry.index} of term {entry.term}; committed is one of "
                f"term {self.committed.get(entry.index)}"
            )
        self.state(node, entry.index, digest)
        for command in commands:
            if self.command_index.setdefault(command, entry.index) != entry.index:
                raise Violation(
                    f"AppliedTwice: {command!r} at {self.command_index[command]} and at {entry.index} on {node}"
                )

    def state(self, node: str, index: int, digest: int) -> None:
        """Record that `node` reached `index`, by applying entries or by installing a snapshot."""
        if self.digests.setdefault(index, digest) != digest:
            raise Violation(
                f"StateMachineSafety: the state of {node} at index {index} differs from another node's"
            )

    # -- clients -----------------------------------------------------------------------------------------------

    def write_done(self, command: bytes, index: int, floor: int, holders: int, configs: list[Config]) -> None:
        """Check a write that was acknowledged to a client at `index`.

        `floor` is the value of `completed_max` when the request was sent. `holders` is the number of voters with the
        entry on disk. It must be a majority of one of `configs`, the recent membership configurations.
        """
        if index <= floor:
            raise Violation(f"Linearizability: a write asked for after {floor} was visible went to {index}")
        if not any(holders >= majority(len(config.voters)) for config in configs):
            raise Violation(f"Durability: entry {index} was acknowledged but is on {holders} disks")
        self.acknowledged[command] = index
        self.completed_max = max(self.completed_max, index)
        self.acks += 1

    def read_done(self, node: str, index: int, floor: int) -> None:
        """Check a client's read of the state of `node` at `index`."""
        if index < floor:
            raise Violation(f"Linearizability: a read on {node} shows {index} after {floor} had been visible")
        self.completed_max = max(self.completed_max, index)
        self.reads += 1

    def finally_complete(self, states: dict[str, tuple[int, int]]) -> None:
        """Check that no acknowledged write was lost. `states` holds each member's final (applied index, digest)."""
        for node, (index, digest) in sorted(states.items()):
            self.state(node, index, digest)
            for command, at in self.acknowledged.items():
                if self.command_index.get(command) != at or at > index:
                    raise Violation(f"Lost: {command!r}, acknowledged at {at}, is not in the state of {node}")


def _holds(log: Log, index: int, term: int) -> bool:
    """Return whether the log has the entry, or has compacted it, which implies that it was committed."""
    return index < log.base_index or log.term_at(index) == term
