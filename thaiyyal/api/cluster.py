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

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Literal, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.consent import consent
from thaiyyal._transport.decoding import decode, decode_all, json_key
from thaiyyal._transport.paging import all_items
from thaiyyal.api.backup import BackupSplitter
from thaiyyal.models import ExpectedTime

TokenRole = Literal["voter", "worker", "any"]

# Rewrapping can re-encrypt thousands of keys and secrets, one at a time.
_rewrap_timeout_s: Final = 600.0


@dataclass(frozen=True, slots=True)
class Cluster:
    """The status of a cluster.

    `losses_survived` is the number of voters that can fail now without stopping the cluster. If there is no leader
    (`leader_id` is None), this is the view of one node, and the fields that only a leader knows are None.
    """

    cluster_id: str
    leader_id: str | None
    term: int
    voters: int
    voters_live: int
    voters_wanted: int
    losses_survived: int
    members: int
    members_up: int
    commit_index: int
    applied_index: int
    executions_live: int
    executions_without_next_step: int | None
    tasks_queued: int | None
    tasks_running: int | None
    slots: int
    next: str
    served_by: str = field(default="", metadata=json_key("answered_by"))
    time: str = ""
    feature_level: int = 1
    feature_level_max: int = 1
    feature_level_limited_by: Sequence[str] = field(default=(), metadata=json_key("feature_level_held_by"))
    trust: str = ""
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)
    members_draining: int = 0


@dataclass(frozen=True, slots=True)
class Member:
    """A node as the leader sees it.

    `vote` is `leader`, `voter`, `learner`, `standby` or `none`. `detail` says why the node is not up.
    """

    id: str
    address: str
    api_address: str
    role: str
    vote: str
    status: str
    gossip: str
    draining: bool
    drained: bool
    version: str
    slots: int
    running: int | None
    queues: tuple[str, ...] | None
    labels: Mapping[str, str]
    joined_at: str
    lag_entries: int | None = None
    rtt_ms: float | None = None
    detail: str = ""
    paused: bool = False
    paused_by: str = ""
    paused_since: str | None = None
    paused_reason: str = ""
    certificate_expires_at: str | None = None
    clock_ahead_s: float | None = None
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)
    has_sandbox: bool | None = field(default=None, metadata=json_key("has_walls"))
    no_sandbox_reason: str = field(default="", metadata=json_key("why_no_walls"))
    shutdown_at: str | None = field(default=None, metadata=json_key("gone_by"))
    limits: str | None = None
    no_kernel_limits_reason: str = field(default="", metadata=json_key("why_watched"))
    offered: Mapping[str, float] | None = None
    reserved: Mapping[str, float] | None = None
    # when a draining node's last task should end
    drain_eta: ExpectedTime | None = field(default=None, metadata=json_key("expected_empty"))
    region: str = ""  # empty if not configured
    witness: bool = False  # votes but runs no tasks; its `role` is voter
    home: str = ""  # its preferred region for the leader
    needed_for_majority: bool = False  # it is draining, and must not be stopped yet


@dataclass(frozen=True, slots=True)
class MemberProblem:
    """One problem of a member, such as a full disk. `severity` is `warn` or `fail`."""

    kind: str
    severity: str
    text: str
    what_to_do: str


@dataclass(frozen=True, slots=True)
class MemberHealth:
    """The health of one running member. The disk sizes are None if it did not report them."""

    id: str
    disk_free_bytes: int | None
    disk_size_bytes: int | None
    problems: tuple[MemberProblem, ...]


@dataclass(frozen=True, slots=True)
class JoinToken:
    """A join token. `text` is set only in the response that creates the token."""

    id: str
    role: str
    created_at: str
    expires_at: str
    uses_left: int
    note: str = ""
    text: str | None = field(default=None, repr=False)


@dataclass(frozen=True, slots=True)
class PausedPartition:
    """A partition that is paused. `since` is the time of its last change before the restore or recovery."""

    name: str
    since: str


