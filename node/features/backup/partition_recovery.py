"""Recovers a node's replicas of the partitions other than `default`, with the whole cluster or alone.

Each becomes a single-member group in a staged folder, which the cluster adopts under a new number when the node starts
(node/features/partitions/recovery/). The old voters only know the old number, so they cannot join it.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from node.cluster.partitions.directory import DEFAULT_PARTITION, Directory, Partition
from node.cluster.partitions.local import (
    DIRECTORY_FILE,
    FOLDER,
    partition_dir,
    read_directory,
    write_directory,
)
from node.coordinator.clock import ClusterClock, SystemClock
from node.coordinator.replica import Replica
from node.coordinator.run import commands as c
from node.coordinator.settings import Settings
from node.coordinator.state.state import State
from node.coordinator.state.store.stores import Stores
from node.errors import ThaiyyalError
from node.features import schema
from node.features.backup.audit_origin import origin_audit_command
from node.features.backup.in_doubt import encode_batches, lost_write_commands
from node.features.backup.suspension import suspension_commands
from node.features.partitions.directory.state import directory_of
from node.features.partitions.recovery.settlement import Settlement, TenantCopies, copies_in, settle
from node.features.partitions.recovery.staging import mark_staged, move_aside, rename_durably, staged_dir
from node.features.partitions.recovery.state import RestoreDirectory, settle_commands
from node.identity.chain_signatures import audit_id_of
from node.identity.identity import load_identity
from node.identity.site_file import load_site
from node.identity.sites import NO_SITE
from node.schema.feature_levels import LEVEL_0_24
from raft.files import DirectoryLock
from raft.offline import LogUnsuitable, OfflineLog
from raft.recovery import load_or_create_node_id

_REASON: Final = "the partition was recovered from one voter while the step may have been running"
PAUSE_LINE: Final = "paused: all executions and triggers, until you run `thaiyyal-node cluster resume`"


class RecoverRefused(ThaiyyalError):
    """This data directory cannot be recovered as a cluster. Nothing was changed."""

    code = "recover_refused"
    definite = True


@contextlib.asynccontextmanager
async def stored_replica(data_dir: Path) -> AsyncIterator[Replica]:
    """Provide a replica of the stores, which is never flushed. This is async only because the stores need a loop."""
    settings = Settings(feature_level=schema().level)
    stores = Stores(data_dir, settings, schema=schema())
    try:
        yield Replica(stores, ClusterClock(SystemClock()), settings, schema())
    finally:
        await stores.close()


@contextlib.asynccontextmanager
async def replayed_state(data_dir: Path, log: OfflineLog) -> AsyncIterator[State]:
    """Provide the state after the whole log."""
    async with stored_replica(data_dir) as replica:
        log.replay(replica)
        yield replica.state


def restart_directory(data_dir: Path, state: State, settlement: Settlement) -> list[c.Command]:
    """Replace the node's copy of the directory, and return the commands for the log of a new cluster's `default`."""
    directory = settlement.applied_to(directory_of(state))
    if directory == Directory():
        (data_dir / DIRECTORY_FILE).unlink(missing_ok=True)
        return []
    missing = {name: each.as_missing() for name, each in directory.partitions.items()}
    write_directory(data_dir, Directory(missing, directory.tenants, directory.deleted))
    return [RestoreDirectory(settlement.changes), *settle_commands(state, DEFAULT_PARTITION, directory)]


def host_problem(data_dir: Path, partition: Partition) -> str:
    """Return why the node in `data_dir` cannot take over a partition, or "" if it can."""
    site = load_site(data_dir) or NO_SITE
    if not (data_dir / "raft" / "node_id").is_file() or site.is_witness:
        return f"{data_dir} is not the data directory of a node that can lead; workers and witnesses cannot"
    # A restored node gets one at its first start.
    has_region = site.region or (data_dir / "security").exists()
    if has_region and not partition.allows(site.region):
        return (
            f"the data of partition {partition.name} must stay in {', '.join(partition.within)}, and this node is "
            f"in {site.region or 'no region'}"
        )
    return ""


def data_loss_lines(settlement: Settlement) -> Iterator[str]:
    """Describe the tenants that lose data because they have moved since one of the copies was made."""
    if settlement.lost:
        yield f"tenants that arrived later than this copy, and will start empty: {', '.join(settlement.lost[:20])}"
    if settlement.replaced:
        names = ", ".join(settlement.replaced[:20])
        yield f"tenants that this copy takes over, so that their data in other partitions will be deleted: {names}"


@dataclass(frozen=True, slots=True)
class _Replica:
    partition: Partition
    folder: Path
    tenants: TenantCopies


class PartitionRecovery:
    """Recovers some partitions of a stopped node. Call `inspect` for each, then `decide`, and then `stage`."""

    def __init__(self, data_dir: Path, node_id: str, directory: Directory) -> None:
        self._data_dir = data_dir
        self._node_id = node_id
        self._directory = directory
        self._replicas: list[_Replica] = []
        self.lines: list[str] = []
        """The summary for the operator."""
        self.outdated: set[str] = set()
        """The other members that run a release without the pause."""

    async def inspect(self, partition: Partition) -> None:
        """Read this node's replica of a partition. Raises `LogUnsuitable` if it is not that of a voter."""
        folder = staged_dir(self._data_dir, partition.name)
        folder = folder if folder.exists() else partition_dir(self._data_dir, partition)
        with OfflineLog(folder) as log:
            log.check_can_force_single_member(as_node=self._node_id)
            async with replayed_state(folder, log) as state:
                status = log.status()
                self._replicas.append(_Replica(partition, folder, copies_in(state)))
                if not _is_from_old_cluster(partition):
                    members = state.membership.members.values()
                    self.outdated |= {each.id for each in members if each.level < LEVEL_0_24} - {
                        self._node_id
                    }
                self.lines.append(
                    f"partition {partition.name}: log up to entry {status.last_index} of term {status.last_term}, "
                    f"newest command {datetime.fromtimestamp(state.now, UTC):%F %T} UTC; "
                    f"{len(state.executions)} running executions, "
                    f"{len(lost_write_commands(state, _REASON))} write attempts with an unknown outcome"
                )

    async def inspect_all(self) -> None:
        """Read all replicas. The node's own copy of the directory may list newer partitions than its log does."""
        known = [*self._directory.partitions.values(), *read_directory(self._data_dir).partitions.values()]
        newest = {each.name: each for each in sorted(known, key=lambda each: each.number)}
        for name, partition in newest.items():
            try:
                if partition.number not in self._directory.deleted:
                    await self.inspect(partition)
            except LogUnsuitable:
                self.lines.append(
                    f"partition {name}: NOT recovered, because this node is not one of its voters. Keep the data "
                    f"directories of its voters, and see `cluster recover --help` for --partition {name}"
                )

    def decide(self, default: State | None = None) -> Settlement:
        """Decide where each tenant lives. Pass the state of `default` if that is recovered too."""
        copies = {each.partition.name: each.tenants for each in self._replicas}
        if default is not None:
            copies[DEFAULT_PARTITION] = copies_in(default)
        settlement = settle(self._directory, copies)
        self.lines += data_loss_lines(settlement)
        return settlement

    async def stage(
        self, settlement: Settlement, cluster_id: str, *, keep_tokens: bool, is_alone: bool
    ) -> None:
        """Stage the replicas. `is_alone` means that this node becomes the only member of a new cluster."""
        for replica in self._replicas:
            name, folder = replica.partition.name, staged_dir(self._data_dir, replica.partition.name)
            rename_durably(replica.folder, folder)  # First, so that it never runs alone under its old number.
            with OfflineLog(folder) as log:
                async with replayed_state(folder, log) as state:
                    removed = (
                        sorted(state.membership.members.keys() - {self._node_id})
                        if is_alone or _is_from_old_cluster(replica.partition)
                        else []
                    )
                    commands = [
                        *settle_commands(state, name, settlement.applied_to(self._directory)),
                        *lost_write_commands(state, _REASON),
                        *map(c.RemoveMember, removed),
                        *suspension_commands(state, keep_tokens=keep_tokens, survivor=self._node_id),
                    ]
                    origin = cluster_id and audit_id_of(cluster_id, replica.partition.number)
                    first_record = origin_audit_command(state, "recoverCluster", origin)
                    entries = [*encode_batches(state.now, commands), first_record]
                    log.force_single_member(entries, as_node=self._node_id)
            mark_staged(self._data_dir, replica.partition, replica.tenants, self._directory)
        # The recovered directory will assign the numbers that it does not know to new partitions.
        highest = max(
            (*(each.number for each in self._directory.partitions.values()), *self._directory.deleted, 0)
        )
        for folder in (self._data_dir / FOLDER).glob("*.*") if is_alone else ():
            if folder.suffix[1:].isdigit() and int(folder.suffix[1:]) > highest:
                move_aside(folder)


