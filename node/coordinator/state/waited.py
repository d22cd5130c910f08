"""How long an execution has waited for other regions. Pure; from feature level 19 on.

The leader adds to each report what its attempt has waited (leader/placing.py). That travels as a meter of a name that
no step can give, so the usage of an attempt in one region has not a byte more, and journals, recordings and every
replica have it without a rule of their own. It is no meter to anybody else: see `metered`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from node.coordinator.state.journal import Entry, Kind
from node.coordinator.state.usage import decode_usage
from workflow.messages import WAITED, ControlPlan, Usage

if TYPE_CHECKING:
    from node.coordinator.state.state import Execution

_MARK: Final = WAITED.encode()
"""An encoded usage without these bytes tells no wait."""
_LONG: Final = 1000
"""Entries of a journal; above it what was read of it is kept."""
_READ_KEPT: Final = 32
_ENDS: Final = frozenset(
    {Kind.DONE, Kind.FAILED, Kind.STOPPED, Kind.ATTEMPT_FAILED, Kind.DEAD, Kind.RESOLVED}
)


def waited_in(usage: Usage) -> int:
    """Microseconds."""
    return next((int(amount) for name, amount in usage.meters if name == WAITED), 0)


def with_waited(usage: Usage, microseconds: int) -> Usage:
    """In place of what it has told."""
    told = ((WAITED, float(microseconds)),) if microseconds else ()
    return replace(usage, meters=(*told, *usage.metered))


def waited_us(x: Execution, plan: ControlPlan) -> int | None:
    """Along the steps that it has taken longest for: of branches that run side by side, the one that ended last.
    None: no entry of its journal tells a wait."""
    journal = x.journal
    if len(journal) > _LONG:
        return _of_long(x, plan)
    for entry in journal:
        if entry.usage is not None and _MARK in entry.usage:
            return _Path().along(journal, x, plan)
    return None


class _Path:
    """The journal tells it by its order: a step is scheduled right behind the end that it has waited for last."""

    def __init__(self) -> None:
        self._so_far: dict[tuple[int, tuple[int, ...]], int] = {}  # by segment and loop path
        self._in_bodies: dict[
            tuple[int | None, tuple[int, ...]], int
        ] = {}  # by body, and the path of its loop
        self._last = 0

    def along(self, entries: list[Entry], x: Execution, plan: ControlPlan) -> int:
        """The wait at the end of these, which follow those that it has been given."""
        so_far, in_bodies, last = self._so_far, self._in_bodies, self._last
        for entry in entries:
            if entry.segment < 0 or entry.at < x.created_at:  # the latter: of what it was forked from
                continue
            key = entry.segment, entry.path
            if entry.kind == Kind.SCHEDULED:
                so_far[key] = last
                continue
            if entry.kind not in _ENDS and entry.kind != Kind.LOOP:
                continue
            segment = plan.segments[entry.segment]
            last = max(so_far.get(key, last), in_bodies.pop((segment.body, entry.path), 0))
            if entry.usage is not None and _MARK in entry.usage:
                last += waited_in(decode_usage(entry.usage))
            last = so_far[key] = min(last, round((entry.at - x.created_at) * 1e6))
            if segment.scope:
                in_bodies[segment.scope, entry.path[:-1]] = last
        self._last = last
        return last


class _Read(NamedTuple):
    """How far a long journal has been read. It keeps no entry, and so no value."""

    length: int
    end: tuple[bytes, int, float]  # what tells that it is still that journal
    path: _Path | None  # None: no wait so far


_read: Final[dict[str, _Read]] = {}
"""By execution; the one that was last asked for is the last."""


def _of_long(x: Execution, plan: ControlPlan) -> int | None:
    """Whoever watches a long loop has only its new entries read: this runs on the node's loop."""
    journal = x.journal

    def end_at(length: int) -> tuple[bytes, int, float]:
        return plan.hash, id(journal[length - 1]), journal[length - 1].at

    read, new, path = _read.pop(x.id, None), journal, None
    if read is not None and read.length <= len(journal) and read.end == end_at(read.length):
        new, path = journal[read.length :], read.path
    if path is None and [entry for entry in new if entry.usage is not None and _MARK in entry.usage]:
        new, path = journal, _Path()
    waited = None if path is None else path.along(new, x, plan)
    _read[x.id] = _Read(len(journal), end_at(len(journal)), path)
    if len(_read) > _READ_KEPT:
        del _read[next(iter(_read))]
    return waited
