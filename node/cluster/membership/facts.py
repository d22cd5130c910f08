"""What each node with a log tells the leader of itself each second, as nobody else can know it.

Whoever may get a vote needs all of history, and only the node itself knows whether it has. Facts that are older than
`facts_age_max_s` count as unknown: the node is then not ready for a vote, and nothing else follows from it.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from typing import Final, Protocol

import msgspec
from msgspec import UNSET, Struct, UnsetType

from node.beat import until_beat
from node.cluster.leader_watch import LeaderWatch
from node.errors import RequestInvalid, ThaiyyalError

log = logging.getLogger(__name__)

METHOD: Final = "node.facts"
INTERVAL_S: Final = 1.0
FACTS_AGE_MAX_S: Final = 5.0
"""Four may be lost."""
FACTS_MAX: Final = 1_000
"""Nodes with a log are few; more tell us nothing."""


class NodeFacts(Struct, frozen=True, kw_only=True):
    """A moment of one node, in its own words. Unknown fields are ignored, new ones get defaults."""

    version: str = ""
    applied_index: int = 0
    history_complete: bool = False
    storage_full: bool = False
    wall: float = 0.0
    """Unix seconds on its own clock. 0.0: an older release, which tells none."""
    has_keys: bool = False
    """Its copy of the state has keys of marked data."""
    value_awaited_s: float | UnsetType = UNSET
    """Complete or not, it has lacked a big value for so long. Told only in a cluster of several regions."""


class UnaryRpc(Protocol):
    """What is needed of `node.links.calls.Calls`."""

    async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes: ...

    def serve(self, method: str, handler: Callable[[str, bytes], Awaitable[bytes]]) -> None: ...


encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(NodeFacts).decode


class NodeFactsRegistry:
    """What the others have told this node: of use while it leads. Times are monotonic."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._known: dict[str, tuple[float, NodeFacts]] = {}

    def get(self, node_id: str) -> NodeFacts | None:
        """What `node_id` said last, if that is not too old."""
        at, facts = self.last(node_id)
        return facts if facts is not None and self._clock() - at <= FACTS_AGE_MAX_S else None

    def last(self, node_id: str) -> tuple[float, NodeFacts | None]:
        """When `node_id` spoke last, and what it said, however old."""
        return self._known.get(node_id, (0.0, None))

    async def handle_report(self, sender: str, payload: bytes) -> bytes:
        """Handler of METHOD. Raises RequestInvalid for what is no NodeFacts."""
        try:
            facts = _decode(payload)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise RequestInvalid(f"{sender} told facts that cannot be read: {error}") from error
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
    """Tell the leader, until cancelled. What cannot be told now is told in a second."""
    while True:
        leader = watch.leader_id
        if leader is not None and leader != node_id:
            try:
                await calls.call(leader, METHOD, encode(facts()), timeout_s=interval_s)
            except ThaiyyalError as error:
                log.debug(
                    "the leader was not told", extra={"event": "cluster.facts_untold", "reason": str(error)}
                )
        await until_beat(interval_s)
