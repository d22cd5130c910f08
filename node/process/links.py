"""What one node has of the others: its identity among them, links and calls, gossip, and who leads."""

from __future__ import annotations

import asyncio
import contextlib
from importlib.metadata import version
from typing import Final, NamedTuple

from msgspec.structs import replace

from gossip import Address, NodeMeta
from gossip.errors import MetaTooLarge
from node.cluster.asking import Asker
from node.cluster.distances import Distances
from node.cluster.leader_watch import LeaderWatch
from node.cluster.near.vicinity import Vicinity
from node.cluster.neighbours import Neighbour, Neighbours
from node.cluster.silence import Silence
from node.cluster.task_links import MeshTaskLinks
from node.identity.identity import Identity
from node.identity.keeper import IdentityKeeper
from node.links import Calls, LinkClass, Mesh, MeshStreams
from node.process.parts import Parts
from node.process.settings import NodeSettings
from node.sites import site_of
from node.worker.session import TaskPort

VERSION: Final = version("thaiyyal-node")


class Home(NamedTuple):
    """Who a node is, and where it listens for the others."""

    identity: Identity
    bind: Address
    advertised: str  # the numeric address that others dial
    address: str  # host:port, as people know it


class Links:
    """Nothing is dialled or heard before gossip runs."""

    def __init__(self, settings: NodeSettings, home: Home, parts: Parts) -> None:
        identity, cluster = home.identity, settings.cluster
        self.node_id = identity.node_id
        self.cluster_id = identity.cluster_id
        self.address = home.address
        self._meta = NodeMeta(
            version=VERSION,
            roles=(cluster.role,),
            slots=settings.slots,
            queues=cluster.queues,
            labels=cluster.told_labels(),
        )
        self.keeper = IdentityKeeper(settings.data_dir, identity, tls=not cluster.insecure)
        self.mesh = Mesh(
            node_id=identity.node_id,
            cluster_id=identity.cluster_id,
            version=VERSION,
            server_tls=self.keeper.server_tls,
            client_tls=self.keeper.client_tls,
        )
        parts.push_async_callback(self.mesh.close)
        parts.run("links", self.mesh.wait_failed())
        self.calls = Calls(self.mesh)
        parts.push_async_callback(self.calls.close)
        self._linked_leader: str | None = None
        self.watch = LeaderWatch()
        self.watch.add_listener(self._leader_changed)
        self.asker = Asker(self.calls, self.watch)
        self.tasks = TaskPort(identity.node_id, MeshTaskLinks(self.mesh))
        self.streams = MeshStreams(self.mesh)
        self.neighbours = Neighbours(
            node_id=identity.node_id,
            cluster_id=identity.cluster_id,
            gossip_keys=identity.gossip_keys,
            bind=home.bind,
            advertise_host=home.advertised,
            seeds=cluster.join,
            meta=self._meta,
            mesh=self.mesh,
            streams=self.streams,
            remembered=settings.data_dir / "neighbours.json",
        )
        self.silence = Silence(self.mesh, self.neighbours)
        self.distances = Distances(
            node_id=identity.node_id,
            region=site_of(self._meta.labels).region,
            gossip=self.neighbours,
            links=self.mesh.links,
            calls=self.calls,
            clock=asyncio.get_running_loop().time,
        )
        self.vicinity = Vicinity(
            node_id=identity.node_id,
            region=self.distances.region,
            watch=self.watch,
            mesh=self.mesh,
            distances=self.distances,
        )
        self.neighbours.add_listener(self.vicinity.heard_of)
        self.mesh.is_far = self.distances.is_far
        self.neighbours.add_listener(self._neighbour_changed)

    def tell_api(self, address: str) -> None:
        """To everybody, once gossip runs: where the API of this node is. A region that is cut off names it."""
        with contextlib.suppress(MetaTooLarge):  # beside so many labels; replicas know it all the same
            self.neighbours.set_meta(replace(self._meta, api_address=address))

    def addresses(self) -> list[tuple[str, str]]:
        """For a node that joins: whom it may call."""
        return [(neighbour.id, neighbour.address) for neighbour in self.neighbours.live()]

    def _neighbour_changed(self, neighbour: Neighbour) -> None:
        if self.distances.is_far(neighbour.id):
            self.mesh.reach_far(neighbour.id)

    def _leader_changed(self, leader_id: str | None, term: int) -> None:
        """A node that does not vote keeps a link to whoever leads, for its clients' requests."""
        if leader_id is None or leader_id == self.node_id:
            return
        if "worker" in self._meta.roles:
            if self._linked_leader not in (None, leader_id):
                self.mesh.want(self._linked_leader, LinkClass.API, False)
            self._linked_leader = leader_id
        self.mesh.want(leader_id, LinkClass.API)
