"""The response types of the cluster routes."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct

from node.api.responses.common_types import ExpectedRange
from node.cluster.admin import ClusterView, MemberStatus, MemberView, TokenView, VoteStatus
from node.json_fields import (
    ClaimedName,
    Count,
    Doc,
    Envelope,
    Flattened,
    OmitIfNone,
    Timestamp,
    from_fields,
    schema_name,
)
from node.sites import site_of, user_labels


class Cluster(Struct, frozen=True):
    """The summary of the cluster, and the node that responds."""

    view: Flattened[ClusterView]
    answered_by: Annotated[str, Doc("The id of the node that was asked.")]
    time: Annotated[Timestamp, Doc("Its clock.")]


@schema_name("Member")
class Member(Struct, frozen=True, kw_only=True):
    """A `MemberView`, with its region settings separated from its labels."""

    id: str
    address: Annotated[str, Doc("host:port between nodes.")]
    api_address: str
    role: Literal["voter", "worker"]
    vote: VoteStatus
    status: Annotated[
        MemberStatus,
        Doc(
            "deaf: alive, but it does not answer on its task link. unknown: nobody leads, and the node that "
            "was asked has not heard of it."
        ),
    ]
    gossip: Literal["alive", "suspect", "dead", "left", "unknown"]
    draining: bool
    paused: bool
    paused_by: str
    claimed_by: ClaimedName
    paused_since: Timestamp | None
    paused_reason: str
    certificate_expires_at: Annotated[
        Timestamp | None, Doc("It is renewed long before. null: not told to this leader yet.")
    ]
    clock_ahead_s: Annotated[
        float | None,
        Doc("Of the median of the voters' clocks; below 0: behind. null: not told to this leader."),
    ]
    has_walls: Annotated[
        bool | None, Doc("It can put Python steps behind walls. null: not told to this leader.")
    ]
    why_no_walls: Annotated[str, Doc("What it lacks for that.")]
    limits: Annotated[
        Literal["kernel", "watched"] | None,
        Doc("How steps with `resources` are held to them there. null: it takes none."),
    ]
    why_watched: Annotated[str, Doc("Why not by the kernel, and what would change it.")]
    offered: Annotated[
        dict[str, float] | None,
        Doc("To such steps: `cpu` in processors, `memory` in bytes, and what is counted."),
    ]
    reserved: Annotated[
        dict[str, float] | None, Doc("Of that, by the steps that it has now. null: not told to this leader.")
    ]
    drained: bool
    expected_empty: Annotated[
        ExpectedRange,
        Doc("Of a node that drains: when its last task ends. null: too little is known of one."),
    ]
    gone_by: Annotated[Timestamp | None, Doc("Of a drain with `within_s`.")]
    version: str
    slots: Count
    running: Annotated[Count | None, Doc("null: not known while nobody leads.")]
    queues: Annotated[list[str] | None, Doc("null: tasks of every queue.")]
    labels: dict[str, str]
    joined_at: Timestamp
    lag_entries: Annotated[int | None, Doc("Log entries behind the leader.")]
    rtt_ms: Annotated[float | None, Doc("From the leader.")]
    detail: str
    region: Annotated[OmitIfNone[str], Doc("Its `--region`; left out if it names none.")] = None
    witness: Annotated[
        OmitIfNone[bool],
        Doc("It votes, runs nothing and does not stay leader; its role is voter. Else left out."),
    ] = None
    home: Annotated[OmitIfNone[str], Doc("Its `--home`; left out if it names none.")] = None

    @classmethod
    def of(cls, view: MemberView) -> Member:
        """Convert the leader's view of a member."""
        return from_fields(
            cls,
            view,
            has_walls=view.has_sandbox,
            why_no_walls=view.why_no_sandbox,
            labels=user_labels(view.labels),
            **site_of(view.labels).to_document(),
        )


class NewToken(Struct, frozen=True):
    """A join token with its secret text."""

    token: Flattened[TokenView]
    text: Annotated[str, Doc("The token; shown only here.")]


Members = Annotated[list[Member], Envelope("Members", "members")]
Tokens = Annotated[list[TokenView], Envelope("Tokens", "tokens")]
Leadership = Annotated[str, Envelope("Leadership", "leader_id")]
Leaving = Annotated[str, Doc("The id of the node that leaves."), Envelope("Leaving", "leaving")]
TrustState = Annotated[
    str, Doc("What is being replaced, and who holds it up; empty: nothing."), Envelope("TrustState", "trust")
]
