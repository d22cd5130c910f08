"""What keeps a row of keys from going. Pure: the leader asks before it proposes, and `apply` asks again.

A row goes only with or after all that it feeds, since these are found by its subjects. So whatever is in their way is
in its way too.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from node.coordinator.state.key_rows import KeyRow, execution_of
from node.coordinator.state.state import State
from node.values.marked import ROW_BYTES


class Obstacles(NamedTuple):
    """Of a row and all that it feeds, which are `rows`."""

    rows: dict[bytes, KeyRow]
    holds: set[str]
    used: list[bytes]  # those that live executions need
    is_shared: bool

    def let_erase(self, *, takes_shared: bool) -> bool:
        """May an erasure take them all?"""
        return not self.holds and not self.used and (takes_shared or not self.is_shared)


def obstacles_of(state: State, id: bytes) -> Obstacles:
    """Reads each of these rows."""
    rows = state.key_rows.reached([id])
    return Obstacles(
        rows,
        {name for each, row in rows.items() for name in state.holds.of_row(each, row)},
        [each for each, row in rows.items() if _is_used(state, each, row)],
        any(row.is_shared for row in rows.values()),
    )


def kept_since(state: State, id: bytes) -> int | None:
    """From when the times of its classes count: the last end of all that it feeds. None: not yet, or it is held."""
    found = obstacles_of(state, id)
    if found.holds or found.used or state.holds.reach(id[:ROW_BYTES]):
        return None
    rows = found.rows.values()
    return None if any(row.users for row in rows) else max((row.ended for row in rows), default=None)


def keep_s_of(state: State, tenant: str, name: str, history_keep_s: float) -> float:
    """How long a class is kept after the end."""
    found = state.classes.get((tenant, name))
    return history_keep_s if found is None or found.keep_s is None else found.keep_s


def classes_over(
    state: State, tenant: str, names: Iterable[str], *, age_s: float, history_keep_s: float
) -> list[str]:
    """Those that have had their time, so long after the end."""
    return [name for name in names if keep_s_of(state, tenant, name, history_keep_s) <= age_s]


def _is_used(state: State, id: bytes, row: KeyRow) -> bool:
    if len(id) > ROW_BYTES or row.kept:
        return False
    return row.users > 0 or execution_of(id, row) in state.executions
