"""The commands that write a moving tenant's history and payloads at the target, and delete them at the source."""

from __future__ import annotations

from itertools import pairwise
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.cluster.moved_history import (
    MOVED_HISTORY,
    OLD_COPIES,
    UNUSED_NUMBERS,
    MovedHistory,
    OldCopy,
    UnusedNumbers,
)
from node.coordinator.state.commands import InternalCommand
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.store.history_pages import HistoryPage
from node.coordinator.state.store.recording_rows import RecordingsPage
from node.features.partitions.moves.parts import ImportCommand, PurgeCommand
from node.values.references import PayloadManifest, split_hashes

_RESERVED_MAX: Final = 1 << 32
_UNUSED_RANGES_MAX: Final = 64


class ReserveNumbers(ImportCommand, frozen=True, tag=570):
    """Reserve execution numbers, and return the first one in decimal."""

    count: int

    def write(self, at: ApplyContext) -> bytes:
        if not 0 < self.count <= _RESERVED_MAX:
            raise Refusal("conflict", f"cannot reserve {self.count} execution numbers")
        state, rows, tenant = at.state, MOVED_HISTORY.of(at.state), self.ticket.tenant
        row, first = rows.get(tenant, MovedHistory()), state.accepted + 1
        state.accepted += self.count
        rows[tenant] = replace(
            row, first=row.first or first, last=state.accepted, reserved=row.reserved + self.count
        )
        return b"%d" % first


class ImportHistory(ImportCommand, frozen=True, tag=571):
    """Add ended executions, feature records and recordings to `history.db`. They have reserved numbers."""

    executions: HistoryPage
    recordings: RecordingsPage

    @property
    def can_wait(self) -> bool:
        return True

    def write(self, at: ApplyContext) -> None:
        rows, tenant, page = MOVED_HISTORY.of(at.state), self.ticket.tenant, self.executions
        numbers = [row.number for row in page.rows] + [head.number for head in self.recordings.heads]
        row = rows.get(tenant, MovedHistory())
        if not all(0 < row.first <= number <= row.last for number in numbers):
            raise Refusal("conflict", f"the history of tenant {tenant} has numbers that were not reserved")
        rows[tenant] = replace(row, written_at=at.now)
        records = [replace(record, number=row.first or at.state.accepted) for record in page.records]
        at.fx.imported += (replace(page, records=records), self.recordings)


class MovedPayload(Struct, frozen=True, array_like=True):
    """The row of a payload. `stored` says whether the target's voters have its chunks."""

    size: int
    head: int
    chunks: bytes
    keep_until: float
    stored: bool


class ImportPayloads(ImportCommand, frozen=True, tag=572):
    """Add or update payload rows, and delete those that the source has deleted."""

    payloads: list[MovedPayload]
    dropped: list[bytes]

    @property
    def can_wait(self) -> bool:
        return all(each.stored for each in self.payloads)  # Chunks are accepted only after their row.

    def write(self, at: ApplyContext) -> None:
        table, tenant = at.state.payloads, self.ticket.tenant
        for each in self.payloads:
            manifest = PayloadManifest(each.size, each.head, split_hashes(each.chunks), tenant)
            name = table.pin(manifest, 0.0, at.state.limits.payloads).hash
            table.rows[name].keep_until = each.keep_until + self.clock_offset_s(at)
            if each.stored:
                table.store(name, 0.0)
        _drop_payloads(at, tenant, self.dropped)


class PurgePayloads(PurgeCommand, frozen=True, tag=573):
    """Delete payloads of a tenant that has left. Each replica then deletes their files."""

    hashes: list[bytes]

    def apply(self, at: ApplyContext) -> None:
        if self.is_due(at.state):
            _drop_payloads(at, self.tenant, self.hashes)


class PurgeFiles(PurgeCommand, frozen=True, tag=574):
    """Have every replica delete the history and the other files of a tenant that has left, and scrub its disk."""

    def apply(self, at: ApplyContext) -> None:
        if not self.is_due(at.state):
            return
        state, rows = at.state, MOVED_HISTORY.of(at.state)
        if (old := rows.get(self.tenant)) is not None and old.reserved:
            _add_unused(at, UnusedNumbers(old.first, old.last, old.reserved))
        rows[self.tenant] = MovedHistory(purged_up_to=state.accepted, purged_in=self.epoch)
        state.accepted += 1  # Feature records take this number, and later ones must not count as purged.


class ForgetOldCopy(InternalCommand, frozen=True, tag=579):
    """Record that another partition has erased the copy of a tenant that it had since the move with this epoch."""

    tenant: str
    partition: str
    epoch: int

    def apply(self, at: ApplyContext) -> None:
        copies, key = OLD_COPIES.of(at.state), (self.tenant, self.partition)
        if copies.get(key) == OldCopy(self.epoch):
            del copies[key]


def _add_unused(at: ApplyContext, numbers: UnusedNumbers) -> None:
    """Add a range. If there are too many, merge the two closest ones, which can only prolong the retention."""
    rows = UNUSED_NUMBERS.of(at.state)
    rows[numbers.first] = numbers
    if len(rows) > _UNUSED_RANGES_MAX:
        ranges = [rows[first] for first in sorted(rows)]
        low, high = min(pairwise(ranges), key=lambda pair: pair[1].first - pair[0].last)
        del rows[high.first]
        rows[low.first] = UnusedNumbers(low.first, max(low.last, high.last), low.count + high.count)


def _drop_payloads(at: ApplyContext, tenant: str, names: list[bytes]) -> None:
    """Delete a tenant's payloads. Those that still have references expire when they lose the last one."""
    table = at.state.payloads
    for name in names:
        if (row := table.rows.get(name)) is not None and row.tenant == tenant:
            table.rows[name] = replace(row, keep_until=0.0)
            table.drop([name], at.now)
