"""What there is of one person, and what is in the way of erasing it. Reads in slices, so the state moves meanwhile."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from node.coordinator.state.holds import has_keys
from node.coordinator.state.key_rows import execution_of
from node.coordinator.state.state import Execution, State
from node.features.erasure.obstacles import Obstacles, obstacles_of
from node.features.erasure.rows import Tally
from node.values.marked import ROW_BYTES

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

ROWS_AT_ONCE: Final = 200
"""In one turn of the loop, and in one command: some milliseconds."""
_LIVE_AT_ONCE: Final = 10_000
named_max: Final = 100
"""Of the executions and values that are about others too."""


@dataclass(slots=True)
class Survey:
    """`free` and `to_bar` are work for `EraseRows`; `heavy`: those of them that bring a whole batch along."""

    found: Tally = field(default_factory=Tally)
    free: list[bytes] = field(default_factory=list)
    heavy: set[bytes] = field(default_factory=set)
    to_bar: list[bytes] = field(default_factory=list)
    barred: list[bytes] = field(default_factory=list)
    held: set[bytes] = field(default_factory=set)  # rows of executions and kept values
    holds: set[str] = field(default_factory=set)
    used: set[bytes] = field(default_factory=set)  # only live executions are in their way
    live: list[tuple[Execution, bytes]] = field(default_factory=list)  # each with one of those; oldest first
    shared: dict[tuple[str, str, str], None] = field(
        default_factory=dict
    )  # (execution, workflow, kept value)
    _batches: set[bytes] = field(default_factory=set)

    def note(self, state: State, id: bytes, found: Obstacles, *, takes_shared: bool) -> None:
        """One more row that has keys."""
        row = found.rows[id]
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
            batches = {each for each, fed in found.rows.items() if fed.inner and fed.is_shared}
            if not batches <= self._batches:
                self._batches |= batches
                self.heavy.add(id)
        elif takes_shared or not found.is_shared:
            self.used.update(found.used)


async def survey_of(leader: Coordinator, subject: bytes, *, takes_shared: bool) -> Survey:
    """Of all rows that name the subject, and all that they feed."""
    survey = Survey()
    await know_holds(leader)
    ids = leader.state.key_rows.about(subject)
    seen = set(ids)
    for place, id in enumerate(ids, start=1):  # it grows
        found = obstacles_of(leader.state, id)
        ids += [each for each in found.rows if each not in seen]
        seen.update(found.rows)
        if id in found.rows and has_keys(found.rows[id]):
            survey.note(leader.state, id, found, takes_shared=takes_shared)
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


def in_commands(ids: list[bytes], heavy: set[bytes]) -> list[list[bytes]]:
    """Cut so that none has more than ROWS_AT_ONCE, nor two that are heavy."""
    pieces: list[list[bytes]] = []
    for id in ids:
        if not pieces or len(pieces[-1]) >= ROWS_AT_ONCE or id in heavy:
            pieces.append([])
        pieces[-1].append(id)
    return pieces
