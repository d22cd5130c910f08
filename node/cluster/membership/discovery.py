"""Discovers the other nodes through gossip, and updates the peer connections to match.

This module passes discovered addresses to the mesh, and maintains the connections that work needs: worker to voter, and
voter to voter. It also stores the addresses, so that a fully stopped cluster can restart without `--join`.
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
from node.identity.sites import site_of
from node.peers.mesh import Mesh
from node.peers.settings import TrafficClass
from node.system.beat import phase_s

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
"""The number of stored addresses. It is enough to find a live node, and few enough to rewrite on every change."""


@dataclass(frozen=True, slots=True)
class DiscoveredPeer:
    """Another node, as gossip reports it."""

    id: str
    address: str  # host:port of its cluster port
    state: GossipState
    meta: NodeMeta


class PeerDiscovery:
    """Runs this node's gossip member. The owner calls `run` in a task, and `started` completes once the
    port is bound.
    """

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
        """Create the gossip member. Raises gossip's `SettingsInvalid` or `MetaTooLarge`."""
        self._node_id = node_id
        self._mesh = mesh
        self._addresses_file = addresses_file
        self._is_voter = "voter" in meta.roles
        self._meta = meta
        self._seeds = tuple(seeds)
        self._addresses = read_addresses(addresses_file)  # newest last; includes dead nodes, which may return
        known = [address for address in self._addresses if address not in seeds]
        self._known: dict[str, str] = {}  # id -> address of each live node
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
        for cls in (TrafficClass.RAFT, TrafficClass.API):  # these are dialled regardless of the gossip state
            mesh.handle(cls, on_up=self._gossip.on_reconnected)
        self._running = False
        self._listeners: list[Callable[[DiscoveredPeer], None]] = []
        self.started = asyncio.get_running_loop().create_future()

    def add_listener(self, listener: Callable[[DiscoveredPeer], None]) -> None:
        """Register a callback for changes of a peer. It must not block."""
        self._listeners.append(listener)

    def remove_listener(self, listener: Callable[[DiscoveredPeer], None]) -> None:
        """Remove a callback that `add_listener` registered."""
        self._listeners.remove(listener)

    async def run(self) -> None:
        """Run gossip until cancelled. Raises `OSError` for port errors, or `IdConflict`."""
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
        """Announce this node's departure, so that the others need not detect it as a failure."""
        if self._running:
            await self._gossip.leave(timeout_s)

    # ---- known peers ---------------------------------------------------------------------------------------

    @property
    def address(self) -> str:
        """The host:port at which other nodes reach this one."""
        return str(self._gossip.address)

    @property
    def join_error(self) -> str:
        """An explanation, with advice, of why no other node was found, or "" if one was."""
        status = self._gossip.status()
        if not status.join_error:
            return ""
        places = ", ".join(status.seeds[:_SEEDS_SHOWN]) + (" …" if len(status.seeds) > _SEEDS_SHOWN else "")
        return (
            f"no other node responds at {places}. Start the missing nodes, or, if their addresses have "
            f"changed, start this node with --join HOST:PORT of one of them; last error: {status.join_error}"
        )

    @property
    def last_error(self) -> str:
        """The last error from searching for other nodes, or "" if one was found."""
        return self._gossip.status().join_error

    def set_meta(self, meta: NodeMeta) -> None:
        """Spread new metadata."""
        self._meta = meta
        if self._running:
            self._gossip.set_meta(encode_meta(meta))

    def set_gossip_keys(self, keys: Sequence[bytes]) -> None:
        """Encrypt with the first key from now on, and decrypt with any of them."""
        self._keyring.replace(keys)

    def exclude(self, node_id: str) -> None:
        """Ignore all gossip from and about a node that was removed from the cluster."""
        self._gossip.exclude(node_id)

    def restrict_to(self, node_ids: Collection[str] | None) -> None:
        """Restrict gossip to these nodes, or lift the restriction with None."""
        if self._running:
            self._gossip.keep_among(node_ids)

    def known_addresses(self) -> list[str]:
        """Return the cluster ports of other nodes, from this run and earlier ones."""
        return list(dict.fromkeys((*self._known.values(), *self._addresses, *self._seeds)))

    def get(self, node_id: str) -> DiscoveredPeer | None:
        """Return a node, or None if gossip does not know it."""
        if not self._running:
            return None
        row = self._gossip.get(node_id)
        return None if row is None else _neighbour(row)

    def state_of(self, node_id: str) -> GossipState:
        """Return a node's gossip state."""
        found = self.get(node_id)
        return "unknown" if found is None else found.state

    def is_alive(self, node_id: str) -> bool:
        """Return whether the node is alive or only suspected."""
        return self.state_of(node_id) in ("alive", "suspect")

    def round_trip_s(self, node_id: str) -> float | None:
        """Return the round-trip time that probes measured. It is available only for nodes in other regions."""
        return self._gossip.round_trip_s(node_id)

    def live(self) -> list[DiscoveredPeer]:
        """Return all live nodes, including this one."""
        if not self._running:
            return []
        return [_neighbour(row) for row in self._gossip.live_members()]

    def figures(self) -> dict[str, Any]:
        """Return member counts by state and probe statistics, for the metrics."""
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

    # ---- event handling ------------------------------------------------------------------------------------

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
                self._mesh.forget(neighbour.id)  # workers are often replaced, each with a new id
        for listener in self._listeners:
            listener(neighbour)

    def _link_down(self, peer: str, reason: str) -> None:
        """Make gossip check the peer immediately.

        Every node is connected to every voter, so this detects failures quickly even while gossip is idle.
        """
        if self._running:
            self._gossip.probe_soon(peer)

    def _remember(self, address: str) -> None:
        """Store an address, on a best-effort basis. At worst, a lost write makes a restart need `--join`."""
        others = [known for known in self._addresses if known != address]
        self._addresses = [*others[1 - ADDRESSES_MAX :], address]
        temporary = self._addresses_file.with_suffix(".tmp")
        try:
            temporary.write_text(json.dumps(self._addresses) + "\n")
            os.replace(temporary, self._addresses_file)
        except OSError as error:
            log.warning(
                "cannot save the addresses of the other nodes",
                extra={"event": "cluster.addresses_unwritten", "error": str(error)},
            )


def _neighbour(row: Member) -> DiscoveredPeer:
    return DiscoveredPeer(row.node_id, str(row.address), _STATES[row.state], _meta_of(row.meta))


def _meta_of(encoded: bytes) -> NodeMeta:
    try:
        return decode_meta(encoded)
    except MalformedGossipMessage:
        return NodeMeta()  # from a version with another metadata format


def _region_of(meta: bytes) -> str:
    return site_of(_meta_of(meta).labels).region


def read_addresses(path: Path) -> list[str]:
    """Return the addresses that earlier runs stored, or [] if they cannot be read."""
    try:
        found = json.loads(path.read_text())
    except OSError, ValueError:
        return []
    return (
        [address for address in found if isinstance(address, str)][:ADDRESSES_MAX]
        if isinstance(found, list)
        else []
    )
