"""The routes of /v1/cluster: members, voters, join tokens, drains and leadership.

Every node serves these routes for the whole cluster, and forwards requests to the leader through `ClusterAdmin`. Only
`leave` applies to the node that receives the request.
"""

from __future__ import annotations

import contextlib
import logging
import time
from collections.abc import Iterator
from typing import Annotated, Final, Literal

from msgspec import Meta, Struct

from node.api.call import Call
from node.api.openapi.schema import UPDATE_PROBLEMS
from node.api.responses.problems import ApiError
from node.api.router import Route
from node.authorization.permissions import Permission
from node.cluster.admin import MemberView
from node.errors import NotFound, Problem
from node.features.cluster.members.responses import (
    Cluster,
    Leadership,
    Leaving,
    Member,
    Members,
    NewToken,
    Tokens,
    TrustState,
)
from node.schema.json_fields import Doc

TAG: Final = "cluster"
TAG_ABOUT: Final = "Manage cluster members, voters, join tokens, drains, partitions and backups."

log = logging.getLogger(__name__)

# An autoscaler may use one token for a year and for many workers. The default is one hour and one node.
token_ttl_s_max: Final = 366 * 86400.0
token_uses_max: Final = 100_000
within_s_max: Final = 86_400.0  # The same limit as `--drain-time`.
node_name_chars_max: Final = 300  # an id, a prefix of one, or host:port


_CONSENT: Final = "Consent to a change after which the cluster tolerates fewer failures."


class DrainBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/cluster/members/{id}/drain`. Set `on` to false to cancel a drain.

    A voter keeps its vote, as it needs to for a restart. With `give_up_vote`, the vote moves to another node, or the
    number of voters shrinks.

    `within_s` announces that the node will be gone in that many seconds. Tasks that will not finish by then move to
    other nodes immediately. So does the vote, if another node can take it.
    """

    on: bool = True
    within_s: Annotated[float, Meta(ge=0, le=within_s_max)] | None = None
    give_up_vote: bool = False
    reduce_fault_tolerance: Annotated[bool, Meta(description=_CONSENT)] = False


class LeaveBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/cluster/leave`."""

    reduce_fault_tolerance: Annotated[bool, Meta(description=_CONSENT)] = False


class PauseBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/cluster/members/{id}/pause`. Set `on` to false to resume the node."""

    on: bool = True
    by: Annotated[str, Meta(max_length=200)] = ""
    reason: Annotated[str, Meta(max_length=1000)] = ""


class LeadershipBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/cluster/leadership`. Without `to`, the most suitable other voter is chosen."""

    to: Annotated[str, Meta(min_length=1, max_length=node_name_chars_max)] | None = None
    partition: Annotated[str | None, Doc("The partition whose leader changes, instead of `default`.")] = None


class TokenBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/cluster/tokens`: the token's allowed role, lifetime and number of uses."""

    role: Literal["voter", "worker", "any"] = "any"
    ttl_s: Annotated[float, Meta(ge=1, le=token_ttl_s_max)] = 3600.0
    uses: Annotated[int, Meta(ge=1, le=token_uses_max)] = 1
    note: Annotated[str, Meta(max_length=200)] = ""


class TrustBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/cluster/trust`.

    `replace` selects the CA or the gossip keys. `finish` completes the rotation without waiting for unreachable nodes.
    """

    replace: Literal["ca", "gossip_keys"]
    finish: bool = False


@Route("GET /v1/cluster", "getCluster", Permission.CLUSTER, scope="partition", problems=(400, 503))
async def view(call: Call) -> Cluster:
    """Get the cluster's leader, its fault tolerance, and the changes in progress.

    `answered_by` and `time` refer to the node that received the request.
    """
    call.query()
    return Cluster(await call.node.admin.view(), str(call.node.facts().get("node_id", "")), time.time())


@Route("GET /v1/cluster/members", "listMembers", Permission.CLUSTER, scope="partition", problems=(400, 503))
async def list_members(call: Call) -> Members:
    """List all nodes with their voting role, status and load.

    The leader comes first. The others are sorted by voting role and ID.
    """
    call.query()
    return [Member.of(member) for member in sorted(await call.node.admin.members(), key=_sort_key)]


@Route(
    "POST /v1/cluster/members/{id}/drain",
    "drainMember",
    Permission.CLUSTER_OPERATE,
    statuses=(202,),
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    row="members id",
)
async def drain(call: Call, body: DrainBody) -> Member:
    """Drain a node, so that it gets no new tasks, or cancel a drain. Name it by ID, ID prefix or host:port."""
    if not body.on and (body.within_s is not None or body.give_up_vote):
        field = "give_up_vote" if body.within_s is None else "within_s"
        message = f"{field} starts a drain, and on=false cancels one; give only one of them"
        raise ApiError("invalid_value", message, problems=[Problem(field, message)])
    with _not_found_hint(_MEMBERS_LIST):
        view = await call.node.admin.drain(
            _node_parameter(call),
            on=body.on,
            within_s=body.within_s,
            give_up_vote=body.give_up_vote,
            has_consent=body.reduce_fault_tolerance,
        )
    return Member.of(view)


@Route(
    "POST /v1/cluster/members/{id}/pause",
    "pauseMember",
    Permission.CLUSTER_OPERATE,
    statuses=(202,),
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    row="members id",
)
async def pause(call: Call, body: PauseBody) -> Member:
    """Pause or resume the assignment of tasks to a node. Its role as a leader or voter is not affected."""
    view = await call.node.admin.pause(_node_parameter(call), on=body.on, by=body.by, reason=body.reason)
    return Member.of(view)


@Route(
    "DELETE /v1/cluster/members/{id}",
    "removeMember",
    Permission.CLUSTER_ADMIN,
    problems=UPDATE_PROBLEMS,
    row="members id",
)
async def remove(
    call: Call,
    *,
    force: Annotated[bool, Doc("Remove the node even if it is up.")] = False,
    revoke: Annotated[
        bool, Doc("Disconnect the node immediately, and rotate the keys that it knows.")
    ] = False,
    reduce_fault_tolerance: Annotated[bool, Doc(_CONSENT)] = False,
) -> None:
    """Remove a node permanently. The response is 409 if it is alive and not drained.

    `force` removes it even if it is alive. `revoke` cuts it off without its cooperation, and rotates the keys that it
    knows.
    """
    with _not_found_hint(_MEMBERS_LIST):
        if revoke:
            await call.node.admin.revoke(_node_parameter(call), has_consent=reduce_fault_tolerance)
        else:
            await call.node.admin.remove(
                _node_parameter(call), force=force, has_consent=reduce_fault_tolerance
            )


@Route(
    "POST /v1/cluster/trust",
    "replaceTrust",
    Permission.CLUSTER_ADMIN,
    statuses=(202,),
    problems=UPDATE_PROBLEMS,
)
async def replace_trust(call: Call, body: TrustBody) -> TrustState:
    """Rotate the cluster's CA or its gossip keys without downtime.

    The response is sent once the rotation is accepted. The cluster's `trust` field shows when it is complete.
    """
    return await call.node.admin.replace_trust(body.replace, finish=body.finish)


@Route(
    "POST /v1/cluster/leave",
    "leaveCluster",
    Permission.CLUSTER_ADMIN,
    statuses=(202,),
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    is_node_local=True,
)
async def leave(call: Call, body: LeaveBody) -> Leaving:
    """Drain the node that receives this request, remove it from the cluster, and stop it."""
    await call.node.admin.leave(has_consent=body.reduce_fault_tolerance)
    return str(call.node.facts().get("node_id", ""))


@Route(
    "POST /v1/cluster/leadership",
    "transferLeadership",
    Permission.CLUSTER_OPERATE,
    scope="partition",
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    is_audited=True,
)
async def leadership(call: Call, body: LeadershipBody) -> Leadership:
    """Transfer leadership to another voter."""
    if body.partition is not None:
        call = await call.in_partition(body.partition)
    with _not_found_hint(_MEMBERS_LIST):
        return await call.node.admin.transfer_leadership(body.to)


@Route(
    "POST /v1/cluster/tokens",
    "createToken",
    Permission.CLUSTER_ADMIN,
    statuses=(201,),
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    is_secret=True,
)
async def create_token(call: Call, body: TokenBody) -> NewToken:
    """Create a join token. Its secret text is shown only in this response."""
    token = await call.node.admin.create_token(
        role=body.role, ttl_s=body.ttl_s, uses=body.uses, note=body.note
    )
    assert token.text is not None, "a new token has its text"
    return NewToken(token, token.text)


@Route("GET /v1/cluster/tokens", "listTokens", Permission.CLUSTER_ADMIN, problems=(400, 503), is_dry_run=True)
async def list_tokens(call: Call) -> Tokens:
    """List the join tokens that can still be used."""
    call.query()
    return sorted(await call.node.admin.tokens(), key=lambda token: -token.created_at)


@Route(
    "DELETE /v1/cluster/tokens/{id}", "revokeToken", Permission.CLUSTER_ADMIN, problems=(404, 429, 503, 507)
)
async def revoke_token(call: Call) -> None:
    """Revoke a join token, so that no more nodes can join with it."""
    token_id = call.parameters["id"]
    with _not_found_hint(_TOKENS_LIST):
        if not 0 < len(token_id) <= 100:
            raise NotFound(f"no join token has the id {token_id[:100]!r}")
        await call.node.admin.revoke_token(token_id)


_MEMBERS_LIST: Final = "`thaiyyal-node cluster members` lists the nodes (`GET /v1/cluster/members`)."
_TOKENS_LIST: Final = (
    "`thaiyyal-node cluster tokens list` shows the valid join tokens (`GET /v1/cluster/tokens`)."
)


@contextlib.contextmanager
def _not_found_hint(hint: str) -> Iterator[None]:
    """Add a hint to `NotFound` errors, in place of the default one about executions and workflows."""
    try:
        yield
    except NotFound as error:
        raise ApiError("not_found", error.message, what_to_do=hint) from error


def _node_parameter(call: Call) -> str:
    """Return the path's node name: an ID, a unique ID prefix or host:port. The leader resolves it."""
    name = call.parameters["id"]
    if not 0 < len(name) <= node_name_chars_max or not name.isprintable():
        message = f"specify a node by its id, an id prefix or its address, got {name[:100]!r}"
        raise ApiError("invalid_value", message, problems=[Problem("id", message)])
    return name


_VOTES: Final = {"leader": 0, "voter": 1, "learner": 2, "standby": 3, "none": 4}


def _sort_key(member: MemberView) -> tuple[int, str]:
    return _VOTES[member.vote], member.id
