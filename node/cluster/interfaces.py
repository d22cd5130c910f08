"""What the control of the cluster needs of the other parts: small Protocols, so that each can be tested alone."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Protocol

from node.cluster.membership.discovery import GossipState
from node.cluster.membership.facts import UnaryRpc
from node.coordinator.clock import Clock
from node.coordinator.state.cluster.members import ClusterMember, StoredJoinToken, TokenRole
from node.coordinator.state.commands import Command
from node.coordinator.state.state import State
from node.language.messages import ResourceSize
from node.peers.settings import TrafficClass
from node.peers.status import PeerConnectionStatus
from node.resource_offer import ResourceOffer
from raft.machine import RaftStatus


class ControlCalls(UnaryRpc, Protocol):
    """`node.links.calls.Calls`; a call to the own node runs the handler here."""

    def serve_stream(self, method: str, handler: Callable[[str, bytes], AsyncIterator[bytes]]) -> None: ...

    def stream(self, peer: str, method: str, payload: bytes) -> AsyncIterator[bytes]: ...


class RaftControl(Protocol):
    """`raft.Raft`."""

    @property
    def is_leader(self) -> bool: ...

    @property
    def rests(self) -> bool: ...

    def status(self) -> RaftStatus: ...

    async def add_learner(self, node_id: str, address: str = "") -> int: ...

    async def promote(self, node_id: str) -> int: ...

    async def remove(self, node_id: str) -> int: ...

    async def transfer_leadership(self, target: str | None = None) -> str: ...


class MembershipStore(Protocol):
    """`node.coordinator.coordinator.Coordinator`."""

    clock: Clock

    @property
    def is_leading(self) -> bool: ...

    @property
    def history_complete(self) -> bool: ...

    @property
    def storage_problem(self) -> str | None: ...

    @property
    def has_keys(self) -> bool: ...

    @property
    def state(self) -> State: ...

    async def propose(self, command: Command) -> Any: ...

    def set_relief(self, relief_s: Callable[[], float | None]) -> None: ...

    def set_wall(self, wall: Callable[[], float]) -> None: ...

    def members(self) -> list[ClusterMember]: ...

    def payloads_complete(self) -> bool: ...

    def payloads_awaited_s(self) -> float: ...

    def segments_complete(self) -> bool: ...

    def stats(self) -> dict[str, Any]: ...

    def cluster_level(self) -> int: ...

    async def raise_level(self) -> bool: ...

    async def create_token(
        self, role: TokenRole, ttl_s: float, uses: int, note: str = ""
    ) -> tuple[bytes, StoredJoinToken]: ...

    async def list_tokens(self) -> list[StoredJoinToken]: ...

    async def revoke_token(self, hash: bytes) -> None: ...

    async def pause_member(
        self, id: str, on: bool = True, *, by: str = "", reason: str = ""
    ) -> ClusterMember: ...

    async def drain_member(
        self, id: str, on: bool = True, *, within_s: float | None = None
    ) -> ClusterMember: ...

    async def remove_member(self, id: str, *, revoked: bool = False) -> None: ...


class WorkerDirectory(Protocol):
    """`node.coordinator.leader.remote.RemoteWorkers`: of use while this node leads."""

    def status_of(self, node_id: str) -> str:
        """up | joining | deaf | down"""
        ...

    def running_of(self, node_id: str) -> int:
        """Tasks that it has now."""
        ...

    def why_no_sandbox(self, node_id: str) -> str | None:
        """What it lacks for them; "": it has walls. None: it has not told."""
        ...

    def empty_at(self, node_id: str, gone_by: float | None) -> tuple[float, float] | None:
        """When the last of these is expected to end. None: too little is known."""
        ...

    def capacity_of(self, node_id: str) -> tuple[ResourceOffer, ResourceSize] | None:
        """What it offers to steps with `resources`, and what of that is reserved. None: it has told no offer."""
        ...

    async def expel(self, node_id: str) -> None:
        """Before a removal: what it has is committed as lost."""
        ...


class RotationControl(Protocol):
    """`node.cluster.rotating.Rotating`: of use while this node leads."""

    async def replace_ca(self, *, finish: bool) -> str: ...

    async def replace_gossip_keys(self) -> str: ...

    def expires_at(self, node_id: str) -> float | None: ...

    def explain(self) -> str: ...


class GossipStateSource(Protocol):
    """`node.cluster.neighbours.Neighbours`."""

    def state_of(self, node_id: str) -> GossipState: ...


class PeerStatusSource(Protocol):
    """`node.links.mesh.Mesh`."""

    def is_up(self, peer: str, cls: TrafficClass) -> bool: ...

    def links(self) -> Sequence[PeerConnectionStatus]: ...

    def is_refused_by(self, node_id: str) -> bool: ...


OnLeft = Callable[[], None]
Handler = Callable[[str, bytes], Awaitable[bytes]]
