"""Finds the obstacles to erasing a key row. The leader checks before it proposes, and `apply` checks again.

A row *feeds* the rows that its data flowed into. These are found through its data subjects, so it can be erased only
together with them or after them. Their obstacles are therefore its obstacles too. Nothing here changes the state.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from node.coordinator.state.state import State
from node.features.privacy.protection.data_classes import CLASSES
from node.features.privacy.protection.key_rows import execution_of, key_rows_of
from node.features.privacy.protection.legal_holds import HOLDS
from node.values.classified_format import ROW_BYTES
from node.values.key_row_format import KeyRow

_FAN_OUT_THRESHOLD: Final = 16
"""The obstacles of a row that feeds more rows than this are cached.

Each sub-workflow of a loop may reach all the others, so the same rows would be read many times.
"""


class ErasureObstacles(NamedTuple):
    """The obstacles of a key row and of all rows that it feeds, which are in `rows` and `beyond`."""

    rows: dict[bytes, KeyRow]
    beyond: dict[bytes, ErasureObstacles]  # cached results for rows with a high fan-out
    holds: set[str]
    used: list[bytes]  # those of `rows` that live executions need
    is_used: bool
    is_shared: bool
    ended: int | None  # the latest end time, or None if a row is still in use

    def allows_erasure(self, *, takes_shared: bool) -> bool:
        """Return whether an erasure may erase all of the rows."""
        return not self.holds and not self.is_used and (takes_shared or not self.is_shared)


class ObstacleFinder:
    """Finds obstacles for one command or one survey, caching those of rows with a high fan-out."""

    def __init__(self, state: State) -> None:
        self.state = state
        self._wide: dict[bytes, ErasureObstacles] = {}
        self._last_retention_start: tuple[bytes, int | None] = b"", None

    def obstacles_of(self, id: bytes) -> ErasureObstacles:
        """Return the obstacles of a key row. This reads every row that it feeds."""
        keys, pending = key_rows_of(self.state), [id]
        rows: dict[bytes, KeyRow] = {}
        beyond: dict[bytes, ErasureObstacles] = {}
        while pending:
            id = pending.pop()
            if id in self._wide:
                beyond[id] = self._wide[id]
            elif id not in rows and (row := keys.get(id)) is not None:
                fed = keys.fed_by(id, row)
                if len(fed) > _FAN_OUT_THRESHOLD:
                    beyond[id] = self._wide[id] = self._combine(keys.reachable_from([id]), {})
                else:
                    rows[id] = row
                    pending += fed
        return self._combine(rows, beyond)

    def retention_start(self, id: bytes) -> int | None:
        """Return when a row's retention periods start: at the latest end of all that its execution feeds.

        Returns None if any of that is still in use or under legal hold.
        """
        id = id[:ROW_BYTES]
        if self._last_retention_start[0] != id:
            found = self.obstacles_of(id)
            stays = found.holds or found.is_used or HOLDS.of(self.state).is_reached(id)
            self._last_retention_start = id, None if stays else found.ended
        return self._last_retention_start[1]

    def _combine(self, rows: dict[bytes, KeyRow], beyond: dict[bytes, ErasureObstacles]) -> ErasureObstacles:
        state, far = self.state, beyond.values()
        holds = {name for id, row in rows.items() for name in HOLDS.of(state).of_row(id, row)}
        if HOLDS.of(state):
            holds.update(*[_inherited_holds(state, row.former_feeds) for row in rows.values()])
        used = [id for id, row in rows.items() if _is_used(state, id, row)]
        ends = [None if row.users else row.ended for row in rows.values()] + [each.ended for each in far]
        return ErasureObstacles(
            rows,
            beyond,
            holds.union(*[each.holds for each in far]),
            used,
            bool(used) or any(each.is_used for each in far),
            any(row.is_shared for row in rows.values()) or any(each.is_shared for each in far),
            None if None in ends else max([end or 0 for end in ends], default=None),
        )


def retention_s_of(state: State, tenant: str, name: str, history_keep_s: float) -> float:
    """Return how long a data class is retained after an execution ends."""
    found = CLASSES.of(state).get((tenant, name))
    return history_keep_s if found is None or found.keep_s is None else found.keep_s


def expired_classes(
    state: State, tenant: str, names: Iterable[str], *, age_s: float, history_keep_s: float
) -> list[str]:
    """Return the data classes whose retention period is over `age_s` seconds after the end."""
    return [name for name in names if retention_s_of(state, tenant, name, history_keep_s) <= age_s]


def _inherited_holds(state: State, parents: tuple[bytes, ...]) -> set[str]:
    """Return the legal holds on the ancestors of a child that has restarted, which cover that child too."""
    holds, pending = set[str](), list(parents)
    for id in pending:
        if (row := key_rows_of(state).get(id)) is not None:
            holds |= HOLDS.of(state).of_row(id, row)
            pending += row.feeds + row.former_feeds
    return holds


def _is_used(state: State, id: bytes, row: KeyRow) -> bool:
    if len(id) > ROW_BYTES or row.kept:
        return False
    return row.users > 0 or execution_of(id, row) in state.executions
