"""The background service that starts or skips each scheduled run on the leader when its time comes.

The replicated state holds the next time of each schedule, and its table sets the alarms that this service handles.
Every decision is computed from the schedule's watermark (planner.py), so a new leader needs nothing from this service's
memory. If two decisions race, the first one wins (runs/claims.py).

Thousands of schedules can be due at once, so they are processed in small batches, with pauses for other work.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Any, Final, Self

from node.cluster.background import BackgroundService, NodeContext
from node.cluster.interfaces import ExecutionStarter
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
    WrongPartition,
)
from node.features.triggers.backfills.runner import BackfillRunner
from node.features.triggers.definition import ScheduleDefinition
from node.features.triggers.deliveries.privacy import sweep_classified_requests
from node.features.triggers.failure_handlers.starter import FailureHandlerStarter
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
from node.features.triggers.run_requests import reads_since, run_request
from node.features.triggers.runs.periods import open_periods
from node.features.triggers.state import AdvanceSchedule, ReportLateRun
from node.supervision.supervisor import report_fault
from node.values.encrypted_format import ENCRYPTED_MARKER

log = logging.getLogger(__name__)

BATCH_SIZE_MAX, YIELD_FACTOR = 8, 5.0
"""The number of schedules in a batch, and the pause after a batch as a multiple of its duration.

When thousands are due at once, larger batches start them sooner but delay other requests. See
benchmarks/features/schedules.py.
"""
YIELD_S_MAX: Final = 1.0
"""The longest pause. A batch that took seconds was waiting for a quorum, and did not block other work."""
YIELD_THRESHOLD: Final = 100
"""The number of scheduled times in one decision above which the service yields to the event loop.

That many occur after an outage, and take a few milliseconds to compute.
"""
RETRY_S: Final = 1.0
"""The delay before a start is retried after a transient error."""
_CATCH_UPS_MAX: Final = 10
"""The most catch-up runs that start with one scheduled run."""
UNREADABLE_RETRY_S: Final = 3600.0
SCAN_CHUNK_SIZE, PAUSE_S = 500, 0.005
"""The chunk size and the pause of a new leader's scan for outdated time zone rules and calendars.

