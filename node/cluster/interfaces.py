"""Small Protocols for the components that cluster control depends on, so that it can be tested in isolation."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Literal, Protocol

from msgspec import Struct

from node.cluster.admin import MemberView
from node.cluster.membership.discovery import GossipState
from node.cluster.membership.facts import UnaryRpc
from node.coordinator.clock import Clock
from node.coordinator.engine import ExecutionView, StartRequest
from node.coordinator.leader.cluster_admin import ClusterAdmin
from node.coordinator.state.state import State
from node.errors import ThaiyyalError
from node.language.messages import ResourceSize
from node.peers.settings import TrafficClass
from node.peers.status import PeerConnectionStatus
from node.schema.resource_offer import ResourceOffer
from raft.machine import RaftStatus


class ControlCalls(UnaryRpc, Protocol):
    """The required subset of `node.peers.rpc.PeerRpc`. A call to the local node runs the handler directly."""

    def serve_stream(self, method: str, handler: Callable[[str, bytes], AsyncIterator[bytes]]) -> None: ...

    def stream(self, peer: str, method: str, payload: bytes) -> AsyncIterator[bytes]: ...


class RaftControl(Protocol):
    """The required subset of `raft.Raft`."""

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
    """The required subset of `node.coordinator.coordinator.Coordinator`."""

    clock: Clock
    cluster: ClusterAdmin
    purged_below: int
    has_moved_records: Callable[[], bool]

    @property
    def is_leading(self) -> bool: ...

    @property
    def history_complete(self) -> bool: ...

    @property
    def storage_problem(self) -> str | None: ...

    @property
    def has_keys(self) -> bool: ...

    def set_relief(self, relief_s: Callable[[], float | None]) -> None: ...

    def set_wall(self, wall: Callable[[], float]) -> None: ...

    def payloads_complete(self) -> bool: ...

    def payloads_awaited_s(self) -> float: ...

    def segments_complete(self) -> bool: ...

    def stats(self) -> dict[str, Any]: ...

    @property
    def state(self) -> State: ...


class WorkerDirectory(Protocol):
    """The required subset of `node.coordinator.leader.workers.remote_workers.RemoteWorkers`. Meaningful only on the
    leader.
    """

    def status_of(self, node_id: str) -> str:
        """Return `up`, `joining`, `deaf` or `down`."""
        ...

    def running_of(self, node_id: str) -> int:
        """Return the number of tasks that the node currently has."""
        ...

    def why_no_sandbox(self, node_id: str) -> str | None:
        """Return why the node cannot sandbox steps, "" if it can, or None if it has not reported."""
        ...

    def empty_at(self, node_id: str, gone_by: float | None) -> tuple[float, float] | None:
        """Return the interval in which the node's last task is expected to end, or None if there is too
        little data.
        """
        ...

    def capacity_of(self, node_id: str) -> tuple[ResourceOffer, ResourceSize] | None:
        """Return the node's reservable capacity and the reserved part of it, or None if it has reported none."""
        ...

    async def expel(self, node_id: str) -> None:
        """Commit the node's tasks as lost, in preparation for its removal."""
        ...


class RotationControl(Protocol):
    """The required subset of `node.cluster.pki.rotation_controller.RotationController`. Meaningful only on
    the leader.
    """

    async def replace_ca(self, *, finish: bool) -> str: ...

    async def replace_gossip_keys(self) -> str: ...

    def expires_at(self, node_id: str) -> float | None: ...

    def explain(self) -> str: ...


class Departure(Struct, frozen=True):
    """Asks a partition's leader whether the partition keeps working without a node, and with what fault tolerance."""

    node: str
    verb: Literal["drain", "leave", "remove"]


class OtherPartitions(Protocol):
    """The required subset of `node.cluster.partitions.members.PartitionMembers`."""

    async def check_departure(
        self, request: Departure, labels: dict[str, str], *, force: bool
    ) -> list[str]: ...

    async def with_drain_progress(self, views: list[MemberView]) -> list[MemberView]: ...


class GossipStateSource(Protocol):
    """The required subset of `node.cluster.membership.discovery.PeerDiscovery`."""

    def state_of(self, node_id: str) -> GossipState: ...


class PeerStatusSource(Protocol):
    """The required subset of `node.peers.mesh.Mesh`."""

    def is_up(self, peer: str, cls: TrafficClass) -> bool: ...

    def links(self) -> Sequence[PeerConnectionStatus]: ...

    def is_refused_by(self, node_id: str) -> bool: ...


class ExecutionStarter(Protocol):
    """A callable that starts executions. See `Engine.start`."""

    async def __call__(
        self, requests: Sequence[StartRequest], *, wait_s: float = 0.0
    ) -> list[ExecutionView | ThaiyyalError]: ...


OnLeft = Callable[[], None]
Handler = Callable[[str, bytes], Awaitable[bytes]]
