"""The leader's sweep over the rows of keys, for classes that have had their time.

A sweep reads all rows in slices and learns when the next one is due. Until then there is none, unless a class or a hold
changes; a cluster that has never marked anything has none at all.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final

from node.coordinator.state.privacy.key_rows import KeyRow
from node.coordinator.state.privacy.legal_holds import has_keys
from node.features.privacy.erasure.item_rows import ITEM_LOOKUP_COST, ROWS_PER_BATCH
from node.features.privacy.erasure.obstacles import ObstacleFinder, retention_s_of
from node.features.privacy.erasure.state import ExpireKeyRows
from node.features.privacy.erasure.survey import resolve_legal_holds
from node.values.classified_format import ROW_BYTES

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

ROWS_PER_SLICE: Final = 500
"""Rows in one turn of the loop: about 2 ms."""
_BETWEEN_SLICES_S: Final = 0.01
_PAUSE_S_MAX: Final = 3600.0
_PAUSE_PER_ROW_S: Final = _PAUSE_S_MAX / 1e6


class RetentionSweeper:
    """For one time in office."""

    def __init__(self, leader: Coordinator) -> None:
        self._leader = leader
        self._conditions: object = None  # classes and holds at the last sweep
        self._index = 0
        self._not_before = 0.0
        self._due = 0.0  # of the rows that it has seen
        self._due_if_changed = 0.0  # of those that may have ended since

    def is_due(self) -> bool:
        """Could a sweep find something?"""
        leader = self._leader
        if not leader.state.vault.has_class_keys:
            return False
        if self._conditions != (leader.state.classes, leader.state.holds.changes):
            return True
        is_changed = self._index != leader.replica.applied_index
        due = min(self._due, self._due_if_changed) if is_changed else self._due
        return leader.cluster_clock.now() >= max(due, self._not_before)

    async def sweep(self) -> int:
        """How many executions and kept values have lost keys. Raises what proposing does."""
        leader, history_keep_s = self._leader, self._leader.settings.history_keep_s
        classes, changes = dict(leader.state.classes), leader.state.holds.changes
        index, started_at = leader.replica.applied_index, leader.cluster_clock.now()
        next_due, after, seen, expired = math.inf, b"", 0, 0
        emptied: dict[bytes, None] = {}  # executions that have lost items: forgotten after the last of them
        while page := leader.state.key_rows.page(after, limit=ROWS_PER_SLICE):
            await resolve_legal_holds(leader)
            now, expiring, finder = (
                leader.cluster_clock.now(),
                dict[bytes, int](),
                ObstacleFinder(leader.state),
            )
            owner_id, owner = page[0][0][:ROW_BYTES], leader.state.key_rows.owner(page[0][0])
            for id, row in page:
                if not id.startswith(owner_id):
                    owner_id, owner = id[:ROW_BYTES], row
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
        self._conditions, self._index, self._due = (classes, changes), index, next_due
        self._due_if_changed = started_at + min(shortest_s, 24 * _PAUSE_S_MAX)  # old executions get rows, too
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
                expired += await leader.propose(command, size=24 * len(batch))
                batch, cost = [], 0
        return expired


def would_expire(finder: ObstacleFinder, id: bytes, row: KeyRow, name: str, *, ended_by: float) -> bool:
    """Would the row lose this class, if it went for all that have ended by then?"""
    if name not in (row.parts or row.classes) or row.ended > ended_by:
        return False
    ended = _retention_start(finder, id, row)
    return ended is not None and ended <= ended_by


def _expiry_times(
    finder: ObstacleFinder, id: bytes, row: KeyRow, owner: KeyRow, *, now: float, history_keep_s: float
) -> list[float]:
    """When its classes go, and when it is forgotten. An item without keys of its own goes with the last class of its
    execution."""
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
    if row.feeds or row.inner or finder.state.holds:
        return finder.retention_start(id)
    return None if row.users else row.ended
