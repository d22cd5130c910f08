"""The output of the core: journal writes, messages, and effects for the driver.

These are plain values. Each effect that starts work results in exactly one event, even if the work fails.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

from raft.messages import Message
from raft.storage_api import Config, Entry, SnapshotMeta


class Role(Enum):
    FOLLOWER = "follower"
    PRECANDIDATE = "precandidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


# -- journal writes, in order --------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class WriteEntries:
    """Appends entries, overwriting any from `entries[0].index` on."""

    entries: Sequence[Entry]


@dataclass(frozen=True, slots=True)
class WriteTermVote:
    term: int
    voted_for: str


Write = WriteEntries | WriteTermVote


# -- effects for the driver ----------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class RoleChanged:
    """Reports that the role, the term or the known leader has changed."""

    role: Role
    term: int
    leader_id: str | None


@dataclass(frozen=True, slots=True)
class ConfigChanged:
    """Reports that a different membership is in effect, because an entry was appended or rolled back."""

    config: Config
    index: int


@dataclass(frozen=True, slots=True)
class DiskSlow:
    """Reports that this leader's disk stays slow, so it should transfer leadership to one of the `healthy` voters."""

    healthy: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class ReadReady:
    """A majority has confirmed the leader. Reads may be served once entries up to `index` are applied."""

    contexts: tuple[int, ...]
    index: int


@dataclass(frozen=True, slots=True)
class ReadRefused:
    """Reports reads that were not confirmed. They are safe to retry."""

    contexts: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class ReadSnapshot:
    """Reads a chunk of a stored snapshot. Results in `Core.snapshot_read` or `Core.snapshot_read_failed`."""

    to: str
    meta: SnapshotMeta
    offset: int
    bytes_max: int


@dataclass(frozen=True, slots=True)
class ReceiveSnapshot:
    """Writes a chunk of an incoming snapshot. Results in `Core.snapshot_received`.

    With empty `data`, it only queries the current offset.
    """

    meta: SnapshotMeta
    offset: int
    data: bytes


@dataclass(frozen=True, slots=True)
class InstallSnapshot:
    """Installs a fully received snapshot. No entries are applied in the meantime.

    The driver first makes the file durable, then resets the journal if `reset` is set, then restores the state machine.
    It reports `Core.snapshot_installed`, or `Core.snapshot_install_failed` if the checksum is wrong.
    """

    meta: SnapshotMeta
    reset: bool


Effect = (
    RoleChanged
    | ConfigChanged
    | DiskSlow
    | ReadReady
    | ReadRefused
    | ReadSnapshot
    | ReceiveSnapshot
    | InstallSnapshot
)


class Output:
    """The work that the driver must do next.

    The driver buffers `writes` in the journal, sends `messages` without waiting for a sync, and performs `effects`, in
    that order. It then applies entries up to `apply_to` and calls `Core.applied`.

    If `writes` is not empty, the driver must start a sync after buffering them, and call `Core.synced(now, write_seq)`
    when it finishes.
    """

    __slots__ = ("apply_to", "effects", "messages", "write_seq", "writes")

    def __init__(
        self,
        writes: list[Write],
        write_seq: int,
        messages: list[tuple[str, Message]],
        effects: list[Effect],
        apply_to: int,
    ) -> None:
        self.writes = writes
        self.write_seq = write_seq
        self.messages = messages
        self.effects = effects
        self.apply_to = apply_to
