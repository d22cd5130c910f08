"""Starts the runs of backfills on the leader, a few at a time.

A backfill has its own watermark (node/features/triggers/rows.py), which each start advances. A few runs are queued in
addition to the running ones, so that the next one starts as soon as one ends.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from node.cluster.interfaces import ExecutionStarter
from node.cluster.rpc.queries import LeaderCaller
from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import StartRequest
from node.errors import Conflict, ThaiyyalError
from node.features.triggers.lookups import completed_times, load_timetable
from node.features.triggers.planner import Timetable
from node.features.triggers.queries import GetSchedule
from node.features.triggers.rows import (
    BACKFILLS,
    NAME,
    SCHEDULE_PROGRESS,
    Backfill,
    RunClaim,
    ScheduleProgress,
)
from node.features.triggers.run_lifecycle import SCHEDULES
from node.features.triggers.run_requests import run_request
from node.features.triggers.runs.periods import backfill_periods
from node.features.triggers.state import AdvanceBackfill
from node.supervision.supervisor import report_fault
from node.system.beat import BEAT_S, until_beat
from node.values.encrypted_format import ENCRYPTED_MARKER

log = logging.getLogger(__name__)

POLL_S: Final = 0.2
RETRY_S: Final = 10.0
"""The delay before a stuck backfill is retried. For example, its workflow may have to be registered again."""
QUEUED_MAX: Final = 10
"""The number of runs that a backfill queues beyond its concurrency limit."""
PRIORITY: Final = 1
"""The priority of backfill runs. It is low, so that scheduled and manual runs go first."""
SKIPPED_MAX: Final = 500
"""The most scheduled times that one Raft log entry skips."""

BackfillKey = tuple[str, str, str]


class BackfillRunner:
    """Drives the running backfills while this node is the leader."""

    def __init__(self, coordinator: Coordinator, call_leader: LeaderCaller, start: ExecutionStarter) -> None:
        self._coordinator = coordinator
        self._call_leader = call_leader
        self._start = start
        self._completed: dict[BackfillKey, frozenset[float]] = {}
        self._retry_at: dict[BackfillKey, float] = {}  # stuck backfill -> time of the next attempt

    async def run(self) -> None:
        """Poll and advance the running backfills until cancelled."""
        running: list[BackfillKey] = []
        while True:
            await until_beat(POLL_S if running else BEAT_S)
            if not self._coordinator.is_leading:
                running = []
                self._completed.clear()
                self._retry_at.clear()
                continue
            running = [
                id for id in BACKFILLS.of(self._coordinator.state).running if self._coordinator.serves(id[0])
            ]
            self._completed = {id: self._completed[id] for id in running if id in self._completed}
            now = asyncio.get_running_loop().time()
            self._retry_at = {id: until for id, until in self._retry_at.items() if now < until}
            for id in [id for id in running if id not in self._retry_at]:
                try:
                    await self._advance(id)
                except Conflict:
                    pass  # The backfill was changed concurrently.
                except Exception as error:  # Includes definitions that only a newer release can read.
                    if not isinstance(error, ThaiyyalError):
                        report_fault(error)
                    self._retry_at[id] = now + RETRY_S
                    log.warning(
                        "a backfill cannot continue now; retrying later",
                        extra={
                            "event": "schedules.backfill_held",
                            "schedule": id[1],
                            "reason": str(error),
                        },
                    )

    async def _advance(self, id: BackfillKey) -> None:
        """Start runs one by one until the backfill's queue is full or the backfill is done."""
        while True:
            state = self._coordinator.state
            key, row = id[:2], BACKFILLS.of(state).get(id)
            schedule = SCHEDULES.of(state).get(key)
            if row is None or row.status != "running" or schedule is None:
                return
            live = sum(
                x.starter is not None and x.starter.batch == id[2] for x in state.awake_runs_of(NAME, *key)
            )
            if live >= row.most + QUEUED_MAX:
                return
            timetable = load_timetable(state, key, schedule)
            completed = frozenset() if row.again else await self.completed(id, row)
            step = _next_step(
                id, row, timetable, completed, SCHEDULE_PROGRESS.of(self._coordinator.state)[key]
            )
            if isinstance(step, AdvanceBackfill):
                await self._coordinator.commands.propose(step)
                continue
            inputs = schedule.inputs
            if ENCRYPTED_MARKER in inputs:
                inputs = (await self._call_leader(GetSchedule(*key))).inputs or b""
            [result] = await self._start([_request(id, row, timetable, inputs, *step)])
            if isinstance(result, ThaiyyalError):
                raise result

    async def completed(self, id: BackfillKey, row: Backfill) -> frozenset[float]:
        """Return the backfill's times that already have a completed run in the schedule's log. The result
        is cached.
        """
        found = self._completed.get(id)
        if found is None:
            found = await completed_times(self._coordinator, id[:2], row.first, row.last)
            self._completed[id] = found
        return found


def _next_step(
    id: BackfillKey,
    row: Backfill,
    timetable: Timetable,
    completed: frozenset[float],
    progress: ScheduleProgress,
) -> AdvanceBackfill | tuple[float, float, object]:
    """Return (time, since, position) of the next run, or a command that skips times or ends the backfill."""
    watermark, since, skipped = row.mark, row.since, 0
    while True:
        due = timetable.after(watermark)
        if due is None or due.time > row.last:
            return AdvanceBackfill(*id, row.mark, watermark, since, skipped, True)
        if due.closed:
            periods = []
        elif row.again:
            periods = [(since, due.time)]
        else:
            periods = backfill_periods(progress, since, due.time, is_completed=due.time in completed)
        if periods and not skipped:
            first, last = periods[0]  # The watermark stays until the last part of the period has its run.
            return last, first, timetable.position_at(due.mark if len(periods) == 1 else row.mark, None)
        if skipped >= SKIPPED_MAX or periods:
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