A chunk takes about 1 ms. The pauses leave time for waiting executions, which are more urgent.
"""
_TRANSIENT_ERRORS: Final = (Overloaded, StorageFull, Unavailable, OutcomeUnknown, NotLeader, WrongPartition)


class ScheduleService(BackgroundService):
    """Processes the schedules that are due, and runs backfills and message triggers."""

    skip_on_witness = True

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        return cls(node.coordinator, node.call_leader, node.start, MessageTriggerService(node))

    def __init__(
        self,
        coordinator: Coordinator | None,
        call_leader: LeaderCaller,
        start: ExecutionStarter,
        message_triggers: MessageTriggerService | None = None,
    ) -> None:
        """Create the service. `coordinator` is None on nodes that can never be the leader."""
        self._coordinator = coordinator
        self._call_leader = call_leader
        self._start = start
        self._message_triggers = message_triggers
        self._due: dict[Key, None] = {}
        self._refused: dict[Key, str] = {}  # The last error that prevented each start.
        self._wake = asyncio.Event()
        self._is_new_leader = self._has_new_tenant = False
        self._counts = {"started": 0, "skipped": 0, "missed": 0, "refused": 0}
        self.backfill_runner = (
            BackfillRunner(coordinator, call_leader, start) if coordinator is not None else None
        )
        self._failure_handlers = (
            FailureHandlerStarter(coordinator, start) if coordinator is not None else None
        )
        if coordinator is not None:
            coordinator.leader.timers.listeners[NAME] = self._on_alarms
            coordinator.leader.on_leadership_change.append(self._on_leadership_change)
            coordinator.leader.on_tenants_changed.append(self._on_tenants_changed)

    def _on_alarms(self, rows: list[str]) -> None:
        self.enqueue(key_of_timer(row) for row in rows)

    def enqueue(self, keys: Any) -> None:
        """Queue schedules that may need a decision."""
        self._due.update(dict.fromkeys(keys))
        self._wake.set()

    def _on_tenants_changed(self) -> None:
        self._has_new_tenant = True
        self._wake.set()

    def _on_leadership_change(self, is_leader: bool) -> None:
        self._refused.clear()
        if is_leader:
            self._is_new_leader = True
            self._wake.set()
        else:
            self._due.clear()

    async def run(self) -> None:
        """Run schedules, backfills, message triggers and failure handlers until cancelled."""
        async with asyncio.TaskGroup() as group:
            if self._message_triggers is not None:
                group.create_task(self._message_triggers.run(), name="schedules.triggers")
            if self._failure_handlers is not None:
                group.create_task(self._failure_handlers.run(), name="schedules.failure_handlers")
            await self._run_schedules()

    async def prepare_stop(self) -> None:
        """Stop consuming messages and release this node's partitions."""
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
            group.create_task(sweep_classified_requests(coordinator), name="schedules.classified_requests")
            while True:
                await self._wake.wait()
                self._wake.clear()
                if self._is_new_leader:
                    self._is_new_leader = False
                    await asyncio.sleep(ROW_TIMERS_DELAY_S)
                    await self._enqueue_outdated(coordinator)
                if self._has_new_tenant:
                    self._has_new_tenant = False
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
        """Queue the schedules whose next time was computed with older time zone rules or an older calendar."""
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
        """Advance each schedule by one step, concurrently. Schedules with more to decide go to the end of
        the queue.
        """
        starts: list[_PendingStart] = []
        commands: list[tuple[Key, AdvanceSchedule | ReportLateRun]] = []
        for key in keys:
            try:
                found = await self._next_action(coordinator, key)
            except ThaiyyalError as error:
                self._retry_later(coordinator, key, error)
                continue
            except (
                Exception
            ) as error:  # For example, a zone that only newer tzdata has. Other schedules continue.
                report_fault(error)
                log.exception(
                    "this node cannot process a schedule; another leader may be able to",
                    extra={"event": "schedules.unreadable", "schedule": key[1]},
                )
                coordinator.leader.leadership.later(UNREADABLE_RETRY_S, partial(self.enqueue, [key]))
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
        """Start the runs. A run's decision, start and new watermark are committed in the same log entry."""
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
            elif isinstance(result, Conflict):  # Skipped, or decided by another leader.
                self._counts["skipped"] += 1
                self._on_decided(key)
            else:
                await self._propose(coordinator, key, start.missed_command(result.message))
        if catch_ups := [request for start in starts for request in start.catch_ups]:
            with suppress(ThaiyyalError):  # A gap whose run is refused remains until the next scheduled time.
                results = await self._start(catch_ups)
                self._counts["started"] += sum(not isinstance(each, ThaiyyalError) for each in results)

    async def _propose(
        self, coordinator: Coordinator, key: Key, command: AdvanceSchedule | ReportLateRun
    ) -> None:
        try:
            await coordinator.commands.propose(command)
        except ThaiyyalError as error:
            self._retry_later(coordinator, key, error)
            return
        for line in command.lines if isinstance(command, AdvanceSchedule) else ():
            self._counts[line.what] += line.count
        self._on_decided(key)

    def _on_decided(self, key: Key) -> None:
        """Queue a schedule again after a decision, because more of its times may be due."""
        self._refused.pop(key, None)
        self.enqueue([key])

    def _retry_later(self, coordinator: Coordinator, key: Key, error: ThaiyyalError) -> None:
        self._counts["refused"] += 1
        self._refused[key] = error.message
        if coordinator.is_leading:
            coordinator.leader.leadership.later(RETRY_S, lambda: self.enqueue([key]))

    async def _next_action(
        self, coordinator: Coordinator, key: Key
    ) -> _PendingStart | AdvanceSchedule | ReportLateRun | None:
        state = coordinator.state
        progress, schedule = SCHEDULE_PROGRESS.of(state).get(key), SCHEDULES.of(state).get(key)
        if progress is None or schedule is None or not coordinator.serves(key[0]):
            return None
        timetable = load_timetable(state, key, schedule)
        refused = self._refused.get(key, "")
        found = next_step(timetable, progress, coordinator.leader.timers.wall(), refused)
        if found is None:
            if progress.start:  # The clock may have gone back after the alarm fired.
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
        gaps, since = [], place.since
        if reads_since(inputs):
            *gaps, (since, _) = open_periods(place)
        try:
            start.request = run_request(
                *key,
                definition,
                inputs,
                time=due.time,
                since=since,
                claim=RunClaim(place.mark, run.position),
                deadline=due.start + definition.finish_within_s if definition.finish_within_s else 0.0,
            )
        except RequestInvalid as error:
            return start.missed_command(error.message)
        for first, last in gaps[:_CATCH_UPS_MAX]:
            with suppress(RequestInvalid):  # The gap remains.
                claim = RunClaim(run.position.mark, None)
                start.catch_ups.append(
                    run_request(
                        *key, definition, inputs, time=last, since=first, claim=claim, is_catch_up=True
                    )
                )
        return start

    def figures(self) -> Mapping[str, Any]:
        totals = {f"{what}_total": count for what, count in self._counts.items()}
        triggers = self._message_triggers.stats() if self._message_triggers is not None else {}
        failures = self._failure_handlers.metric_values() if self._failure_handlers is not None else {}
        return {"due": len(self._due), **totals, **failures, "triggers": triggers}


class _PendingStart:
    """A scheduled run that is about to be started."""

    __slots__ = ("_before", "_run", "catch_ups", "key", "request")
    request: StartRequest

    def __init__(self, key: Key, before: Watermark, run: StartDecision) -> None:
        self.key = key
        self._before = before
        self._run = run
        self.catch_ups: list[StartRequest] = []  # The runs for earlier periods that no run has completed.

    def missed_command(self, reason: str) -> AdvanceSchedule:
        """Return the command that records the run as missed, for a run that can never start."""
        time = self._run.due.time
        return AdvanceSchedule(
            *self.key,
            self._before,
            [ScheduleLogEntry("missed", time, time, reason=reason)],
            self._run.position,
        )
