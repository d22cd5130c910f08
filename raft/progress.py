"""The leader's replication progress and flow control for each peer.

The modes are those of etcd's raft:
- Probe: send one message at a time until a matching index is found.
- Replicate: send optimistically, within the limits on in-flight bytes and messages.
- Snapshot: the entries that the peer needs are compacted, so a snapshot is being sent.
"""

from __future__ import annotations

from collections import deque
from enum import Enum

from raft.storage_api import SnapshotMeta


class ReplicationMode(Enum):
    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


class FollowerProgress:
    """Tracks the replication to one peer.

    Invariants: `match < next`. At most the entries `match+1..next-1` are in flight, and only in `REPLICATE` mode.
    """

    __slots__ = (
        "acked_round",
        "commit_sent",
        "inflight",
        "inflight_bytes",
        "last_contact_at",
        "match",
        "match_at_heartbeat",
        "mode",
        "next",
        "probe_due",
        "rest_s",
        "snapshot",
        "snapshot_acked_bytes",
        "snapshot_next",
        "snapshot_retry_at",
        "snapshot_synced",
    )

    def __init__(self, *, next_index: int, now: float) -> None:
        self.match = 0
        """The highest index known to match our log and to be on the peer's disk."""
        self.next = next_index
        self.mode = ReplicationMode.PROBE
        self.probe_due = True
        """Whether an `Append` should be sent now, even an empty one."""
        self.inflight: deque[tuple[int, int]] = deque()
        """(last index, payload bytes) of each unacknowledged Append."""
        self.inflight_bytes = 0
        self.last_contact_at = now
        """The time of the peer's last reply in this term."""
        self.acked_round = 0
        self.commit_sent = 0
        self.match_at_heartbeat = 0
        self.rest_s = 0.0
        """The idle interval that the peer accepted in its reply to the last heartbeat, or 0 without a reply."""
        self.snapshot: SnapshotMeta | None = None
        self.snapshot_acked_bytes = 0
        """The number of snapshot bytes that the peer has reported as stored."""
        self.snapshot_next = 0
        """The offset of the next chunk to read."""
        self.snapshot_synced = False
        """Whether the peer has reported its offset, so that chunks can be sent."""
        self.snapshot_retry_at = 0.0

    def acknowledge(self, match: int) -> bool:
        """Record that the peer has all entries up to `match`. Return whether its match index advanced."""
        while self.inflight and self.inflight[0][0] <= match:
            self.inflight_bytes -= self.inflight.popleft()[1]
        if match >= self.next:
            self.next = match + 1
        if match <= self.match:
            return False
        self.match = match
        return True

    def probe_from(self, next_index: int) -> None:
        """Go back to one message at a time, starting at `next_index` (never below match + 1)."""
        self.mode = ReplicationMode.PROBE
        self.next = max(self.match + 1, next_index)
        self.probe_due = True
        self.snapshot = None
        self.inflight.clear()
        self.inflight_bytes = 0

    def replicate(self) -> None:
        """Switch to `REPLICATE` mode, now that the logs are known to agree up to `match`."""
        self.mode = ReplicationMode.REPLICATE
        self.next = self.match + 1
        self.snapshot = None

    def start_snapshot(self, meta: SnapshotMeta, retry_at: float) -> None:
        self.probe_from(self.match + 1)
        self.mode = ReplicationMode.SNAPSHOT
        self.probe_due = False
        self.snapshot = meta
        self.snapshot_acked_bytes = self.snapshot_next = 0
        self.snapshot_synced = False
        self.snapshot_retry_at = retry_at

    def sent(self, last_index: int, size: int) -> None:
        """Record an in-flight `Append` that ends at `last_index`."""
        self.inflight.append((last_index, size))
        self.inflight_bytes += size
        self.next = last_index + 1
