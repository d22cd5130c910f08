"""The leader's sweep over the key rows, which erases data classes whose retention period is over.

A sweep reads all rows in slices and works out when the next sweep is due. None runs before then, unless a data class or
a legal hold changes. A cluster that has never classified any data runs no sweeps.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final

from node.features.privacy.erasure.item_rows import ITEM_LOOKUP_COST, ROWS_PER_BATCH
from node.features.privacy.erasure.obstacles import ObstacleFinder, retention_s_of
from node.features.privacy.erasure.state import ExpireKeyRows
from node.features.privacy.erasure.survey import resolve_legal_holds
from node.features.privacy.protection.data_classes import CLASSES
from node.features.privacy.protection.key_rows import key_rows_of
from node.features.privacy.protection.legal_holds import HOLDS, has_keys
from node.values.classified_format import ROW_BYTES
from node.values.key_row_format import KeyRow

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

ROWS_PER_SLICE: Final = 500
"""The rows read in one event loop iteration, which takes about 2 ms."""
_BETWEEN_SLICES_S: Final = 0.01
_PAUSE_S_MAX: Final = 3600.0
_PAUSE_PER_ROW_S: Final = _PAUSE_S_MAX / 1e6


class RetentionSweeper:
    """Schedules and runs retention sweeps during one leadership term."""

    def __init__(self, leader: Coordinator) -> None:
        self._leader = leader
        self._conditions: object = None  # data classes, legal holds and moving tenants at the last sweep
        self._index = 0
        self._not_before = 0.0
        self._due = 0.0  # the earliest expiry among the rows of the last sweep
        self._due_if_changed = 0.0  # the earliest expiry of rows that may have ended since

    def is_due(self) -> bool:
        """Return whether a sweep could find expired data."""
        leader = self._leader
        if not leader.state.vault.has_class_keys:
            return False
        if self._conditions != (
            CLASSES.of(leader.state),
            HOLDS.of(leader.state).changes,
            leader.state.tenant_homes.fenced,
        ):
            return True
        is_changed = self._index != leader.replica.applied_index
        due = min(self._due, self._due_if_changed) if is_changed else self._due
        return leader.cluster_clock.now() >= max(due, self._not_before)

    async def sweep(self) -> int:
        """Run a sweep, and return how many executions and key-value entries lost keys.

        Raises any error from proposing a command.
        """
        leader, history_keep_s = self._leader, self._leader.settings.history_keep_s
        classes, changes = dict(CLASSES.of(leader.state)), HOLDS.of(leader.state).changes
        fenced = set(leader.state.tenant_homes.fenced)
        index, started_at = leader.replica.applied_index, leader.cluster_clock.now()
        next_due, after, seen, expired = math.inf, b"", 0, 0
        emptied: dict[bytes, None] = {}  # executions with expired items; each is deleted after its last item
        while page := key_rows_of(leader.state).page(after, limit=ROWS_PER_SLICE):
            await resolve_legal_holds(leader)
            now, expiring, finder = (
                leader.cluster_clock.now(),
                dict[bytes, int](),
                ObstacleFinder(leader.state),
            )
            owner_id, owner = page[0][0][:ROW_BYTES], key_rows_of(leader.state).owner(page[0][0])
            for id, row in page:
                if not id.startswith(owner_id):
                    owner_id, owner = id[:ROW_BYTES], row
                if not leader.serves((owner or row).tenant):
                    continue
                for due in _expiry_times(
                    finder, id, row, owner or row, now=now, history_keep_s=history_keep_s
                ):
                    if due <= now:
                        expiring[id] = 1
                    elif due < next_due:
                        next_due = due
            emptied |= {id[:ROW_BYTES]: None for id in expiring if len(id) > ROW_BYTES}
            expired += await self._expire(expiring)
            expired += await self._expire({id: ITEM_LOOKUP_COST for id in emptied if id != owner_id})
            emptied = {owner_id: None} if owner_id in emptied else {}
            after, seen = page[-1][0], seen + len(page)
            await asyncio.sleep(_BETWEEN_SLICES_S)
        expired += await self._expire(dict.fromkeys(emptied, ITEM_LOOKUP_COST))
        shortest_s = min(
            [history_keep_s, *(each.keep_s for each in classes.values() if each.keep_s is not None)]
        )
        pause_s = max(min(shortest_s / 100, _PAUSE_S_MAX), seen * _PAUSE_PER_ROW_S)
        self._conditions, self._index, self._due = (classes, changes, fenced), index, next_due
        # re-encryption adds rows for old executions
        self._due_if_changed = started_at + min(shortest_s, 24 * _PAUSE_S_MAX)
        self._not_before = leader.cluster_clock.now() + pause_s
        return expired

    async def _expire(self, costs: dict[bytes, int]) -> int:
        leader, expired, cost = self._leader, 0, 0
        batch: list[bytes] = []
        for position, id in enumerate(costs, start=1):
            batch.append(id)
            cost += costs[id]
            if cost >= ROWS_PER_BATCH or position == len(costs):
                command = ExpireKeyRows(batch, leader.settings.history_keep_s)
                expired += await leader.commands.propose(command, size=24 * len(batch))
                batch, cost = [], 0
        return expired


def would_expire(finder: ObstacleFinder, id: bytes, row: KeyRow, name: str, *, ended_by: float) -> bool:
    """Return whether the row would lose this data class if it expired for everything that ended by `ended_by`."""
    if name not in (row.parts or row.classes) or row.ended > ended_by:
        return False
    ended = _retention_start(finder, id, row)
    return ended is not None and ended <= ended_by


def _expiry_times(
    finder: ObstacleFinder, id: bytes, row: KeyRow, owner: KeyRow, *, now: float, history_keep_s: float
) -> list[float]:
    """Return when each data class of a row expires, and when the row itself is deleted.

    An item without its own keys expires with the last data class of its execution.
    """
    if owner.users:
        return []
    names = row.parts or owner.classes
    times = [retention_s_of(finder.state, row.tenant, name, history_keep_s) for name in names]
    last_s = max([history_keep_s, *times])
    if len(id) > ROW_BYTES and not row.parts:
        times = [max(times, default=history_keep_s if has_keys(owner) else 0.0)] if row.subjects else []
    times.append(last_s)
    ended = owner.ended if owner.ended + min(times) > now else _retention_start(finder, id, row)
    return [] if ended is None else [ended + keep_s for keep_s in times]


def _retention_start(finder: ObstacleFinder, id: bytes, row: KeyRow) -> int | None:
    if row.feeds or row.inner or HOLDS.of(finder.state):
        return finder.retention_start(id)
    return None if row.users else row.ended
