"""What there is of one person, and what is in the way of erasing it. Reads in slices, so the state moves meanwhile."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from node.coordinator.state.holds import has_keys
from node.coordinator.state.key_rows import KeyRow, execution_of
from node.coordinator.state.state import Execution, State
from node.features.erasure.batches import ROWS_AT_ONCE
from node.features.erasure.obstacles import Looks, Obstacles
from node.features.erasure.rows import Tally
from node.values.marked import ROW_BYTES

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_LIVE_AT_ONCE: Final = 10_000
named_max: Final = 100
"""Of the executions and values that are about others too."""


@dataclass(slots=True)
class Survey:
    """`free` and `to_bar` are work for `EraseRows`."""

    found: Tally = field(default_factory=Tally)
    free: list[bytes] = field(default_factory=list)
    to_bar: list[bytes] = field(default_factory=list)
    barred: list[bytes] = field(default_factory=list)
    held: set[bytes] = field(default_factory=set)  # rows of executions and kept values
    holds: set[str] = field(default_factory=set)
    used: set[bytes] = field(default_factory=set)  # only live executions are in their way
    live: list[tuple[Execution, bytes]] = field(default_factory=list)  # each with one of those; oldest first
    shared: dict[tuple[str, str, str], None] = field(
        default_factory=dict
    )  # (execution, workflow, kept value)
    _waited_for: set[bytes] = field(default_factory=set)  # of `Obstacles.beyond`

    def note(self, state: State, id: bytes, row: KeyRow, found: Obstacles, *, takes_shared: bool) -> None:
        """One more row that has keys."""
        owner = found.rows.get(id[:ROW_BYTES]) or state.key_rows.owner(id) or row
        self.found = self.found.plus(id, row, owner)
        if row.is_barred:
            self.barred.append(id)
        if row.is_shared and len(self.shared) < named_max:
            self.shared[execution_of(id, owner), owner.workflow, owner.kept] = None
        if found.holds:
            self.held.add(id[:ROW_BYTES])
            self.holds |= found.holds
            if not row.is_barred:
                self.to_bar.append(id)
        elif found.let_erase(takes_shared=takes_shared):
            self.free.append(id)
        elif takes_shared or not found.is_shared:
            self.used.update(found.used)
            for wide in found.beyond.keys() - self._waited_for:
                self.used.update(found.beyond[wide].used)
            self._waited_for.update(found.beyond)


async def survey_of(leader: Coordinator, subject: bytes, *, takes_shared: bool) -> Survey:
    """Of all rows that name the subject, and all that they feed."""
    survey = Survey()
    await know_holds(leader)
    ids = leader.state.key_rows.about(subject)
    seen, seen_wide, looks = set(ids), set[bytes](), Looks(leader.state)
    for place, id in enumerate(ids, start=1):  # it grows
        if looks.state is not leader.state:
            looks = Looks(leader.state)
        found, row = looks.obstacles_of(id), leader.state.key_rows.get(id)
        for rows in found.rows, *[each.rows for wide, each in found.beyond.items() if wide not in seen_wide]:
            ids += [each for each in rows if each not in seen]
            seen.update(rows)
        seen_wide.update(found.beyond)
        if row is not None and has_keys(row):
            survey.note(leader.state, id, row, found, takes_shared=takes_shared)
        if place % ROWS_AT_ONCE == 0:
            await asyncio.sleep(0)
    survey.live = await _users_of(leader, survey.used)
    return survey


async def know_holds(coordinator: Coordinator) -> None:
    """Until all that held subjects reach is known, so that nobody has to find it in one turn of the loop."""
    while not coordinator.state.holds.look(ROWS_AT_ONCE):  # noqa: ASYNC110 - each look is a slice of work
        await asyncio.sleep(0)


async def _users_of(leader: Coordinator, rows: set[bytes]) -> list[tuple[Execution, bytes]]:
    """A fork needs the rows of its origins, which do not name it: only for such are all live executions looked at."""
    users: dict[str, tuple[Execution, bytes]] = {}
    has_others = False
    for place, id in enumerate(rows, start=1):
        if (row := leader.state.key_rows.get(id)) is not None:
            x = leader.state.executions.get(execution_of(id, row))
            if x is not None:
                users[x.id] = x, id
            has_others = has_others or row.users > (x is not None)
        if place % ROWS_AT_ONCE == 0:
            await asyncio.sleep(0)
    for place, x in enumerate(list(leader.state.executions.values()) if has_others else (), start=1):
        for id in x.key_rows or ():
            if id in rows:
                users.setdefault(x.id, (x, id))
        if place % _LIVE_AT_ONCE == 0:
            await asyncio.sleep(0)
    return sorted(users.values(), key=lambda each: each[0].number)
