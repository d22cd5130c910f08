"""Finds a person's key rows, and the obstacles to erasing them.

Rows are read in slices, so the state can change during a survey.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from node.coordinator.leader.chunked_scan import scan_lazily
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.state import State
from node.features.privacy.erasure.item_rows import ROWS_PER_BATCH
from node.features.privacy.erasure.obstacles import ErasureObstacles, ObstacleFinder
from node.features.privacy.erasure.rows import ErasureCounts
from node.features.privacy.protection.key_rows import execution_of, key_rows_of
from node.features.privacy.protection.legal_holds import HOLDS, has_keys
from node.values.classified_format import ROW_BYTES
from node.values.key_row_format import KeyRow

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

listed_max: Final = 100
"""The maximum number of listed executions and key-value entries that are about other people too."""


@dataclass(slots=True)
class ErasureSurvey:
    """The key rows of one data subject, grouped by obstacle. `erasable` and `to_bar` go to `EraseKeyRows`."""

    found: ErasureCounts = field(default_factory=ErasureCounts)
    erasable: list[bytes] = field(default_factory=list)
    to_bar: list[bytes] = field(default_factory=list)
    barred: list[bytes] = field(default_factory=list)
    held: set[bytes] = field(default_factory=set)  # rows of executions and key-value entries under legal hold
    holds: set[str] = field(default_factory=set)
    used: set[bytes] = field(default_factory=set)  # rows that only live executions block
    # each with a row in `used`; oldest first
    live: list[tuple[Execution, bytes]] = field(default_factory=list)
    # (execution, workflow, key-value key)
    shared: dict[tuple[str, str, str], None] = field(default_factory=dict)
    _waited_for: set[bytes] = field(default_factory=set)  # keys of `ErasureObstacles.beyond` already added

    def add_row(
        self, state: State, id: bytes, row: KeyRow, found: ErasureObstacles, *, takes_shared: bool
    ) -> None:
        """Add a key row that still has keys."""
        owner = found.rows.get(id[:ROW_BYTES]) or key_rows_of(state).owner(id) or row
        self.found = self.found.plus(id, row, owner)
        if row.is_barred:
            self.barred.append(id)
        if row.is_shared and len(self.shared) < listed_max:
            self.shared[execution_of(id, owner), owner.workflow, owner.kept] = None
        if found.holds:
            self.held.add(id[:ROW_BYTES])
            self.holds |= found.holds
            if not row.is_barred:
                self.to_bar.append(id)
        elif found.allows_erasure(takes_shared=takes_shared):
            self.erasable.append(id)
        elif takes_shared or not found.is_shared:
            self.used.update(found.used)
            for wide in found.beyond.keys() - self._waited_for:
                self.used.update(found.beyond[wide].used)
            self._waited_for.update(found.beyond)


async def survey_subject(leader: Coordinator, subject: bytes, *, takes_shared: bool) -> ErasureSurvey:
    """Survey all key rows that list the data subject, and all rows that they feed."""
    survey = ErasureSurvey()
    await resolve_legal_holds(leader)
    ids = key_rows_of(leader.state).ids_for_subject(subject)
    seen, seen_wide, finder = set(ids), set[bytes](), ObstacleFinder(leader.state)
    for position, id in enumerate(ids, start=1):  # `ids` grows during the loop
        if finder.state is not leader.state:
            finder = ObstacleFinder(leader.state)
        found, row = finder.obstacles_of(id), key_rows_of(leader.state).get(id)
        for rows in found.rows, *[each.rows for wide, each in found.beyond.items() if wide not in seen_wide]:
            ids += [each for each in rows if each not in seen]
            seen.update(rows)
        seen_wide.update(found.beyond)
        if row is not None and has_keys(row):
            survey.add_row(leader.state, id, row, found, takes_shared=takes_shared)
        if position % ROWS_PER_BATCH == 0:
            await asyncio.sleep(0)
    survey.live = await _live_executions_using(leader, survey.used)
    return survey


async def resolve_legal_holds(coordinator: Coordinator) -> None:
    """Find all rows that legal holds on data subjects cover, in slices, so that no later lookup blocks the loop."""
    while not HOLDS.of(coordinator.state).advance_index(ROWS_PER_BATCH):  # noqa: ASYNC110 - each call does a slice of work
        await asyncio.sleep(0)


async def _live_executions_using(leader: Coordinator, rows: set[bytes]) -> list[tuple[Execution, bytes]]:
    """Return the live executions that use these key rows, oldest first, each with one of the rows.

    A fork uses the rows of its origins, which do not refer to it. Only in that case are other executions scanned.
    """
    users: dict[str, tuple[Execution, bytes]] = {}
    has_others = False
    for position, id in enumerate(rows, start=1):
        if (row := key_rows_of(leader.state).get(id)) is not None:
            x = leader.state.executions.get(execution_of(id, row))
            if x is not None:
                users[x.id] = x, id
            has_others = has_others or row.users > (x is not None)
        if position % ROWS_PER_BATCH == 0:
            await asyncio.sleep(0)
    if has_others:
        async for x in scan_lazily(leader.state.executions.select(lambda group: group.shares_keys)):
            for id in x.key_rows or ():
                if id in rows:
                    users.setdefault(x.id, (x, id))
    return sorted(users.values(), key=lambda each: each[0].number)
