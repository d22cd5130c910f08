"""Makes sure that each voter has exactly the imported logs that the replicated state lists.

A voter reconciles whenever the state or its own files change, which also covers new voters and damaged files. It
fetches a part from the node that received the upload, while that node still offers it, or from any voter. Nothing
happens while there are no logs.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import shutil
import sqlite3
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Final

import msgspec

from node.coordinator.coordinator import Coordinator
from node.errors import NotFound, ThaiyyalError, Unavailable
from node.features.analytics.exchange.state import IMPORTED_LOGS, ImportedLog
from node.features.analytics.ingestion_manager import IngestionManager
from node.features.analytics.part_replicator import (
    FILE_METHOD,
    PartFileRequest,
    PartReplicator,
    read_file_chunks,
)
from node.features.analytics.query_executor import fetch_leader_position
from node.features.analytics.query_router import AnalyticsQueryRouter
from node.features.analytics.store import jobs
from node.features.analytics.store.parts import CATALOG_FILE, WORK_FOLDER, TablePart
from node.system.beat import until_beat
from thaiyyal._backoff import backoff_s

log = logging.getLogger(__name__)

OFFERED_FILE_METHOD: Final = "analytics.offered"
SYNC_METHOD: Final = "analytics.follow_logs"
SYNC_S_MAX: Final = 240.0
_STRAGGLER_WAIT_S: Final = 10.0
"""How long to wait for the remaining voters once a majority is in sync."""
_APPLIED_TIMEOUT_S: Final = 10.0
_APPLIED_POLL_S: Final = 0.01
_RETRY_S: Final = 2.0
_RETRY_S_MAX: Final = 600.0


class ImportedLogReplicator:
    """Offers uploaded parts to voters, and syncs this node's logs. `AnalyticsService` creates one on every node."""

    def __init__(self, tables: AnalyticsQueryRouter) -> None:
        self._tables = tables
        self._offered: dict[str, tuple[TablePart, Path]] = {}
        self._reconciler: _LogReconciler | None = None
        node = tables.node
        node.calls.serve_stream(OFFERED_FILE_METHOD, self._on_offered)
        if node.coordinator is None or tables.ingestion is None or tables.replicator is None:
            # Remove uploads that a crash interrupted.
            shutil.rmtree(tables.folder / WORK_FOLDER, ignore_errors=True)
        else:
            self._reconciler = _LogReconciler(tables, node.coordinator, tables.ingestion, tables.replicator)
            node.calls.serve(SYNC_METHOD, self._reconciler.on_sync)

    async def run(self) -> None:
        """Reconcile the logs until cancelled. Returns immediately on a node without tables."""
        if self._reconciler is not None:
            await self._reconciler.run()

    @contextlib.contextmanager
    def offering(self, part: TablePart, folder: Path) -> Iterator[None]:
        """Let voters fetch the part's files from `folder` while the block runs."""
        self._offered[part.name] = part, folder
        try:
            yield
        finally:
            del self._offered[part.name]

    async def sync_voters(self, id: str) -> dict[str, str]:
        """Tell each voter to fetch or delete this log, to match the replicated state.

        Return each voter's failure reason, or "" if it succeeded.
        """
        voters = await self._tables.voters()
        reasons = dict.fromkeys(voters, "it did not respond in time")

        async def sync_voter(voter: str) -> None:
            try:
                await self._tables.node.calls.call(voter, SYNC_METHOD, id.encode(), timeout_s=SYNC_S_MAX)
            except ThaiyyalError as error:
                reasons[voter] = error.message
                return
            reasons[voter] = ""
            if is_majority(reasons) and timeout.when() is None:
                timeout.reschedule(asyncio.get_running_loop().time() + _STRAGGLER_WAIT_S)

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(None) as timeout, asyncio.TaskGroup() as tasks:
                for voter in voters:
                    tasks.create_task(sync_voter(voter), name="analytics.follow")
        return reasons

    async def _on_offered(self, caller: str, payload: bytes) -> AsyncIterator[bytes]:
        request = msgspec.msgpack.decode(payload, type=PartFileRequest)
        if request.part not in self._offered:
            raise NotFound(f"node {self._tables.node.node_id} has no part {request.part}")
        part, folder = self._offered[request.part]
        async with contextlib.aclosing(read_file_chunks(folder / part.file_name(request.table))) as chunks:
            async for chunk in chunks:
                yield chunk


def is_majority(reasons: dict[str, str]) -> bool:
    """Return whether a majority succeeded, given the result of `sync_voters`."""
    return 2 * sum(not reason for reason in reasons.values()) > len(reasons)


