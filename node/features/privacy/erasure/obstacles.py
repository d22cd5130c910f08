"""What keeps a row of keys from going. Pure: the leader asks before it proposes, and `apply` asks again.

A row goes only with or after all that it feeds, since these are found by its subjects. So whatever is in their way is
in its way too.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from node.coordinator.state.privacy.key_rows import KeyRow, execution_of
from node.coordinator.state.state import State
from node.values.classified_format import ROW_BYTES

_FAN_OUT_THRESHOLD: Final = 16
"""A row that feeds more is read once for all that feed it: each sub-workflow of a loop may reach all the others."""


class ErasureObstacles(NamedTuple):
    """Of a row and all that it feeds, which are `rows` and those of `beyond`."""

    rows: dict[bytes, KeyRow]
    beyond: dict[bytes, ErasureObstacles]  # of rows that feed many
    holds: set[str]
    used: list[bytes]  # those of `rows` that live executions need
    is_used: bool
    is_shared: bool
    ended: int | None  # the last of them; None: one still has users

    def allows_erasure(self, *, takes_shared: bool) -> bool:
        """May an erasure take them all?"""
        return not self.holds and not self.is_used and (takes_shared or not self.is_shared)


class ObstacleFinder:
    """At one state, for one command or one survey: it remembers what rows reach that feed many."""

    def __init__(self, state: State) -> None:
        self.state = state
        self._wide: dict[bytes, ErasureObstacles] = {}
        self._last_retention_start: tuple[bytes, int | None] = b"", None

    def obstacles_of(self, id: bytes) -> ErasureObstacles:
        """Reads each of these rows."""
        keys, pending = self.state.key_rows, [id]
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
        """From when the times of its classes count: the last end of all that its execution feeds. None: not yet, or
        it is held."""
        id = id[:ROW_BYTES]
        if self._last_retention_start[0] != id:
            found = self.obstacles_of(id)
            stays = found.holds or found.is_used or self.state.holds.is_reached(id)
            self._last_retention_start = id, None if stays else found.ended
        return self._last_retention_start[1]

    def _combine(self, rows: dict[bytes, KeyRow], beyond: dict[bytes, ErasureObstacles]) -> ErasureObstacles:
        state, far = self.state, beyond.values()
        holds = {name for id, row in rows.items() for name in state.holds.of_row(id, row)}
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
    """How long a class is kept after the end."""
    found = state.classes.get((tenant, name))
    return history_keep_s if found is None or found.keep_s is None else found.keep_s


def expired_classes(
    state: State, tenant: str, names: Iterable[str], *, age_s: float, history_keep_s: float
) -> list[str]:
    """Those that have had their time, so long after the end."""
    return [name for name in names if retention_s_of(state, tenant, name, history_keep_s) <= age_s]


def _is_used(state: State, id: bytes, row: KeyRow) -> bool:
    if len(id) > ROW_BYTES or row.kept:
        return False
    return row.users > 0 or execution_of(id, row) in state.executions
