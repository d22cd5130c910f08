"""Limits gossip's view of the nodes to the regions in which one partition runs."""

from __future__ import annotations

from collections.abc import Callable

from node.cluster.background import NodeContext
from node.cluster.membership.discovery import DiscoveredPeer
from node.identity.sites import site_of


class PartitionPeers:
    """The peers of one partition. A partition that stays in one region works as in a cluster without regions."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._listeners: list[Callable[[DiscoveredPeer], None]] = []
        self.get = node.discovery.get
        self.round_trip_s = node.discovery.round_trip_s
        node.discovery.add_listener(self._on_change)

    def add_listener(self, listener: Callable[[DiscoveredPeer], None]) -> None:
        """Register a callback for changes of a peer."""
        self._listeners.append(listener)

    def announce_known(self) -> None:
        """Report the live peers to the listeners, because a partition can start long after gossip."""
        for peer in self._node.discovery.live():
            if peer.id != self._node.node_id:
                self._on_change(peer)

    def close(self) -> None:
        """Stop following gossip."""
        self._node.discovery.remove_listener(self._on_change)

    def _on_change(self, peer: DiscoveredPeer) -> None:
        if self._node.partition.allows(site_of(peer.meta.labels).region):
            for listener in self._listeners:
                listener(peer)
