"""Creates the components for region-local reads (node/cluster/local_reads/), and connects them to the node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from node import clocks
from node.cluster.access_freshness import AccessFreshness
from node.cluster.local_reads.lag_monitor import ReplicaLagMonitor
from node.cluster.local_reads.replica import LocalReadServer
from node.cluster.local_reads.router import LocalReadRouter
from node.features import leader_request_types
from node.process.lifecycle import NodeLifecycle
from node.process.network import NodeNetwork
from node.process.voter import Voter
from node.worker.agent import WorkerAgent


class RegionalReadComponents:
    """Connects replica reads to a node. On a worker, `replica` is None and there is no `access_freshness`."""

    def __init__(
        self, network: NodeNetwork, voter: Voter | None, lifecycle: NodeLifecycle, level: Callable[[], int]
    ) -> None:
        self._vicinity = vicinity = network.vicinity
        self.replica: LocalReadServer | None = None
        self._reads = LocalReadRouter(
            topology=vicinity,
            calls=network.calls,
            watch=network.watch,
            applied_here=None if voter is None else lambda: voter.coordinator.replica.applied_index,
            level=level,
        )
        network.watch.leaderless_s = lambda: vicinity.unconfirmed_s()
        if voter is None:
            network.watch.has_current_access_data = lambda: False
            return
        self.access_freshness = AccessFreshness(
            calls=network.calls,
            watch=network.watch,
            applied_index=lambda: voter.coordinator.replica.applied_index,
            is_leading=lambda: voter.coordinator.is_leading,
        )
        network.watch.has_current_access_data = self.access_freshness.is_current
        vicinity.voters = voter.voters
        keeping_up = ReplicaLagMonitor(
            coordinator=voter.coordinator,
            calls=network.calls,
            watch=network.watch,
            topology=vicinity,
            status=voter.status,
        )
        lifecycle.push_async_callback(keeping_up.close)
        self.replica = LocalReadServer(
            coordinator=voter.coordinator,
            calls=network.calls,
            topology=vicinity,
            lag_monitor=keeping_up,
            request_types=leader_request_types(),
        )

    def attach_agent(self, agent: WorkerAgent, *, speaks_tls: bool) -> None:
        """Use the agent's acknowledged heartbeats as evidence that there is a leader."""
        self._vicinity.unconfirmed_s = lambda: clocks.elapsed() - agent.confirmed_at
        self._vicinity.scheme = "https" if speaks_tls else "http"

    async def run(self) -> None:
        """Run the background task of a node that has a region. Never returns."""
        await self._reads.discover_regions()
        await asyncio.Event().wait()