class _LogReconciler:
    """Reconciles the local logs with the replicated state, one round at a time, on a node with a history."""

    def __init__(
        self,
        tables: AnalyticsQueryRouter,
        coordinator: Coordinator,
        ingestion: IngestionManager,
        replicator: PartReplicator,
    ) -> None:
        self._node = tables.node
        self._coordinator = coordinator
        self._ingestion = ingestion
        self._replicator = replicator
        self._wakeup = asyncio.Event()
        self._waiters: list[asyncio.Future[dict[str, str]]] = []
        self._may_have_logs = (tables.folder / CATALOG_FILE).exists()

    def _rows(self) -> dict[str, ImportedLog]:
        return {row.id: row for row in IMPORTED_LOGS.of(self._coordinator.state).values()}

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        compared: tuple[set[str], int] = set(), -1  # The log IDs and total file size at the last round.
        due_at, failures = math.inf, 0
        while True:
            await until_beat(unless=self._wakeup)
            self._wakeup.clear()
            waiters, self._waiters = self._waiters, []
            if not (waiters or self._may_have_logs or IMPORTED_LOGS.of(self._coordinator.state)):
                continue
            present = set(self._rows()), self._ingestion.bytes
            has_changed = present != compared if due_at == math.inf else present[0] != compared[0]
            if not (waiters or has_changed or loop.time() >= due_at):
                continue
            compared = present
            try:
                reasons = await self._reconcile(is_requested=bool(waiters))
            except (ThaiyyalError, sqlite3.Error) as error:
                reasons = {"": str(error)}
                log.debug(
                    "cannot synchronize the imported logs",
                    extra={"event": "analytics.logs", "error": str(error)},
                )
            due_at = loop.time() + backoff_s(failures, _RETRY_S, _RETRY_S_MAX) if reasons else math.inf
            failures = failures + 1 if reasons else 0
            for waiter in [waiter for waiter in waiters if not waiter.done()]:
                waiter.set_result(reasons)

    async def on_sync(self, caller: str, payload: bytes) -> bytes:
        """Wait for a new round. Raises Unavailable if the given log still differs from the replicated state."""
        waiter: asyncio.Future[dict[str, str]] = asyncio.get_running_loop().create_future()
        self._waiters.append(waiter)
        self._wakeup.set()
        reasons = await waiter
        if reason := reasons.get("") or reasons.get(payload.decode(errors="replace")):
            raise Unavailable(reason)
        return b""

    async def _reconcile(self, *, is_requested: bool) -> dict[str, str]:
        """Delete and fetch logs as needed. Return the reason for each log ID that is still missing."""
        local_ids = await self._ingestion.read(
            lambda catalog: {part.log for part in catalog.parts_where("log <> ''")}
        )
        self._may_have_logs = bool(local_ids or self._rows())
        if not is_requested and local_ids == self._rows().keys():
            return {}
        await self._catch_up()
        rows, reasons = self._rows(), {}
        if local_ids - rows.keys():  # Delete first, so that the rows of a replaced log never appear twice.
            await self._ingestion.run_job(jobs.RetainLogs(tuple(rows)))
        for row in sorted((row for row in rows.values() if row.id not in local_ids), key=lambda row: -row.at):
            self._may_have_logs = True
            if not self._coordinator.serves(row.converted.part.tenant):
                reasons[row.id] = "its tenant is moving"  # The files follow once the move has opened it.
            elif reason := await self._fetch(row):
                reasons[row.id] = reason
                about = {
                    "event": "analytics.log_missing",
                    "tenant": row.converted.part.tenant,
                    "error": reason,
                }
                is_moving = self._node.partitions.directory.placement_of(row.converted.part.tenant).target
                level = logging.DEBUG if is_moving else logging.WARNING
                log.log(level, "an imported log is missing on this node; retrying later", extra=about)
        return reasons

    async def _catch_up(self) -> None:
        """Wait for this replica to reach the leader.

        After a restart the local state may be older than the files, and a log that is still needed would be deleted.
        """
        position = await fetch_leader_position(self._node)
        if position is None:
            raise Unavailable("no leader is available to list the imported logs")
        try:
            async with asyncio.timeout(_APPLIED_TIMEOUT_S):
                while self._coordinator.replica.applied_index < position.applied_index:  # noqa: ASYNC110 - milliseconds
                    await asyncio.sleep(_APPLIED_POLL_S)
        except TimeoutError:
            raise Unavailable("it lags behind the leader") from None

    async def _fetch(self, row: ImportedLog) -> str:
        """Fetch a log's part from any node that has it. Return the failure reason, or "" on success."""
        node = self._node
        sources = [
            (row.node, OFFERED_FILE_METHOD),
            *((voter, FILE_METHOD) for voter in sorted(node.full_voters() - {node.node_id})),
        ]
        sources.sort(key=lambda source: source[0] != node.node_id and not node.calls.reaches(source[0]))
        reason = "no node has its files; import it again, or delete it"
        for source, method in sources:
            try:
                await self._replicator.copy(source, row.converted.part, method)
            except NotFound:
                continue
            except ThaiyyalError as error:
                reason = error.message
            else:
                return ""
        return reason
