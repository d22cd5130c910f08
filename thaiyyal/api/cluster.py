"""What an operator asks of a cluster, from Python: `client.cluster` of a `Client` or a `SyncClient`.

    async with Client(["10.0.0.1:7410", "10.0.0.2:7410"]) as client:
        print((await client.cluster.view()).losses_survived)
        await client.cluster.drain("10.0.0.2:7411")

A node is named by its id, a unique prefix of it, or its address between nodes. Calls that would do more when they are
done twice (`create_token`, `leave`, `transfer_leadership`) are repeated only after an error that says that nothing
happened, and `leave` never goes to another node than the one that is meant.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Literal, TypeVar, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal.api.backup import KEYS_HEADER, BackupSplitter
from thaiyyal.errors import ApiError
from thaiyyal.models import ExpectedTime, parse_dataclass, parse_expected_time

T = TypeVar("T")
TokenRole = Literal["voter", "worker", "any"]

# Thousands of keys and secrets are sealed anew one by one.
_rewrap_timeout_s: Final = 600.0


@dataclass(frozen=True, slots=True)
class Cluster:
    """The cluster in one answer. `losses_survived`: so many voters may be lost now, and it goes on. While nobody leads
    (`leader_id` None) it is what one node sees, and what only a leader knows is None."""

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
    answered_by: str = ""
    time: str = ""
    feature_level: int = 1
    feature_level_max: int = 1
    feature_level_held_by: Sequence[str] = ()
    trust: str = ""
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class Member:
    """One node as the leader sees it. `vote`: leader, voter, learner, standby or none; `detail`: why it is not up."""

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
    has_walls: bool | None = None
    why_no_walls: str = ""
    gone_by: str | None = None
    limits: str | None = None
    why_watched: str = ""
    offered: Mapping[str, float] | None = None
    reserved: Mapping[str, float] | None = None
    expected_empty: ExpectedTime | None = None  # of one that drains: when its last task ends
    region: str = ""  # "": it names none
    witness: bool = False  # it votes, and runs nothing; its `role` is voter
    home: str = ""  # the region in which it wants the leader


@dataclass(frozen=True, slots=True)
class JoinToken:
    """A join token; `text` only where it was made."""

    id: str
    role: str
    created_at: str
    expires_at: str
    uses_left: int
    note: str = ""
    text: str | None = field(default=None, repr=False)


class ClusterCalls:
    """See the module's docstring. Every method raises ApiError and Unreachable, as those of the client."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def view(self) -> Cluster:
        """Who leads, how many losses are survived, what is being done."""
        response = await self._connection.call("GET", "/v1/cluster")
        return parse_dataclass(Cluster, {**response, "raw": response})

    async def members(self) -> tuple[Member, ...]:
        """Every node, the leader first."""
        response = await self._connection.call("GET", "/v1/cluster/members")
        return tuple(_parse_member(item) for item in response["members"])

    async def create_token(
        self, *, role: TokenRole = "any", ttl_s: float = 3600.0, uses: int = 1, note: str = ""
    ) -> JoinToken:
        """A token that lets `uses` nodes join within `ttl_s`."""
        body = {"role": role, "ttl_s": ttl_s, "uses": uses, "note": note}
        return parse_dataclass(
            JoinToken, await self._connection.call("POST", "/v1/cluster/tokens", body=body, repeatable=False)
        )

    async def tokens(self) -> tuple[JoinToken, ...]:
        """Those that can still be used, without their text."""
        response = await self._connection.call("GET", "/v1/cluster/tokens")
        return tuple(parse_dataclass(JoinToken, item) for item in response["tokens"])

    async def revoke_token(self, token_id: str) -> None:
        """Nothing can join with it any more. `not_found` for a token that is unknown or used up."""
        await self._connection.call(
            "DELETE", f"/v1/cluster/tokens/{quote(token_id, safe='')}", repeatable=False
        )

    async def drain(self, node: str, *, on: bool = True, within_s: float | None = None) -> Member:
        """The node gets no new tasks (`on=False`: gets tasks again); `drained` of a member says when it has none.

        `within_s`: it will be gone then, and what will not end there in time goes to others at once.
        """
        path = f"/v1/cluster/members/{quote(node, safe='')}/drain"
        body = {"on": on} if within_s is None else {"on": on, "within_s": within_s}
        return _parse_member(await self._connection.call("POST", path, body=body))

    async def pause(self, node: str, *, on: bool = True, reason: str = "", by: str = "") -> Member:
        """The node gets no new tasks and stays (`on=False`: gets tasks again)."""
        path = f"/v1/cluster/members/{quote(node, safe='')}/pause"
        return _parse_member(
            await self._connection.call("POST", path, body={"on": on, "reason": reason, "by": by})
        )

    async def encryption(self) -> Mapping[str, Any]:
        """Master keys by id, and how many data keys and secrets are sealed under each (`in_use`)."""
        return cast(Mapping[str, Any], await self._connection.call("GET", "/v1/encryption"))

    async def rewrap_keys(self) -> Mapping[str, Any]:
        """Seal all of them anew under the current master key. Broken off, it goes on when it is called again."""
        response = await self._connection.call("POST", "/v1/encryption/rewrap", answer_s=_rewrap_timeout_s)
        return cast(Mapping[str, Any], response)

    async def new_data_key(self, tenant: str | None = None) -> Mapping[str, Any]:
        """A tenant's values are sealed under a new key from here on."""
        body = {} if tenant is None else {"tenant": tenant}
        response = await self._connection.call(
            "POST", "/v1/encryption/data-keys", body=body, repeatable=False
        )
        return cast(Mapping[str, Any], response)

    async def new_link_key(self) -> Mapping[str, Any]:
        """Addresses for signals that steps have made until here lead nowhere; those from here on have a new key."""
        response = await self._connection.call("POST", "/v1/encryption/link-key", repeatable=False)
        return cast(Mapping[str, Any], response)

    async def leave(self) -> str:
        """The node at the client's first address drains, is no member any more, and ends; its id."""
        response = await self._connection.call("POST", "/v1/cluster/leave", repeatable=False, fail_over=False)
        return str(response["leaving"])

    async def transfer_leadership(self, to: str | None = None) -> str:
        """The id of the new leader."""
        body = {} if to is None else {"to": to}
        response = await self._connection.call("POST", "/v1/cluster/leadership", body=body, repeatable=False)
        return str(response["leader_id"])

    async def remove(self, node: str, *, force: bool = False) -> None:
        """Forget a node for ever. `conflict` while it lives and is not drained, unless `force`."""
        query = {"force": "1"} if force else {}
        await self._connection.call(
            "DELETE", f"/v1/cluster/members/{quote(node, safe='')}", query=query, repeatable=False
        )

    async def revoke(self, node: str) -> None:
        """Cut a node off now, whatever it runs, and replace what it knows: gossip's keys and the CA."""
        await self._connection.call(
            "DELETE",
            f"/v1/cluster/members/{quote(node, safe='')}",
            query={"revoke": "1"},
            repeatable=False,
        )

    async def replace_trust(self, what: Literal["ca", "gossip_keys"], *, finish: bool = False) -> str:
        """Begin to replace the CA or gossip's keys; where it stands, "" when it is done (as `trust` of the view)."""
        body = {"replace": what, "finish": finish}
        return str((await self._connection.call("POST", "/v1/cluster/trust", body=body))["trust"])

    def backup(
        self,
        *,
        keys: Callable[[bytes], object] | None = None,
        with_audit: bool = False,
        with_logs: bool = False,
    ) -> AsyncIterator[bytes]:
        """A consistent copy of everything. Not whole unless the iterator ends without an error.

        Marked data in it opens only with a key file. `keys` is given that, part by part, if the cluster has any: the
        `write` of a file, say. Without `keys` a warning is logged then. `with_audit`: it has the segments of the audit
        log, not only their names. `with_logs` includes the step logs."""
        query = {"audit": "1"} if with_audit else {}
        if with_logs:
            query["logs"] = "1"
        if keys is None:
            return self._connection.parts("/v1/cluster/backup", query=query, on_headers=_warn_if_keys_omitted)
        return self._backup_with_keys(BackupSplitter(keys), query)

    async def _backup_with_keys(
        self, splitter: BackupSplitter, query: dict[str, str]
    ) -> AsyncIterator[bytes]:
        try:
            async for part in self._connection.parts("/v1/cluster/backup", query={"keys": "1", **query}):
                if rest := splitter.take(part):
                    yield rest
        except ApiError as error:
            if error.status != 400 or query:
                raise
            async for part in self.backup():  # a release that knows no keys, and so has none
                yield part


