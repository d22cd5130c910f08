"""Runs analytics queries on this node.

The executor waits briefly for the tables to catch up, and then passes the query to a reader process.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import sqlite3
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import Struct

from node.api.shared.analytics_query import (
    BEHIND,
    CATCHING_UP,
    AnalyticsQuery,
    DataGap,
    Freshness,
    TenantScope,
)
from node.authorization.caller import current_caller
from node.cluster.background import NodeContext
from node.coordinator.coordinator import Coordinator
from node.errors import Forbidden, ThaiyyalError, Unavailable
from node.errors.serialization import deserialize_error
from node.features.analytics.ingestion_manager import IngestionManager
from node.features.analytics.part_replicator import PartReplicator
from node.features.analytics.process.messages import JobResponse, ReaderRequest, ReaderResult
from node.features.analytics.process.supervisor import ReaderPool, work_folder
from node.features.analytics.store import jobs
from node.features.analytics.store.catalog import DamagedFile

LEADER_POSITION_METHOD: Final = "analytics.place"
TABLE_STATUS_METHOD: Final = "analytics.standing"
CATCH_UP_S: Final = 3.0
"""A query waits this long for executions that have just ended, and then responds without them."""
REPAIR_WAIT_S: Final = 3.0
"""A query that has found a damaged file waits this long for the repair."""
CATCH_UP_EXECUTIONS_MAX: Final = 5000
"""A query does not wait for a larger backlog, because a busy node ingests every few seconds anyway."""
_LEADER_POSITION_TIMEOUT_S: Final = 1.0
_APPLIED_POLL_S: Final = 0.01
_TIME_RESOLUTION_S: Final = 0.001  # The API reports times in milliseconds.
_GAPS_MAX: Final = 20


class LeaderPosition(Struct, frozen=True):
    """The leader's applied index and voters at one point in cluster time."""

    applied_index: int
    now: float
    voters: list[str]


class VoterTableStatus(Struct, frozen=True):
    """The status of one voter's tables. `since` is the earliest end time of an execution in them."""

    freshness: Freshness
    since: float | None
    executions: int
    untaken: int
    bytes: int
    bytes_max: int
    damages: list[DamagedFile]
    problem: str


class TablesNotCurrent(Unavailable):
    """This voter has not run a query, because its tables lack executions that another voter may have."""

    def __init__(self, freshness: Freshness) -> None:
        super().__init__(f"the analytics tables of node {freshness.node} are not up to date")
        self.freshness = freshness


class _Progress(NamedTuple):
    """Describes how far this replica is, compared with the leader. Both values are cluster times."""

    applied_until: float  # Every execution that ended by then has been applied here.
    required_until: float  # A current response contains every execution that ended by then.


class EncodedQueryResult(NamedTuple):
    """An encoded query result. `work` is the query's working folder."""

    value: msgspec.Raw
    freshness: Freshness
    work: Path


async def fetch_leader_position(node: NodeContext) -> LeaderPosition | None:
    """Return the leader's position, or None if no leader responds within a second."""
    leader = node.watch.leader_id
    if leader is None:
        return None
    try:
        return msgspec.msgpack.decode(
            await node.calls.call(leader, LEADER_POSITION_METHOD, b"", timeout_s=_LEADER_POSITION_TIMEOUT_S),
            type=LeaderPosition,
        )
    except ThaiyyalError, msgspec.MsgspecError:
        return None


@contextlib.asynccontextmanager
async def read_without_tables(
    readers: ReaderPool, folder: Path, query: AnalyticsQuery[Any], scope: TenantScope
) -> AsyncIterator[EncodedQueryResult]:
    """Run a query that needs no tables. This works on any node."""
    async with work_folder(folder) as work:
        async with readers.acquire(scope.tenant) as reader:
            job = ReaderRequest(
                msgspec.Raw(msgspec.msgpack.encode(query)), str(work), scope.tenant, None, 0.0
            )
            result = await reader.run_job(job, query.s_max)
        yield EncodedQueryResult(_decode_result(result).value, Freshness("", 0.0), folder / work)


