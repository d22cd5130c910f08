"""Replaces a command that stops its partition with an audit record, in the log of one stopped voter.

The new entry depends only on the old one, so it is the same on every voter. Members that lack the entry receive the new
one from the leader. A member that still has the old one stops at it again, so it cannot diverge. That holds only if the
command fails everywhere, so the failure is first reproduced here.
"""

from __future__ import annotations

import asyncio
import hashlib
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Literal

from msgspec.structs import replace

from node.authorization.caller import LoggedCaller
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.cluster.partitions.local import partition_dir, read_directory
from node.coordinator.replica import ApplyFailed
from node.coordinator.run import commands as c
from node.coordinator.state.audit.audit_records import CLUSTER, DONE, ReportedCall
from node.errors import Conflict, NotFound
from node.features import schema
from node.features.backup.partition_recovery import stored_replica
from raft.files import DirectoryLock
from raft.messages import encode_commands
from raft.offline import OfflineLog
from raft.settings import Settings as RaftSettings

ACTION: Final = "refuseCommand"
_OPERATOR: Final = LoggedCaller("local:operator", CLUSTER, "", "local")
"""The author of the audit record. The user's name could differ between voters."""


@dataclass(frozen=True, slots=True)
class RefusalReport:
    """The finding for one voter. `digest` identifies the repaired entry, and must be equal on all voters."""

    status: Literal["fails", "refused", "absent"]
    target: str = ""  # as in the audit record
    digest: str = ""


def refuse_command(
    data_dir: Path, partition: str, index: int, position: int, *, change: bool
) -> RefusalReport:
    """Check that command `position` of entry `index` fails on this voter, and replace it if `change` is set. Blocks.

    Raises `Conflict` if it must not be replaced, `NotFound` for an unknown partition, or the errors of `OfflineLog`.
    """
    with ExitStack() as stack:
        stack.callback(DirectoryLock(data_dir).release)
        folder = _folder_of(data_dir, partition)
        log = stack.enter_context(OfflineLog(folder))
        status = log.status()
        if index > status.last_index:
            return RefusalReport("absent")
        if index < status.first_index:
            raise _applied_error(index)
        _, entry = log.read(index)
        if target := _earlier_refusal(entry, index, position):
            return RefusalReport("refused", target, _digest(entry))
        entry, target = asyncio.run(_repaired_entry(folder, log, index, position))
        if change:
            log.replace_commands(index, entry)
        return RefusalReport("refused" if change else "fails", target, _digest(entry))


def _folder_of(data_dir: Path, name: str) -> Path:
    if name == DEFAULT_PARTITION:
        return data_dir
    partitions = read_directory(data_dir).partitions
    if name not in partitions:
        known = ", ".join((DEFAULT_PARTITION, *partitions))
        raise NotFound(f"the node in {data_dir} knows no partition {name!r}, only: {known}")
    return partition_dir(data_dir, partitions[name])


async def _repaired_entry(
    folder: Path, log: OfflineLog, index: int, position: int
) -> tuple[list[bytes], str]:
    """Return the entry without the command, and the command's description. Both versions are tried in memory."""
    term, entry = log.read(index)
    failure = await _try_entry(folder, log, index, term, entry)
    if failure is None:
        raise Conflict(
            f"entry {index} applies without an error on this node, so it must not be refused on any node; start "
            "the node normally. Nothing was changed"
        )
    *earlier, batch = failure.batches
    assert batch is not None, "only a complete batch is applied"
    at = position - sum(len(each.commands) for each in earlier if each is not None)
    wrong_command = Conflict(
        f"refusing command {position} does not help: {failure.message}. Nothing was changed"
    )
    if not 0 <= at < len(batch.commands):
        raise wrong_command
    caller = dict(batch.callers).get(at)
    target = (
        f"{type(batch.commands[at]).__name__}, {_place(index, position)} "
        f"sent by {caller.subject if caller is not None else 'the cluster'}"
    )
    # A batch that came in parts takes the place of its last part. Replicas then discard the other parts.
    entry[len(earlier)] = c.encode(_without_command(batch, at, target))
    if len(encode_commands(entry)) > RaftSettings().entry_bytes_max:
        raise Conflict(
            f"the other commands of the batch in entry {index} do not fit into one entry; install a fixed version, "
            "or restore a backup. Nothing was changed"
        )
    remaining = await _try_entry(folder, log, index, term, entry)
    if remaining is not None and remaining.position == failure.position:
        raise wrong_command
    return entry, target


async def _try_entry(
    folder: Path, log: OfflineLog, index: int, term: int, entry: list[bytes]
) -> ApplyFailed | None:
    """Apply the log up to `entry` in memory, and return that entry's failure. An earlier failure is raised."""
    async with stored_replica(folder) as replica:
        log.replay(replica, before=index)
        if replica.applied_index >= index:
            raise _applied_error(index)
        try:
            replica.apply(index, term, entry)
        except ApplyFailed as failure:
            if isinstance(failure.__cause__, MemoryError):  # Other voters may have enough memory.
                raise
            return failure
    return None


def _without_command(batch: c.Batch[Any], at: int, target: str) -> c.Batch[Any]:
    """Return the batch with an audit record in place of one command. Every release can apply that record."""
    commands, callers = list(batch.commands), dict(batch.callers)
    if isinstance(claim := commands[at], c.ClaimChangeRequest) and claim.carrier:
        # The next command relies on this check of its approval, and must not run without it.
        commands[at + 1] = c.ReportCalls("", [])
    commands[at] = c.ReportCalls("", [ReportedCall(_OPERATOR, ACTION, target, DONE)])
    return replace(batch, commands=commands, callers=sorted({**callers, at: _OPERATOR}.items()))


def _earlier_refusal(entry: list[bytes], index: int, position: int) -> str:
    """Return the description of the command if it has already been refused, or ""."""
    targets = (
        call.target
        for batch in map(schema().decode, entry)
        if isinstance(batch, c.Batch)
        for command in batch.commands
        if isinstance(command, c.ReportCalls)
        for call in command.calls
        if call.action == ACTION
    )
    return next((target for target in targets if _place(index, position) in target), "")


def _place(index: int, position: int) -> str:
    return f"command {position} of entry {index},"


def _digest(entry: list[bytes]) -> str:
    return hashlib.sha256(encode_commands(entry)).hexdigest()[:16]


def _applied_error(index: int) -> Conflict:
    return Conflict(
        f"this node has already applied entry {index}, so it must not be refused on any other node, unless it was "
        "refused here. Nothing was changed"
    )
