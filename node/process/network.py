"""The networking components of a node: its identity, peer connections, calls, gossip and leader tracking."""

from __future__ import annotations

import contextlib
import copy
from importlib.metadata import version
from typing import Final, NamedTuple

from msgspec.structs import replace

from gossip import Address, NodeMeta
from gossip.errors import MetaTooLarge
from node.cluster.leader_watch import LeaderWatch
from node.cluster.membership.discovery import PeerDiscovery
from node.cluster.partitions.directory import Partition
from node.cluster.rpc.leader_client import LeaderClient
from node.cluster.rpc.task_transport import MeshTaskLinks
from node.identity.identity import NodeIdentity
from node.identity.manager import IdentityManager
from node.peers import Mesh, MeshStreams, PeerRpc, TrafficClass
from node.process.lifecycle import NodeLifecycle
from node.process.settings import NodeSettings
from node.worker.task_protocol import TaskPort

VERSION: Final = version("thaiyyal-node")


class LocalNodeInfo(NamedTuple):
    """A node's identity, and the address on which it listens for peers."""

    identity: NodeIdentity
    bind: Address
    advertised: str  # the numeric address that others dial
    address: str  # host:port, as shown to users
    is_first_start: bool  # it has just created or joined the cluster


class NodeNetwork:
    """Creates the networking components. No connection is opened or accepted before gossip starts."""

    def __init__(self, settings: NodeSettings, local_node: LocalNodeInfo, lifecycle: NodeLifecycle) -> None:
        identity, cluster = local_node.identity, settings.cluster
        self.node_id = identity.node_id
        self.cluster_id = identity.cluster_id
        self.address = local_node.address
        self._meta = NodeMeta(
            version=VERSION,
            roles=(cluster.role,),
            slots=settings.slots,
            queues=cluster.queues,
            labels=cluster.advertised_labels(),
        )
        self.identity_manager = IdentityManager(settings.data_dir, identity, tls=not cluster.insecure)
        self.mesh = Mesh(
            node_id=identity.node_id,
            cluster_id=identity.cluster_id,
            version=VERSION,
            server_tls=self.identity_manager.server_tls,
            client_tls=self.identity_manager.client_tls,
        )
        lifecycle.push_async_callback(self.mesh.close)
        lifecycle.run("links", self.mesh.wait_failed())
        self._attach_protocols(lifecycle, LeaderWatch())
        self.streams = MeshStreams(self.mesh)
        self.neighbours = PeerDiscovery(
            node_id=identity.node_id,
            cluster_id=identity.cluster_id,
            gossip_keys=identity.gossip_keys,
            bind=local_node.bind,
            advertise_host=local_node.advertised,
            seeds=cluster.join,
            meta=self._meta,
            mesh=self.mesh,
            streams=self.streams,
            addresses_file=settings.data_dir / "neighbours.json",
        )

    def for_partition(self, partition: Partition, lifecycle: NodeLifecycle) -> NodeNetwork:
        """Return the network of another partition, which shares the identity, the connections and gossip."""
        network = copy.copy(self)
        network.mesh = self.mesh.open_channel(partition.number)
        lifecycle.callback(network.mesh.close_channel)
        network._attach_protocols(lifecycle, LeaderWatch(f"partition {partition.name}"))
        return network

    def _attach_protocols(self, lifecycle: NodeLifecycle, watch: LeaderWatch) -> None:
        """Create the components that each partition has for itself."""
        self.calls = PeerRpc(self.mesh)
        lifecycle.push_async_callback(self.calls.close)
        self._connected_leader: str | None = None
        self.watch = watch
        self.watch.add_listener(self._leader_changed)
        self.asker = LeaderClient(self.calls, self.watch)
        self.tasks = TaskPort(self.node_id, MeshTaskLinks(self.mesh))

    def advertise_api(self, address: str, public_url: str) -> None:
        """Publish this node's API address through gossip, so that other regions can refer clients to it."""
        with contextlib.suppress(MetaTooLarge):  # The labels leave no space. Replicas still know the address.
            self.neighbours.set_meta(replace(self._meta, api_address=address))
            if public_url:
                self.neighbours.set_meta(replace(self._meta, api_address=address, public_url=public_url))

    def addresses(self) -> list[tuple[str, str]]:
        """Return the (ID, address) of the live peers, for a joining node."""
        return [(neighbour.id, neighbour.address) for neighbour in self.neighbours.live()]

    def _leader_changed(self, leader_id: str | None, term: int) -> None:
        """Connect to the leader for client requests. A worker also drops its connection to the previous one."""
        if leader_id is None or leader_id == self.node_id:
            return
        if "worker" in self._meta.roles:
            if self._connected_leader not in (None, leader_id):
                self.mesh.want(self._connected_leader, TrafficClass.API, False)
            self._connected_leader = leader_id
        self.mesh.want(leader_id, TrafficClass.API)