def _warn_if_keys_omitted(headers: Mapping[str, str]) -> None:
    if KEYS_HEADER in headers:
        logging.getLogger("thaiyyal.cluster").warning(
            "this backup lacks the keys of its marked data; keep them too, with backup(keys=file.write)"
        )


class SyncCluster:
    """`SyncClient.cluster`: the methods of `ClusterCalls`, blocking."""

    def __init__(self, calls: ClusterCalls, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self._calls = calls
        self._wait = wait

    def view(self) -> Cluster:
        """See ClusterCalls.view."""
        return cast(Cluster, self._wait(self._calls.view()))

    def members(self) -> tuple[Member, ...]:
        """See ClusterCalls.members."""
        return cast(tuple[Member, ...], self._wait(self._calls.members()))

    def create_token(
        self, *, role: TokenRole = "any", ttl_s: float = 3600.0, uses: int = 1, note: str = ""
    ) -> JoinToken:
        """See ClusterCalls.create_token."""
        made = self._wait(self._calls.create_token(role=role, ttl_s=ttl_s, uses=uses, note=note))
        return cast(JoinToken, made)

    def tokens(self) -> tuple[JoinToken, ...]:
        """See ClusterCalls.tokens."""
        return cast(tuple[JoinToken, ...], self._wait(self._calls.tokens()))

    def revoke_token(self, token_id: str) -> None:
        """See ClusterCalls.revoke_token."""
        self._wait(self._calls.revoke_token(token_id))

    def pause(self, node: str, *, on: bool = True, reason: str = "", by: str = "") -> Member:
        """See ClusterCalls.pause."""
        return cast(Member, self._wait(self._calls.pause(node, on=on, reason=reason, by=by)))

    def drain(self, node: str, *, on: bool = True, within_s: float | None = None) -> Member:
        """See ClusterCalls.drain."""
        return cast(Member, self._wait(self._calls.drain(node, on=on, within_s=within_s)))

    def encryption(self) -> Mapping[str, Any]:
        """See ClusterCalls.encryption."""
        return cast(Mapping[str, Any], self._wait(self._calls.encryption()))

    def rewrap_keys(self) -> Mapping[str, Any]:
        """See ClusterCalls.rewrap_keys."""
        return cast(Mapping[str, Any], self._wait(self._calls.rewrap_keys()))

    def new_data_key(self, tenant: str | None = None) -> Mapping[str, Any]:
        """See ClusterCalls.new_data_key."""
        return cast(Mapping[str, Any], self._wait(self._calls.new_data_key(tenant)))

    def new_link_key(self) -> Mapping[str, Any]:
        """See ClusterCalls.new_link_key."""
        return cast(Mapping[str, Any], self._wait(self._calls.new_link_key()))

    def leave(self) -> str:
        """See ClusterCalls.leave."""
        return cast(str, self._wait(self._calls.leave()))

    def transfer_leadership(self, to: str | None = None) -> str:
        """See ClusterCalls.transfer_leadership."""
        return cast(str, self._wait(self._calls.transfer_leadership(to)))

    def remove(self, node: str, *, force: bool = False) -> None:
        """See ClusterCalls.remove."""
        self._wait(self._calls.remove(node, force=force))


def _parse_member(item: Mapping[str, Any]) -> Member:
    queues = item.get("queues")
    changed = {
        "queues": None if queues is None else tuple(queues),
        "expected_empty": parse_expected_time(item.get("expected_empty")),
        "raw": item,
    }
    return parse_dataclass(Member, {**item, **changed})
