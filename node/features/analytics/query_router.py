"""Routes analytics queries from any node: this node responds if its tables are current, or else another voter does."""

from __future__ import annotations

import asyncio
import contextlib
import math
import random
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from typing import Any, Final

import msgspec
from msgspec import Raw, Struct

from node.api.shared.analytics import TOTALS_METHOD
from node.api.shared.analytics_query import (
    BEHIND,
    AnalyticsQuery,
    AnalyticsResult,
    Freshness,
    TenantScope,
    result_type_of,
)
from node.cluster.background import NodeContext
from node.errors import OutcomeUnknown, RequestInvalid, ThaiyyalError, Unavailable
from node.features.analytics import limits
from node.features.analytics.analytics_queries import decode_analytics_query
from node.features.analytics.ingestion_manager import IngestionManager
from node.features.analytics.part_replicator import PartReplicator, read_file_chunks
from node.features.analytics.process.supervisor import START_S_MAX, ReaderPool
from node.features.analytics.query_executor import (
    CATCH_UP_S,
    TABLE_STATUS_METHOD,
    AnalyticsQueryExecutor,
    EncodedQueryResult,
    TablesNotCurrent,
    VoterTableStatus,
    fetch_leader_position,
    read_without_tables,
)
from node.features.analytics.store.parts import FOLDER

QUERY_METHOD: Final = "analytics.ask"
STATUSES_METHOD: Final = "analytics.statuses"
VoterStatuses = dict[str, VoterTableStatus | str]
"""The status of each voter's tables, or the reason why the voter did not respond."""
OUTPUT_FILE: Final = "out"
"""The name of a file that a query can write to its working folder. It is sent after the result."""
_CHUNK_BYTES: Final = 256 * 1024
_RESPONSE_BYTES_MAX: Final = 2 * limits.answer_bytes_max
_IDLE_TIMEOUT_S: Final = 30.0
_STATUS_TIMEOUT_S: Final = 3.0
_SEARCH_S: Final = 6.0
"""The search for a current voter ends this long after the first voter has declined a query."""


class _QueryRequest(Struct, frozen=True):
    query: Raw = msgspec.field(name="inquiry")
    whose: TenantScope
    only_if_current: bool = False


class _ResponseHeader(Struct, frozen=True):
    """The first chunk of a response. It is followed by `size` bytes of result, and then by the file, if any."""

    freshness: Freshness
    size: int
    is_declined: bool = False  # The voter is not current, and has not run the query.


