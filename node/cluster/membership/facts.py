"""The status report that each node with a Raft log sends to the leader every second.

A voter needs the complete history, and only the node itself knows whether it has that. Facts older than
`FACTS_AGE_MAX_S` count as unknown. The only consequence is that the node is not ready for promotion.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from typing import Final, Protocol

import msgspec
from msgspec import UNSET, Struct, UnsetType

from node.cluster.leader_watch import LeaderWatch
from node.errors import RequestInvalid, ThaiyyalError
from node.system.beat import until_beat

log = logging.getLogger(__name__)

METHOD: Final = "node.facts"
INTERVAL_S: Final = 1.0
FACTS_AGE_MAX_S: Final = 5.0
"""The age at which a report expires. It allows for four lost reports."""
FACTS_MAX: Final = 1_000
"""The maximum number of nodes whose reports are stored. Real clusters have far fewer nodes with a log."""


class NodeFacts(Struct, frozen=True, kw_only=True):
    """A node's report of its own status. Unknown fields are ignored, and new fields need defaults."""

    version: str = ""
    applied_index: int = 0
    history_complete: bool = False
    storage_full: bool = False
    wall: float = 0.0
    """The Unix time on the node's clock."""
    has_keys: bool = False
    """Whether the node's replica holds keys for classified data."""
    value_awaited_s: float | UnsetType = UNSET
    """How long the node has been missing a payload, even if it counts as complete. Sent only in
    multi-region clusters.
    """
    purged_below: int | UnsetType = UNSET
    """See `Coordinator.purged_below`. Not sent by a node that has never received the log."""
    has_moved_records: bool | UnsetType = UNSET
    """See `Coordinator.has_moved_records`. Sent only if it is true."""


class UnaryRpc(Protocol):
    """The non-streaming methods of `node.peers.rpc.PeerRpc`."""

    async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes: ...

    def serve(self, method: str, handler: Callable[[str, bytes], Awaitable[bytes]]) -> None: ...


encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(NodeFacts).decode


class NodeFactsRegistry:
    """Stores the latest report of each other node, for use while this node leads. Times are monotonic."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._known: dict[str, tuple[float, NodeFacts]] = {}

    def get(self, node_id: str) -> NodeFacts | None:
        """Return the node's latest report, unless it has expired."""
        at, facts = self.last(node_id)
        return facts if facts is not None and self._clock() - at <= FACTS_AGE_MAX_S else None

    def last(self, node_id: str) -> tuple[float, NodeFacts | None]:
        """Return the arrival time and content of the node's latest report, however old it is."""
        return self._known.get(node_id, (0.0, None))

    async def handle_report(self, sender: str, payload: bytes) -> bytes:
        """Store a report that was sent to `METHOD`. Raises `RequestInvalid` if it cannot be decoded."""
        try:
            facts = _decode(payload)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise RequestInvalid(f"{sender} sent a malformed status report: {error}") from error
        now = self._clock()
        if len(self._known) >= FACTS_MAX and sender not in self._known:
            self._known = {
                id: report for id, report in self._known.items() if now - report[0] <= FACTS_AGE_MAX_S
            }
        if len(self._known) < FACTS_MAX or sender in self._known:
            self._known[sender] = (now, facts)
        return b""


async def report_facts(
    node_id: str, calls: UnaryRpc, watch: LeaderWatch, facts: Callable[[], NodeFacts], *, interval_s: float
) -> None:
    """Report to the leader every `interval_s` until cancelled. A failed report is superseded by the next one."""
    while True:
        leader = watch.leader_id
        if leader is not None and leader != node_id:
            try:
                await calls.call(leader, METHOD, encode(facts()), timeout_s=interval_s)
            except ThaiyyalError as error:
                log.debug(
                    "cannot send this node's status report to the leader",
                    extra={"event": "cluster.facts_untold", "reason": str(error)},
                )
        await until_beat(interval_s)
