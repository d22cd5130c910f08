"""`client.cluster`: cluster status, membership, encryption keys and backups.

    async with Client(["10.0.0.1:7410", "10.0.0.2:7410"]) as client:
        print((await client.cluster.view()).losses_survived)
        await client.cluster.drain("10.0.0.2:7411")

Identify a node by its id, a unique id prefix, or its peer address. Calls that are not idempotent (`create_token`,
`leave`, `transfer_leadership`) are retried only if the error shows that nothing happened. `leave` never fails over to
another node.

A call that would lower the cluster's fault tolerance fails with `consent_required`, unless you pass
`reduce_fault_tolerance=True`.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping
from typing import Literal

from thaiyyal._generated.cluster import Cluster as Cluster
from thaiyyal._generated.cluster import ClusterPause as ClusterPause
from thaiyyal._generated.cluster import ClusterRequests
from thaiyyal._generated.cluster import JoinToken as JoinToken
from thaiyyal._generated.cluster import Member as Member
from thaiyyal._generated.cluster import MemberHealth as MemberHealth
from thaiyyal._generated.cluster import MemberProblem as MemberProblem
from thaiyyal._generated.cluster import PausedPartition as PausedPartition
from thaiyyal._generated.cluster import PendingPeriod as PendingPeriod
from thaiyyal._generated.cluster import PendingWrites as PendingWrites
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode
from thaiyyal.api.backup import BackupSplitter

TokenRole = Literal["voter", "worker", "any"]


class ClusterCalls(ClusterRequests):
    """The methods of `client.cluster`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def resume(
        self,
        *,
        repeat_writes: bool = False,
        skip_periods: Mapping[tuple[str, str], str] | None = None,
        ignore_missing_key: bool = False,
        partition: str | None = None,
    ) -> ClusterPause:
        """Resume a restored or recovered cluster, or one partition, and return what is still paused.

        Without `repeat_writes`, the call fails with `consent_required` if there are `pending_writes`, or
        `pending_periods` that `skip_periods` does not name. That maps (tenant, schedule) to the end of the last period
        that the old cluster has covered. Without `ignore_missing_key`, the node must have the data's master keys.
        """
        body = {
            "repeat_writes": repeat_writes,
            "skip_periods": [
                {"tenant": tenant, "schedule": name, "until": until}
                for (tenant, name), until in (skip_periods or {}).items()
            ],
            "ignore_missing_key": ignore_missing_key,
            "partition": partition,
        }
        return decode(ClusterPause, await self._connection.call("POST", "/v1/cluster/resume", body=body))

    def backup(
        self,
        *,
        keys: Callable[[bytes], object] | Literal[False] | None = None,
        with_audit: bool = True,
        with_logs: bool = True,
        partition: str | None = None,
    ) -> AsyncIterator[bytes]:
        """Stream a consistent backup. It is complete only if the iterator ends without an error.

        Classified data in the backup can be decrypted only with a key file. If the cluster has such keys, the file is
        passed in chunks to the callback `keys`, such as `file.write`. Without the callback, the call then fails with
        `conflict`, unless you omit the keys with `keys=False`.

        Without `with_audit`, the backup has at most the last hour of the audit log. `with_logs` includes the step logs.

        The backup has all partitions except those whose data must stay within some regions. Back up each of those with
        `partition`, through a node in its region.
        """
        query = {"audit": str(int(with_audit)), "logs": str(int(with_logs))}
        if partition:
            query["partition"] = partition
        if keys is None or keys is False:
            return self._backup_chunks(query if keys is None else {"keys": "0", **query})
        return self._backup_with_keys(BackupSplitter(keys), query)

    def _backup_chunks(self, query: dict[str, str]) -> AsyncIterator[bytes]:
        # A caller that is in the wrong region for a partition must not receive its backup.
        return self._connection.parts("/v1/cluster/backup", query=query, any_region="partition" not in query)

    async def _backup_with_keys(
        self, splitter: BackupSplitter, query: dict[str, str]
    ) -> AsyncIterator[bytes]:
        async for part in self._backup_chunks({"keys": "1", **query}):
            if rest := splitter.take(part):
                yield rest
