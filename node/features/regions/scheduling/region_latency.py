"""Computes how long an execution has waited for other regions. It changes no state.

The leader adds each attempt's wait to its report (node/features/regions/scheduling/placer.py), as a meter
with a name that no step can use. This adds no bytes within one region, and journals, recordings and replicas need no
special handling. `Usage.metered` hides this meter from all other code.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from cachetools import LRUCache
from msgspec.structs import replace

from node.coordinator.state.cost.usage import decode_usage
from node.coordinator.state.executions.journal import EntryKind, JournalEntry
from node.language.messages import REGION_WAIT_METER, ControlPlan, Usage

if TYPE_CHECKING:
    from node.coordinator.state.executions.execution import Execution

_METER_BYTES: Final = REGION_WAIT_METER.encode()
"""The meter's encoded name. An encoded usage without these bytes contains no wait."""
_LONG_JOURNAL: Final = 1000
"""The number of entries above which a journal is read incrementally."""
_CURSORS_MAX: Final = 32
_ENDS: Final = frozenset(
    {
        EntryKind.DONE,
        EntryKind.FAILED,
        EntryKind.STOPPED,
        EntryKind.ATTEMPT_FAILED,
        EntryKind.DEAD,
        EntryKind.RESOLVED,
    }
)


def region_wait_in(usage: Usage) -> int:
    """Return the cross-region wait in a usage, in microseconds."""
    return next((int(amount) for name, amount in usage.meters if name == REGION_WAIT_METER), 0)


def with_region_wait(usage: Usage, microseconds: int) -> Usage:
    """Return the usage with its cross-region wait replaced."""
    wait_meter = ((REGION_WAIT_METER, float(microseconds)),) if microseconds else ()
    return replace(usage, meters=(*wait_meter, *usage.metered))


def total_region_wait_us(x: Execution, plan: ControlPlan) -> int | None:
    """Return the cross-region wait along the execution's critical path, or None if the journal records none.

    Among parallel branches, the one that ended last counts.
    """
    journal = x.journal
    if len(journal) > _LONG_JOURNAL:
        return _incremental_wait_us(x, plan)
    for entry in journal:
        if entry.usage is not None and entry.usage.find(_METER_BYTES) >= 0:  # faster than `in`
            return _CriticalPath().advance(journal, x, plan)
    return None


class _CriticalPath:
    """Follows the critical path by journal order: a step is scheduled right after its last dependency ends."""

    def __init__(self) -> None:
        self._so_far: dict[tuple[int, tuple[int, ...]], int] = {}  # by segment and loop path
        self._in_bodies: dict[
            tuple[int | None, tuple[int, ...]], int
        ] = {}  # by body, and the path of its loop
        self._last = 0

    def advance(self, entries: list[JournalEntry], x: Execution, plan: ControlPlan) -> int:
        """Process the next entries, and return the total wait at their end."""
        so_far, in_bodies, last = self._so_far, self._in_bodies, self._last
        for entry in entries:
            if entry.segment < 0 or entry.at < x.created_at:  # older entries come from a fork's origin
                continue
            key = entry.segment, entry.path
            if entry.kind == EntryKind.SCHEDULED:
                so_far[key] = last
                continue
            if entry.kind not in _ENDS and entry.kind != EntryKind.LOOP:
                continue
            segment = plan.segments[entry.segment]
            last = max(so_far.get(key, last), in_bodies.pop((segment.body, entry.path), 0))
            if entry.usage is not None and _METER_BYTES in entry.usage:
                last += region_wait_in(decode_usage(entry.usage))
            last = so_far[key] = min(last, round((entry.at - x.created_at) * 1e6))
            if segment.scope:
                in_bodies[segment.scope, entry.path[:-1]] = last
        self._last = last
        return last


class _JournalCursor(NamedTuple):
    """The read position in a long journal. It retains no entry, and therefore no value."""

    length: int
    end: tuple[bytes, int, float]  # verifies that the journal is still the same one
    path: _CriticalPath | None  # None: no wait so far


_cursors: Final[LRUCache[str, _JournalCursor]] = LRUCache(_CURSORS_MAX)
"""The cursors by execution id."""


def _incremental_wait_us(x: Execution, plan: ControlPlan) -> int | None:
    """Compute the wait of a long journal from only its new entries, because this runs on the node's event loop."""
    journal = x.journal

    def end_at(length: int) -> tuple[bytes, int, float]:
        return plan.hash, id(journal[length - 1]), journal[length - 1].at

    cursor, new, path = _cursors.pop(x.id, None), journal, None
    if cursor is not None and cursor.length <= len(journal) and cursor.end == end_at(cursor.length):
        new, path = journal[cursor.length :], cursor.path
    if path is None and [entry for entry in new if entry.usage is not None and _METER_BYTES in entry.usage]:
        new, path = journal, _CriticalPath()
    waited = None if path is None else path.advance(new, x, plan)
    _cursors[x.id] = _JournalCursor(len(journal), end_at(len(journal)), path)
    return waited
