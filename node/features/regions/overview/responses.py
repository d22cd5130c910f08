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
from node.json_fields import Count, Doc, Rounded, Timestamp, from_fields, schema_name


@schema_name("RoundTrip")
class RoundTrip(Struct, frozen=True):
    """The round-trip time to another region."""

    to: str
    ms: float


@schema_name("Region")
class RegionResponse(Struct, frozen=True):
    """The status of one region."""

    name: Annotated[str, Doc("Empty: the nodes that name none.")]
    status: Annotated[RegionStatus, Doc("Of its nodes; silent: in a drill.")]
    nodes: Count
    nodes_up: Count
    voters: Annotated[Count | None, Doc("null, as below: a worker was asked that reaches no voter.")]
    voters_up: Count | None
    witnesses: Annotated[Count | None, Doc("Among the voters.")]
    leads: bool
    home: Annotated[bool, Doc("The leader stands here when it can.")]
    tasks_per_s: Annotated[
        float | None, Rounded(3), Doc("Handed to its nodes, in about the last ten seconds.")
    ]
    round_trips: Annotated[list[RoundTrip], Doc("To the other regions, as far as they are measured.")]
    drain: RegionDrainView | None

    @classmethod
    def of(cls, row: RegionSummary, order: list[str]) -> RegionResponse:
        trips = [RoundTrip(to, _ms(row.round_trips_s[to])) for to in order if to in row.round_trips_s]
        return from_fields(cls, row, round_trips=trips)


@schema_name("Regions")
class RegionsResponse(Struct, frozen=True):
    """All regions, with the cluster's fault tolerance and its recent drills."""

    regions: Annotated[list[RegionResponse], Doc("Those with most voters first; none if no node names one.")]
    leader_id: Annotated[
        str | None, Doc("null: none answers, and all is as the node that was asked sees it.")
    ]
    survives_any_loss: Annotated[bool | None, Doc("Of a region, now. null: no leader answers.")]
    fatal: Annotated[Sequence[str], Doc("Regions whose loss would stop the cluster.")]
    verdict: Annotated[str, Doc("The same in words.")]
    missing: Annotated[Sequence[str], Doc("What it takes until any loss is survived.")]
    warnings: Annotated[Sequence[str], Doc("About `--home`.")]
    plans: Annotated[Sequence[str], Doc("What is done about votes and the leader once it has been quiet.")]
    commit_ms: Annotated[float | None, Doc("The leader's way to a majority and back, and a disk's sync.")]
    drills: Annotated[Sequence[DrillView], Doc("The last ones, newest first; only the first may run.")]
    silent: Annotated[bool, Doc("The node that was asked is silent in a drill.")]
    answered_by: Annotated[str, Doc("The id of the node that was asked.")]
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
