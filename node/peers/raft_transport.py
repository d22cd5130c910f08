"""Carries Raft's frames over peer connections of class `raft`."""

from __future__ import annotations

from collections.abc import Mapping

from node.peers.mesh import Mesh
from node.peers.settings import TrafficClass
from raft.messages import PARTIAL_FRAME_NOTICE
from raft.transport import OnFrame, OnLinkClosed


class MeshTransport:
    """Implements `raft.transport.Transport`, and maintains connections to the Raft members.

    Frames can be sent to any connected peer, so that a learner can respond to a leader that it does not know yet.
    """

    def __init__(self, mesh: Mesh) -> None:
        self._mesh = mesh
        self._members: set[str] = set()
        self._on_frame: OnFrame | None = None
        self._on_link_closed: OnLinkClosed | None = None
        self._closed = False

    async def start(self, node_id: str, on_frame: OnFrame, on_link_closed: OnLinkClosed) -> None:
        if node_id != self._mesh.node_id:
            raise ValueError(f"Raft has the node id {node_id}, but the mesh has {self._mesh.node_id}")
        self._on_frame = on_frame
        self._on_link_closed = on_link_closed
        self._mesh.handle(TrafficClass.RAFT, on_frames=self._on_frames, on_down=self._on_down)

    def set_members(self, addresses: Mapping[str, str]) -> None:
        """Maintain connections to exactly these members. Their addresses are a fallback, because gossip's
        are newer.
        """
        members = {peer for peer in addresses if peer != self._mesh.node_id}
        for peer in sorted(self._members - members):
            self._mesh.want(peer, TrafficClass.RAFT, False)
        for peer in sorted(members):
            if addresses[peer] and self._mesh.address_of(peer) is None:
                self._mesh.set_address(peer, addresses[peer])
            self._mesh.want(peer, TrafficClass.RAFT)
        self._members = members

    def send(self, to: str, frame: bytes) -> None:
        self._mesh.send(to, TrafficClass.RAFT, frame)

    async def close(self) -> None:
        """Stop delivering frames to Raft. The mesh stays open."""
        self._closed = True
        for peer in sorted(self._members):
            self._mesh.want(peer, TrafficClass.RAFT, False)
        self._members = set()

    def _on_frames(self, peer: str, frames: list[bytes]) -> None:
        on_frame = self._on_frame
        assert on_frame is not None
        for frame in frames or (PARTIAL_FRAME_NOTICE,):
            if not self._closed:
                on_frame(peer, frame)

    def _on_down(self, peer: str, reason: str) -> None:
        if not self._closed and self._on_link_closed is not None:
            self._on_link_closed(peer)
