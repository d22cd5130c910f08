"""Copies missing parts between voters.

A new voter gets the parts that are older than its history, and any voter gets the parts that it has lost. A node
compares its parts with those of the others when it becomes a voter, when data is missing, and once a day. Each copied
part is verified by its hashes and row counts, and only the executions that this node lacks are added.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import sqlite3
import zlib
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from pathlib import Path
from typing import IO, Final, Literal

import msgspec
from msgspec import Struct

from node.api.shared.analytics_query import DataGap
from node.cluster.background import NodeContext
from node.coordinator.coordinator import Coordinator
from node.errors import NotFound, StorageFull, ThaiyyalError, Unavailable
from node.features.analytics.ingestion_manager import IngestionManager
from node.features.analytics.process.supervisor import work_folder
from node.features.analytics.schema import DAY_S
from node.features.analytics.store import jobs
from node.features.analytics.store.catalog import PartCatalog
from node.features.analytics.store.coverage import TableCoverage, merge_coverage
from node.features.analytics.store.parts import PartName, TablePart
from node.peers import PeerRpc
from node.system.beat import until_beat
from thaiyyal._backoff import Backoff

log = logging.getLogger(__name__)

DAYS_METHOD: Final = "analytics.days"
PARTS_METHOD: Final = "analytics.parts"
FILE_METHOD: Final = "analytics.file"
CHUNK_BYTES: Final = 256 * 1024
COMPARE_EVERY_S: Final = float(DAY_S)
_INITIAL_DELAY_S: Final = 5.0
_RETRY_S_MAX: Final = 600.0
_LAG_S_MAX: Final = 300.0
_CALL_TIMEOUT_S: Final = 10.0
_PARTS_PER_PAGE: Final = 50
_encode: Final = msgspec.msgpack.Encoder().encode


class VoterInventory(Struct, frozen=True):
    """A voter's totals for each day (`PartCatalog.days`), and the periods that it knows to be missing."""

    days: dict[int, tuple[int, float]]
    coverage: TableCoverage
    is_taking_over: bool  # True while ingesting or copying is about to add more.


class PartFileRequest(Struct, frozen=True):
    """A request for one table's file of a valid part."""

    part: PartName
    table: Literal["executions", "steps", "waits"]


