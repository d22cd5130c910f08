"""Trust in one node, put together: its identity, who signs, whom it follows, and what changes with it.

`TrustParts` is made with the mesh, `run` when the others can be reached. What a new identity means for links and
gossip is here and nowhere else.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import Final

from aiohttp import web
from cryptography import x509

from node.cluster.asking import Asker
from node.cluster.following import TrustFollower
from node.cluster.leader_watch import LeaderWatch
from node.cluster.neighbours import Neighbours
from node.cluster.rotating import Rotating
from node.cluster.signing import Signing
from node.cluster.trust_wire import TRUST_PATH, Trusted, encode
from node.coordinator.coordinator import Coordinator
from node.errors import ThaiyyalError
from node.identity.authority import is_issued_by
from node.identity.identity import Identity
from node.identity.keeper import IdentityKeeper
from node.identity.outsiders import Outsiders
from node.identity.own_pki import OwnPki, follow_files
from node.links.calls import Calls
from node.links.door import Door
from node.links.mesh import Mesh

_ASK_AGAIN_S: Final = 0.1


class TrustParts:
    """`signing` for joins, `rotating` for operators (None without a replica)."""

    def __init__(
        self,
        *,
        keeper: IdentityKeeper,
        mesh: Mesh,
        calls: Calls,
        watch: LeaderWatch,
        neighbours: Neighbours,
        coordinator: Coordinator | None,
        voters: Callable[[], frozenset[str]],
        witnesses: Callable[[], frozenset[str]] = frozenset,
        certificate_life_s: float,
        own_pki: OwnPki | None = None,
    ) -> None:
        """Before the mesh listens: from then on nobody gets in of whom this node knows that he was removed."""
        self._own_pki = own_pki
        self._keeper = keeper
        self._mesh = mesh
        self._neighbours = neighbours
        self._coordinator = coordinator
        self._refused: set[str] = set()
        self.signing = Signing(
            keeper=keeper,
            calls=calls,
            watch=watch,
            members=coordinator.members if coordinator is not None else None,
            voters=lambda: voters() - witnesses(),
            **({"trust": coordinator.trust} if coordinator is not None else {}),
            barrier=coordinator.read_barrier if coordinator is not None else None,
            life_s=certificate_life_s,
        )
        self.rotating: Rotating | None = None
        if coordinator is not None:
            self.rotating = Rotating(
                keeper=keeper,
                signing=self.signing,
                calls=calls,
                coordinator=coordinator,
                leads=lambda: coordinator.is_leading,
                voters=voters,
                cluster_time=lambda: coordinator.replica.state.now,
            )
        clock = asyncio.get_running_loop().time
        self._door = Door(members=self._members, voters=voters, clock=clock, node_id=keeper.identity.node_id)
        mesh.use_door(self._door)
        self._outsiders = Outsiders(keeper.data_dir)
        self.refuse(self._outsiders.ids)
        if coordinator is not None:
            self.refuse(coordinator.removed_members())
        self._follower = TrustFollower(
            keeper=keeper,
            watch=watch,
            asker=Asker(calls, watch, clock=clock),
            ask=mesh.client.ask,
            addresses=neighbours.known_addresses,
            signing=self.signing,
            on_removed=self._hear_removed,
        )
        keeper.add_listener(self._identity_changed)
        mesh.add_route("POST", TRUST_PATH, self._tell_member)

    async def run(self) -> None:
        """Until cancelled; begins when the log is open."""
        self._door.begin()
        async with asyncio.TaskGroup() as group:
            if self._coordinator is not None:
                group.create_task(self._catch_up(self._coordinator), name="trust-catch-up")
            group.create_task(self._follower.run(), name="trust-follower")
            if self._own_pki is not None:
                group.create_task(follow_files(self._own_pki, self._keeper), name="own-pki")
            if self.rotating is not None:
                group.create_task(self.rotating.run(), name="trust-rotation")
                group.create_task(self.signing.run(), name="signing")

    def members_changed(self) -> None:
        """The replica here has other members, or another trust."""
        if self._coordinator is not None:
            self.refuse(self._coordinator.removed_members())
        if self.rotating is not None:
            self.rotating.changed()

    def refuse(self, removed: Iterable[str]) -> None:
        """Nobody talks to a node that was removed."""
        for node_id in removed:
            if node_id not in self._refused and node_id != self._keeper.identity.node_id:
                self._refused.add(node_id)
                self._mesh.refuse(node_id)
                self._neighbours.exclude(node_id)

    async def _hear_removed(self, removed: list[str]) -> None:
        """By the leader's word. Raises OSError when it cannot be kept for the next start."""
        self.refuse(removed)
        self._open_door()
        await self._outsiders.keep(removed)

    async def _catch_up(self, coordinator: Coordinator) -> None:
        """Whoever votes hears from the log, whether or not a question reaches the leader."""
        while not self._door.is_open:
            try:
                await coordinator.read_barrier()
            except ThaiyyalError:  # no leader yet
                await asyncio.sleep(_ASK_AGAIN_S)
            else:
                self.members_changed()
                self._open_door()

    def _open_door(self) -> None:
        if not self._door.is_open:
            self._door.open()
            self._mesh.door_opened()

    def _members(self) -> frozenset[str]:
        members = self._coordinator.members() if self._coordinator is not None else []
        return frozenset(member.id for member in members)

    def _identity_changed(self, before: Identity, now: Identity) -> None:
        self._mesh.client.use_tls(self._keeper.client_tls)
        self._neighbours.set_gossip_keys(now.gossip_keys)
        trusted = (now.ca_cert, *now.also_trusted)
        if not now.is_external and not {before.ca_cert, *before.also_trusted} <= set(trusted):
            self._mesh.renew_links(self._is_trusted)

    def _is_trusted(self, der: bytes) -> bool:
        """By the CAs of this moment: another may have come since the last one went."""
        identity, certificate = self._keeper.identity, x509.load_der_x509_certificate(der)
        authorities = (identity.ca_cert, *identity.also_trusted)
        return identity.is_external or any(is_issued_by(certificate, each) for each in authorities)

    async def _tell_member(self, request: web.Request) -> web.Response:
        """For a node that was away while keys were replaced: it has a certificate, and finds no leader."""
        if self._mesh.caller_id(request) is None and self._mesh.tls:
            raise web.HTTPForbidden(text="only members are told")
        if not self._follower.has_heard:
            raise web.HTTPServiceUnavailable(text="this node has not heard yet who is a member")
        identity = self._keeper.identity
        told = Trusted(
            revision=0,
            authorities=[identity.ca_cert, *identity.also_trusted],
            gossip_keys=list(identity.gossip_keys),
        )
        return web.Response(body=encode(told), content_type="application/msgpack")
