"""What the control of the cluster needs of the other parts: small Protocols, so that each can be tested alone."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Protocol

from node.cluster.facts import CallFace
from node.cluster.neighbours import GossipState
from node.coordinator.clock import Clock
from node.coordinator.state.commands import Command
from node.coordinator.state.members import Member, Token, TokenRole
from node.coordinator.state.state import State
from node.links.settings import LinkClass
from node.links.status import LinkStatus
from node.offer import Offer
from raft.machine import Status
from workflow.messages import Size


class ControlCalls(CallFace, Protocol):
    """`node.links.calls.Calls`; a call to the own node runs the handler here."""

    def serve_stream(self, method: str, handler: Callable[[str, bytes], AsyncIterator[bytes]]) -> None: ...

    def stream(self, peer: str, method: str, payload: bytes) -> AsyncIterator[bytes]: ...


class LogFace(Protocol):
    """`raft.Raft`."""

    @property
    def is_leader(self) -> bool: ...

    @property
    def rests(self) -> bool: ...

    def status(self) -> Status: ...

    async def add_learner(self, node_id: str, address: str = "") -> int: ...

    async def promote(self, node_id: str) -> int: ...

    async def remove(self, node_id: str) -> int: ...

    async def transfer_leadership(self, target: str | None = None) -> str: ...


class MembersFace(Protocol):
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

    def members(self) -> list[Member]: ...

    def payloads_complete(self) -> bool: ...

    def payloads_awaited_s(self) -> float: ...

    def segments_complete(self) -> bool: ...

    def stats(self) -> dict[str, Any]: ...

    def cluster_level(self) -> int: ...

    async def raise_level(self) -> bool: ...

    async def create_token(
        self, role: TokenRole, ttl_s: float, uses: int, note: str = ""
    ) -> tuple[bytes, Token]: ...

    async def list_tokens(self) -> list[Token]: ...

    async def revoke_token(self, hash: bytes) -> None: ...

    async def pause_member(self, id: str, on: bool = True, *, by: str = "", reason: str = "") -> Member: ...

    async def drain_member(self, id: str, on: bool = True, *, within_s: float | None = None) -> Member: ...

    async def remove_member(self, id: str, *, revoked: bool = False) -> None: ...


class WorkersFace(Protocol):
    """`node.coordinator.leader.remote.RemoteWorkers`: of use while this node leads."""

    def status_of(self, node_id: str) -> str:
        """up | joining | deaf | down"""
        ...

    def running_of(self, node_id: str) -> int:
        """Tasks that it has now."""
        ...

    def why_no_walls(self, node_id: str) -> str | None:
        """What it lacks for them; "": it has walls. None: it has not told."""
        ...

    def empty_at(self, node_id: str, gone_by: float | None) -> tuple[float, float] | None:
        """When the last of these is expected to end. None: too little is known."""
        ...

    def room_of(self, node_id: str) -> tuple[Offer, Size] | None:
        """What it offers to steps with `resources`, and what of that is reserved. None: it has told no offer."""
        ...

    async def expel(self, node_id: str) -> None:
        """Before a removal: what it has is committed as lost."""
        ...


class RotationFace(Protocol):
    """`node.cluster.rotating.Rotating`: of use while this node leads."""

    async def replace_ca(self, *, finish: bool) -> str: ...

    async def replace_gossip_keys(self) -> str: ...

    def expires_at(self, node_id: str) -> float | None: ...

    def explain(self) -> str: ...


class GossipFace(Protocol):
    """`node.cluster.neighbours.Neighbours`."""

    def state_of(self, node_id: str) -> GossipState: ...


class MeshFace(Protocol):
    """`node.links.mesh.Mesh`."""

    def is_up(self, peer: str, cls: LinkClass) -> bool: ...

    def links(self) -> Sequence[LinkStatus]: ...

    def is_refused_by(self, node_id: str) -> bool: ...


OnLeft = Callable[[], None]
Handler = Callable[[str, bytes], Awaitable[bytes]]
