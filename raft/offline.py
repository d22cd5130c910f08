"""A member's log while the member is stopped: looked at, made the log of a group of one, or begun from a state.

Read `OfflineLog` first. Everything here blocks, holds the directory's lock meanwhile, and leaves a log that `Raft.open`
opens as any other. What protects a group from the members that it has left behind is not here (docs/adr/0010).
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType

from raft.errors import RaftError
from raft.files import DirectoryLock
from raft.journal import FileJournal
from raft.log import decode_config, encode_config
from raft.machine import StateMachine
from raft.messages import decode_commands, encode_commands
from raft.recovery import INCOMPLETE_MARKER, load_or_create_node_id, reconcile_journal, restore_state_machine
from raft.snapshots import FileSnapshotStore
from raft.storage_api import KIND_COMMANDS, KIND_CONFIG, Config, Entry

_READ_BYTES = 4 << 20  # of the log at once


class LogUnsuitable(RaftError):
    """What was asked cannot be done with this directory; nothing was changed. The text says why and what to do."""

    code = "log_unsuitable"
    definite = True


@dataclass(frozen=True, slots=True, kw_only=True)
class LogStatus:
    """A stopped member's log."""

    node_id: str
    term: int
    first_index: int
    last_index: int
    last_term: int  # of the entry at `last_index`; of two logs the one with more here has seen more
    snapshot_index: int
    config: Config  # the newest one in the log: what the member would act on


class OfflineLog:
    """The log in `<data_dir>/raft` of a member that does not run. A context manager; one at a time."""

    def __init__(self, data_dir: str | Path) -> None:
        """Raises LogUnsuitable where there is no log, DataDirectoryLocked while the member runs, JournalDamaged,
        StorageFailed."""
        directory = Path(data_dir) / "raft"
        if not (directory / "node_id").is_file() or not (directory / "journal").is_dir():
            raise LogUnsuitable(
                f"{data_dir} has no log: it is not the data directory of a node that may vote (a worker keeps none)"
            )
        self._lock = DirectoryLock(directory)
        try:
            self._node_id = load_or_create_node_id(directory, None)
            self._journal = FileJournal.open(directory / "journal")
            try:
                self._snapshots = FileSnapshotStore.open(directory / "snapshots")
                reconcile_journal(self._journal, self._snapshots)
            except BaseException:
                self._journal.close()
                raise
        except BaseException:
            self._lock.release()
            raise

    def __enter__(self) -> OfflineLog:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Let go of the directory."""
        self._journal.close()
        self._lock.release()

    def status(self) -> LogStatus:
        """What the log holds now."""
        journal, latest = self._journal, self._snapshots.latest()
        config = latest.config if latest is not None else Config()
        for entry in journal.config_entries():
            if latest is None or entry.index > latest.index:
                config = decode_config(entry.payload)
        runs = journal.term_runs()
        return LogStatus(
            node_id=self._node_id,
            term=journal.term,
            first_index=journal.base_index + 1,
            last_index=journal.last_index,
            last_term=runs[-1][1] if runs else journal.base_term,
            snapshot_index=latest.index if latest is not None else 0,
            config=config,
        )

    def replay(self, machine: StateMachine) -> None:
        """Bring `machine` to the end of the log: the snapshot if it is behind that, then every entry, those too of
        which nobody knows whether they have a majority. As a start would, were this member alone."""
        index = restore_state_machine(self._journal, self._snapshots, machine)
        while index < self._journal.last_index:
            for entry in self._journal.entries(index + 1, self._journal.last_index, _READ_BYTES):
                commands = decode_commands(entry.payload) if entry.kind == KIND_COMMANDS else []
                machine.apply(entry.index, entry.term, commands)
                index = entry.index

    def check_can_force_single_member(self) -> None:
        """Raises LogUnsuitable as `become_single` does."""
        config = self.status().config
        if self._node_id not in config.voters:
            is_learner = self._node_id in config.learners
            role = (
                "it is a learner, which may lack what was acknowledged"
                if is_learner
                else "it waits to be added"
            )
            raise LogUnsuitable(f"the node {self._node_id} has no vote: {role}; use the directory of a voter")
        if len(config.voters) == 1 and not config.learners:
            raise LogUnsuitable(
                f"the node {self._node_id} is the only member of its cluster: nothing is to be recovered, start it"
            )

    def force_single_member(self, commands: Sequence[bytes] = ()) -> LogStatus:
        """This member alone is the group from now on, in a new term; durable when it returns.

        Every entry of its log counts as committed then, those too that had no majority. `commands` become the last
        entry before the change. A kill in the middle leaves the old members, and repeating it is right. Raises
        LogUnsuitable for a member that is no voter, and for the only member of its group.
        """
        self.check_can_force_single_member()
        status = self.status()
        term = status.term + 1
        single_config = Config({self._node_id: status.config.voters[self._node_id]}, {})
        added: list[tuple[int, bytes]] = [(KIND_COMMANDS, encode_commands([command])) for command in commands]
        added.append((KIND_CONFIG, encode_config(single_config)))
        journal = self._journal
        journal.set_term_vote(term, self._node_id)
        journal.append(
            [
                Entry(status.last_index + at, term, kind, data)
                for at, (kind, data) in enumerate(added, start=1)
            ]
        )
        journal.sync()
        return self.status()


def mark_incomplete(data_dir: str | Path, reason: str) -> None:
    """From now on `Raft.open` refuses this directory with `reason`, until `mark_complete`. Durable."""
    directory = Path(data_dir) / "raft"
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    temporary = directory / (INCOMPLETE_MARKER + ".tmp")
    with open(temporary, "w", encoding="utf-8") as file:
        file.write(reason + "\n")
        file.flush()
        os.fsync(file.fileno())
    os.rename(temporary, directory / INCOMPLETE_MARKER)  # a mark without its reason is no help
    _sync_directory(directory)
    _sync_directory(directory.parent)


def mark_complete(data_dir: str | Path) -> None:
    """The directory may be opened. Durable; what was written before must be so already."""
    directory = Path(data_dir) / "raft"
    (directory / INCOMPLETE_MARKER).unlink()
    _sync_directory(directory)


def bootstrap_from_snapshot(
    data_dir: str | Path,
    *,
    index: int,
    term: int,
    chunks: Iterable[bytes],
    commands: Iterable[bytes] = (),
) -> str:
    """Make a log of a new group of one, whose state at `index` (an entry of `term`) is the snapshot `chunks`.

    `commands` are the first entries after it, each its own; they are applied when the node starts. A member that is
    added later gets the snapshot and what follows. Returns the new node's id. The caller has marked the directory
    incomplete. Raises LogUnsuitable if there is a log already, StorageFull, StorageFailed.
    """
    directory = Path(data_dir) / "raft"
    if (directory / "node_id").exists() or (directory / "journal").exists():
        raise LogUnsuitable(f"{directory} has a log already")
    lock = DirectoryLock(directory)
    try:
        node_id = load_or_create_node_id(directory, None, may_be_incomplete=True)
        FileSnapshotStore.open(directory / "snapshots").write(index, term, Config({node_id: ""}, {}), chunks)
        journal = FileJournal.open(directory / "journal")
        try:
            journal.set_term_vote(term + 1, "")
            journal.reset(index, term)
            for at, command in enumerate(commands, start=index + 1):
                journal.append([Entry(at, term + 1, KIND_COMMANDS, encode_commands([command]))])
            journal.sync()
        finally:
            journal.close()
    finally:
        lock.release()
    return node_id


def _sync_directory(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