def _decode_result(result: JobResponse) -> ReaderResult:
    if result.failure is not None:
        raise deserialize_error(result.failure)
    return msgspec.msgpack.decode(result.value, type=ReaderResult)


class AnalyticsQueryExecutor:
    """Runs analytics queries against the local tables of a node that stores the history."""

    def __init__(
        self,
        node: NodeContext,
        coordinator: Coordinator,
        ingestion: IngestionManager,
        replicator: PartReplicator,
        readers: ReaderPool,
    ) -> None:
        self._node = node
        self._coordinator = coordinator
        self._ingestion = ingestion
        self._replicator = replicator
        self._readers = readers
        node.calls.serve(LEADER_POSITION_METHOD, self._on_leader_position)
        node.calls.serve(TABLE_STATUS_METHOD, self._on_table_status)

    async def _on_leader_position(self, caller: str, payload: bytes) -> bytes:
        coordinator = self._coordinator
        await coordinator.commands.read_barrier()
        # Commands in flight already have their timestamps.
        is_idle = not coordinator.leader.proposer.commands_pending
        now = coordinator.cluster_clock.now() if is_idle else coordinator.state.now
        position = LeaderPosition(coordinator.replica.applied_index, now, sorted(self._node.full_voters()))
        return msgspec.msgpack.encode(position)

    async def _on_table_status(self, caller: str, payload: bytes) -> bytes:
        ingestion, coordinator = self._ingestion, self._coordinator
        (executions, since), gaps, damages = await ingestion.read(
            lambda catalog: (catalog.extent(), catalog.gaps(), catalog.damages()[-_GAPS_MAX:])
        )
        until = ingestion.complete_until((await self._progress()).applied_until)
        freshness = Freshness(
            self._node.node_id, until, gaps_within(gaps + self._own_gaps(), -math.inf, math.inf)
        )
        backlog, bytes_max = (
            coordinator.stores.analytics_backlog.executions,
            coordinator.settings.analytics_bytes_max,
        )
        return msgspec.msgpack.encode(
            VoterTableStatus(
                freshness, since, executions, backlog, ingestion.bytes, bytes_max, damages, ingestion.problem
            )
        )

    @contextlib.asynccontextmanager
    async def execute(
        self,
        query: AnalyticsQuery[Any],
        scope: TenantScope,
        *,
        is_own: bool = False,
        only_if_current: bool = False,
    ) -> AsyncIterator[EncodedQueryResult]:
        """Run a query as the current caller.

        Raises the query's own errors, Forbidden, TablesNotCurrent, Overloaded or Unavailable.
        """
        caller, ingestion = current_caller(), self._ingestion
        if caller is not None and not caller.everywhere and scope.tenant != caller.tenant:
            raise Forbidden(f"{caller.subject} has a role only in tenant {caller.tenant}")
        self._coordinator.commands.check_query(scope)
        async with work_folder(ingestion.folder) as work:
            async with self._readers.acquire(scope.tenant, is_own=is_own) as reader:
                both = self._catch_up(), reader.prepare()  # Both finish before the reader is released.
                progress, _ = await asyncio.gather(*both, return_exceptions=True)
                if isinstance(progress, BaseException):
                    raise progress
                for is_last in (False, True):
                    with ingestion.reading():
                        until, gaps = self._coverage(progress)
                        filling = gaps_within([g for g in gaps if g.why in CATCHING_UP], *query.period())
                        if only_if_current and filling:
                            raise TablesNotCurrent(Freshness(self._node.node_id, until, filling))
                        encoded, now = msgspec.msgpack.encode(query), self._coordinator.cluster_clock.now()
                        job = ReaderRequest(
                            msgspec.Raw(encoded),
                            str(work),
                            scope.tenant,
                            await self._visible_workflows(scope),
                            now,
                        )
                        result = await reader.run_job(job, query.s_max)
                    if is_last or not await self._repair_if_damaged(result):
                        break
            read = _decode_result(result)
            missing = gaps_within(gaps + read.gaps, *query.period())
            freshness = Freshness(self._node.node_id, until, missing, read.withheld)
            yield EncodedQueryResult(read.value, freshness, ingestion.folder / work)

    def _own_gaps(self) -> list[DataGap]:
        return self._ingestion.gaps() + self._replicator.gaps()

    def _coverage(self, progress: _Progress) -> tuple[float, list[DataGap]]:
        """Return the time up to which the tables are complete, and the gaps that the catalog does not list."""
        until, gaps = self._ingestion.complete_until(progress.applied_until), self._own_gaps()
        if until < progress.required_until:
            gaps.append(DataGap(until, max(until, self._coordinator.cluster_clock.now()), BEHIND))
        return until, gaps

    async def _progress(self) -> _Progress:
        """Wait briefly for this replica to reach the leader. Without a leader, no response is known to be current."""
        coordinator = self._coordinator
        if (position := await fetch_leader_position(self._node)) is not None:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_LEADER_POSITION_TIMEOUT_S):
                    while coordinator.replica.applied_index < position.applied_index:  # noqa: ASYNC110 - milliseconds
                        await asyncio.sleep(_APPLIED_POLL_S)
                return _Progress(
                    max(position.now, coordinator.state.now) - _TIME_RESOLUTION_S,
                    position.now - _TIME_RESOLUTION_S,
                )
        return _Progress(coordinator.state.now - _TIME_RESOLUTION_S, math.inf)

    async def _catch_up(self) -> _Progress:
        """Wait briefly for the replica and the tables to catch up."""
        coordinator, stores = self._coordinator, self._coordinator.stores
        progress = await self._progress()
        with contextlib.suppress(TimeoutError, Unavailable):
            async with asyncio.timeout(CATCH_UP_S):
                if stores.unwritten + stores.analytics_backlog.executions <= CATCH_UP_EXECUTIONS_MAX:
                    if stores.unwritten:
                        await coordinator.replica.wait_durable(CATCH_UP_S + 1)
                    await self._ingestion.catch_up()
                await self._replicator.wait_for_first_comparison()
        return progress

    async def _visible_workflows(self, scope: TenantScope) -> list[tuple[str, str]] | None:
        """Return the (tenant, workflow) pairs that the caller may read, or None if no policy can hide any."""
        rights = self._coordinator.state.rights
        sees = (
            self._coordinator.authorizer.cross_tenant_visibility_filter()
            if rights.texts or rights.grants
            else None
        )
        if sees is None:
            if not self._ingestion.is_open:
                await self._ingestion.read(lambda catalog: None)
            return None
        self._coordinator.authorizer.visibility_filter()  # Raises if the login is too old.
        known = await self._ingestion.read(lambda catalog: catalog.workflows(scope.tenant))
        for tenant, workflow in dict(known).items():
            sees(tenant, workflow)  # Loads each tenant's policies here, on the event loop.
        return await asyncio.to_thread(lambda: [each for each in known if sees(*each)])

    async def _repair_if_damaged(self, result: JobResponse) -> bool:
        """Quarantine the damaged files that a reader reported, and wait briefly for them to be rebuilt.

        Return False if the reader reported no damage.
        """
        try:
            if result.is_catalog_damaged:
                await self._ingestion.request_catalog_check(sqlite3.DatabaseError())
            elif result.damaged:
                await self._ingestion.run_job(jobs.VerifyParts(result.damaged))
            else:
                return False
        except sqlite3.Error as error:
            raise Unavailable(f"history.db cannot be written: {error}") from error
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(REPAIR_WAIT_S):
                await self._ingestion.catch_up()
        return True


def gaps_within(gaps: list[DataGap], since: float, until: float) -> tuple[DataGap, ...]:
    """Return the gaps that overlap a period, oldest first. If there are too many, the last ones are merged."""
    found = sorted(
        {gap for gap in gaps if gap.until >= since and gap.since <= until}, key=lambda gap: gap.since
    )
    if len(found) > _GAPS_MAX:
        rest = found[_GAPS_MAX - 1 :]
        found[_GAPS_MAX - 1 :] = [DataGap(rest[0].since, max(gap.until for gap in rest), rest[0].why)]
    return tuple(found)
