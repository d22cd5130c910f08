"""The extension points for routing requests and payloads in a cluster whose nodes are far apart.

The regions feature implements them, and sets `LeaderWatch.vicinity` while the node knows of another region. Otherwise
every request goes directly to the leader, and all voters count as equally near.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Awaitable, Callable

from node.coordinator.engine import ExecutionEvent
from node.errors import ThaiyyalError


class ReadRouter(ABC):
    """Sends reads to a nearby replica. It also sees the leader's responses, so that reads stay monotonic."""

    @abstractmethod
    async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes:
        """Call the leader's engine like `EngineRpc.call`. Later reads are at least as recent as the response."""

    @abstractmethod
    def invalidate_floor(self) -> None:
        """Send the next read to the leader, after a response from it that did not go through `call`."""

    @abstractmethod
    def changed(self, resource_id: str) -> None:
        """Record that a change to this execution or workflow has just been acknowledged."""

    @abstractmethod
    async def read(
        self,
        method: str,
        payload: Callable[[], bytes],
        from_leader: Callable[[], Awaitable[bytes]],
        *,
        thing: str = "",
        wait_s: float = 0.0,
    ) -> bytes:
        """Read from a local replica, or else call `from_leader`. Raises their errors or `Unavailable`."""

    @abstractmethod
    async def read_replica(self, method: str, payload: Callable[[], bytes]) -> bytes | None:
        """Return a local replica's response, or None if no replica is usable. Raises the replica's error."""

    @abstractmethod
    def events(self, execution_id: str, after: int) -> AsyncGenerator[ExecutionEvent | None]:
        """Yield the events that local replicas have, then None if that is all. Otherwise the leader has the rest."""

    @abstractmethod
    async def can_answer(self) -> bool:
        """Return whether any replica can serve reads while this node is cut off."""


class PayloadRouter(ABC):
    """Decides how many copies of a payload to wait for, and where to fetch its chunks."""

    @abstractmethod
    def wants_more_copies(self, holders: set[str], pending: list[str], voters: list[str]) -> bool:
        """Return whether to wait for `pending` voters although the `holders` are already a majority."""

    @abstractmethod
    def sources(self, voters: list[str]) -> list[str]:
        """Return the voters to ask for a chunk, best first."""

    @abstractmethod
    async def fetch_chunk(self, name: bytes, digest: bytes, voters: list[str]) -> bytes:
        """Fetch a chunk of the payload `name`, and possibly store it. Raises `Unavailable`."""


class Topology(ABC):
    """One node's view of which nodes are near, and of whether it is cut off from the leader."""

    reads: ReadRouter
    payloads: PayloadRouter
    response_header: bytes
    """A header line for the API's successful responses."""

    @abstractmethod
    def nearest_first(self, node_ids: list[str]) -> list[str]:
        """Sort nodes by their distance. The sort is stable."""

    @abstractmethod
    def replicas_here(self) -> list[str]:
        """Return the local nodes that may have a replica."""

    @abstractmethod
    def reaches(self, node_id: str) -> bool:
        """Return whether any connection to the node is up."""

    @abstractmethod
    def latency_allowance_s(self, node_id: str) -> float:
        """Return the extra timeout for a call to the node."""

    @abstractmethod
    def cut_off(self) -> str:
        """Explain why this node cannot accept writes, or return "" if it is not cut off."""

    @abstractmethod
    async def wait_leader(self, timeout_s: float) -> None:
        """Wait until the leader is reachable. Raises `Unavailable` on timeout, or if this node is cut off."""

    @abstractmethod
    async def unless_cut_off[T](self, work: Awaitable[T]) -> T:
        """Await a call to the leader. Raises `OutcomeUnknown` if this node is cut off in the meantime."""

    @abstractmethod
    def with_failover_hint(self, error: ThaiyyalError) -> ThaiyyalError:
        """Return the error for an API client, with advice on where to send the request if this node is cut off."""