@dataclass(frozen=True, slots=True)
class ClusterPause:
    """The partitions that are paused after a restore or recovery, and those that did not respond."""

    paused: tuple[PausedPartition, ...]
    unavailable_partitions: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class PendingWrites:
    """An execution of a paused cluster, with the writes that it can still reach.

    If it was `started_during_pause`, the old cluster may have handled the same request under other idempotency keys.
    """

    id: str
    tenant: str
    workflow_id: str | None
    created_at: str
    steps: tuple[str, ...]
    started_during_pause: bool


@dataclass(frozen=True, slots=True)
class PendingPeriod:
    """A period that a schedule of a paused cluster would cover through `schedule.since`."""

    tenant: str
    schedule: str
    since: str
    until: str


class ClusterCalls:
    """The methods of `client.cluster`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def view(self) -> Cluster:
        """Return the cluster's status, including its leader, fault tolerance and load."""
        response = await self._connection.call("GET", "/v1/cluster")
        return decode(Cluster, response)

    async def members(self) -> tuple[Member, ...]:
        """List all nodes, starting with the leader."""
        response = await self._connection.call("GET", "/v1/cluster/members")
        return decode_all(Member, response["members"])

    async def health(self) -> tuple[MemberHealth, ...]:
        """Check every running member for problems, such as a full disk or a failing service. This needs no leader."""
        response = await self._connection.call("GET", "/v1/cluster/health")
        return decode_all(MemberHealth, response["members"])

    async def create_token(
        self, *, role: TokenRole = "any", ttl_s: float = 3600.0, uses: int = 1, note: str = ""
    ) -> JoinToken:
        """Create a token that lets `uses` nodes join within `ttl_s` seconds."""
        body = {"role": role, "ttl_s": ttl_s, "uses": uses, "note": note}
        return decode(
            JoinToken, await self._connection.call("POST", "/v1/cluster/tokens", body=body, repeatable=False)
        )

    async def tokens(self) -> tuple[JoinToken, ...]:
        """List the join tokens that can still be used, without their text."""
        response = await self._connection.call("GET", "/v1/cluster/tokens")
        return decode_all(JoinToken, response["tokens"])

    async def revoke_token(self, token_id: str) -> None:
        """Revoke a join token. This fails with `not_found` if the token is unknown or used up."""
        await self._connection.call(
            "DELETE", f"/v1/cluster/tokens/{quote(token_id, safe='')}", repeatable=False
        )

    async def drain(
        self,
        node: str,
        *,
        on: bool = True,
        within_s: float | None = None,
        give_up_vote: bool = False,
        reduce_fault_tolerance: bool = False,
    ) -> Member:
        """Stop assigning tasks to a node, or resume with `on=False`.

        `Member.drained` becomes true when the node can be stopped. A voter keeps its vote, except with `give_up_vote`.
        `within_s` says how soon the node will be gone. Tasks that will not finish by then move to other nodes
        immediately. So does the vote, if another node can take it.
        """
        path = f"/v1/cluster/members/{quote(node, safe='')}/drain"
        body = {"on": on} if within_s is None else {"on": on, "within_s": within_s}
        body |= consent(give_up_vote=give_up_vote, reduce_fault_tolerance=reduce_fault_tolerance)
        return decode(Member, await self._connection.call("POST", path, body=body))

    async def pause(self, node: str, *, on: bool = True, reason: str = "", by: str = "") -> Member:
        """Pause a node, which stays a member but gets no new tasks, or resume it with `on=False`."""
        path = f"/v1/cluster/members/{quote(node, safe='')}/pause"
        return decode(
            Member, await self._connection.call("POST", path, body={"on": on, "reason": reason, "by": by})
        )

    async def encryption(self) -> Mapping[str, Any]:
        """Return the master key ids, and the number of data keys and secrets that each encrypts (`in_use`)."""
        return cast(Mapping[str, Any], await self._connection.call("GET", "/v1/encryption"))

    async def rewrap_keys(self) -> Mapping[str, Any]:
        """Re-encrypt all data keys and secrets with the current master key. If interrupted, call it again."""
        response = await self._connection.call("POST", "/v1/encryption/rewrap", answer_s=_rewrap_timeout_s)
        return cast(Mapping[str, Any], response)

    async def rotate_data_key(self, tenant: str | None = None) -> Mapping[str, Any]:
        """Create a data key that encrypts the tenant's values from now on."""
        body = {} if tenant is None else {"tenant": tenant}
        response = await self._connection.call(
            "POST", "/v1/encryption/data-keys", body=body, repeatable=False
        )
        return cast(Mapping[str, Any], response)

    async def rotate_link_key(self) -> Mapping[str, Any]:
        """Rotate the key for signed links. All existing signed links stop working."""
        response = await self._connection.call("POST", "/v1/encryption/link-key", repeatable=False)
        return cast(Mapping[str, Any], response)

    async def leave(self, *, reduce_fault_tolerance: bool = False) -> str:
        """Make the node at the client's first address drain, leave the cluster and exit. Return its id."""
        body = consent(reduce_fault_tolerance=reduce_fault_tolerance)
        response = await self._connection.call(
            "POST", "/v1/cluster/leave", body=body, repeatable=False, fail_over=False
        )
        return str(response["leaving"])

    async def transfer_leadership(self, to: str | None = None, *, partition: str | None = None) -> str:
        """Transfer the leadership of `default` or `partition` to another voter, and return the new leader's id."""
        body = {name: value for name, value in (("to", to), ("partition", partition)) if value is not None}
        response = await self._connection.call("POST", "/v1/cluster/leadership", body=body, repeatable=False)
        return str(response["leader_id"])

    async def remove(self, node: str, *, force: bool = False, reduce_fault_tolerance: bool = False) -> None:
        """Remove a node permanently. Without `force`, a live node that is not drained fails with `conflict`."""
        query = dict.fromkeys(consent(force=force, reduce_fault_tolerance=reduce_fault_tolerance), "1")
        await self._connection.call(
            "DELETE", f"/v1/cluster/members/{quote(node, safe='')}", query=query, repeatable=False
        )

    async def revoke(self, node: str, *, reduce_fault_tolerance: bool = False) -> None:
        """Disconnect a node immediately, even if it is running tasks, and rotate the gossip keys and the CA."""
        await self._connection.call(
            "DELETE",
            f"/v1/cluster/members/{quote(node, safe='')}",
            query=dict.fromkeys(consent(revoke=True, reduce_fault_tolerance=reduce_fault_tolerance), "1"),
            repeatable=False,
        )

    async def replace_trust(self, what: Literal["ca", "gossip_keys"], *, finish: bool = False) -> str:
        """Start rotating the CA or the gossip keys.

        Return the progress, as in `Cluster.trust`. It is empty once the rotation is complete.
        """
        body = {"replace": what, "finish": finish}
        return str((await self._connection.call("POST", "/v1/cluster/trust", body=body))["trust"])

    async def pause_status(self) -> ClusterPause:
        """Return the partitions that are paused after a restore or recovery."""
        return decode(ClusterPause, await self._connection.call("GET", "/v1/cluster/pause"))

    async def pending_writes(self, *, partition: str = "default") -> tuple[PendingWrites, ...]:
        """List all executions of a paused partition that would send a write once it is resumed."""
        query = {"partition": partition, "limit": "500"}
        return decode_all(PendingWrites, await all_items(self._connection, "/v1/cluster/pause/writes", query))

    async def pending_periods(self, *, partition: str = "default") -> tuple[PendingPeriod, ...]:
        """List the past periods that the schedules of a paused partition would cover once it is resumed."""
        query = {"partition": partition, "limit": "500"}
        return decode_all(
            PendingPeriod, await all_items(self._connection, "/v1/cluster/pause/periods", query)
        )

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
