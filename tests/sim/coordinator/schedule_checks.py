"""Checks that each scheduled time is decided exactly once, and never early.

Each `started` decision must have exactly one execution. A backfill decides each of its times once more. The expected
times are recomputed here, starting from the creation of the schedule.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import StartRequest
from node.coordinator.run import commands as c
from node.coordinator.state.effects import Effects
from node.features.triggers.queries import GetScheduleLog, ScheduleLogPage
from node.features.triggers.recurrence.calendar import parse_calendar
from node.features.triggers.recurrence.rules import RecurrenceRule, parse_rule
from node.features.triggers.recurrence.scheduled_times import ScheduledTime, next_scheduled_time, spread_delay
from node.features.triggers.recurrence.watermarks import Watermark, watermark_at
from node.features.triggers.rows import ScheduleLogEntry
from node.features.triggers.state import AdvanceSchedule, PutScheduleCommand
from tests.sim.coordinator.workflows import true_time

if TYPE_CHECKING:
    from tests.sim.coordinator.cluster_world import SimNode
    from tests.sim.coordinator.scheduled_world import ScheduledWorld

EARLY_S = 0.002
"""The tolerance for rounding errors."""
PAGE = 7
LOOK_BACK_S = 1800.0
"""A period that is longer than any gap between two scheduled times in this simulation."""


class ScheduleChecks:
    """Records and checks the decisions about the schedules of one simulation."""

    def __init__(self, world: ScheduledWorld) -> None:
        self._world = world
        self.made: dict[str, Watermark] = {}  # The initial position of each schedule.
        # requested execution -> (schedule, scheduled time)
        self.runs: dict[str, tuple[str, float]] = {}
        self.backfills: dict[tuple[str, str], list[float]] = {}  # The scheduled times of each backfill.
        self._rules: dict[str, RecurrenceRule] = {}
        self._calendar = parse_calendar(world.calendar)
        self.settled_at = 0.0
        self.decided = 0
        self.started = 0
        self._ahead: dict[str, float] = {}  # The largest forward skew that each voter's clock has had.
        for name in world.voters:
            self.clock_was_set(world.nodes[name])

    def clock_was_set(self, node: SimNode) -> None:
        """Record a node's largest skew, because its peers may rely on an old reading until they get a new one."""
        self._ahead[node.name] = max(self._ahead.get(node.name, 0.0), node.clock.ahead_s)

    def _shown(self) -> float:
        """Return the latest time that two of the three clocks can have shown."""
        return true_time() + sorted(self._ahead.values())[1]

    def watch(self, coordinator: Coordinator) -> None:
        """Check everything that this replica applies from now on."""
        replica = coordinator.replica
        on_applied = replica.on_applied

        def applied(batch: c.Batch, fx: Effects) -> None:
            for command in batch.commands:
                if isinstance(command, PutScheduleCommand):
                    self.made.setdefault(command.name, command.moved.mark)
                elif isinstance(command, AdvanceSchedule):
                    for line in command.lines:
                        self._has_come(command.name, line.until)
            on_applied(batch, fx)

        replica.on_applied = applied

    def asked(self, request: StartRequest) -> None:
        """Record and check a request to start a scheduled run."""
        starter = request.starter
        assert starter is not None
        self.runs[request.execution_id] = starter.name, starter.time
        if not starter.batch:
            self._has_come(starter.name, starter.time)
        if starter.on_full == "cancel_oldest":
            self._world.checks.cancel_asked.update(
                id for id, (name, _) in self.runs.items() if name == starter.name
            )

    def _has_come(self, name: str, time: float) -> None:
        due = self._after(name, watermark_at(time - LOOK_BACK_S, "UTC"))
        while due is not None and due.time < time:
            due = self._after(name, due.mark)
        assert due is not None
        assert due.time == time, f"{name} was not due at {time}"
        early = due.start - self._shown()
        if early > EARLY_S:
            self._world.wrong(f"{name}: what is due at {time} is decided {early:.4f} s early")

    def _after(self, name: str, mark: Watermark) -> ScheduledTime | None:
        definition = self._world.definitions[name]
        if name not in self._rules:
            self._rules[name] = parse_rule(definition["when"])
        calendar = self._calendar if "calendar" in definition else None
        spread_s = spread_delay(name, 60.0 if "spread" in definition else 0.0)
        return next_scheduled_time(
            self._rules[name], calendar, definition.get("on_closed", "skip"), mark, spread_s
        )

    # ---- final checks

    async def at_the_end(self) -> None:
        """Check the logs of all schedules and backfills against the executions that were started."""
        started: set[str] = set()
        for name in self._world.definitions:
            lines = await self._lines(name)
            self._follow(name, [line for line in lines if not line.batch])
            for (of, id), times in self.backfills.items():
                found = [line.time for line in lines if line.batch == id]
                assert of != name or found == times, f"{name}: a backfill of {times} has started {found}"
            started |= {line.execution_id for line in lines if line.what == "started"}
        begun = self._world.checks.begun.keys() & self.runs.keys()
        assert begun == started, f"executions without a decision, or the other way round: {begun ^ started}"

    def _follow(self, name: str, lines: list[ScheduleLogEntry]) -> None:
        """Check that a schedule's log covers every scheduled time in order."""
        since = None
        due = self._after(name, self.made[name])
        for line in lines:
            for number in range(line.count):
                assert due is not None, f"{name} was not due any more: {line}"
                if number == 0:
                    assert due.time == line.time, f"{name} was due at {due.time}, and then comes {line}"
                if number == line.count - 1:
                    assert due.time == line.until, f"{name} was due at {due.time}, which ends {line}"
                assert not due.closed or line.what != "started", f"{name}: {line} is closed: {due}"
                due = self._after(name, due.mark)
                self.decided += 1
            if line.what != "started":
                continue
            assert line.count == 1
            assert self.runs[line.execution_id] == (name, line.time)
            assert since in (None, line.since), f"{name}: a run was for {since}, and the next one is {line}"
            assert line.status == self._world.checks.finished[line.execution_id], f"{name}: {line}"
            since = line.time
            self.started += 1
        assert due is None or due.start > self.settled_at, f"{name}: {due} has come, and nothing is decided"

    async def _lines(self, name: str) -> list[ScheduleLogEntry]:
        """Return the whole log of a schedule, oldest line first."""
        lines: list[ScheduleLogEntry] = []
        below = None
        while True:
            question = GetScheduleLog("default", name, PAGE, below)
            page = await self._world.ask(
                self._world.anybody(), lambda engine, q=question: engine.call_leader(q), 20.0
            )
            assert isinstance(page, ScheduleLogPage), f"the log of {name}: {page}"
            lines += page.lines
            below = page.cursor
            if below is None:
                return lines[::-1]
