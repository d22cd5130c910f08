"""The RPCs that replicas serve: plans for runners, admission of members, history pages and recent changes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

import msgspec

from node.cluster.leader_watch import LeaderWatch
from node.cluster.pki.certificate_signer import ADMIT, ADMIT_WITNESS, decode_admission
from node.coordinator.change_feed import FeedPiece
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.store.history_copy import join_chunks
from node.errors import ThaiyyalError, Unavailable
from node.peers.rpc import PeerRpc

PLAN: Final = "plan"
HISTORY_PAGE: Final = "history.page"
HISTORY_RECORD: Final = "history.record"
CHANGES: Final = "history.changes"
_LEADER_WAIT_S: Final = 5.0
_CHANGES_WAIT_S: Final = 2.0  # a voter may be down or not yet connected
_CHANGES_BYTES: Final = 64 * 1024


class ReplicaCalls:
    """Serves the RPCs of one replica, and fetches the data that it lacks from other voters."""

    def __init__(
        self,
        *,
        node_id: str,
        coordinator: Coordinator,
        calls: PeerRpc,
        watch: LeaderWatch,
        voters: Callable[[], frozenset[str]],
    ) -> None:
        self._node_id = node_id
        self._coordinator = coordinator
        self._calls = calls
        self._watch = watch
        self._voters = voters
        calls.serve(PLAN, self._on_plan)
        calls.serve(ADMIT, self._on_admit)
        calls.serve(ADMIT_WITNESS, self._on_admit)
        calls.serve(CHANGES, self._on_changes)
        coordinator.fetch_changes = self._fetch_changes
        calls.serve_stream(HISTORY_PAGE, coordinator.history_transfer.stream_page)
        calls.serve_stream(HISTORY_RECORD, coordinator.history_transfer.stream_record)
        coordinator.history_transfer.set_sources(self._fetch_page, self._fetch_record)

    async def _on_plan(self, caller: str, payload: bytes) -> bytes:
        return await self._coordinator.definitions.fetch_plan(payload)

    async def _on_admit(self, caller: str, payload: bytes) -> bytes:
        token_hash, member = decode_admission(payload)
        await self._coordinator.cluster.admit(token_hash, member)
        return b""

    async def _on_changes(self, caller: str, payload: bytes) -> bytes:
        after, up_to = msgspec.msgpack.decode(payload, type=tuple[int, int])
        replica = self._coordinator.replica
        return msgspec.msgpack.encode(
            replica.feed.piece(after, min(up_to, replica.applied_index), _CHANGES_BYTES)
        )

    # ---- fetching missing data -----------------------------------------------------------------------------

    async def _fetch_page(self, request: bytes) -> bytes:
        """Fetch a history page from the leader or, on the leader, from any voter with a complete history."""
        leader = await self._watch.wait(_LEADER_WAIT_S)
        if leader != self._node_id:
            return await join_chunks(self._calls.stream(leader, HISTORY_PAGE, request))
        others = self._other_voters()
        if not others:
            await self._coordinator.history_transfer.give_up_missing()
            raise Unavailable("no other voter remains that could have the history that this node lacks")
        failure: ThaiyyalError = Unavailable("no other voter is available to provide its history")
        for voter in others:
            try:
                return await join_chunks(self._calls.stream(voter, HISTORY_PAGE, request))
            except ThaiyyalError as error:
                failure = error
        raise failure

    async def _fetch_record(self, execution_id: str) -> bytes | None:
        """Fetch a finished execution from any voter. Raises `Unavailable` if only an unreachable voter
        could have it.
        """
        failure: ThaiyyalError | None = None
        for voter in self._other_voters():
            try:
                found = await join_chunks(self._calls.stream(voter, HISTORY_RECORD, execution_id.encode()))
            except ThaiyyalError as error:
                failure = error
                continue
            if found:
                return found
        if failure is not None:
            raise Unavailable(
                "this node is still copying its history, and the request to another voter failed: "
                f"{failure.message}"
            )
        return None

    async def _fetch_changes(self, after: int, up_to: int) -> FeedPiece | None:
        """Fetch the longest piece of the change feed that another voter has.

        A feed starts with its node's process, so a voter with a longer uptime may have more. A voter that is down has
        none.
        """

        async def fetch_from(voter: str) -> FeedPiece | None:
            request = msgspec.msgpack.encode((after, up_to))
            try:
                response = await self._calls.call(voter, CHANGES, request, timeout_s=_CHANGES_WAIT_S)
            except ThaiyyalError:
                return None
            piece: FeedPiece | None = msgspec.msgpack.decode(response, type=FeedPiece | None)
            return piece

        pieces = await asyncio.gather(*map(fetch_from, self._other_voters()))
        return max(filter(None, pieces), key=lambda piece: piece.up_to, default=None)

    def _other_voters(self) -> list[str]:
        others, topology = sorted(self._voters() - {self._node_id}), self._watch.vicinity
        return others if topology is None else topology.nearest_first(others)