class PartReplicator:
    """Fetches missing parts and serves this node's parts. Runs on nodes that store the history."""

    def __init__(self, node: NodeContext, coordinator: Coordinator, ingestion: IngestionManager) -> None:
        self._node = node
        self._coordinator = coordinator
        self._ingestion = ingestion
        self._missing: set[int] = set()  # The days that are being copied.
        self._wakeup = asyncio.Event()
        self._is_requested = False
        self._first_comparison = asyncio.Event()
        self._recovered_period: tuple[float, float] | None = None
        node.calls.serve(DAYS_METHOD, self._on_days)
        node.calls.serve(PARTS_METHOD, self._on_parts)
        node.calls.serve_stream(FILE_METHOD, self._on_file)

    def gaps(self) -> list[DataGap]:
        """Return the periods that still have to be copied.

        A period that a snapshot skipped counts as a gap until another voter has reported what it has for that period.
        """
        missing, skipped = self._missing, self._coordinator.stores.skipped
        gaps = [DataGap(min(missing) * DAY_S, (max(missing) + 1) * DAY_S, "copying")] if missing else []
        if skipped is not None and skipped != self._recovered_period and self._other_voters():
            gaps.append(DataGap(*skipped, "copying"))
        return gaps

    async def wait_for_first_comparison(self) -> None:
        """Wait until `gaps` reflects a first comparison with the other voters."""
        if not self._first_comparison.is_set() and self._other_voters():
            self._is_requested = True
            self._wakeup.set()
            await self._first_comparison.wait()

    def _other_voters(self) -> frozenset[str]:
        voters, own = self._node.full_voters(), self._node.node_id
        return voters - {own} if own in voters or own in self._node.learners() else frozenset()

    async def run(self) -> None:
        """Compare and copy parts until cancelled."""
        loop = asyncio.get_running_loop()
        due_at, backoff = loop.time() + _INITIAL_DELAY_S, Backoff(_INITIAL_DELAY_S, _RETRY_S_MAX)
        compared: frozenset[str] = frozenset()
        last_request = 0
        while True:
            await until_beat(unless=self._wakeup)
            self._wakeup.clear()
            others = self._other_voters()
            if self._ingestion.copy_request not in (0, last_request):  # A new request resets the backoff.
                backoff.reset()
            last_request = self._ingestion.copy_request
            if self._ingestion.copy_request or self.gaps() or not others <= compared:
                due_at = min(due_at, loop.time() + backoff.delay_s)
            if not others or (loop.time() < due_at and not self._is_requested):
                continue
            self._is_requested = False
            succeeded = await self._compare(
                sorted(others, key=lambda id: (id == self._node.watch.leader_id, id))
            )
            compared = others if succeeded else frozenset()
            if succeeded:
                backoff.reset()
            else:
                backoff.advance()
            due_at = loop.time() + (COMPARE_EVERY_S if succeeded else backoff.delay_s)

    async def _compare(self, others: list[str]) -> bool:
        """Copy missing parts from the other voters. Return False if this should be retried soon."""
        compared: list[TableCoverage] = []
        skipped, request = self._coordinator.stores.skipped, self._ingestion.copy_request
        for other in others:
            with self._log_errors(other):
                if (coverage := await self._compare_with(other)) is not None:
                    compared.append(coverage)
        self._first_comparison.set()
        with self._log_errors(self._node.node_id):
            own = await self._ingestion.read(self._coverage)
            if compared and (request or own.gaps or merge_coverage(own, compared) != own):
                await self._ingestion.run_job(
                    jobs.RecordRecovery(compared=tuple(compared), copy_request=request)
                )
            if self._ingestion.copy_request:  # Data was lost during the comparison, or no voter responded.
                return False
            if compared:
                self._recovered_period = skipped
            return len(compared) == len(others)
        return False

    @contextlib.contextmanager
    def _log_errors(self, other: str) -> Iterator[None]:
        """Log and suppress copy errors. An unreachable voter causes a warning only if a copy is pending."""
        try:
            yield
        except (ThaiyyalError, sqlite3.Error, msgspec.MsgspecError, zlib.error) as error:
            level = logging.WARNING if self._missing else logging.DEBUG
            about = {"event": "analytics.not_copied", "peer": other, "error": str(error)}
            log.log(level, "cannot copy analytics parts from another voter; retrying later", extra=about)

    def _coverage(self, catalog: PartCatalog) -> TableCoverage:
        coordinator = self._coordinator
        return catalog.coverage(coordinator.cluster_clock.now(), coordinator.settings.analytics_keep_s)

    async def _compare_with(self, other: str) -> TableCoverage | None:
        """Copy missing parts from one voter, and return its coverage.

        Return None if either node still has to ingest executions from its history.
        """
        ingestion, coordinator = self._ingestion, self._coordinator
        response = await self._node.calls.call(other, DAYS_METHOD, b"", timeout_s=_CALL_TIMEOUT_S)
        theirs = msgspec.msgpack.decode(response, type=VoterInventory)
        now, keep_s = coordinator.cluster_clock.now(), coordinator.settings.analytics_keep_s
        # Executions that ended later will be ingested locally.
        before = ingestion.complete_until(coordinator.state.now + 1e-3)
        is_catching_up = (
            bool(ingestion.gaps()) or coordinator.stores.analytics_backlog.since < now - _LAG_S_MAX
        )
        ours, first_day = await ingestion.read(
            lambda catalog: (catalog.days(), catalog.first_day(now, keep_s))
        )
        days = [day for day, sums in theirs.days.items() if day >= first_day and ours.get(day) != sums]
        if is_catching_up:  # Recent days are cheaper to ingest from the history than to copy.
            days = [day for day in days if (day + 1) * DAY_S < now - coordinator.settings.history_keep_s]
        due: dict[int, list[TablePart]] = {}
        for day in sorted(days, reverse=True):
            if parts := [part for part in await self.missing_parts(other, day) if part.since <= before]:
                due[day] = parts
        self._missing.update(due)
        self._first_comparison.set()
        for day, parts in due.items():
            for part in parts:
                await self.copy(other, part)
            self._missing.discard(day)
        if is_catching_up or theirs.is_taking_over:
            return None
        self._missing.clear()
        return theirs.coverage

    async def missing_parts(self, other: str, day: int) -> list[TablePart]:
        """Return another voter's parts of a day that have executions which this node lacks."""
        known = await self._ingestion.read(lambda catalog: catalog.numbers_of(day))
        lacking: list[TablePart] = []
        after = ""
        while True:
            response = await self._node.calls.call(
                other, PARTS_METHOD, _encode((day, after)), timeout_s=_CALL_TIMEOUT_S
            )
            page = msgspec.msgpack.decode(response, type=list[tuple[TablePart, bytes]])
            lacking += await asyncio.to_thread(
                lambda page: [p for p, each in page if not known.has_all(each)], page
            )
            if len(page) < _PARTS_PER_PAGE:
                return lacking
            after = page[-1][0].name

    async def copy(self, other: str, part: TablePart, method: str = FILE_METHOD) -> int:
        """Copy a part from another node, and return the number of new executions.

        Raises ThaiyyalError or sqlite3.Error.
        """
        async with work_folder(self._ingestion.folder) as work:
            for file in part.files:
                path = self._ingestion.folder / work / part.file_name(file.table)
                await _fetch(
                    self._node.calls, other, method, PartFileRequest(part.name, file.table), path, file.bytes
                )
            return await self._ingestion.run_job(jobs.AdoptPart(part, str(work)))

    async def _on_days(self, caller: str, payload: bytes) -> bytes:
        is_catching_up = bool(self._ingestion.gaps())
        days, coverage = await self._ingestion.read(lambda catalog: (catalog.days(), self._coverage(catalog)))
        return _encode(VoterInventory(days, coverage, is_catching_up))

    async def _on_parts(self, caller: str, payload: bytes) -> bytes:
        day, after = msgspec.msgpack.decode(payload, type=tuple[int, str])
        return _encode(
            await self._ingestion.read(
                lambda catalog: catalog.parts_with_numbers(day, after, _PARTS_PER_PAGE)
            )
        )

    async def _on_file(self, caller: str, payload: bytes) -> AsyncIterator[bytes]:
        request = msgspec.msgpack.decode(payload, type=PartFileRequest)

        def find(catalog: PartCatalog) -> list[TablePart]:
            return catalog.parts_where("name = ?", request.part)

        with self._ingestion.reading():
            found = await self._ingestion.read(find)
            if not found:
                raise NotFound(
                    f"node {self._node.node_id} has no part {request.part}; it may have been merged"
                )
            async with contextlib.aclosing(
                read_file_chunks(self._ingestion.folder / found[0].path(request.table))
            ) as chunks:
                async for chunk in chunks:
                    yield chunk


