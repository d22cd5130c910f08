"""Copies a tenant's ended executions, recordings and feature records through the target's log."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from node.cluster.background import NodeContext
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.effects import Effects, FeatureRecord
from node.coordinator.state.executions.execution import decode_execution, encode_execution
from node.coordinator.state.store import tenant_history
from node.coordinator.state.store.history_pages import HistoryPage
from node.coordinator.state.store.recording_rows import RecordingsPage
from node.features.partitions.moves.parts import Move, MovePart
from node.features.partitions.tenant_files.numbers import execution_numbers
from node.features.partitions.tenant_files.records import record_pages, tenants_of_records
from node.features.partitions.tenant_files.state import ImportHistory, PurgeFiles

_NUMBERS_PER_PAGE: Final = 1000
_RECORDS_PER_PAGE: Final = 500
_PAGE_BYTES: Final = 400 * 1024  # of executions, and as much again of recordings


class HistoryPart(MovePart):
    """Sends whatever `history.db` has under each of the tenant's numbers, and again when that changes.

    It runs after the parts that assign numbers. Its purge runs last, because it starts the scrub of the disks.
    """

    def __init__(self, move: Move) -> None:
        super().__init__(move)
        self._numbers = execution_numbers(move)
        self._sent = 0  # a position in `ExecutionNumbers.assigned`
        self._has_sent_records = False
        self._ended: set[int] = set()
        self._events: dict[int, int] = {}  # the first new event of each recording
        self._records: list[FeatureRecord] = []
        move.leader.replica.watchers.append(self._note_changes)

    def close(self) -> None:
        self.move.leader.replica.watchers.remove(self._note_changes)

    def _note_changes(self, fx: Effects) -> None:
        for recording, number, _ in fx.moves:
            if recording not in self._events and recording in self._numbers:
                self._events[recording] = number
        for ended in (*fx.finished, *fx.rewritten):
            x = ended.execution
            if x.tenant == self.move.tenant:
                self._ended.add(x.number)
                for recording in (x.recording, ended.unrecorded):
                    if recording and recording in self._numbers:
                        self._events.setdefault(recording, x.moves)
        self._records += fx.recorded

    async def copy(self) -> int:
        await self._send_changes()
        return len(self._ended | self._events.keys())

    async def finish(self) -> None:
        await self._send_changes()

    @classmethod
    async def purge(cls, node: NodeContext, leader: Coordinator, tenant: str, epoch: int) -> None:
        # An unused definition names no tenant, so all are dropped. They are stored again when they are needed.
        leader.leader.definition_cleaner.drop_idle_definitions(drops_all=True)
        await leader.commands.propose(PurgeFiles(tenant, epoch))

    async def _send_changes(self) -> None:
        leader, numbers = self.move.leader, self._numbers
        ended, self._ended = self._ended, set()
        await numbers.assign_new()
        await numbers.assign(ended)
        events, self._events = self._events, {}
        records, self._records = self._records, []
        changed = sorted(ended | events.keys())
        # Reading executions can assign more numbers, to the recordings of those that were retried.
        while True:
            end = len(numbers.assigned)
            await leader.history_transfer.wait_stored(leader.replica.applied_index)
            new = numbers.assigned[self._sent : end]
            if changed and len(new) <= _NUMBERS_PER_PAGE:  # Saves a round trip while the tenant is paused.
                events |= dict.fromkeys(new, 0)
                ended, changed, new = {*ended, *new}, sorted({*changed, *new}), new[:0]
            for at in range(0, len(new), _NUMBERS_PER_PAGE):
                batch = new[at : at + _NUMBERS_PER_PAGE].tolist()
                await self._send(batch, dict.fromkeys(batch, 0))
            for at in range(0, len(changed), _NUMBERS_PER_PAGE):
                batch = changed[at : at + _NUMBERS_PER_PAGE]
                await self._send(
                    [n for n in batch if n in ended], {n: events[n] for n in batch if n in events}
                )
            self._sent, changed = end, []
            if end == len(numbers.assigned):
                break
        if not self._has_sent_records:
            async for page in record_pages(leader):
                await self._send_records(page)
            self._has_sent_records = True
        for at in range(0, len(records), _RECORDS_PER_PAGE):
            await self._send_records(records[at : at + _RECORDS_PER_PAGE])

    async def _send(self, ended: list[int], events: dict[int, int]) -> None:
        """Send these executions, and these recordings from the given events on."""
        query = self.move.leader.stores.query_history
        while ended or events:
            page = await query(tenant_history.read_executions, ended, _PAGE_BYTES)
            recordings = await query(tenant_history.read_recordings, events, _PAGE_BYTES)
            if page.rows or recordings.heads:
                await self.move.send(await self._renumbered(page, recordings))
            ended = [number for number in ended if page.below is not None and number >= page.below]
            if recordings.next is None:
                events = {}
            else:
                events = {n: first for n, first in events.items() if n > recordings.next[0]} | dict(
                    [recordings.next]
                )

    async def _renumbered(self, page: HistoryPage, recordings: RecordingsPage) -> ImportHistory:
        """Return the command for two pages. Times stay as they are, because they only describe the past."""
        numbers, executions = self._numbers, [decode_execution(row.record) for row in page.rows]
        await numbers.assign(
            [x.recording for x in executions] + [head.retried_as or 0 for head in recordings.heads]
        )
        rows = []
        for row, x in zip(page.rows, executions, strict=True):
            x.number, x.recording = numbers[row.number], numbers[x.recording]
            rows.append(replace(row, number=x.number, record=encode_execution(x)))
        # A later rewrite at the target must count as newer.
        rewritten, amended = (
            {numbers[n]: at + self.move.clock_offset_s for n, at in times.items()}
            for times in (page.rewritten, page.amended)
        )
        heads = [
            replace(
                head, number=numbers[head.number], retried_as=head.retried_as and numbers[head.retried_as]
            )
            for head in recordings.heads
        ]
        parts = [replace(part, recording=numbers[part.recording]) for part in recordings.parts]
        executions_page = HistoryPage(rows, page.plans, None, rewritten=rewritten, amended=amended)
        return ImportHistory(self.move.ticket, executions_page, RecordingsPage(heads, parts, None))

    async def _send_records(self, records: Sequence[FeatureRecord]) -> None:
        move = self.move
        tenants = await tenants_of_records(move.leader, records)
        offset_s = move.clock_offset_s  # The newer version of a record wins.
        if own := [
            replace(each, at=each.at + offset_s) for each in records if tenants.get(each.owner) == move.tenant
        ]:
            await move.send(
                ImportHistory(move.ticket, HistoryPage([], [], None, own), RecordingsPage([], [], None))
            )
