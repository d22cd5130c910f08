"""Backfills: due times of the past, started a few at a time by the node that leads.

A backfill is a row with a mark of its own (rows.py); each start moves it, as the schedule's own does. Besides those
that run, some wait for their turn, so that the next one begins when one ends.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from node.beat import BEAT_S, until_beat
from node.cluster.background import ExecutionStarter
from node.cluster.rpc.queries import LeaderCaller
from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import StartRequest
from node.errors import Conflict, ThaiyyalError
from node.features.triggers.lookups import completed_times, load_timetable
from node.features.triggers.planner import Timetable
from node.features.triggers.queries import GetSchedule
from node.features.triggers.rows import BACKFILLS, NAME, Backfill, RunClaim
from node.features.triggers.run_lifecycle import SCHEDULES
from node.features.triggers.run_requests import run_request
from node.features.triggers.state import AdvanceBackfill
from node.values.encrypted_format import ENCRYPTED_MARKER

log = logging.getLogger(__name__)

POLL_S: Final = 0.2
RETRY_S: Final = 10.0
"""Before one that cannot go on is tried again: its workflow is gone, perhaps, and somebody has to bring it back."""
QUEUED_MAX: Final = 10
"""Runs of a backfill that wait for their turn beside those that have it."""
PRIORITY: Final = 1
"""Of its runs: what is due, or asked for, goes first."""
SKIPPED_MAX: Final = 500
"""Due times that one entry of the log leaves out."""

BackfillKey = tuple[str, str, str]


class BackfillRunner:
    """Of the node that leads."""

    def __init__(self, coordinator: Coordinator, call_leader: LeaderCaller, start: ExecutionStarter) -> None:
        self._coordinator = coordinator
        self._call_leader = call_leader
        self._start = start
        self._completed: dict[BackfillKey, frozenset[float]] = {}
        self._retry_at: dict[BackfillKey, float] = {}  # cannot go on now -> when to try again

    async def run(self) -> None:
        """Until cancelled."""
        running: list[BackfillKey] = []
        while True:
            await until_beat(POLL_S if running else BEAT_S)
            if not self._coordinator.is_leading:
                running = []
                self._completed.clear()
                self._retry_at.clear()
                continue
            running = list(BACKFILLS.of(self._coordinator.state).running)
            self._completed = {id: self._completed[id] for id in running if id in self._completed}
            now = asyncio.get_running_loop().time()
            self._retry_at = {id: until for id, until in self._retry_at.items() if now < until}
            for id in [id for id in running if id not in self._retry_at]:
                try:
                    await self._advance(id)
                except Conflict:
                    pass  # somebody else has moved it
                except Exception as error:  # also what only a newer version can read
                    self._retry_at[id] = now + RETRY_S
                    log.warning(
                        "a backfill cannot go on now; it will be tried again",
                        extra={
                            "event": "schedules.backfill_held",
                            "schedule": id[1],
                            "reason": str(error),
                        },
                    )

    async def _advance(self, id: BackfillKey) -> None:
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
            if live >= row.most + QUEUED_MAX:
                return
            timetable = load_timetable(state, key, schedule)
            completed = frozenset() if row.again else await self.completed(id, row)
            step = _next_step(id, row, timetable, completed)
            if isinstance(step, AdvanceBackfill):
                await self._coordinator.propose(step)
                continue
            inputs = schedule.inputs
            if ENCRYPTED_MARKER in inputs:
                inputs = (await self._call_leader(GetSchedule(*key))).inputs or b""
            [result] = await self._start([_request(id, row, timetable, inputs, *step)])
            if isinstance(result, ThaiyyalError):
                raise result

    async def completed(self, id: BackfillKey, row: Backfill) -> frozenset[float]:
        """Due times that have a completed run already, by the schedule's log."""
        found = self._completed.get(id)
        if found is None:
            found = await completed_times(self._coordinator, id[:2], row.first, row.last)
            self._completed[id] = found
        return found


def _next_step(
    id: BackfillKey, row: Backfill, timetable: Timetable, completed: frozenset[float]
) -> AdvanceBackfill | tuple[float, float, object]:
    """(time, since, moved) of the next run, or what is left out before it."""
    watermark, since, skipped = row.mark, row.since, 0
    while True:
        due = timetable.after(watermark)
        if due is None or due.time > row.last:
            return AdvanceBackfill(*id, row.mark, watermark, since, skipped, True)
        if not due.closed and due.time not in completed and not skipped:
            return due.time, since, timetable.position_at(due.mark, None)
        if skipped >= SKIPPED_MAX or (not due.closed and due.time not in completed):
            return AdvanceBackfill(*id, row.mark, watermark, since, skipped, False)
        watermark, skipped = due.mark, skipped + 1
        since = since if due.closed else due.time


def _request(
    id: BackfillKey,
    row: Backfill,
    timetable: Timetable,
    inputs: bytes,
    time: float,
    since: float,
    position: object,
) -> StartRequest:
    return run_request(
        id[0],
        id[1],
        timetable.definition,
        inputs,
        time=time,
        since=since,
        claim=RunClaim(row.mark, position, by=row.by),  # type: ignore[arg-type]
        backfill_id=id[2],
        most=row.most,
        priority=PRIORITY,
    )