async def read_file_chunks(path: Path) -> AsyncGenerator[bytes]:
    """Yield the content of a file in chunks. Raises Unavailable if it cannot be read."""
    try:
        with await _open_file(path, "rb") as file:
            while chunk := await asyncio.to_thread(file.read, CHUNK_BYTES):
                yield chunk
    except OSError as error:
        raise Unavailable(f"{path.name} cannot be read: {error.strerror}") from error


async def _open_file(path: Path, mode: Literal["rb", "wb"]) -> IO[bytes]:
    """Open a file in a thread. Cancelling the caller does not stop the thread, so the file is closed afterwards."""

    def close(opened: asyncio.Future[IO[bytes]]) -> None:
        with contextlib.suppress(OSError):
            opened.result().close()

    opening: asyncio.Future[IO[bytes]] = asyncio.get_running_loop().run_in_executor(None, path.open, mode)
    try:
        return await asyncio.shield(opening)
    except asyncio.CancelledError:
        opening.add_done_callback(close)
        raise


async def _fetch(
    calls: PeerRpc, other: str, method: str, request: PartFileRequest, path: Path, bytes_max: int
) -> None:
    chunks = calls.stream(other, method, _encode(request))
    try:
        with await _open_file(path, "wb") as file:
            async with asyncio.timeout(None) as silence:
                silence.reschedule(asyncio.get_running_loop().time() + _CALL_TIMEOUT_S)
                async for chunk in chunks:
                    if (bytes_max := bytes_max - len(chunk)) < 0:
                        raise Unavailable(f"node {other} sent more bytes of {path.name} than it announced")
                    await asyncio.to_thread(file.write, chunk)
                    silence.reschedule(asyncio.get_running_loop().time() + _CALL_TIMEOUT_S)
    except TimeoutError:
        raise Unavailable(f"node {other} has sent no data for {path.name} in {_CALL_TIMEOUT_S:g} s") from None
    except OSError as error:
        raise StorageFull(f"{path.name} cannot be written: {error.strerror}") from error
    finally:
        await chunks.aclose()  # type: ignore[attr-defined]
