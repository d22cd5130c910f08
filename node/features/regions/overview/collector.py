"""Collects the data for the region overview: from the leader, or locally if no leader responds in time."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec.structs import replace

from node.cluster.admin import ClusterAdmin
from node.cluster.background import NodeContext
from node.cluster.membership.survival import RegionVote, fatal_regions
from node.cluster.rpc.leader_client import LeaderClient
from node.errors import NotLeader, OutcomeUnknown, Unavailable
from node.features.regions.autopilot.report_calls import fetch_report
from node.features.regions.drills.simulated_partition import SimulatedPartition
from node.features.regions.latency import LatencyTable, LatencyTracker, build_latency_table
from node.features.regions.overview.summary import (
    RegionNode,
    RegionObservations,
    RegionsOverview,
    build_overview,
)
from node.features.regions.partition_survey import PartitionSurvey
from node.features.regions.queries import region_operations
from node.features.regions.rows import RegionTables
from node.features.regions.scheduling.placer import region_placer
from node.identity.sites import site_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

METHOD: Final = "admin.regions_seen"
LEADER_TIMEOUT_S: Final = 3.0
"""The wait for the leader. It is short, as for the member list, because the overview matters most without one."""

_decode_observations: Final = msgspec.msgpack.Decoder(RegionObservations).decode


class RegionCollector:
    """Collects region data on demand, on a node of any role."""

    def __init__(self, node: NodeContext, distances: LatencyTracker, partition: SimulatedPartition) -> None:
        self.node_id = node.node_id
        self.region = node.site.region
        self._node = node
        self._distances = distances
        self._partition = partition
        self._leader_client = LeaderClient(node.calls, node.watch)
        if node.coordinator is not None:
            node.calls.serve(METHOD, self._handle_request)

    async def collect(self, admin: ClusterAdmin) -> tuple[RegionsOverview, RegionObservations]:
        """Return the overview and its data within `LEADER_TIMEOUT_S`, with or without a leader."""
        nodes, observed, outlook = await asyncio.gather(
            self._nodes(admin), self._from_leader(), fetch_report(self._leader_client, LEADER_TIMEOUT_S)
        )
        observed = observed or self._local_observations()
        return build_overview(nodes, observed, outlook, here=self.region), observed

    async def _nodes(self, admin: ClusterAdmin) -> list[RegionNode]:
        try:
            members = await admin.members()
        except Unavailable, NotLeader, OutcomeUnknown:
            peers = [
                RegionNode(each.id, site_of(each.meta.labels), each.state in ("alive", "suspect"), None)
                for each in self._distances.others()
            ]
            return [RegionNode(self.node_id, self._node.site, True, None), *peers]
        return [
            RegionNode(each.id, site_of(each.labels), each.status == "up", each.vote in ("leader", "voter"))
            for each in members
        ]

    async def _from_leader(self) -> RegionObservations | None:
        try:
            return _decode_observations(
                await self._leader_client.call(METHOD, b"", patience_s=LEADER_TIMEOUT_S, repeatable=True)
            )
        except Unavailable, NotLeader, OutcomeUnknown:
            return None

    async def _handle_request(self, sender: str, payload: bytes) -> bytes:
        leader, distances = self._node.coordinator, self._distances
        assert leader is not None, "only a node with a log is asked"
        await leader.commands.read_barrier()
        table = await distances.table()
        if not leader.is_leading:
            raise NotLeader(f"{self.node_id} is no longer the leader")
        stored = _stored_observations(leader)
        observed = replace(
            stored,
            drains=[await leader.singleton(PartitionSurvey).with_progress(each) for each in stored.drains],
            leader_id=self.node_id,
            round_trips_s=table,
            commit_s=distances.commit_s(),
            tasks_per_s=region_placer(leader.leader.placement).per_s_by_region(),
        )
        return msgspec.msgpack.encode(observed)

    def _local_observations(self) -> RegionObservations:
        replica = self._node.coordinator
        observed = RegionObservations() if replica is None else _stored_observations(replica)
        # The detail of a running drill dates from the last log entry, so it is stale.
        drills = [replace(each, detail="") if each is observed.drill else each for each in observed.drills]
        is_silent = bool(self._partition.reason)
        return replace(observed, round_trips_s=self._own_round_trips(), drills=drills, is_silent=is_silent)

    def _own_round_trips(self) -> LatencyTable:
        distances = self._distances
        others = {site_of(each.meta.labels).region for each in distances.others()} - {self.region}
        row = {other: took_s for other in others if (took_s := distances.to_region(other)) is not None}
        return build_latency_table({**{other: {} for other in row}, self.region: row})

    def figures(self) -> Mapping[str, Any]:
        """Return the metric values, or nothing if there are no regions.

        Each node reports its own round trips, so a scrape contacts no other node.
        """
        distances, leader = self._distances, self._node.coordinator
        if not self.region and not distances.is_spread:
            return {}
        own = self._own_round_trips()[self.region]
        figures: dict[str, Any] = {"round_trips_s": {(self.region, to): took_s for to, took_s in own.items()}}
        if leader is None or not leader.is_leading:
            return figures
        regions, voters = RegionTables(leader.state), self._node.voters()
        sites = [(member, site_of(member.labels)) for member in leader.cluster.members()]
        votes = [
            RegionVote(site.region, member.up, site.is_witness)
            for member, site in sites
            if member.id in voters
        ]
        up: Counter[str] = Counter()
        for member, site in sites:
            up[site.region] += member.up
        return figures | {
            "loss_survived": not fatal_regions(votes),
            "nodes_up": up,
            "drill": regions.drill is not None,
            "away": {
                name: name in regions.drained or (regions.drill is not None and regions.drill.region == name)
                for name in up
            },
            "commit_s": distances.commit_s(),
        }


def _stored_observations(replica: Coordinator) -> RegionObservations:
    operations = region_operations(replica)
    return RegionObservations(
        home=RegionTables(replica.state).home.region, drains=operations.drains, drills=operations.drills
    )
