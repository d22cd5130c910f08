"""How long an execution has waited for other regions. Pure; from feature level 19 on.

The leader adds to each report what its attempt has waited (leader/placing.py). That travels as a meter of a name that
no step can give, so the usage of an attempt in one region has not a byte more, and journals, recordings and every
replica have it without a rule of their own. It is no meter to anybody else: see `metered`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from node.coordinator.state.cost.usage import decode_usage
from node.coordinator.state.executions.journal import EntryKind, JournalEntry
from node.language.messages import REGION_WAIT_METER, ControlPlan, Usage

if TYPE_CHECKING:
    from node.coordinator.state.state import Execution

_METER_BYTES: Final = REGION_WAIT_METER.encode()
"""An encoded usage without these bytes tells no wait."""
_LONG_JOURNAL: Final = 1000
"""Entries of a journal; above it what was read of it is kept."""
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
    """Microseconds."""
    return next((int(amount) for name, amount in usage.meters if name == REGION_WAIT_METER), 0)


def with_region_wait(usage: Usage, microseconds: int) -> Usage:
    """In place of what it has told."""
    wait_meter = ((REGION_WAIT_METER, float(microseconds)),) if microseconds else ()
    return replace(usage, meters=(*wait_meter, *usage.metered))


def total_region_wait_us(x: Execution, plan: ControlPlan) -> int | None:
    """Along the steps that it has taken longest for: of branches that run side by side, the one that ended last.
    None: no entry of its journal tells a wait."""
    journal = x.journal
    if len(journal) > _LONG_JOURNAL:
        return _incremental_wait_us(x, plan)
    for entry in journal:
        if entry.usage is not None and _METER_BYTES in entry.usage:
            return _CriticalPath().advance(journal, x, plan)
    return None


class _CriticalPath:
    """The journal tells it by its order: a step is scheduled right behind the end that it has waited for last."""

    def __init__(self) -> None:
        self._so_far: dict[tuple[int, tuple[int, ...]], int] = {}  # by segment and loop path
        self._in_bodies: dict[
            tuple[int | None, tuple[int, ...]], int
        ] = {}  # by body, and the path of its loop
        self._last = 0

    def advance(self, entries: list[JournalEntry], x: Execution, plan: ControlPlan) -> int:
        """The wait at the end of these, which follow those that it has been given."""
        so_far, in_bodies, last = self._so_far, self._in_bodies, self._last
        for entry in entries:
            if entry.segment < 0 or entry.at < x.created_at:  # the latter: of what it was forked from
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
    """How far a long journal has been read. It keeps no entry, and so no value."""

    length: int
    end: tuple[bytes, int, float]  # what tells that it is still that journal
    path: _CriticalPath | None  # None: no wait so far


_cursors: Final[dict[str, _JournalCursor]] = {}
"""By execution; the one that was last asked for is the last."""


def _incremental_wait_us(x: Execution, plan: ControlPlan) -> int | None:
    """Whoever watches a long loop has only its new entries read: this runs on the node's loop."""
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
    if len(_cursors) > _CURSORS_MAX:
        del _cursors[next(iter(_cursors))]
    return waited
