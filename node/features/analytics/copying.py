"""Voters give each other the parts that they lack: a new one those from before its history, any one what it has lost.

Each compares with the others when it has become a voter, when something is missing, and once a day. A part is checked
by its hashes and its counts of rows, and only those of its executions are taken that are not here.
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

from node.beat import until_beat
from node.cluster.background import Around
from node.coordinator.coordinator import Coordinator
from node.errors import NotFound, StorageFull, ThaiyyalError, Unavailable
from node.features.analytics.keeping import Upkeep
from node.features.analytics.process.children import work_folder
from node.features.analytics.schema import DAY_S
from node.features.analytics.store import chores
from node.features.analytics.store.catalog import Catalog
from node.features.analytics.store.coverage import Coverage, together
from node.features.analytics.store.parts import Name, Part
from node.inquiry import Gap
from node.links import Calls

log = logging.getLogger(__name__)

DAYS: Final = "analytics.days"
PARTS: Final = "analytics.parts"
FILE: Final = "analytics.file"
CHUNK_BYTES: Final = 256 * 1024
COMPARE_EVERY_S: Final = float(DAY_S)
_FIRST_S: Final = 5.0
_RETRY_S_MAX: Final = 600.0
_BEHIND_S: Final = 300.0
_CALL_S: Final = 10.0
_PARTS_AT_ONCE: Final = 50
_encode: Final = msgspec.msgpack.Encoder().encode


class Days(Struct, frozen=True):
    """What a voter has (`Catalog.days`), and knows that it lacks."""

    days: dict[int, tuple[int, float]]
    coverage: Coverage
    is_taking_over: bool  # or copying: it is about to have more


class WantedFile(Struct, frozen=True):
    """Of a valid part."""

    part: Name
    table: Literal["executions", "steps", "waits"]


class Copying:
    """Both sides, on a node that has a history."""

    def __init__(self, node: Around, coordinator: Coordinator, upkeep: Upkeep) -> None:
        self._node = node
        self._coordinator = coordinator
        self._upkeep = upkeep
        self._missing: set[int] = set()  # days that are being copied
        self._wanted = asyncio.Event()
        self._is_wanted = False
        self._looked = asyncio.Event()
        self._made_up_for: tuple[float, float] | None = None
        self.copied_total = 0
        node.calls.serve(DAYS, self._on_days)
        node.calls.serve(PARTS, self._on_parts)
        node.calls.serve_stream(FILE, self._on_file)

    def gaps(self) -> list[Gap]:
        """What is on its way; and what a snapshot has passed over, until another voter has said what it has of that."""
        missing, skipped = self._missing, self._coordinator.stores.skipped
        gaps = [Gap(min(missing) * DAY_S, (max(missing) + 1) * DAY_S, "copying")] if missing else []
        if skipped is not None and skipped != self._made_up_for and self._others():
            gaps.append(Gap(*skipped, "copying"))
        return gaps

    async def wait_looked(self) -> None:
        """Until `gaps` knows what the others have, for the first time."""
        if not self._looked.is_set() and self._others():
            self._is_wanted = True
            self._wanted.set()
            await self._looked.wait()

    def _others(self) -> frozenset[str]:
        voters, own = self._node.full_voters(), self._node.node_id
        return voters - {own} if own in voters or own in self._node.learners() else frozenset()

    async def run(self) -> None:
        """Until cancelled."""
        loop = asyncio.get_running_loop()
        due_at, pause_s = loop.time() + _FIRST_S, _FIRST_S
        compared: frozenset[str] = frozenset()
        last_request = 0
        while True:
            await until_beat(unless=self._wanted)
            self._wanted.clear()
            others = self._others()
            if self._upkeep.copy_request not in (0, last_request):  # A new request resets the backoff.
                pause_s = _FIRST_S
            last_request = self._upkeep.copy_request
            if self._upkeep.copy_request or self.gaps() or not others <= compared:
                due_at = min(due_at, loop.time() + pause_s)
            if not others or (loop.time() < due_at and not self._is_wanted):
                continue
            self._is_wanted = False
            is_well = await self._compare(
                sorted(others, key=lambda id: (id == self._node.watch.leader_id, id))
            )
            compared = others if is_well else frozenset()
            pause_s = _FIRST_S if is_well else min(2 * pause_s, _RETRY_S_MAX)
            due_at = loop.time() + (COMPARE_EVERY_S if is_well else pause_s)

    async def _compare(self, others: list[str]) -> bool:
        """False: it is to be done again soon."""
        compared: list[Coverage] = []
        skipped, request = self._coordinator.stores.skipped, self._upkeep.copy_request
        for other in others:
            with self._logged(other):
                if (coverage := await self._compare_with(other)) is not None:
                    compared.append(coverage)
        self._looked.set()
        with self._logged(self._node.node_id):
            own = await self._upkeep.read(self._coverage)
            if compared and (request or own.gaps or together(own, compared) != own):
                await self._upkeep.do(chores.Settle(compared=tuple(compared), copy_request=request))
            if self._upkeep.copy_request:  # Data was lost during the comparison, or no voter responded.
                return False
            if compared:
                self._made_up_for = skipped
            return len(compared) == len(others)
        return False

    @contextlib.contextmanager
    def _logged(self, other: str) -> Iterator[None]:
        """A voter that is down is no news, unless something was on its way."""
        try:
            yield
        except (ThaiyyalError, sqlite3.Error, msgspec.MsgspecError, zlib.error) as error:
            level = logging.WARNING if self._missing else logging.DEBUG
            about = {"event": "analytics.not_copied", "peer": other, "error": str(error)}
            log.log(level, "parts of analytics were not copied; it will be tried again", extra=about)

    def _coverage(self, catalog: Catalog) -> Coverage:
        coordinator = self._coordinator
        return catalog.coverage(coordinator.cluster_clock.now(), coordinator.settings.analytics_keep_s)

    async def _compare_with(self, other: str) -> Coverage | None:
        """None: this node or that one is still to get some from its history."""
        upkeep, coordinator = self._upkeep, self._coordinator
        answer = await self._node.calls.call(other, DAYS, b"", timeout_s=_CALL_S)
        theirs = msgspec.msgpack.decode(answer, type=Days)
        now, keep_s = coordinator.cluster_clock.now(), coordinator.settings.analytics_keep_s
        before = upkeep.complete_until(
            coordinator.state.now + 1e-3
        )  # what has ended since is on its way here
        is_taking_over = bool(upkeep.gaps()) or coordinator.stores.untaken.since < now - _BEHIND_S
        ours, first_day = await upkeep.read(lambda catalog: (catalog.days(), catalog.first_day(now, keep_s)))
        days = [day for day, sums in theirs.days.items() if day >= first_day and ours.get(day) != sums]
        if is_taking_over:  # the newest are in the history, which is cheaper than to copy them as well
            days = [day for day in days if (day + 1) * DAY_S < now - coordinator.settings.history_keep_s]
        due: dict[int, list[Part]] = {}
        for day in sorted(days, reverse=True):
            if parts := [part for part in await self._lacking(other, day) if part.since <= before]:
                due[day] = parts
        self._missing.update(due)
        self._looked.set()
        for day, parts in due.items():
            for part in parts:
                self.copied_total += await self.copy(other, part)
            self._missing.discard(day)
        if is_taking_over or theirs.is_taking_over:
            return None
        self._missing.clear()
        return theirs.coverage

    async def _lacking(self, other: str, day: int) -> list[Part]:
        known = await self._upkeep.read(lambda catalog: catalog.numbers_of(day))
        lacking: list[Part] = []
        after = ""
        while True:
            answer = await self._node.calls.call(other, PARTS, _encode((day, after)), timeout_s=_CALL_S)
            page = msgspec.msgpack.decode(answer, type=list[tuple[Part, bytes]])
            lacking += await asyncio.to_thread(
                lambda page: [p for p, each in page if not known.has_all(each)], page
            )
            if len(page) < _PARTS_AT_ONCE:
                return lacking
            after = page[-1][0].name

    async def copy(self, other: str, part: Part, method: str = FILE) -> int:
        """A part of another node comes here; how many executions were new. Raises ThaiyyalError and sqlite3.Error."""
        async with work_folder(self._upkeep.folder) as work:
            for file in part.files:
                path = self._upkeep.folder / work / part.file_name(file.table)
                await _fetch(
                    self._node.calls, other, method, WantedFile(part.name, file.table), path, file.bytes
                )
            return await self._upkeep.do(chores.Adopt(part, str(work)))

    async def _on_days(self, caller: str, payload: bytes) -> bytes:
        is_taking_over = bool(self._upkeep.gaps())
        days, coverage = await self._upkeep.read(lambda catalog: (catalog.days(), self._coverage(catalog)))
        return _encode(Days(days, coverage, is_taking_over))

    async def _on_parts(self, caller: str, payload: bytes) -> bytes:
        day, after = msgspec.msgpack.decode(payload, type=tuple[int, str])
        return _encode(
            await self._upkeep.read(lambda catalog: catalog.parts_with_numbers(day, after, _PARTS_AT_ONCE))
        )

    async def _on_file(self, caller: str, payload: bytes) -> AsyncIterator[bytes]:
        wanted = msgspec.msgpack.decode(payload, type=WantedFile)

        def find(catalog: Catalog) -> list[Part]:
            return catalog.parts_where("name = ?", wanted.part)

        with self._upkeep.reading():
            found = await self._upkeep.read(find)
            if not found:
                raise NotFound(
                    f"node {self._node.node_id} has no part {wanted.part}; it may have been merged"
                )
            async with contextlib.aclosing(
                chunks_of(self._upkeep.folder / found[0].path(wanted.table))
            ) as chunks:
                async for chunk in chunks:
                    yield chunk


async def chunks_of(path: Path) -> AsyncGenerator[bytes, None]:
    """Raises Unavailable."""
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
    calls: Calls, other: str, method: str, wanted: WantedFile, path: Path, bytes_max: int
) -> None:
    chunks = calls.stream(other, method, _encode(wanted))
    try:
        with await _open_file(path, "wb") as file:
            async with asyncio.timeout(None) as silence:
                silence.reschedule(asyncio.get_running_loop().time() + _CALL_S)
                async for chunk in chunks:
                    if (bytes_max := bytes_max - len(chunk)) < 0:
                        raise Unavailable(f"node {other} sends more of {path.name} than it has said")
                    await asyncio.to_thread(file.write, chunk)
                    silence.reschedule(asyncio.get_running_loop().time() + _CALL_S)
    except TimeoutError:
        raise Unavailable(f"node {other} has sent nothing of {path.name} for {_CALL_S:g} s") from None
    except OSError as error:
        raise StorageFull(f"{path.name} cannot be written: {error.strerror}") from error
    finally:
        await chunks.aclose()  # type: ignore[attr-defined]
