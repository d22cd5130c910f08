"""The response of `GET /v1/regions`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

from msgspec import Struct

from node.features.regions.drain_status import RegionDrainView
from node.features.regions.drills.views import DrillView
from node.features.regions.overview.summary import (
    RegionObservations,
    RegionsOverview,
    RegionStatus,
    RegionSummary,
)
from node.schema.json_fields import Count, Doc, Rounded, Timestamp, from_fields, schema_name


@schema_name("RoundTrip")
class RoundTrip(Struct, frozen=True):
    """The round-trip time to another region."""

    to: str
    ms: float


@schema_name("Region")
class RegionResponse(Struct, frozen=True):
    """The status of one region."""

    name: Annotated[str, Doc("The region's name. Empty for the nodes that have no region.")]
    status: Annotated[
        RegionStatus, Doc("The status of the region's nodes. `silent` means isolated by a drill.")
    ]
    nodes: Count
    nodes_up: Count
    voters: Annotated[
        Count | None,
        Doc(
            "The number of voters. This count and those below are null if the responding node is a worker that "
            "cannot reach a voter."
        ),
    ]
    voters_up: Count | None
    witnesses: Annotated[Count | None, Doc("The number of voters that are witnesses.")]
    leads: bool
    home: Annotated[bool, Doc("Whether this is the home region, where the leader runs when possible.")]
    tasks_per_s: Annotated[
        float | None,
        Rounded(3),
        Doc("The rate of tasks sent to the region's nodes over about the last ten seconds."),
    ]
    round_trips: Annotated[list[RoundTrip], Doc("The measured round-trip times to the other regions.")]
    drain: RegionDrainView | None

    @classmethod
    def of(cls, row: RegionSummary, order: list[str]) -> RegionResponse:
        trips = [RoundTrip(to, _ms(row.round_trips_s[to])) for to in order if to in row.round_trips_s]
        return from_fields(cls, row, round_trips=trips)


@schema_name("Regions")
class RegionsResponse(Struct, frozen=True):
    """All regions, with the cluster's fault tolerance and its recent drills."""

    regions: Annotated[
        list[RegionResponse],
        Doc("The regions, ordered by number of voters, descending. Empty if no node has a region."),
    ]
    leader_id: Annotated[
        str | None,
        Doc(
            "The leader. Null if no leader responds; the response then shows the responding node's own view."
        ),
    ]
    survives_any_loss: Annotated[
        bool | None,
        Doc("Whether the cluster would now survive the loss of any one region. Null if no leader responds."),
    ]
    fatal: Annotated[Sequence[str], Doc("Regions whose loss would stop the cluster.")]
    verdict: Annotated[str, Doc("A human-readable summary.")]
    missing: Annotated[
        Sequence[str], Doc("What the cluster needs in order to survive the loss of any region.")
    ]
    warnings: Annotated[Sequence[str], Doc("About `--home`.")]
    plans: Annotated[
        Sequence[str],
        Doc(
            "The planned changes of voters and leader, which start once the cluster has been stable for a while."
        ),
    ]
    commit_ms: Annotated[
        float | None,
        Doc("The estimated commit latency: the leader's round trip to a majority, plus a disk sync."),
    ]
    drills: Annotated[
        Sequence[DrillView], Doc("The most recent drills, newest first. Only the first can still be running.")
    ]
    silent: Annotated[bool, Doc("Whether the responding node is isolated by a drill.")]
    answered_by: Annotated[str, Doc("The id of the node that responded.")]
    answered_in: Annotated[str, Doc("Its region.")]
    time: Annotated[Timestamp, Doc("Its clock.")]

    @classmethod
    def of(
        cls, overview: RegionsOverview, observed: RegionObservations, node_id: str, region: str, now: float
    ) -> RegionsResponse:
        """Build the response that the node `node_id` in `region` sends."""
        order = [row.name for row in overview.rows]
        return from_fields(
            cls,
            overview,
            regions=[RegionResponse.of(row, order) for row in overview.rows],
            leader_id=observed.leader_id,
            commit_ms=_ms(observed.commit_s) if overview.rows and observed.commit_s else None,
            drills=observed.drills,
            silent=observed.is_silent,
            answered_by=node_id,
            answered_in=region,
            time=now,
        )


def _ms(seconds: float) -> float:
    return round(seconds * 1000, 3)
