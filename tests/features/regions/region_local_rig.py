"""Nodes of several regions in one process, with real logs, coordinators, engines and payloads.

Peer connections are simulated. The first letter of a node's name is its region; `w` is the region of the witness.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from gossip import NodeMeta
from node.cluster.membership.discovery import DiscoveredPeer
from node.cluster.payloads import wire
from node.cluster.rpc.engine_server import EngineServer
from node.cluster.rpc.forwarding import ClusterEngine
from node.cluster.rpc.leader_progress import (
    LEADER_PROGRESS,
    report_progress,
)
from node.errors import Unavailable
from node.features import leader_request_types
from node.features.regions.local_reads.lag_monitor import ReplicaLagMonitor, ReplicaLagSettings
from node.features.regions.local_reads.replica import LocalReadServer
from node.features.regions.local_reads.router import LocalReadRouter
from node.features.regions.local_reads.topology import CutOffSettings, RegionTopology
from node.features.regions.payloads.relay import ChunkRelay
from node.identity.sites import Site
from node.peers.settings import TrafficClass
from raft import Settings
from tests.support.rigs.payload_rig import PayloadNode, PayloadRig
from tests.waiting import until

RAFT = Settings(election_timeout_min_s=30.0, election_timeout_max_s=60.0, heartbeat_interval_s=0.05)
"""The long election timeouts keep the founder as leader, even on a slow machine."""
PACE = ReplicaLagSettings(lag_s_max=0.4, pace_s=0.02, patience_s=0.5)
VICINITY = CutOffSettings(leaderless_s=0.0, look_s=0.005)


def neighbour(name: str, *, may_vote: bool = True, state: Any = "alive") -> DiscoveredPeer:
    site = Site(name[0], is_witness=name[0] == "w" and may_vote)
    meta = NodeMeta(
        roles=("voter" if may_vote else "worker",), labels=site.labels(), api_address=f"{name}:7410"
    )
    return DiscoveredPeer(name, f"{name}:7411", state, meta)


class RegionNode:
    """One node, which also mocks its mesh and distances. Regions are as far apart as their letters."""

    def __init__(self, rig: RegionLocalRig, node: PayloadNode) -> None:
        self.rig, self.node, self.name = rig, node, node.name
        calls: Any = node.calls
        coordinator, watch, plain_call = node.coordinator, node.watch, node.calls.call

        async def call(peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes:
            if not self.is_up(peer, TrafficClass.API):
                raise Unavailable(f"{peer} is not reached")
            if method == wire.PUT and peer in rig.slow_disks:
                await rig.slow_disks[peer].wait()
            answer = await plain_call(peer, method, payload, timeout_s=timeout_s)
            rig.answered[self.name, peer, method] += 1
            return answer

        calls.call, calls.role_of = call, lambda peer: None
        self.vicinity = vicinity = RegionTopology(
            node_id=self.name, region=self.name[0], watch=watch, mesh=self, distances=self, settings=VICINITY
        )
        vicinity.unconfirmed_s = lambda: 60.0 if self.name[0] == rig.cut_region else 0.0
        applied = None if coordinator is None else lambda: coordinator.replica.applied_index
        LocalReadRouter(topology=vicinity, calls=calls, watch=watch, applied_here=applied)
        rig.closing.push_async_callback(ChunkRelay(vicinity, calls, node.payloads).close)
        self.engine = ClusterEngine(node_id=self.name, local=coordinator, calls=calls, watch=watch)
        if coordinator is None or node.raft is None:
            return
        status = node.raft.status
        vicinity.voters = lambda: frozenset(status().voters)
        server = EngineServer(
            calls, coordinator, watch, node_id=self.name, request_types=leader_request_types()
        )
        keeping_up = ReplicaLagMonitor(
            coordinator=coordinator, calls=calls, watch=watch, topology=vicinity, status=status, settings=PACE
        )
        LocalReadServer(
            coordinator=coordinator,
            calls=calls,
            topology=vicinity,
            lag_monitor=keeping_up,
            request_types=leader_request_types(),
            handlers={wire.LOOKUP: node.payloads.serve_lookup},
        )
        calls.serve(LEADER_PROGRESS, partial(report_progress, coordinator))
        rig.closing.push_async_callback(server.close)
        rig.closing.push_async_callback(keeping_up.close)

    def is_up(self, peer: str, cls: TrafficClass) -> bool:
        return peer[0] == self.name[0] or self.rig.cut_region not in (peer[0], self.name[0])

    def to_member(self, node_id: str) -> float:
        return abs(ord(node_id[0]) - ord(self.name[0])) / 1000

    def nearest_first(self, node_ids: Iterable[str]) -> list[str]:
        return sorted(node_ids, key=self.to_member)


class RegionLocalRig(dict[str, RegionNode]):
    """The nodes by name. `answered` counts successful calls by (caller, peer, method)."""

    def __init__(self, payloads: PayloadRig, closing: contextlib.AsyncExitStack) -> None:
        super().__init__()
        self.payloads = payloads
        self.closing = closing
        self.cut_region = ""
        self.slow_disks: dict[str, asyncio.Event] = {}
        self.answered: Counter[tuple[str, str, str]] = Counter()

    def starve(self, *names: str) -> None:
        """Stop log replication to these nodes without their noticing."""
        for name in names:
            self[name].node.watch.set = lambda leader_id, term: None  # type: ignore[method-assign]
            self.payloads.links.network.isolate(name)

    def cut(self, region: str) -> None:
        self.starve(
            *[name for name, near in self.items() if name[0] == region and near.node.raft is not None]
        )
        self.cut_region = region

    async def caught_up(self) -> None:
        replicas = [
            near.node.coordinator.replica for near in self.values() if near.node.coordinator is not None
        ]
        await until(lambda: len({replica.applied_index for replica in replicas}) == 1)


@contextlib.asynccontextmanager
async def spread(
    directory: Path, voters: Sequence[str], workers: Sequence[str] = ()
) -> AsyncIterator[RegionLocalRig]:
    """Yield a rig with the given nodes. The first voter is the leader."""
    payloads = PayloadRig(directory, RAFT)
    async with contextlib.AsyncExitStack() as closing:
        rig = RegionLocalRig(payloads, closing)
        for name in (*voters, *workers):
            founders = None if name in workers else [name] if name == voters[0] else []
            closing.push_async_callback((await payloads.start(name, voters=founders)).stop)
        log = (await payloads.leader()).raft
        assert log is not None
        for name in voters[1:]:
            index = await log.add_learner(name)
            await until(lambda: log.status().match.get(name, 0) >= index)  # noqa: B023 - at once
            await log.promote(name)
        await until(lambda: all(node.watch.leader_id == voters[0] for node in payloads.nodes.values()))
        rig.update({name: RegionNode(rig, node) for name, node in payloads.nodes.items()})
        for near in rig.values():
            for name in rig:
                near.vicinity.on_peer_changed(neighbour(name, may_vote=name in voters))
        await rig.caught_up()
        yield rig
