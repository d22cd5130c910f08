"""Backfills: due times of the past, started a few at a time by the node that leads.

A backfill is a row with a mark of its own (rows.py); each start moves it, as the schedule's own does. Besides those
that run, some wait for their turn, so that the next one begins when one ends.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from node.beat import BEAT_S, until_beat
from node.cluster.background import Start
from node.cluster.questions import Ask
from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import StartRequest
from node.errors import Conflict, ThaiyyalError
from node.features.schedules.deciding import SCHEDULES
from node.features.schedules.looking import completed_times, outlook_of
from node.features.schedules.plan import Outlook
from node.features.schedules.questions import GetSchedule
from node.features.schedules.rows import BACKFILLS, NAME, Backfill, Claim
from node.features.schedules.starting import run_request
from node.features.schedules.state import StepBackfill
from node.values.sealed import SEAL_MARK

log = logging.getLogger(__name__)

LOOK_S: Final = 0.2
AGAIN_S: Final = 10.0
"""Before one that cannot go on is tried again: its workflow is gone, perhaps, and somebody has to bring it back."""
AHEAD: Final = 10
"""Runs of a backfill that wait for their turn beside those that have it."""
PRIORITY: Final = 1
"""Of its runs: what is due, or asked for, goes first."""
LEFT_OUT_MAX: Final = 500
"""Due times that one entry of the log leaves out."""

Id = tuple[str, str, str]


class Backfilling:
    """Of the node that leads."""

    def __init__(self, coordinator: Coordinator, ask: Ask, start: Start) -> None:
        self._coordinator = coordinator
        self._ask = ask
        self._start = start
        self._completed: dict[Id, frozenset[float]] = {}
        self._held: dict[Id, float] = {}  # cannot go on now -> when to try again

    async def run(self) -> None:
        """Until cancelled."""
        running: list[Id] = []
        while True:
            await until_beat(LOOK_S if running else BEAT_S)
            if not self._coordinator.is_leading:
                running = []
                self._completed.clear()
                self._held.clear()
                continue
            running = list(BACKFILLS.of(self._coordinator.state).running)
            self._completed = {id: self._completed[id] for id in running if id in self._completed}
            now = asyncio.get_running_loop().time()
            self._held = {id: until for id, until in self._held.items() if now < until}
            for id in [id for id in running if id not in self._held]:
                try:
                    await self._go_on(id)
                except Conflict:
                    pass  # somebody else has moved it
                except Exception as error:  # also what only a newer version can read
                    self._held[id] = now + AGAIN_S
                    log.warning(
                        "a backfill cannot go on now; it will be tried again",
                        extra={
                            "event": "schedules.backfill_held",
                            "schedule": id[1],
                            "reason": str(error),
                        },
                    )

    async def _go_on(self, id: Id) -> None:
        """Start what there is room for, one by one."""
        while True:
            state = self._coordinator.state
            key, row = id[:2], BACKFILLS.of(state).get(id)
            schedule = SCHEDULES.of(state).get(key)
            if row is None or row.status != "running" or schedule is None:
                return
            live = sum(
                x.starter is not None and x.starter.batch == id[2] for x in state.runs_of(NAME, *key).values()
            )
            if live >= row.most + AHEAD:
                return
            outlook = outlook_of(state, key, schedule)
            completed = frozenset() if row.again else await self.completed(id, row)
            step = _next(id, row, outlook, completed)
            if isinstance(step, StepBackfill):
                await self._coordinator.propose(step)
                continue
            inputs = schedule.inputs
            if SEAL_MARK in inputs:
                inputs = (await self._ask(GetSchedule(*key))).inputs or b""
            [answer] = await self._start([_request(id, row, outlook, inputs, *step)])
            if isinstance(answer, ThaiyyalError):
                raise answer

    async def completed(self, id: Id, row: Backfill) -> frozenset[float]:
        """Due times that have a completed run already, by the schedule's log."""
        found = self._completed.get(id)
        if found is None:
            found = await completed_times(self._coordinator, id[:2], row.first, row.last)
            self._completed[id] = found
        return found


def _next(
    id: Id, row: Backfill, outlook: Outlook, completed: frozenset[float]
) -> StepBackfill | tuple[float, float, object]:
    """(time, since, moved) of the next run, or what is left out before it."""
    mark, since, left_out = row.mark, row.since, 0
    while True:
        due = outlook.after(mark)
        if due is None or due.time > row.last:
            return StepBackfill(*id, row.mark, mark, since, left_out, True)
        if not due.closed and due.time not in completed and not left_out:
            return due.time, since, outlook.moved(due.mark, None)
        if left_out >= LEFT_OUT_MAX or (not due.closed and due.time not in completed):
            return StepBackfill(*id, row.mark, mark, since, left_out, False)
        mark, left_out = due.mark, left_out + 1
        since = since if due.closed else due.time


def _request(
    id: Id, row: Backfill, outlook: Outlook, inputs: bytes, time: float, since: float, moved: object
) -> StartRequest:
    return run_request(
        id[0],
        id[1],
        outlook.definition,
        inputs,
        time=time,
        since=since,
        claim=Claim(row.mark, moved, by=row.by),  # type: ignore[arg-type]
        batch=id[2],
        most=row.most,
        priority=PRIORITY,
    )
