"""Connects a node's trust components: its identity, certificate signer, trust follower and rotation controller.

Create `TrustManager` together with the mesh, and call `run` once other nodes are reachable. Only this module applies
identity changes to peer connections and gossip.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import Final

from aiohttp import web
from cryptography import x509

from node.cluster.leader_watch import LeaderWatch
from node.cluster.membership.discovery import PeerDiscovery
from node.cluster.pki.certificate_signer import CertificateSigner
from node.cluster.pki.rotation_controller import RotationController
from node.cluster.pki.trust_follower import TrustFollower
from node.cluster.pki.trust_wire import TRUST_PATH, TrustBundle, encode
from node.cluster.rpc.leader_client import LeaderClient
from node.coordinator.coordinator import Coordinator
from node.errors import ThaiyyalError
from node.identity.authority import is_issued_by
from node.identity.external_pki import OwnPki, watch_pki_files
from node.identity.identity import NodeIdentity
from node.identity.manager import IdentityManager
from node.identity.removed_nodes import RemovedNodeStore
from node.peers.admission import PeerAdmission
from node.peers.mesh import Mesh
from node.peers.rpc import PeerRpc

_RETRY_S: Final = 0.1


class TrustManager:
    """Owns the trust components. `signing` serves joins, and `rotation` (None without a replica) serves operators."""

    def __init__(
        self,
        *,
        identity_manager: IdentityManager,
        mesh: Mesh,
        calls: PeerRpc,
        watch: LeaderWatch,
        discovery: PeerDiscovery,
        coordinator: Coordinator | None,
        voters: Callable[[], frozenset[str]],
        witnesses: Callable[[], frozenset[str]] = frozenset,
        certificate_life_s: float,
        own_pki: OwnPki | None = None,
    ) -> None:
        """Create the components. Do this before the mesh listens, so that known removed nodes are always rejected."""
        self._own_pki = own_pki
        self._identity_manager = identity_manager
        self._mesh = mesh
        self._discovery = discovery
        self._coordinator = coordinator
        self._refused: set[str] = set()
        self.signing = CertificateSigner(
            identity_manager=identity_manager,
            calls=calls,
            watch=watch,
            members=coordinator.cluster.members if coordinator is not None else None,
            voters=lambda: voters() - witnesses(),
            **({"trust": coordinator.cluster.trust} if coordinator is not None else {}),
            barrier=coordinator.commands.read_barrier if coordinator is not None else None,
            life_s=certificate_life_s,
        )
        self.rotation: RotationController | None = None
        if coordinator is not None:
            self.rotation = RotationController(
                identity_manager=identity_manager,
                signing=self.signing,
                calls=calls,
                coordinator=coordinator.cluster,
                leads=lambda: coordinator.is_leading,
                voters=voters,
                cluster_time=lambda: coordinator.replica.state.now,
            )
        clock = asyncio.get_running_loop().time
        self._admission = PeerAdmission(
            members=self._members, voters=voters, clock=clock, node_id=identity_manager.identity.node_id
        )
        mesh.use_admission(self._admission)
        self._removed_nodes = RemovedNodeStore(identity_manager.data_dir)
        self.refuse(self._removed_nodes.ids)
        if coordinator is not None:
            self.refuse(coordinator.cluster.removed_members())
        self._follower = TrustFollower(
            identity_manager=identity_manager,
            watch=watch,
            leader_client=LeaderClient(calls, watch, clock=clock),
            ask=mesh.client.post,
            addresses=discovery.known_addresses,
            signing=self.signing,
            on_removed=self._on_removed,
        )
        identity_manager.add_listener(self._identity_changed)
        mesh.add_route("POST", TRUST_PATH, self._serve_trust_data)

    async def run(self) -> None:
        """Run the components until cancelled. Call this once the log is open."""
        self._admission.begin()
        async with asyncio.TaskGroup() as group:
            if self._coordinator is not None:
                group.create_task(self._catch_up(self._coordinator), name="trust-catch-up")
            group.create_task(self._follower.run(), name="trust-follower")
            if self._own_pki is not None:
                group.create_task(watch_pki_files(self._own_pki, self._identity_manager), name="own-pki")
            if self.rotation is not None:
                group.create_task(self.rotation.run(), name="trust-rotation")
                group.create_task(self.signing.run(), name="signing")

    def members_changed(self) -> None:
        """Handle a change of the members or the trust state in the local replica."""
        if self._coordinator is not None:
            self.refuse(self._coordinator.cluster.removed_members())
        if self.rotation is not None:
            self.rotation.changed()

    def refuse(self, removed: Iterable[str]) -> None:
        """Block removed nodes in the mesh and in gossip."""
        for node_id in removed:
            if node_id not in self._refused and node_id != self._identity_manager.identity.node_id:
                self._refused.add(node_id)
                self._mesh.refuse(node_id)
                self._discovery.exclude(node_id)

    async def _on_removed(self, removed: list[str]) -> None:
        """Block and store the removed nodes that the leader reports. Raises `OSError` if they cannot be stored."""
        self.refuse(removed)
        self._open_admission()
        await self._removed_nodes.add(removed)

    async def _catch_up(self, coordinator: Coordinator) -> None:
        """Learn the removed nodes from the Raft log, which works for a voter even if its polls do not reach
        the leader.
        """
        while not self._admission.is_open:
            try:
                await coordinator.commands.read_barrier()
            except ThaiyyalError:  # no leader yet
                await asyncio.sleep(_RETRY_S)
            else:
                self.members_changed()
                self._open_admission()

    def _open_admission(self) -> None:
        if not self._admission.is_open:
            self._admission.open()
            self._mesh.redial_now()

    def _members(self) -> frozenset[str]:
        members = self._coordinator.cluster.members() if self._coordinator is not None else []
        return frozenset(member.id for member in members)

    def _identity_changed(self, before: NodeIdentity, now: NodeIdentity) -> None:
        self._mesh.client.use_tls(self._identity_manager.client_tls)
        self._discovery.set_gossip_keys(now.gossip_keys)
        trusted = (now.ca_cert, *now.also_trusted)
        if not now.is_external and not {before.ca_cert, *before.also_trusted} <= set(trusted):
            self._mesh.renew_links(self._is_trusted)

    def _is_trusted(self, der: bytes) -> bool:
        """Check a certificate against the current CAs, which may have changed again since one was dropped."""
        identity, certificate = self._identity_manager.identity, x509.load_der_x509_certificate(der)
        authorities = (identity.ca_cert, *identity.also_trusted)
        return identity.is_external or any(is_issued_by(certificate, each) for each in authorities)

    async def _serve_trust_data(self, request: web.Request) -> web.Response:
        """Send the trust data to a member that missed a key rotation and therefore finds no leader."""
        if self._mesh.caller_id(request) is None and self._mesh.tls:
            raise web.HTTPForbidden(text="only cluster members may request this")
        if not self._follower.has_synced:
            raise web.HTTPServiceUnavailable(text="this node does not know the cluster's members yet")
        identity = self._identity_manager.identity
        bundle = TrustBundle(
            revision=0,
            authorities=[identity.ca_cert, *identity.also_trusted],
            gossip_keys=list(identity.gossip_keys),
        )
        return web.Response(body=encode(bundle), content_type="application/msgpack")
