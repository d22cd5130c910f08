"""What operators ask of a cluster: the face that the API uses, and what it answers with."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Literal, Protocol

import msgspec
from msgspec import Struct

from node.cluster.regions.resilience_report import ResilienceReport

MemberStatus = Literal["up", "deaf", "down", "joining", "unknown"]
"""`deaf`: gossip says it lives, but its task link does not answer: it gets no work. `unknown`: nobody leads, and the
node that was asked has not heard of it."""
VoteStatus = Literal["leader", "voter", "learner", "standby", "none"]
"""`standby`: may vote, is not needed now. `none`: a worker."""


class MemberView(Struct, frozen=True, kw_only=True):
    """One node of the cluster, as the leader sees it; while nobody leads, as the node that was asked does."""

    id: str
    address: str  # host:port of the cluster port
    api_address: str
    role: Literal["voter", "worker"]
    vote: VoteStatus
    status: MemberStatus
    gossip: Literal["alive", "suspect", "dead", "left", "unknown"]
    draining: bool
    drained: bool  # draining, and nothing runs there, and it neither leads nor votes
    version: str
    slots: int
    running: int | None  # None: nobody leads, so nobody counts
    queues: list[str] | None  # None: every queue
    labels: dict[str, str]  # with the reserved ones (node/sites.py)
    joined_at: float
    lag_entries: int | None = None  # of voters and learners behind the leader
    rtt_ms: float | None = None  # from the leader
    detail: str = ""  # why it is not up, or what it waits for
    paused: bool = False  # gets no new tasks, and stays
    paused_by: str = ""
    paused_since: float | None = None
    paused_reason: str = ""
    certificate_expires_at: float | None = None  # None: it has not told the leader that answers
    claimed_by: str = ""  # who else `paused_by` said to be
    clock_ahead_s: float | None = None  # of the voters' clocks together; None: it has not told the leader
    has_sandbox: bool | None = msgspec.field(
        default=None, name="has_walls"
    )  # it can put steps behind them; None: it has not told the leader
    why_no_sandbox: str = msgspec.field(default="", name="why_no_walls")
    gone_by: float | None = None  # it drains, and will be taken away then
    limits: Literal["kernel", "watched"] | None = (
        None  # who holds steps to their `resources`; None: it takes none
    )
    why_watched: str = ""
    offered: dict[str, int | float] | None = None  # to such steps: processors, bytes, and what is counted
    reserved: dict[str, int | float] | None = (
        None  # of that; None: nobody leads, or it has not told the leader
    )
    expected_empty: tuple[float, float] | None = None  # it drains: 80 of 100 times its last task ends between


class ClusterView(Struct, frozen=True, kw_only=True):
    """The cluster in one answer. None: nobody leads, so nobody knows; what is told then is what one node sees."""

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
    next: str  # what the autopilot waits for or does, in words; "" when nothing is left to do
    feature_level: int = 1
    feature_level_max: int = 1  # the highest that a member speaks
    feature_level_held_by: list[str] = []  # members that do not speak it
    trust: str = ""  # what is being replaced of CA and keys, and who holds it up; "" when nothing is


class TokenView(Struct, frozen=True, kw_only=True):
    """A join token; `text` only in the answer to its creation."""

    id: str
    role: Literal["voter", "worker", "any"]
    created_at: float
    expires_at: float
    uses_left: int
    note: str = ""
    text: str | None = None


class ClusterAdmin(Protocol):
    """Every method may raise `ThaiyyalError`; all work on every node (forwarded to the leader)."""

    async def view(self) -> ClusterView: ...

    async def members(self) -> list[MemberView]: ...

    async def regions(self) -> ResilienceReport | None:
        """Which losses of a region are survived, and where home is. None: nobody leads, or an earlier release."""
        ...

    async def create_token(
        self, *, role: Literal["voter", "worker", "any"], ttl_s: float, uses: int, note: str
    ) -> TokenView: ...

    async def tokens(self) -> list[TokenView]: ...

    async def revoke_token(self, token_id: str) -> None: ...

    async def drain(self, node: str, *, on: bool, within_s: float | None = None) -> MemberView:
        """`node`: an id, a unique prefix of one, or an address. NotFound, Conflict (it would stop the cluster).
        `within_s`: it will be gone then."""
        ...

    async def pause(self, node: str, *, on: bool, by: str, reason: str) -> MemberView:
        """It gets no new tasks, and stays, as leader and voter too; off: it gets tasks again. `node` as for `drain`."""
        ...

    async def leave(self) -> None:
        """This node drains, is no member any more, and ends. Returns when that is decided."""
        ...

    async def transfer_leadership(self, to: str | None) -> str:
        """The id of the new leader."""
        ...

    async def remove(self, node: str, *, force: bool) -> None:
        """Forget a node for ever. Conflict when it lives and is not drained, unless `force`."""
        ...

    async def revoke(self, node: str) -> None:
        """Cut a node off, now: it is removed whatever it runs, and what it knows is replaced (gossip's keys, the CA).
        Conflict when the cluster would stop without it."""
        ...

    async def replace_trust(self, what: Literal["ca", "gossip_keys"], *, finish: bool) -> str:
        """Begin to replace the CA or gossip's keys, or go on; where it stands. `finish`: no longer wait for members
        that are away, who then have to join anew."""
        ...

    def backup(
        self, *, with_keys: bool = False, with_audit: bool = False, with_logs: bool = False
    ) -> AsyncIterator[bytes]:
        """A consistent copy of everything, as a stream (docs/features/backup.md)."""
        ...