class AnalyticsQueryRouter:
    """Routes queries to a voter, and owns this node's analytics files and processes.

    `ingestion` and `replicator` are None on a witness and on a node without a history.
    """

    def __init__(self, node: NodeContext) -> None:
        self.node = node
        self.folder = (node.data_dir / FOLDER).absolute()
        self.readers = ReaderPool(self.folder)
        self.counts: Counter[str] = Counter()
        self.ingestion: IngestionManager | None = None
        self.replicator: PartReplicator | None = None
        self._executor: AnalyticsQueryExecutor | None = None
        self._voters: list[str] = []  # As last reported by a leader.
        if (coordinator := node.coordinator) is not None and not node.site.is_witness:
            self.ingestion = IngestionManager(self.folder, node.cluster_id, coordinator)
            self.replicator = PartReplicator(node, coordinator, self.ingestion)
            self._executor = AnalyticsQueryExecutor(
                node, coordinator, self.ingestion, self.replicator, self.readers
            )
            node.calls.serve_stream(QUERY_METHOD, self._on_query)
            node.calls.serve(TOTALS_METHOD, self._on_totals)
            node.calls.serve(STATUSES_METHOD, self._on_statuses)

    async def run_query[A](
        self, query: AnalyticsQuery[A], scope: TenantScope, *, at: str = ""
    ) -> AnalyticsResult[A]:
        """Run a query as the current caller. If `at` is given, only that voter is used.

        Raises the query's own errors, Forbidden, Overloaded, TooLarge or Unavailable.
        """
        response, rest = await self.run_query_with_file(query, scope, at=at)
        await rest.aclose()
        return response

    async def run_query_with_file[A](
        self, query: AnalyticsQuery[A], scope: TenantScope, *, at: str = ""
    ) -> tuple[AnalyticsResult[A], AsyncGenerator[bytes]]:
        """Run a query like `run_query`, and also return a stream of its `OUTPUT_FILE`.

        The caller must read the stream to its end or close it.
        """
        failure: ThaiyyalError = Unavailable(
            "this node knows no voter that has the analytics tables; try again in a moment"
        )
        voters = [at] if at else await self._voters_by_preference()
        loop, lagging = asyncio.get_running_loop(), list[Freshness]()
        encoded = Raw(msgspec.msgpack.encode(query))

        def attempts() -> Iterator[tuple[str, bool]]:
            """Look for a current voter. If there is none, use the one that lacks the least."""
            deadline = math.inf
            for voter in voters:
                if not lagging or (loop.time() < deadline and self._reaches(voter)):
                    yield voter, len(voters) > 1
                    if lagging:  # The first voter does not count: it is slow if it has just restarted.
                        deadline = min(deadline, loop.time() + _SEARCH_S)
            for each in sorted(lagging, key=_lag):
                yield each.node, False

        for voter, only_if_current in attempts():
            chunks = self._chunks(voter, _QueryRequest(encoded, scope, only_if_current), query.s_max)
            try:
                return await _read_response(chunks, query), chunks
            except TablesNotCurrent as declined:
                await chunks.aclose()
                lagging.append(declined.freshness)
            except BaseException as error:
                await chunks.aclose()
                if not isinstance(error, ThaiyyalError) or not _is_voter_failure(error):
                    raise
                failure = Unavailable(error.message)
        raise failure

    async def run_local_query[A](self, query: AnalyticsQuery[A], scope: TenantScope) -> AnalyticsResult[A]:
        """Run a query for this voter's own background work on its local tables, even if they are incomplete."""
        if self._executor is None:
            raise Unavailable("this node has no history")
        async with self._executor.execute(query, scope, is_own=True) as result:
            return AnalyticsResult(
                msgspec.msgpack.decode(result.value, type=result_type_of(type(query))), result.freshness
            )

    def run_without_tables(
        self, query: AnalyticsQuery[Any], scope: TenantScope
    ) -> contextlib.AbstractAsyncContextManager[EncodedQueryResult]:
        """Run a query that needs no tables on this node. Its working folder exists until the block ends."""
        return read_without_tables(self.readers, self.folder, query, scope)

    async def voters(self) -> list[str]:
        """Return the voters that store tables, as far as this node knows."""
        node = self.node
        if node.node_id in node.voters() and not node.watch.is_standby():
            return sorted(node.full_voters())
        if (position := await fetch_leader_position(node)) is not None:
            self._voters = position.voters
        return self._voters or sorted(node.full_voters())

    async def fetch_status(self, voter: str) -> VoterTableStatus:
        """Return the status of a voter's tables. Raises ThaiyyalError."""
        response = await self.node.calls.call(voter, TABLE_STATUS_METHOD, b"", timeout_s=_STATUS_TIMEOUT_S)
        return msgspec.msgpack.decode(response, type=VoterTableStatus)

    async def fetch_statuses(self) -> VoterStatuses:
        """Return the status of every voter's tables."""

        async def fetch(voter: str) -> tuple[str, VoterTableStatus | str]:
            try:
                return voter, await self.fetch_status(voter)
            except ThaiyyalError as error:
                return voter, error.message

        return dict(await asyncio.gather(*map(fetch, await self.voters())))

    async def _on_statuses(self, caller: str, payload: bytes) -> bytes:
        return msgspec.msgpack.encode(await self.fetch_statuses())

    async def _on_totals(self, caller: str, payload: bytes) -> bytes:
        query = decode_analytics_query(Raw(payload))
        if not query.is_cross_region:
            raise RequestInvalid(f"the result of {type(query).__name__} must stay in the partition's regions")
        result = await self.run_query(query, TenantScope(None))
        return msgspec.msgpack.encode((result.value, result.freshness))

    async def _voters_by_preference(self) -> list[str]:
        node, voters = self.node, await self.voters()
        others = [voter for voter in voters if voter != node.node_id]
        random.shuffle(others)
        others.sort(key=lambda voter: (not node.calls.reaches(voter), voter == node.watch.leader_id))
        if node.node_id not in voters or node.coordinator is None:
            return others
        return [node.node_id, *others] if node.coordinator.stores.gap is None else [*others, node.node_id]

    def _reaches(self, voter: str) -> bool:
        return voter == self.node.node_id or self.node.calls.reaches(voter)

    async def _chunks(self, voter: str, request: _QueryRequest, s_max: float) -> AsyncGenerator[bytes]:
        chunks = self.node.calls.stream(voter, QUERY_METHOD, msgspec.msgpack.encode(request))
        wait_s = limits.turn_s_max + START_S_MAX + 2 * (CATCH_UP_S + s_max)
        try:
            while True:
                async with asyncio.timeout(wait_s):
                    chunk = await anext(chunks, None)
                if chunk is None:
                    return
                yield chunk
                wait_s = _IDLE_TIMEOUT_S
        except TimeoutError:
            raise Unavailable(f"node {voter} did not respond within {wait_s:g} s") from None
        finally:
            await chunks.aclose()  # type: ignore[attr-defined]

    async def _on_query(self, caller: str, payload: bytes) -> AsyncIterator[bytes]:
        assert self._executor is not None, "it is served"
        request = msgspec.msgpack.decode(payload, type=_QueryRequest)
        self.counts["queries_total"] += 1
        query = decode_analytics_query(request.query)
        execution = self._executor.execute(query, request.whose, only_if_current=request.only_if_current)
        try:
            async with execution as result:
                value = memoryview(result.value)
                yield msgspec.msgpack.encode(_ResponseHeader(result.freshness, len(value)))
                for start in range(0, len(value), _CHUNK_BYTES):
                    yield bytes(value[start : start + _CHUNK_BYTES])
                if (result.work / OUTPUT_FILE).exists():
                    async with contextlib.aclosing(read_file_chunks(result.work / OUTPUT_FILE)) as chunks:
                        async for chunk in chunks:
                            yield chunk
        except TablesNotCurrent as declined:
            yield msgspec.msgpack.encode(_ResponseHeader(declined.freshness, 0, is_declined=True))


def _lag(freshness: Freshness) -> tuple[bool, float]:
    """Sort voters by how much they lack. Missing older rows counts for more than missing the latest ones."""
    return any(gap.why != BEHIND for gap in freshness.gaps), -freshness.complete_until


def _is_voter_failure(error: ThaiyyalError) -> bool:
    """Return whether the error is specific to one voter, so that another may succeed."""
    return isinstance(error, Unavailable | OutcomeUnknown) and getattr(error, "limit", "") != "query_process"


async def _read_response[A](chunks: AsyncIterator[bytes], query: AnalyticsQuery[A]) -> AnalyticsResult[A]:
    try:
        head = msgspec.msgpack.decode(await anext(chunks), type=_ResponseHeader)
        if head.is_declined:
            raise TablesNotCurrent(head.freshness)
        value = bytearray()
        while len(value) < min(head.size, _RESPONSE_BYTES_MAX):
            value += await anext(chunks)
        return AnalyticsResult(
            msgspec.msgpack.decode(value, type=result_type_of(type(query))), head.freshness
        )
    except (StopAsyncIteration, msgspec.MsgspecError) as error:
        raise Unavailable(
            "a voter sent a malformed response; check that all nodes run the same version"
        ) from error
