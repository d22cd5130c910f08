"""Who is out there: gossip under the node, and what follows from it for the links.

Gossip finds members and their addresses; this file puts the addresses into the mesh, keeps the links up that work needs
(workers with voters, voters with each other), and remembers addresses over restarts, so that a cluster that was
stopped as a whole finds itself again without `--join`.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Literal

from gossip import Address, Gossip, Keyring, Member, MemberEvent, NodeMeta, State, decode_meta, encode_meta
from gossip.errors import MalformedGossipMessage
from gossip.settings import GossipSettings
from gossip.stream import Streams
from node.beat import phase_s
from node.peers.mesh import Mesh
from node.peers.settings import TrafficClass
from node.sites import site_of

log = logging.getLogger(__name__)

GossipState = Literal["alive", "suspect", "dead", "left", "unknown"]
_STATES: Final[dict[State, GossipState]] = {
    State.UNKNOWN: "unknown",
    State.ALIVE: "alive",
    State.SUSPECT: "suspect",
    State.DEAD: "dead",
    State.LEFT: "left",
}
_SEEDS_SHOWN: Final = 5
ADDRESSES_MAX: Final = 32
"""Remembered over restarts: enough to find a living one, small enough to be written at each change."""


@dataclass(frozen=True, slots=True)
class DiscoveredPeer:
    """Another node as gossip tells it."""

    id: str
    address: str  # host:port of its cluster port
    state: GossipState
    meta: NodeMeta


class PeerDiscovery:
    """Owner of the gossip member of this node. `run` in a task of the owner; `started` is set when it is bound."""

    def __init__(
        self,
        *,
        node_id: str,
        cluster_id: str,
        gossip_keys: Sequence[bytes],
        bind: Address,
        advertise_host: str | None,
        seeds: Sequence[str],
        meta: NodeMeta,
        mesh: Mesh,
        streams: Streams,
        addresses_file: Path,
    ) -> None:
        """`remembered`: the file of addresses. Raises gossip's SettingsInvalid, MetaTooLarge."""
        self._node_id = node_id
        self._mesh = mesh
        self._addresses_file = addresses_file
        self._is_voter = "voter" in meta.roles
        self._meta = meta
        self._seeds = tuple(seeds)
        self._addresses = read_addresses(addresses_file)  # newest last; the dead may come back
        known = [address for address in self._addresses if address not in seeds]
        self._known: dict[str, str] = {}  # id -> address, of all that live
        self._keyring = Keyring(gossip_keys)
        self._gossip = Gossip(
            node_id=node_id,
            keyring=self._keyring,
            cluster_id=cluster_id,
            bind=bind,
            advertise_host=advertise_host,
            seeds=[*seeds, *known],
            meta=encode_meta(meta),
            streams=streams,
            on_event=self._on_event,
            settings=GossipSettings(
                phase_s=phase_s(asyncio.get_running_loop()), rest_periods=2, rest_exchanges=4
            ),
            place_of=_region_of,
        )
        for cls in (TrafficClass.RAFT, TrafficClass.TASK):
            mesh.handle(cls, on_down=self._link_down)
        for cls in (TrafficClass.RAFT, TrafficClass.API):  # these are dialled whatever gossip believes
            mesh.handle(cls, on_up=self._gossip.on_reconnected)
        self._running = False
        self._listeners: list[Callable[[DiscoveredPeer], None]] = []
        self.started = asyncio.get_running_loop().create_future()

    def add_listener(self, listener: Callable[[DiscoveredPeer], None]) -> None:
        """Called after each change of a neighbour; it must not block."""
        self._listeners.append(listener)

    async def run(self) -> None:
        """Gossip until cancelled. Raises what ended it: OSError (the port), IdConflict."""
        try:
            async with self._gossip:
                self._running = True
                if not self.started.done():
                    self.started.set_result(None)
                try:
                    await asyncio.Event().wait()
                finally:
                    self._running = False
        except BaseException as error:
            if not self.started.done():
                if isinstance(error, Exception):
                    self.started.set_exception(error)
                    return
                self.started.cancel()
            raise

    async def leave(self, timeout_s: float) -> None:
        """Tell the others that we go, so that nobody has to find out."""
        if self._running:
            await self._gossip.leave(timeout_s)

    # ---- what is known ----------------------------------------------------------------------------------------

    @property
    def address(self) -> str:
        """Where others reach us: host:port."""
        return str(self._gossip.address)

    @property
    def join_error(self) -> str:
        """Why no other node was found, and what to do; "" when one was."""
        status = self._gossip.status()
        if not status.join_error:
            return ""
        places = ", ".join(status.seeds[:_SEEDS_SHOWN]) + (" …" if len(status.seeds) > _SEEDS_SHOWN else "")
        return (
            f"no other node answers at {places}: start those that are missing, or, if they listen elsewhere now, start "
            f"this one with --join HOST:PORT of one of them; last word: {status.join_error}"
        )

    @property
    def last_error(self) -> str:
        """Of the search for others; "" when one was found."""
        return self._gossip.status().join_error

    def set_meta(self, meta: NodeMeta) -> None:
        """Spread new metadata."""
        self._meta = meta
        if self._running:
            self._gossip.set_meta(encode_meta(meta))

    def set_gossip_keys(self, keys: Sequence[bytes]) -> None:
        """Seal with the first from now on, and open what is sealed with any of them."""
        self._keyring.replace(keys)

    def exclude(self, node_id: str) -> None:
        """It was removed from the cluster: what it says, and what is said of it, counts no more."""
        self._gossip.exclude(node_id)

    def restrict_to(self, node_ids: Collection[str] | None) -> None:
        """Gossip with these only; None: with all again."""
        if self._running:
            self._gossip.keep_among(node_ids)

    def known_addresses(self) -> list[str]:
        """Cluster ports of other nodes, of now and of earlier runs."""
        return list(dict.fromkeys((*self._known.values(), *self._addresses, *self._seeds)))

    def get(self, node_id: str) -> DiscoveredPeer | None:
        """One node; None if nothing was ever heard of it."""
        if not self._running:
            return None
        row = self._gossip.get(node_id)
        return None if row is None else _neighbour(row)

    def state_of(self, node_id: str) -> GossipState:
        """What gossip believes of a node."""
        found = self.get(node_id)
        return "unknown" if found is None else found.state

    def is_alive(self, node_id: str) -> bool:
        """Alive, or not yet given up."""
        return self.state_of(node_id) in ("alive", "suspect")

    def round_trip_s(self, node_id: str) -> float | None:
        """As the probes have measured it; only of nodes in other regions."""
        return self._gossip.round_trip_s(node_id)

    def live(self) -> list[DiscoveredPeer]:
        """Everybody who lives, this node included."""
        if not self._running:
            return []
        return [_neighbour(row) for row in self._gossip.live_members()]

    def figures(self) -> dict[str, Any]:
        """For the metrics: members by state, and how probes went."""
        if not self._running:
            return {}
        members = dict.fromkeys(_STATES.values(), 0)
        for row in self._gossip.members():
            members[_STATES[row.state]] += 1
        totals = self._gossip.stats().core.totals
        return {
            "members": members,
            "probes": totals.probes,
            "probes_failed": totals.probes_failed,
            "probe": (totals.probes_answered, totals.probe_seconds),
            "refutations": totals.refutations,
        }

    # ---- what follows -----------------------------------------------------------------------------------------

    def _on_event(self, event: MemberEvent) -> None:
        neighbour = _neighbour(event.member)
        if neighbour.id == self._node_id:
            return
        if neighbour.state in ("alive", "suspect"):
            if self._known.get(neighbour.id) != neighbour.address:
                self._known[neighbour.id] = neighbour.address
                self._mesh.set_address(neighbour.id, neighbour.address)
                self._remember(neighbour.address)
            if "voter" in neighbour.meta.roles:
                self._mesh.want(neighbour.id, TrafficClass.TASK)
                self._mesh.want(neighbour.id, TrafficClass.API, self._is_voter)
        elif self._known.pop(neighbour.id, None) is not None:
            self._mesh.want(neighbour.id, TrafficClass.TASK, False)
            self._mesh.want(neighbour.id, TrafficClass.API, False)
            if "voter" not in neighbour.meta.roles:
                self._mesh.forget(neighbour.id)  # workers come and go, each under an id of its own
        for listener in self._listeners:
            listener(neighbour)

    def _link_down(self, peer: str, reason: str) -> None:
        """Each node has a link to each voter: a death is looked into at once, also while gossip rests."""
        if self._running:
            self._gossip.probe_soon(peer)

    def _remember(self, address: str) -> None:
        """A lost write costs no more than a `--join`."""
        others = [known for known in self._addresses if known != address]
        self._addresses = [*others[1 - ADDRESSES_MAX :], address]
        temporary = self._addresses_file.with_suffix(".tmp")
        try:
            temporary.write_text(json.dumps(self._addresses) + "\n")
            os.replace(temporary, self._addresses_file)
        except OSError as error:
            log.warning(
                "the addresses of the other nodes cannot be written",
                extra={"event": "cluster.addresses_unwritten", "error": str(error)},
            )


def _neighbour(row: Member) -> DiscoveredPeer:
    return DiscoveredPeer(row.node_id, str(row.address), _STATES[row.state], _meta_of(row.meta))


def _meta_of(encoded: bytes) -> NodeMeta:
    try:
        return decode_meta(encoded)
    except MalformedGossipMessage:
        return NodeMeta()  # of a version that describes itself otherwise


def _region_of(meta: bytes) -> str:
    return site_of(_meta_of(meta).labels).region


def read_addresses(path: Path) -> list[str]:
    """What `Neighbours` remembered at earlier runs; [] when there is nothing to be read."""
    try:
        found = json.loads(path.read_text())
    except (OSError, ValueError):
        return []
    return (
        [address for address in found if isinstance(address, str)][:ADDRESSES_MAX]
        if isinstance(found, list)
        else []
    )
