"""The background service for regions, which runs on every node."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import Any

from node.cluster.background import BackgroundService, NodeContext
from node.cluster.membership.discovery import DiscoveredPeer
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.state import State
from node.features import leader_request_types
from node.features.regions.autopilot.planner import RegionPlanner
from node.features.regions.autopilot.policy import RegionVoterPolicy
from node.features.regions.autopilot.report_calls import serve_report
from node.features.regions.drills.controller import DrillController
from node.features.regions.drills.participant import DrillParticipant
from node.features.regions.drills.simulated_partition import SimulatedPartition
from node.features.regions.latency import LatencyTracker
from node.features.regions.local_reads.lag_monitor import ReplicaLagMonitor
from node.features.regions.local_reads.replica import LocalReadServer
from node.features.regions.local_reads.router import LocalReadRouter
from node.features.regions.local_reads.topology import RegionTopology
from node.features.regions.overview.collector import RegionCollector
from node.features.regions.partition_peers import PartitionPeers
from node.features.regions.partition_survey import PartitionSurvey, is_affected_by_drill, serve_survey
from node.features.regions.payloads.relay import ChunkRelay
from node.features.regions.scheduling.placer import region_placer
from raft.machine import RaftStatus


class RegionService(BackgroundService):
    """Creates the feature's components, connects them to the node, and runs their background work."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        coordinator, region = node.coordinator, node.site.region
        self._clock = asyncio.get_running_loop().time
        self._peers = peers = PartitionPeers(node)
        self._latencies = latencies = LatencyTracker(
            node_id=node.node_id,
            region=region,
            gossip=peers,
            links=node.mesh.links,
            calls=node.calls,
            clock=self._clock,
        )
        self._topology = topology = RegionTopology(
            node_id=node.node_id, region=region, watch=node.watch, mesh=node.mesh, distances=latencies
        )
        topology.unconfirmed_s = lambda: node.watch.leaderless_s()
        topology.scheme = "https" if node.api_uses_tls else "http"
        topology.voters = node.voters
        node.mesh.is_far = latencies.is_far
        peers.add_listener(self._on_peer_changed)
        self._reads = LocalReadRouter(
            topology=topology,
            calls=node.calls,
            watch=node.watch,
            applied_here=None if coordinator is None else lambda: coordinator.replica.applied_index,
        )
        self._relay = ChunkRelay(topology, node.calls, node.payloads)
        self._partition = SimulatedPartition(node.mesh, node.discovery)
        self._participant = DrillParticipant(self._partition, region, lambda: node.watch.term)
        self.collector = RegionCollector(node, latencies, self._partition)
        self._lag_monitor: ReplicaLagMonitor | None = None
        self._drills: DrillController | None = None
        if coordinator is not None:
            self._attach_replica(coordinator)
        peers.announce_known()

    def _attach_replica(self, coordinator: Coordinator) -> None:
        """Create the components that only a node with a Raft log has."""
        node = self._node
        self._latencies.log_status = self._log_status
        placer = region_placer(coordinator.leader.placement)
        placer.latencies = self._latencies
        placer.follows_drill_of = partial(is_affected_by_drill, node.partition)
        self._lag_monitor = ReplicaLagMonitor(
            coordinator=coordinator,
            calls=node.calls,
            watch=node.watch,
            topology=self._topology,
            status=self._log_status,
        )
        LocalReadServer(
            coordinator=coordinator,
            calls=node.calls,
            topology=self._topology,
            lag_monitor=self._lag_monitor,
            request_types=leader_request_types(),
            handlers=node.replica_reads,
        )
        planner = RegionPlanner(
            coordinator,
            distances=self._latencies,
            arrivals=node.start_counter,
            settings=node.autopilot,
            clock=self._clock,
            partition_home=node.partition.home,
        )
        self.voter_policy = policy = RegionVoterPolicy(
            node.autopilot, coordinator, planner, node.partition.voting_region
        )
        serve_report(node.calls, policy, node.control)
        if node.partition.number:  # It follows the drains and drills of `default`.
            serve_survey(node, coordinator)
        else:
            coordinator.singleton(PartitionSurvey).node = node
            self._drills = DrillController(node, coordinator, self._partition)

    async def run(self) -> None:
        """Handle drill messages until cancelled. A node with a log also runs drills and applies the latencies."""
        self._partition.agent = self._node.agent()
        self._partition.serve(self._participant.handle_message)
        if self._node.coordinator is not None:
            async with asyncio.TaskGroup() as group:
                group.create_task(
                    self._latencies.report_periodically(self._apply_latencies), name="distances"
                )
                await (super().run() if self._drills is None else self._drills.run())
        elif self._node.site.region:
            await self._reads.discover_regions()
        await super().run()

    async def close(self) -> None:
        """Cancel the drill timer, relayed fetches and the polling of the leader."""
        self._peers.close()
        self._participant.close()
        await self._relay.close()
        if self._lag_monitor is not None:
            await self._lag_monitor.close()

    def _log_status(self) -> RaftStatus | None:
        log = self._node.log()
        return None if log is None else log.status()

    def _apply_latencies(self, furthest_s: float, way_s: float) -> None:
        log, coordinator = self._node.log(), self._node.coordinator
        assert log is not None, "services run after the log has opened"
        assert coordinator is not None
        log.set_round_trip(furthest_s)
        coordinator.leader.proposer.way_s = way_s

    def _on_peer_changed(self, peer: DiscoveredPeer) -> None:
        self._topology.on_peer_changed(peer)
        if self._latencies.is_far(peer.id):
            self._node.mesh.use_cross_region_settings(peer.id)

    def on_members_changed(self, state: State) -> None:
        self._topology.members_changed(state.membership.members.values(), state.membership.removed)

    def why_offline(self) -> str:
        return self._partition.reason and f"this node {self._partition.reason}"

    def figures(self) -> Mapping[str, Any]:
        """Return the metric values."""
        return self.collector.figures()
