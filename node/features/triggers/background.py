"""The timekeeper: on the node that leads, due times are decided when they come.

The state has when each schedule is due next, and its table sets the alarms; here is what happens when they ring. What
is decided is computed anew each time from the schedule's mark (plan.py), so nothing is kept here that a new leader
would have to know, and whoever was faster has decided (deciding.py).

Schedules are taken a few at a time, and leave room for others: thousands may be due in one moment.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping, Sequence
from functools import partial
from itertools import islice
from typing import Any, Final, Self

from node.cluster.background import BackgroundService, ExecutionStarter, NodeContext
from node.cluster.rpc.queries import LeaderCaller
from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import ExecutionView, StartRequest
from node.coordinator.leader.leader import ROW_TIMERS_DELAY_S
from node.errors import (
    Conflict,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    RequestInvalid,
    StorageFull,
    ThaiyyalError,
    Unavailable,
)
from node.features.triggers.backfills.runner import BackfillRunner
from node.features.triggers.definition import ScheduleDefinition
from node.features.triggers.lookups import load_timetable, rules_version_of
from node.features.triggers.message_triggers.service import MessageTriggerService
from node.features.triggers.planner import AdvanceDecision, LateDecision, StartDecision, next_step
from node.features.triggers.queries import GetSchedule
from node.features.triggers.recurrence.watermarks import Watermark
from node.features.triggers.rows import (
    NAME,
    SCHEDULE_PROGRESS,
    Key,
    RunClaim,
    ScheduleLogEntry,
    ScheduleProgress,
    key_of_timer,
    timer_of,
)
from node.features.triggers.run_lifecycle import SCHEDULES
from node.features.triggers.run_requests import run_request
from node.features.triggers.state import AdvanceSchedule, ReportLateRun
from node.values.encrypted_format import ENCRYPTED_MARKER

log = logging.getLogger(__name__)

BATCH_SIZE_MAX, YIELD_FACTOR = 8, 5.0
"""Schedules that are decided at once, and for how many times as long others are served then. When thousands are due in
one moment these start sooner with more, and who else asks for something waits longer: benchmarks/schedules.py."""
YIELD_S_MAX: Final = 1.0
"""A decision that took seconds has waited for a majority, and taken nobody's turn."""
YIELD_THRESHOLD: Final = 100
"""Due times of one schedule, as after a standstill: these take some milliseconds, and then others have their turn."""
RETRY_S: Final = 1.0
"""Before a start that was refused for a moment is tried again."""
UNREADABLE_RETRY_S: Final = 3600.0
SCAN_CHUNK_SIZE, PAUSE_S = 500, 0.005
"""Schedules that a new leader looks at in one turn of the loop, for newer rules of zones or calendars: some 1 ms of
work. Between two of them it has more urgent things to do: executions wait for it."""
_TRANSIENT_ERRORS: Final = (Overloaded, StorageFull, Unavailable, OutcomeUnknown, NotLeader)


