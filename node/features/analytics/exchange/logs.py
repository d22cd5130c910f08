"""Each voter has the imported logs that the replicated rows name, and no others.

It compares when the rows change, and when its files do: so a new voter gets them, and one whose file was damaged. A
part comes from the node that has read the upload, while that offers it, or from any voter. Without logs it does
nothing.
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

from node.beat import until_beat
from node.coordinator.coordinator import Coordinator
from node.errors import NotFound, ThaiyyalError, Unavailable
from node.features.analytics.answering import place_of_leader
from node.features.analytics.copying import FILE, Copying, WantedFile, chunks_of
from node.features.analytics.exchange.state import IMPORTED_LOGS, ImportedLog
from node.features.analytics.keeping import Upkeep
from node.features.analytics.store import chores
from node.features.analytics.store.parts import CATALOG, WORK, Part
from node.features.analytics.tables_of_cluster import TablesOfCluster

log = logging.getLogger(__name__)

OFFERED: Final = "analytics.offered"
FOLLOW: Final = "analytics.follow_logs"
FOLLOW_S_MAX: Final = 240.0
_OTHERS_S: Final = 10.0
"""When a majority has followed, the rest is waited for so long."""
_APPLIED_S: Final = 10.0
_APPLIED_EVERY_S: Final = 0.01
_RETRY_S: Final = 2.0
_RETRY_S_MAX: Final = 600.0


class Logs:
    """Made by `Analytics`, on every node. Owner of the parts that this node offers."""

    def __init__(self, tables: TablesOfCluster) -> None:
        self._tables = tables
        self._offered: dict[str, tuple[Part, Path]] = {}
        self._following: _Following | None = None
        node = tables.node
        node.calls.serve_stream(OFFERED, self._on_offered)
        if node.coordinator is None or tables.upkeep is None or tables.copying is None:
            shutil.rmtree(tables.folder / WORK, ignore_errors=True)  # of uploads that a crash has cut off
        else:
            self._following = _Following(tables, node.coordinator, tables.upkeep, tables.copying)
            node.calls.serve(FOLLOW, self._following.on_follow)

    async def run(self) -> None:
        """Until cancelled; or it has nothing to do on this node."""
        if self._following is not None:
            await self._following.run()

    @contextlib.contextmanager
    def offering(self, part: Part, folder: Path) -> Iterator[None]:
        """Voters may fetch its files, which lie in the folder."""
        self._offered[part.name] = part, folder
        try:
            yield
        finally:
            del self._offered[part.name]

    async def have_followed(self, id: str) -> dict[str, str]:
        """Each voter takes this log or drops it, as the rows say. By voter: why it has not; "" where it has."""
        voters = await self._tables.voters()
        reasons = dict.fromkeys(voters, "it has not answered in time")

        async def ask(voter: str) -> None:
            try:
                await self._tables.node.calls.call(voter, FOLLOW, id.encode(), timeout_s=FOLLOW_S_MAX)
            except ThaiyyalError as error:
                reasons[voter] = error.message
                return
            reasons[voter] = ""
            if is_majority(reasons) and patience.when() is None:
                patience.reschedule(asyncio.get_running_loop().time() + _OTHERS_S)

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(None) as patience, asyncio.TaskGroup() as asking:
                for voter in voters:
                    asking.create_task(ask(voter), name="analytics.follow")
        return reasons

    async def _on_offered(self, caller: str, payload: bytes) -> AsyncIterator[bytes]:
        wanted = msgspec.msgpack.decode(payload, type=WantedFile)
        if wanted.part not in self._offered:
            raise NotFound(f"node {self._tables.node.node_id} offers no part {wanted.part}")
        part, folder = self._offered[wanted.part]
        async with contextlib.aclosing(chunks_of(folder / part.file_name(wanted.table))) as chunks:
            async for chunk in chunks:
                yield chunk


def is_majority(reasons: dict[str, str]) -> bool:
    """Of what `have_followed` gives."""
    return 2 * sum(not reason for reason in reasons.values()) > len(reasons)


class _Following:
    """On a node that has a history. One round at a time."""

    def __init__(
        self, tables: TablesOfCluster, coordinator: Coordinator, upkeep: Upkeep, copying: Copying
    ) -> None:
        self._node = tables.node
        self._coordinator = coordinator
        self._upkeep = upkeep
        self._copying = copying
        self._wanted = asyncio.Event()
        self._askers: list[asyncio.Future[dict[str, str]]] = []
        self._may_have_some = (tables.folder / CATALOG).exists()

    def _rows(self) -> dict[str, ImportedLog]:
        return {row.id: row for row in IMPORTED_LOGS.of(self._coordinator.state).values()}

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        compared: tuple[set[str], int] = set(), -1  # the ids, and the size of all files, at the last round
        due_at, pause_s = math.inf, _RETRY_S
        while True:
            await until_beat(unless=self._wanted)
            self._wanted.clear()
            askers, self._askers = self._askers, []
            if not (askers or self._may_have_some or IMPORTED_LOGS.of(self._coordinator.state)):
                continue
            present = set(self._rows()), self._upkeep.bytes
            has_changed = present != compared if due_at == math.inf else present[0] != compared[0]
            if not (askers or has_changed or loop.time() >= due_at):
                continue
            compared = present
            try:
                reasons = await self._round(is_asked=bool(askers))
            except (ThaiyyalError, sqlite3.Error) as error:
                reasons = {"": str(error)}
                log.debug(
                    "imported logs were not compared", extra={"event": "analytics.logs", "error": str(error)}
                )
            due_at = loop.time() + pause_s if reasons else math.inf
            pause_s = min(2 * pause_s, _RETRY_S_MAX) if reasons else _RETRY_S
            for asker in [asker for asker in askers if not asker.done()]:
                asker.set_result(reasons)

    async def on_follow(self, caller: str, payload: bytes) -> bytes:
        """Raises Unavailable when, after a round of its own, that log is not as the rows say."""
        asker: asyncio.Future[dict[str, str]] = asyncio.get_running_loop().create_future()
        self._askers.append(asker)
        self._wanted.set()
        reasons = await asker
        if reason := reasons.get("") or reasons.get(payload.decode(errors="replace")):
            raise Unavailable(reason)
        return b""

    async def _round(self, *, is_asked: bool) -> dict[str, str]:
        """By id: why it is still missing."""
        here = await self._upkeep.read(
            lambda catalog: {part.log for part in catalog.parts_where("log <> ''")}
        )
        self._may_have_some = bool(here or self._rows())
        if not is_asked and here == self._rows().keys():
            return {}
        await self._catch_up()
        rows, reasons = self._rows(), {}
        if here - rows.keys():  # first: the rows of one that is replaced are not to be there twice
            await self._upkeep.do(chores.KeepLogs(tuple(rows)))
        for row in sorted((row for row in rows.values() if row.id not in here), key=lambda row: -row.at):
            self._may_have_some = True
            if reason := await self._fetch(row):
                reasons[row.id] = reason
                about = {
                    "event": "analytics.log_missing",
                    "tenant": row.converted.part.tenant,
                    "error": reason,
                }
                log.warning("an imported log is missing here; it will be tried again", extra=about)
        return reasons

    async def _catch_up(self) -> None:
        """After a start the rows here may be older than the files: a log would be dropped that is still wanted."""
        place = await place_of_leader(self._node)
        if place is None:
            raise Unavailable("no leader says which logs there are")
        try:
            async with asyncio.timeout(_APPLIED_S):
                while self._coordinator.replica.applied_index < place.applied_index:  # noqa: ASYNC110 - milliseconds
                    await asyncio.sleep(_APPLIED_EVERY_S)
        except TimeoutError:
            raise Unavailable("it is behind the leader") from None

    async def _fetch(self, row: ImportedLog) -> str:
        """Why it has not come; "": it has."""
        node = self._node
        sources = [
            (row.node, OFFERED),
            *((voter, FILE) for voter in sorted(node.full_voters() - {node.node_id})),
        ]
        sources.sort(key=lambda source: source[0] != node.node_id and not node.calls.reaches(source[0]))
        reason = "no node has its files; import it again, or delete it"
        for source, method in sources:
            try:
                await self._copying.copy(source, row.converted.part, method)
            except NotFound:
                continue
            except ThaiyyalError as error:
                reason = error.message
            else:
                return ""
        return reason
