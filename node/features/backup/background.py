"""Streams a backup from the leader to the node that received the request."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Self

from node.cluster.background import BackgroundService, NodeContext, StepLogArchive
from node.cluster.rpc.wire import decoded
from node.errors import NotLeader, WrongPartition
from node.features.backup.format import BackupPart
from node.features.backup.writer import write_backup
from node.features.partitions.directory.state import directory_of


class BackupService(BackgroundService):
    """Serves backups of this node's replica. It does nothing on a node without a Raft log."""

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Register the stream handler, if the node has a replica."""
        coordinator = node.coordinator
        if coordinator is not None:

            async def serve(sender: str, payload: bytes) -> AsyncIterator[bytes]:
                if not coordinator.is_leading:
                    raise NotLeader(
                        f"{node.node_id} does not lead the cluster", leader_id=node.watch.leader_id
                    )
                options = payload.split()
                part = payload.partition(b"part=")[2]
                if not part and directory_of(coordinator.state).partitions:
                    raise WrongPartition("a partition has just been created; run the backup again")
                async for chunk in write_backup(
                    coordinator,
                    with_keys=b"keys" in options,
                    with_audit=b"audit" in options,
                    cluster_id=node.cluster_id,
                    part=decoded(bytes.fromhex(part.decode()), BackupPart) if part else None,
                    logs=node.service(StepLogArchive).backup_frames() if b"logs" in options else None,  # type: ignore[type-abstract]
                ):
                    yield chunk

            node.calls.serve_stream("admin.backup", serve)
        return cls(node)
