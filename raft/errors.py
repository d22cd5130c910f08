"""The exceptions of the Raft library.

    RaftError
    ├── NotLeader            definite: nothing was proposed; retry on `leader_id`
    ├── Overloaded           definite: a bounded queue is full; retry after `retry_after_s`
    ├── StorageFull          definite: no space for more commands; reads still work
    ├── CommandTooLarge      definite: the command does not fit into one entry
    ├── MembershipRefused    definite: the membership change is not allowed now; the message says why
    ├── OutcomeUnknown       indefinite: leadership or the node was lost; the command may still commit
    ├── Unavailable          definite: no leader confirmed a read in time
    ├── Stopped              definite: the node is closed, or stopped after a fatal error (its cause)
    ├── StorageFailed        fatal: a write or sync failed, or the data on disk cannot be trusted
    │   └── JournalDamaged, SnapshotDamaged, LogWentBack, NodeIdDamaged
    ├── EntryUnknown         fatal: this version does not support the kind of an entry
    ├── DataDirectoryLocked  definite: another process has locked the data directory (in files.py)
    └── SettingsInvalid      a setting is out of range or contradicts another

A *definite* error means that the operation had no effect, so it is always safe to retry.
"""

from __future__ import annotations

from typing import ClassVar


class RaftError(Exception):
    """The base class of all errors that this library raises deliberately."""

    code: ClassVar[str] = "raft_error"
    definite: ClassVar[bool] = False


class NotLeader(RaftError):
    """This node is not the leader. `leader_id` is the leader that it knows of, if any."""

    code = "not_leader"
    definite = True

    def __init__(self, message: str, leader_id: str | None = None) -> None:
        super().__init__(message)
        self.leader_id = leader_id


class Overloaded(RaftError):
    """A bounded queue is full; `limit` names it."""

    code = "overloaded"
    definite = True

    def __init__(self, message: str, *, limit: str, retry_after_s: float) -> None:
        super().__init__(message)
        self.limit = limit
        self.retry_after_s = retry_after_s


class StorageFull(RaftError):
    """The disk has no space for more commands. Nothing was written, and acknowledged entries are safe."""

    code = "storage_full"
    definite = True


class CommandTooLarge(RaftError):
    """A command exceeds the maximum size of an entry."""

    code = "command_too_large"
    definite = True


class MembershipRefused(RaftError):
    """The membership change is not allowed now. Nothing was proposed."""

    code = "membership_refused"
    definite = True


class OutcomeUnknown(RaftError):
    """The command may still commit. Look up its outcome by its idempotency key before retrying."""

    code = "outcome_unknown"


class Unavailable(RaftError):
    """A read could not be confirmed in time; it has no effect, so it may be retried."""

    code = "unavailable"
    definite = True


class Stopped(RaftError):
    """This node takes no more work: it was closed, or it stopped because of the error in `__cause__`."""

    code = "stopped"
    definite = True


class StorageFailed(RaftError):
    """A write or sync failed, or the data on disk is inconsistent.

    The node stops without retrying, because after a failed sync the page cache may be marked clean although the data is
    not on disk.
    """

    code = "storage_failed"


class JournalDamaged(StorageFailed):
    """A frame in the middle of the journal fails its checksum: entries that were acknowledged may be
    missing."""

    code = "journal_damaged"


class NodeIdDamaged(StorageFailed):
    """The file that stores the node's id is unreadable."""

    code = "node_id_damaged"


class LogWentBack(StorageFailed):
    """The log lacks entries that this node has applied, or has acknowledged to the leader.

    Either the data directory is an older copy, or the disk has lost synced data.
    """

    code = "log_went_back"


class SnapshotDamaged(StorageFailed):
    """A snapshot's checksum does not match; the one before it may still be good."""

    code = "snapshot_damaged"


class EntryUnknown(RaftError):
    """The log contains a kind of entry that this version does not support.

    The node stops without applying the entry, because continuing would make its state diverge from the other members'.
    """

    code = "entry_unknown"
    definite = True


class SettingsInvalid(RaftError):
    """A setting is out of its range or contradicts another one."""

    code = "settings_invalid"
    definite = True