class ScheduleService(BackgroundService):
    """Owner of what is due now."""

    skip_on_witness = True

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """See Part."""
        return cls(node.coordinator, node.call_leader, node.start, MessageTriggerService(node))

    def __init__(
        self,
        coordinator: Coordinator | None,
        call_leader: LeaderCaller,
        start: ExecutionStarter,
        message_triggers: MessageTriggerService | None = None,
    ) -> None:
        """`coordinator`: None on nodes that never lead."""
        self._coordinator = coordinator
        self._call_leader = call_leader
        self._start = start
        self._message_triggers = message_triggers
        self._due: dict[Key, None] = {}
        self._refused: dict[Key, str] = {}  # why a due time could not start so far
        self._wake = asyncio.Event()
        self._is_new_leader = False
        self._counts = {"started": 0, "skipped": 0, "missed": 0, "refused": 0}
        self.backfill_runner = (
            BackfillRunner(coordinator, call_leader, start) if coordinator is not None else None
        )
        if coordinator is not None:
            coordinator.leader.timers.listeners[NAME] = self._on_alarms
            coordinator.leader.on_leadership_change.append(self._on_leadership_change)

    def _on_alarms(self, rows: list[str]) -> None:
        self.enqueue(key_of_timer(row) for row in rows)

    def enqueue(self, keys: Any) -> None:
        """Something about these schedules may have to be decided."""
        self._due.update(dict.fromkeys(keys))
        self._wake.set()

    def _on_leadership_change(self, is_leader: bool) -> None:
        self._refused.clear()
        if is_leader:
            self._is_new_leader = True
            self._wake.set()
        else:
            self._due.clear()

    async def run(self) -> None:
        """Until cancelled."""
        async with asyncio.TaskGroup() as group:
            if self._message_triggers is not None:
                group.create_task(self._message_triggers.run(), name="schedules.triggers")
            await self._run_schedules()

    async def prepare_stop(self) -> None:
        """See Part."""
        if self._message_triggers is not None:
            await self._message_triggers.consumer_manager.stop_all()

    async def _run_schedules(self) -> None:
        coordinator = self._coordinator
        if coordinator is None:
            await asyncio.Event().wait()
            return
        assert self.backfill_runner is not None, "made with the coordinator"
        async with asyncio.TaskGroup() as group:
            group.create_task(self.backfill_runner.run(), name="schedules.backfills")
            while True:
                await self._wake.wait()
                self._wake.clear()
                if self._is_new_leader:
                    self._is_new_leader = False
                    await asyncio.sleep(ROW_TIMERS_DELAY_S)
                    await self._enqueue_outdated(coordinator)
                while self._due and coordinator.is_leading:
                    keys = list(islice(self._due, BATCH_SIZE_MAX))
                    for key in keys:
                        del self._due[key]
                    started_at = coordinator.clock.monotonic()
                    await self._decide(coordinator, keys)
                    if self._due:
                        await asyncio.sleep(
                            min(YIELD_FACTOR * (coordinator.clock.monotonic() - started_at), YIELD_S_MAX)
                        )

    async def _enqueue_outdated(self, coordinator: Coordinator) -> None:
        """Due times that were computed by older rules of zones, or another calendar, are computed anew."""
        state = coordinator.state
        progress_rows = SCHEDULE_PROGRESS.of(state)
        for index, key in enumerate(list(progress_rows)):
            if index % SCAN_CHUNK_SIZE == SCAN_CHUNK_SIZE - 1:
                await asyncio.sleep(PAUSE_S)
                if not coordinator.is_leading:
                    return
            progress, schedule = progress_rows.get(key), SCHEDULES.of(state).get(key)
            if (
                progress is not None
                and schedule is not None
                and progress.rules < rules_version_of(state, key, schedule)
            ):
                self.enqueue([key])

    async def _decide(self, coordinator: Coordinator, keys: Sequence[Key]) -> None:
        """One step of each, all at once; who has more to decide comes again behind the others."""
        starts: list[_PendingStart] = []
        commands: list[tuple[Key, AdvanceSchedule | ReportLateRun]] = []
        for key in keys:
            try:
                found = await self._next_action(coordinator, key)
            except ThaiyyalError as error:
                self._retry_later(coordinator, key, error)
                continue
            except Exception:  # a zone that only newer packages know, perhaps: others go on
                log.exception(
                    "a schedule cannot be followed by this node; another leader may",
                    extra={"event": "schedules.unreadable", "schedule": key[1]},
                )
                coordinator.leader.later(UNREADABLE_RETRY_S, partial(self.enqueue, [key]))
                continue
            if isinstance(found, _PendingStart):
                starts.append(found)
            elif found is not None:
                commands.append((key, found))
                if (
                    isinstance(found, AdvanceSchedule)
                    and sum([line.count for line in found.lines]) > YIELD_THRESHOLD
                ):
                    await asyncio.sleep(0)
                    if not coordinator.is_leading:
                        return
            else:
                self._refused.pop(key, None)
        await asyncio.gather(
            self._start_runs(coordinator, starts), *[self._propose(coordinator, *each) for each in commands]
        )

    async def _start_runs(self, coordinator: Coordinator, starts: Sequence[_PendingStart]) -> None:
        """One entry of the log has the decision, the start and the new mark of each."""
        results: Sequence[ExecutionView | ThaiyyalError] = []
        try:
            if starts:
                results = await self._start([start.request for start in starts])
        except ThaiyyalError as error:
            results = [error] * len(starts)
        for start, result in zip(starts, results, strict=True):
            key = start.key
            if isinstance(result, _TRANSIENT_ERRORS):
                self._retry_later(coordinator, key, result)
            elif not isinstance(result, ThaiyyalError):
                self._counts["started"] += 1
                self._on_decided(key)
            elif isinstance(result, Conflict):  # it was skipped, or another leader has decided
                self._counts["skipped"] += 1
                self._on_decided(key)
            else:
                await self._propose(coordinator, key, start.missed_command(result.message))

    async def _propose(
        self, coordinator: Coordinator, key: Key, command: AdvanceSchedule | ReportLateRun
    ) -> None:
        try:
            await coordinator.propose(command)
        except ThaiyyalError as error:
            self._retry_later(coordinator, key, error)
            return
        for line in command.lines if isinstance(command, AdvanceSchedule) else ():
            self._counts[line.what] += line.count
        self._on_decided(key)

    def _on_decided(self, key: Key) -> None:
        """That is decided; more may be due."""
        self._refused.pop(key, None)
        self.enqueue([key])

    def _retry_later(self, coordinator: Coordinator, key: Key, error: ThaiyyalError) -> None:
        self._counts["refused"] += 1
        self._refused[key] = error.message
        if coordinator.is_leading:
            coordinator.leader.later(RETRY_S, lambda: self.enqueue([key]))

    async def _next_action(
        self, coordinator: Coordinator, key: Key
    ) -> _PendingStart | AdvanceSchedule | ReportLateRun | None:
        state = coordinator.state
        progress, schedule = SCHEDULE_PROGRESS.of(state).get(key), SCHEDULES.of(state).get(key)
        if progress is None or schedule is None:
            return None
        timetable = load_timetable(state, key, schedule)
        refused = self._refused.get(key, "")
        found = next_step(timetable, progress, coordinator.leader.timers.wall(), refused)
        if found is None:
            if progress.start:  # its alarm may have rung, and the clocks gone back since
                coordinator.leader.timers.set([timer_of(key, progress.start)])
            return None
        if isinstance(found, AdvanceDecision):
            return AdvanceSchedule(*key, progress.mark, found.lines, found.position)
        if isinstance(found, LateDecision):
            return ReportLateRun(*key, found.due.time, f"it could not start: {refused}")
        return await self._prepare_start(key, found, progress, schedule.inputs, timetable.definition)

    async def _prepare_start(
        self,
        key: Key,
        run: StartDecision,
        place: ScheduleProgress,
        inputs: bytes,
        definition: ScheduleDefinition,
    ) -> _PendingStart | AdvanceSchedule:
        if ENCRYPTED_MARKER in inputs:
            inputs = (await self._call_leader(GetSchedule(*key))).inputs or b""
        due = run.due
        start = _PendingStart(key, place.mark, run)
        try:
            start.request = run_request(
                *key,
                definition,
                inputs,
                time=due.time,
                since=place.since,
                claim=RunClaim(place.mark, run.position),
                deadline=due.start + definition.finish_within_s if definition.finish_within_s else 0.0,
            )
        except RequestInvalid as error:
            return start.missed_command(error.message)
        return start

    def figures(self) -> Mapping[str, Any]:
        """See Part."""
        totals = {f"{what}_total": count for what, count in self._counts.items()}
        triggers = self._message_triggers.stats() if self._message_triggers is not None else {}
        return {"due": len(self._due), **totals, "triggers": triggers}


class _PendingStart:
    """A run that is to start."""

    __slots__ = ("_before", "_run", "key", "request")
    request: StartRequest

    def __init__(self, key: Key, before: Watermark, run: StartDecision) -> None:
        self.key = key
        self._before = before
        self._run = run

    def missed_command(self, reason: str) -> AdvanceSchedule:
        """It cannot start, now or later."""
        time = self._run.due.time
        return AdvanceSchedule(
            *self.key,
            self._before,
            [ScheduleLogEntry("missed", time, time, reason=reason)],
            self._run.position,
        )
