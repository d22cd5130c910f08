"""Exposes the mesh's task connections to the task sessions (node/worker/task_protocol.py)."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from node.identity.node_roles import NodeRole
from node.peers.mesh import Mesh
from node.peers.settings import TrafficClass
from node.worker.task_protocol import OnFrames


class MeshTaskLinks:
    """Implements `node.worker.task_protocol.TaskTransport` on top of a `Mesh`."""

    def __init__(self, mesh: Mesh) -> None:
        self._mesh = mesh

    def send(self, peer: str, frame: bytes) -> bool:
        """See TaskLinks."""
        return self._mesh.send(peer, TrafficClass.TASK, frame)

    def handle(
        self,
        *,
        on_frames: OnFrames,
        on_up: Callable[[str], None],
        on_down: Callable[[str, str], None],
    ) -> None:
        """See TaskLinks."""
        self._mesh.handle(TrafficClass.TASK, on_frames=on_frames, on_up=on_up, on_down=on_down)

    def peers_up(self) -> Sequence[str]:
        """See TaskLinks."""
        return self._mesh.peers_up(TrafficClass.TASK)

    def role_of(self, peer: str) -> NodeRole | None:
        """See TaskLinks."""
        return self._mesh.role_of(peer, TrafficClass.TASK)
