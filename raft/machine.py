"""The interfaces between Raft and the application: state machine, metrics, events and status."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from raft.effects import ConfigChanged, DiskSlow, Role, RoleChanged


class StateMachine(Protocol):
    """The replicated state machine. Methods are called on the event loop unless stated otherwise.

    It must be deterministic: the same commands in the same order must produce the same state and results on every
    member.
    """

    @property
    def applied_index(self) -> int:
        """The last index included in the state restored from its own store, or 0. Read once, at startup."""
        ...

    def apply(self, index: int, term: int, commands: Sequence[bytes]) -> Sequence[object]:
        """Apply one entry, and return one result per command for the proposers.

        This is called exactly once for every index, in order. No-op and membership entries have no commands. An
        exception stops the node.
        """
        ...

    def durable_index(self) -> int:
        """Return the last index that is saved in the state machine's own durable store.

        The log may be compacted up to this index or the oldest snapshot's, whichever is lower. A state machine without
        its own store returns its applied index.
        """
        ...

    def begin_snapshot(self) -> tuple[int, Iterator[bytes]]:
        """Start a snapshot, and return its applied index and an iterator over its chunks.

        A worker thread consumes the iterator while `apply` continues, so it must not read anything that `apply`
        modifies.
        """
        ...

    def restore(self, index: int, term: int, chunks: Iterable[bytes]) -> None:
        """Replace the state with a snapshot. Runs in a worker thread, and no other method runs meanwhile."""
        ...


class RaftMeter(Protocol):
    """Receives latency measurements, in seconds. It is called on the event loop and must not raise."""

    def synced(self, seconds: float, /) -> None:
        """Record the duration of a journal sync."""
        ...

    def committed(self, seconds: float, /) -> None:
        """Record the time from appending an entry to applying it, on the leader."""
        ...

    def applied(self, seconds: float, /) -> None:
        """Record the time spent applying committed entries in one event loop iteration."""
        ...


@dataclass(frozen=True, slots=True)
class LeaderReady:
    """Reports that this node leads `term` and has applied all earlier commits, so a scheduler may start."""

    term: int


@dataclass(frozen=True, slots=True)
class NodeStopped:
    """Reports that a fatal `error` has stopped the node."""

    error: BaseException


Event = RoleChanged | ConfigChanged | DiskSlow | LeaderReady | NodeStopped


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftStatus:
    """The current status of a member. Latencies are exponential moving averages (weight 0.1), in seconds."""

    node_id: str
    role: Role
    term: int
    leader_id: str | None
    commit_index: int
    applied_index: int
    synced_index: int
    last_index: int
    first_index: int
    snapshot_index: int
    voters: Mapping[str, str]
    learners: Mapping[str, str]
    match: Mapping[str, int]
    """The highest index that each peer has acknowledged. Set only on the leader."""
    proposals_waiting: int
    proposals_waiting_bytes: int
    uncommitted_bytes: int
    storage_full: bool
    proposals_total: int
    entries_applied_total: int
    commands_applied_total: int
    syncs_total: int
    elections_won_total: int
    terms_seen_total: int
    frames_refused_total: int
    snapshots_made_total: int
    snapshot_bytes_sent_total: int
    snapshot_bytes_received_total: int
    sync_latency_s: float
    commit_latency_s: float
    """The time from appending an entry to applying it, on the leader."""
    failure: str | None
    messages_unknown_total: int = 0
    """The number of messages skipped because this version does not know their kind."""


class RaftCounters:
    """The counters and latencies that `RaftStatus` reports in addition to the core's state."""

    __slots__ = (
        "commands_applied",
        "commit_latency_s",
        "elections_won",
        "entries_applied",
        "frames_refused",
        "messages_unknown",
        "proposals",
        "snapshot_bytes_received",
        "snapshot_bytes_sent",
        "snapshots_made",
        "sync_latency_s",
        "syncs",
        "terms_seen",
    )

    def __init__(self) -> None:
        self.proposals = 0
        self.entries_applied = 0
        self.commands_applied = 0
        self.syncs = 0
        self.elections_won = 0
        self.terms_seen = 0
        self.frames_refused = 0
        self.messages_unknown = 0
        self.snapshots_made = 0
        self.snapshot_bytes_sent = 0
        self.snapshot_bytes_received = 0
        self.sync_latency_s = 0.0
        self.commit_latency_s = 0.0