def _is_from_old_cluster(partition: Partition) -> bool:
    """Return whether the partition has not run since its cluster was restored or recovered."""
    return partition.is_missing and not partition.copy_id


def recover_partition(data_dir: Path, name: str, *, change: bool, keep_tokens: bool = False) -> list[str]:
    """Describe the replica of one partition on a stopped member, and recover it if `change` is set. Blocks.

    The replica may be a folder that was copied from another node. Raises the errors of `recover_single`.
    """
    with contextlib.ExitStack() as stack:
        stack.callback(DirectoryLock(data_dir).release)
        directory, identity = read_directory(data_dir), load_identity(data_dir)
        partition = directory.partitions.get(name)
        if name == DEFAULT_PARTITION:
            raise RecoverRefused("`default` is recovered with the whole cluster; omit --partition")
        if partition is None:
            known = ", ".join((DEFAULT_PARTITION, *directory.partitions))
            raise RecoverRefused(f"the node in {data_dir} knows no partition {name!r}, only: {known}")
        if problem := host_problem(data_dir, partition):
            raise RecoverRefused(problem)
        recovery = PartitionRecovery(data_dir, load_or_create_node_id(data_dir / "raft", None), directory)

        async def run() -> None:
            await recovery.inspect(partition)
            settlement = recovery.decide()
            recovery.lines.append(
                f"NOT paused, because these nodes run an earlier release: {', '.join(sorted(recovery.outdated)[:5])}"
                if recovery.outdated
                else PAUSE_LINE
            )
            if change:
                cluster_id = identity.cluster_id if identity and not _is_from_old_cluster(partition) else ""
                await recovery.stage(settlement, cluster_id, keep_tokens=keep_tokens, is_alone=False)

        try:
            asyncio.run(run())
        except LogUnsuitable as error:
            raise RecoverRefused(f"partition {name} cannot be recovered here: {error}") from error
        return recovery.lines
