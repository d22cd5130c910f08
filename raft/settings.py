"""The tunable settings of the Raft library."""

from __future__ import annotations

from dataclasses import dataclass

from raft.errors import SettingsInvalid


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The settings of one member. Timeouts should be the same on all members, and the rest may differ."""

    election_timeout_min_s: float = 0.45
    """Minimum time without leader contact before a follower starts an election. Within this time, it also refuses to
    vote for others."""
    election_timeout_max_s: float = 0.9
    """Maximum time without leader contact before an election. A leader that reaches no majority for this long steps
    down."""
    heartbeat_interval_s: float = 0.15
    """Interval between leader heartbeats. It is a third of the minimum election timeout, so two may be lost without an
    election."""
    rest_after_beats: int = 7
    """Heartbeats without a new entry, about one second, after which the group becomes idle and sends heartbeats less
    often."""
    phase_s: float = 0.0
    """Reference time for an idle leader's heartbeats, which aligns them with the process's other periodic work."""
    link_closed_timeout_s: float = 0.08
    """Maximum delay before a pre-vote when the leader's connection closes, as in a crash. Replaces the election
    timeout."""
    is_reluctant: bool = False
    """Makes this member avoid leadership. It campaigns only after the others have had their chance, or if they lack
    entries that it has."""
    commit_notice_s: float = 0.02
    """Delay before a leader with no new entries sends followers the new commit index. A busy leader sends it with the
    next entries."""

    entry_bytes_max: int = 1024 * 1024
    """Maximum total size of the commands in one entry, which limits the time to send and apply it. A larger command is
    rejected."""
    commands_per_entry_max: int = 4096
    """Maximum commands batched into one log entry; 1 disables batching."""
    append_bytes_max: int = 1024 * 1024
    """Maximum payload of one Append message. A single larger entry is still sent."""
    append_entries_max: int = 4096
    """Maximum entries in one Append message, which limits the encoding time when entries are tiny."""
    inflight_bytes_max: int = 8 * 1024 * 1024
    """Maximum unacknowledged payload per follower, enough for 60 MB/s at a 100 ms round trip. Further entries wait."""
    inflight_messages_max: int = 256
    """Maximum unacknowledged Append messages per follower, which limits bookkeeping when entries are tiny. Further
    entries wait."""
    uncommitted_bytes_max: int = 32 * 1024 * 1024
    """Maximum uncommitted payload in the leader's log. Further commands wait in the proposal queue."""
    proposals_bytes_max: int = 16 * 1024 * 1024
    """Maximum total size of the commands waiting to be appended to the log. Further commands are rejected with
    `Overloaded`."""
    proposals_max: int = 65536
    """Maximum commands waiting to be appended to the log, each with a waiting caller. Further commands are rejected
    with `Overloaded`."""
    reads_max: int = 65536
    """Maximum reads waiting for the leader's confirmation. Further reads are rejected with `Overloaded`."""
    read_rounds_max: int = 32
    """Maximum concurrent read confirmation rounds between distant members. By default, a read waits 1/32 of a round
    trip for its round."""
    round_trip_s_max: float = 1.0
    """Cap on the round-trip time used to extend timeouts between distant members, so that those timeouts stay short."""
    far_majority_s: float = 3.0
    """Time without a majority before a leader of distant members steps down. There, one lost packet can stall any
    leader beyond an election timeout."""
    tail_bytes_max: int = 16 * 1024 * 1024
    """Maximum size of applied entries cached in memory for slightly lagging followers. Older entries are read from the
    journal."""

    snapshot_log_bytes: int = 256 * 1024 * 1024
    """Size of the log written since the last snapshot that triggers a new snapshot. After a snapshot of
    more than 512 MiB, it grows in proportion to that size."""
    snapshot_log_entries: int = 500_000
    """Number of entries since the last snapshot that triggers a new one, because many tiny entries also slow down a
    restart. Large snapshots raise it up to fourfold."""
    snapshot_chunk_bytes: int = 256 * 1024
    """Size of the chunks in which a snapshot is sent to a follower."""
    snapshot_window_chunks: int = 4
    """Maximum snapshot chunks in flight to one follower. Together with the chunk size, it limits memory use per
    follower."""
    snapshot_bytes_per_s_max: float = 100e6
    """Maximum total rate at which a leader sends snapshots, so that they do not crowd out commands."""
    snapshot_retry_s: float = 1.0
    """Time without progress in a snapshot transfer after which the leader asks the follower where to resume."""
    transfer_timeout_s: float = 1.0
    """Time limit for a leadership transfer. The leader then abandons the transfer and accepts proposals again."""
    slow_disk_s: float = 3.0
    """Time that the leader's disk must stall before leadership moves to a voter with a healthy disk. A disk that is
    only slow takes longer."""
    learner_lag_entries_max: int = 1000
    """Maximum entries that a learner may lag behind the leader and still be promoted to voter."""

    frame_bytes_max: int = 4 * 1024 * 1024
    """Frame size limit assumed for peers. Batches of outgoing Raft messages are split at half this size."""
    apply_slice_s: float = 0.005
    """Time spent applying entries before yielding to the event loop."""
    apply_bytes_max: int = 128 * 1024
    """Maximum payload that is read from the log and applied before `apply_slice_s` is checked."""
    read_timeout_s: float = 2.0
    """Time limit for the leader to confirm a read. The read then fails with `Unavailable`."""
    stall_s: float = 0.2
    """Timer delay that indicates that this process was paused. Pending messages are then read before any timeout takes
    effect."""

    @property
    def rest_timeout_min_s(self) -> float:
        """The minimum election timeout while the group is idle. The maximum does not change."""
        return self.election_timeout_max_s / 1.2

    @property
    def rest_interval_s(self) -> float:
        """The heartbeat interval while the group is idle. A heartbeat may be half an interval late.

        With three voters, a stalled leader is replaced as quickly as in a busy group. The first follower's timeout is
        longer, but the last heartbeat is older by the same amount.
        """
        return self.rest_timeout_min_s / 1.5

    def __post_init__(self) -> None:
        if not 0 < self.heartbeat_interval_s * 2 <= self.election_timeout_min_s:
            raise SettingsInvalid(
                f"heartbeat_interval_s {self.heartbeat_interval_s} must be at most half of "
                f"election_timeout_min_s {self.election_timeout_min_s}; otherwise lost heartbeats cause "
                "elections"
            )
        if self.election_timeout_max_s < self.election_timeout_min_s * 1.2:
            raise SettingsInvalid(
                f"election_timeout_max_s {self.election_timeout_max_s} must exceed election_timeout_min_s "
                f"{self.election_timeout_min_s} by at least 20%; otherwise elections often end in split votes"
            )
        if self.frame_bytes_max < 2 * max(self.entry_bytes_max, self.append_bytes_max):
            raise SettingsInvalid(
                f"frame_bytes_max {self.frame_bytes_max} must be at least twice entry_bytes_max "
                f"{self.entry_bytes_max} and append_bytes_max {self.append_bytes_max}; otherwise an entry may "
                "not fit into a frame"
            )
        for name in (
            "entry_bytes_max",
            "commands_per_entry_max",
            "inflight_messages_max",
            "snapshot_window_chunks",
        ):
            if getattr(self, name) < 1:
                raise SettingsInvalid(f"{name} must be at least 1")
