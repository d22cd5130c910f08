"""The response types of the cluster routes."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct

from node.api.responses.common_types import ExpectedRange
from node.cluster.admin import ClusterView, MemberStatus, MemberView, TokenView, VoteStatus
from node.identity.sites import site_of, user_labels
from node.schema.json_fields import (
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


class Cluster(Struct, frozen=True):
    """The summary of the cluster, and the node that responds."""

    view: Flattened[ClusterView]
    answered_by: Annotated[str, Doc("The id of the node that responded.")]
    time: Annotated[Timestamp, Doc("Its clock.")]


@schema_name("Member")
class Member(Struct, frozen=True, kw_only=True):
    """A `MemberView`, with its region settings separated from its labels."""

    id: str
    address: Annotated[str, Doc("The host:port that other nodes connect to.")]
    api_address: str
    role: Literal["voter", "worker"]
    vote: VoteStatus
    status: Annotated[
        MemberStatus,
        Doc(
            "`deaf`: the node is up, but its task connection does not respond. `unknown`: there is no "
            "leader, and the responding node has had no contact with it."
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
        Timestamp | None,
        Doc(
            "When the node's certificate expires. It is renewed well before that. Null if not yet reported "
            "to this leader."
        ),
    ]
    clock_ahead_s: Annotated[
        float | None,
        Doc(
            "The clock's offset from the median of the voters' clocks; negative if it is behind. Null if not "
            "reported to this leader."
        ),
    ]
    has_walls: Annotated[
        bool | None,
        Doc("Whether the node can run Python steps in a sandbox. Null if not reported to this leader."),
    ]
    why_no_walls: Annotated[str, Doc("Why the node has no sandbox.")]
    limits: Annotated[
        Literal["kernel", "watched"] | None,
        Doc(
            "How the node enforces the limits of steps with `resources`. Null if it does not accept such steps."
        ),
    ]
    why_watched: Annotated[str, Doc("Why the kernel does not enforce the limits, and how to change that.")]
    offered: Annotated[
        dict[str, float] | None,
        Doc(
            "The capacity for steps with `resources`: `cpu` in processors, `memory` in bytes, and custom "
            "resources."
        ),
    ]
    reserved: Annotated[
        dict[str, float] | None,
        Doc(
            "The part of `offered` that the node's current steps have reserved. Null if not reported to this "
            "leader."
        ),
    ]
    drained: Annotated[
        bool, Doc("Whether a draining node can be stopped: it has no tasks, and no majority needs it.")
    ]
    needed_for_majority: Annotated[
        bool, Doc("Whether stopping this draining voter now would leave a partition without a majority.")
    ]
    expected_empty: Annotated[
        ExpectedRange,
        Doc("For a draining node, when its last task is expected to end. Null if a task has no estimate."),
    ]
    gone_by: Annotated[Timestamp | None, Doc("The deadline of a drain with `within_s`.")]
    version: str
    slots: Count
    running: Annotated[Count | None, Doc("The number of running tasks. Null while there is no leader.")]
    queues: Annotated[list[str] | None, Doc("The queues that the node serves. Null means all queues.")]
    labels: dict[str, str]
    joined_at: Timestamp
    lag_entries: Annotated[
        int | None, Doc("The number of log entries by which the node lags behind the leader.")
    ]
    rtt_ms: Annotated[float | None, Doc("The round-trip time from the leader.")]
    detail: str
    region: Annotated[OmitIfNone[str], Doc("The node's `--region`. Omitted if it has none.")] = None
    witness: Annotated[
        OmitIfNone[bool],
        Doc("Present for a witness, which has the voter role but runs no steps and does not remain leader."),
    ] = None
    home: Annotated[OmitIfNone[str], Doc("The node's `--home`. Omitted if it has none.")] = None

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
    text: Annotated[str, Doc("The token. It is shown only in this response.")]


Members = Annotated[list[Member], Envelope("Members", "members")]
Tokens = Annotated[list[TokenView], Envelope("Tokens", "tokens")]
Leadership = Annotated[str, Envelope("Leadership", "leader_id")]
Leaving = Annotated[str, Doc("The id of the node that is leaving."), Envelope("Leaving", "leaving")]
TrustState = Annotated[
    str,
    Doc("The running CA or key rotation, and the members that block it. Empty if there is none."),
    Envelope("TrustState", "trust"),
]
