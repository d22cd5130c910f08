"""The cluster administration interface that the API uses, and its result types."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Annotated, Literal, Protocol

import msgspec
from msgspec import Struct

from node.schema.feature_levels import LEVEL_0_1
from node.schema.json_fields import Count, Doc, Internal, Timestamp, schema_name

MemberStatus = Literal["up", "deaf", "down", "joining", "unknown"]
"""The health of a member.

`deaf` means that gossip reports it alive but its task connection does not respond, so it gets no work. `unknown` means
that there is no leader and the responding node has not heard of it.
"""
VoteStatus = Literal["leader", "voter", "learner", "standby", "none"]
"""A member's role in Raft. A `standby` is eligible to vote but not currently needed, and a worker has `none`."""


class MemberView(Struct, frozen=True, kw_only=True):
    """One member as the leader sees it, or as the responding node sees it if there is no leader."""

    id: str
    address: str  # host:port of the cluster port
    api_address: str
    role: Literal["voter", "worker"]
    vote: VoteStatus
    status: MemberStatus
    gossip: Literal["alive", "suspect", "dead", "left", "unknown"]
    draining: bool
    drained: (
        bool  # draining and safe to stop: it runs no tasks, does not lead, and no majority needs its vote
    )
    version: str
    slots: int
    running: int | None  # None if there is no leader
    queues: list[str] | None  # None: every queue
    labels: dict[str, str]  # including the reserved ones (node/identity/sites.py)
    joined_at: float
    lag_entries: int | None = None  # how far a voter or learner trails the leader
    rtt_ms: float | None = None  # from the leader
    detail: str = ""  # why it is not up, or what it waits for
    paused: bool = False  # remains a member, but gets no new tasks
    paused_by: str = ""
    paused_since: float | None = None
    paused_reason: str = ""
    certificate_expires_at: float | None = None  # None if not reported to this leader
    claimed_by: str = ""  # the unverified name that `paused_by` gave
    clock_ahead_s: float | None = None  # relative to the voters' combined clock; None if not reported
    # whether it can sandbox steps; None if not reported
    has_sandbox: bool | None = msgspec.field(default=None, name="has_walls")
    why_no_sandbox: str = msgspec.field(default="", name="why_no_walls")
    gone_by: float | None = None  # when a draining node will be shut down
    limits: Literal["kernel", "watched"] | None = (
        None  # how `resources` limits are enforced; None if it runs no such steps
    )
    why_watched: str = ""
    offered: dict[str, int | float] | None = None  # reservable CPUs, bytes and counted resources
    reserved: dict[str, int | float] | None = (
        None  # part of `offered`; None if there is no leader or no report
    )
    # 80% interval for the end of a draining node's last task
    expected_empty: tuple[float, float] | None = None
    votes_in: tuple[str, ...] = ()  # the other partitions that may still need a draining node's vote
    keeps_vote: bool = False  # it drains for a restart
    needed_for_majority: bool = False  # it drains, and stopping it now would leave no majority


class ClusterView(Struct, frozen=True, kw_only=True):
    """A summary of the cluster. Without a leader it is one node's view, and the leader-only fields are None."""

    cluster_id: str
    leader_id: str | None
    term: Count
    voters: Count
    voters_live: Count
    voters_wanted: Count
    losses_survived: Annotated[
        int,
        Doc(
            "The number of voters that can fail now without stopping the cluster. It is negative if the "
            "majority is lost."
        ),
    ]
    members: Count
    members_up: Count
    members_draining: Count = 0
    commit_index: Count
    applied_index: Count
    executions_live: Count
    executions_without_next_step: Annotated[
        Count | None,
        Doc(
            "The number of stuck executions, which must be 0. This count and those below are null while "
            "there is no leader."
        ),
    ]
    tasks_queued: Count | None
    tasks_running: Count | None
    slots: Count
    next: Annotated[str, Doc("The current or pending change to the set of voters. Empty if there is none.")]
    feature_level: Annotated[
        Count, Doc("The cluster feature level, which all members support. It never decreases.")
    ] = LEVEL_0_1
    feature_level_max: Annotated[Count, Doc("The highest feature level that any member supports.")] = (
        LEVEL_0_1
    )
    feature_level_held_by: Annotated[
        list[str], Doc("The members that must be upgraded before the feature level can rise.")
    ] = []
    trust: Annotated[
        str, Doc("The running CA or key rotation, and the members that block it. Empty if there is none.")
    ] = ""


@schema_name("Token")
class TokenView(Struct, frozen=True, kw_only=True):
    """A join token. `text` is set only in the response that creates it."""

    id: str
    role: Literal["voter", "worker", "any"]
    created_at: Timestamp
    expires_at: Timestamp
    uses_left: Count
    note: str = ""
    text: Internal[str | None] = None


class ClusterAdmin(Protocol):
    """Cluster administration. Every method works on any node, by forwarding, and may raise `ThaiyyalError`.

    A method with `has_consent` raises `ConsentRequired` if that is false and the call would lower fault tolerance.
    """

    async def view(self) -> ClusterView: ...

    async def members(self) -> list[MemberView]: ...

    async def create_token(
        self, *, role: Literal["voter", "worker", "any"], ttl_s: float, uses: int, note: str
    ) -> TokenView: ...

    async def tokens(self) -> list[TokenView]: ...

    async def revoke_token(self, token_id: str) -> None: ...

    async def drain(
        self,
        node: str,
        *,
        on: bool,
        within_s: float | None = None,
        give_up_vote: bool = False,
        has_consent: bool = False,
    ) -> MemberView:
        """Start or stop draining a node, given by id, unique id prefix or address.

        A voter keeps its vote, unless `give_up_vote` is set. `within_s` is the time until the node will be shut down,
        and then the vote moves if another node can take it. Raises `NotFound`, or `Conflict` if draining the node would
        stop the cluster.
        """
        ...

    async def pause(self, node: str, *, on: bool, by: str, reason: str) -> MemberView:
        """Stop or resume assigning tasks to a node, which keeps its vote and leadership. See `drain` for `node`."""
        ...

    async def leave(self, *, has_consent: bool = False) -> None:
        """Drain this node, remove it from the cluster and shut it down. Returns once that has been decided."""
        ...

    async def transfer_leadership(self, to: str | None) -> str:
        """Transfer leadership and return the new leader's id."""
        ...

    async def remove(self, node: str, *, force: bool, has_consent: bool = False) -> None:
        """Remove a node permanently. Raises `Conflict` if it is alive and not drained, unless `force` is set."""
        ...

    async def revoke(self, node: str, *, has_consent: bool = False) -> None:
        """Remove a node immediately, even if it runs tasks, and rotate the secrets that it knows (gossip keys, CA).

        Raises `Conflict` if the cluster would stop without it.
        """
        ...

    async def replace_trust(self, what: Literal["ca", "gossip_keys"], *, finish: bool) -> str:
        """Start or continue rotating the CA or the gossip keys, and describe the progress.

        With `finish`, the rotation stops waiting for absent members, which must then join again.
        """
        ...

    def backup(
        self, *, with_keys: bool = False, with_audit: bool = False, with_logs: bool = False, part: bytes = b""
    ) -> AsyncIterator[bytes]:
        """Stream a consistent backup of the cluster (docs/operations/backup.md)."""
        ...
