"""Simulates a cluster with schedules, whose leader fails right at the scheduled times.

All wall clocks jump over idle periods, so a run covers dozens of scheduled times. At each one, the leader may be
killed, lose power, pause, be partitioned, transfer leadership or have its clock stepped. Its starts may also be
rejected briefly, or succeed without a response. An operator pauses and resumes schedules, and requests backfills. The
usual faults occur between the scheduled times. `schedule_checks.py` has the checks.

`python -m tests.sim.coordinator --schedules --seed 7` reproduces a run.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

from msgspec import json
from msgspec.structs import replace

from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import ExecutionView, StartRequest
from node.errors import OutcomeUnknown, Overloaded, ThaiyyalError
from node.features.triggers.backfills.queries import BackfillView, PlanBackfill, PutBackfill
from node.features.triggers.background import ScheduleService
from node.features.triggers.queries import CalendarView, PauseSchedule, PutCalendar, PutSchedule, ScheduleView
from node.features.triggers.rows import BACKFILLS, SCHEDULE_PROGRESS
from tests.sim.coordinator.cluster_world import CALM_S, FAULTS, ClusterWorld, SimNode
from tests.sim.coordinator.runtime.processes import Process
from tests.sim.coordinator.schedule_checks import ScheduleChecks
from tests.sim.coordinator.workflows import true_time

WORKFLOWS: Final = ("write", "writes", "loop", "timer", "p0")
"""The workflows that schedules start. Only clients start workflows that wait for a signal."""
TYPED_S: Final = 4 * 3600.0
"""The period that an explicit list of times covers."""
DECIDED_S: Final = 30.0
"""The time after the last fault within which every overdue scheduled time must be decided."""
LEVEL: Final = 4
AT_DUE: Final = [
    *["kill leader", "kill leader at a step", "kill leader at a step", "kill leader at a step"],
    *["power leader", "kill all voters", "stop leader", "stop leader"],
    *["isolate leader", "mute leader", "deafen leader", "split leader", "transfer", "transfer"],
    *[
        "step leader",
        "step leader",
        "step leader",
        "refuse",
        "refuse",
        "doubt",
        "doubt",
        "pause",
        "pause",
        "backfill",
    ],
]
BETWEEN: Final = [kind for kind in FAULTS if kind != "wall"]


class ScheduledWorld(ClusterWorld):
    """A cluster with random schedules, and with faults that coincide with them."""

    option = " --schedules"
    clients = (2, 6)

    def __init__(self, seed: int, directory: Path) -> None:
        super().__init__(seed, directory)
        self.chance = random.Random(f"{seed}/schedules")
        self.long_steps = False
        self.checks.wall_is_wrong = True  # A new leader may treat a clock jump as elapsed time.
        self.liars = self.chance.choice([self.voters[:1], self.voters[1:2], self.voters])
        """The voters whose clocks are sometimes fast. The other clocks are correct or slow."""
        for name in self.voters:
            clock = self.nodes[name].clock
            clock.ahead_s = clock.ahead_s if name in self.liars else min(clock.ahead_s, 0.0)
        self.calendar = {"closed": [self._closed(7 * number) for number in range(90)]}
        self.schedules = ScheduleChecks(self)
        self.definitions = {f"s{number}": self._definition() for number in range(self.chance.randint(2, 7))}
        self.refusing = ""  # How starts currently fail: "refuse", "doubt", or "" if they succeed.
        self._starts = 0
        self._paused: set[str] = set()
        self._askers: list[asyncio.Task[Any]] = []

    def _definition(self) -> dict[str, Any]:
        rng = self.chance
        when: dict[str, Any] = rng.choice(
            [
                {"cron": "* * * * *"},
                {"cron": "*/2 * * * *", "zone": "Europe/Berlin"},
                {"every": "1m", "from": "2023-11-14T00:00"},
                {"every": "3m", "from": "2023-11-14T00:00"},
                {"at": self._times()},
            ]
        )
        turns = {"max": rng.choice([1, 1, 3]), "on_full": rng.choice(["reject", "queue", "cancel_oldest"])}
        definition = {"workflow": rng.choice(WORKFLOWS), "when": when, "concurrency": turns}
        if rng.random() < 0.5:
            definition["start_within"] = rng.choice(["1s", "1m", "10m"])
        if rng.random() < 0.3:
            definition["spread"] = "1m"
        if rng.random() < 0.3:
            definition |= {
                "calendar": "office",
                "on_closed": rng.choice(["skip", "next_open", "previous_open"]),
            }
        return definition

    def _closed(self, minute: int) -> dict[str, str]:
        """Return a three-minute closed period for the calendar, in the local time of any zone."""
        first = datetime(2023, 11, 14, 20, tzinfo=UTC) + timedelta(minutes=minute)
        return {"from": f"{first:%FT%R}", "to": f"{first + timedelta(minutes=3):%FT%R}", "why": "lunch"}

    def _times(self) -> list[str]:
        """Return an explicit list of times, with one at a random second of most minutes."""
        first = int(true_time()) // 60 * 60
        chosen = [
            first + minute * 60 + self.chance.randrange(60)
            for minute in range(1, int(TYPED_S) // 60)
            if self.chance.random() < 0.8
        ]
        return [datetime.fromtimestamp(moment, UTC).isoformat() for moment in chosen]

    def add_parts(self, node: SimNode, process: Process, coordinator: Coordinator) -> None:
        """Run the `Timekeeper`. As on a real node, it starts executions through the node's own engine."""
        self.schedules.watch(coordinator)
        engine = node.engine
        assert engine is not None

        async def start(
            requests: Sequence[StartRequest], *, wait_s: float = 0.0
        ) -> list[ExecutionView | ThaiyyalError]:
            named = [self._named(request) for request in requests]
            if self.refusing == "refuse":
                return [Overloaded("not now", limit="tests") for _ in named]
            answers = await engine.start(named, wait_s=wait_s)
            if self.refusing == "doubt":
                raise OutcomeUnknown("nobody knows")
            return answers

        scheduler = ScheduleService(coordinator, engine.call_leader, start)
        process.spawn(self._keep(process, scheduler), "schedules")

    async def _keep(self, process: Process, keeper: ScheduleService) -> None:
        try:
            await keeper.run()
        except Exception as error:
            self.fault(process, error)
            raise

    def _named(self, request: StartRequest) -> StartRequest:
        """Give the request a deterministic execution id, and record it for the checks."""
        self._starts += 1
        request = replace(request, execution_id=f"5c{self._starts:024x}")
        self.checks.asked(request, request.workflow_id or "")
        self.schedules.asked(request)
        return request

    # ---- the run

    async def prepare(self) -> None:
        """Create most schedules before the first fault, and the others during the faults."""
        leader = self.leader()
        assert leader is not None
        assert leader.process is not None
        coordinator = leader.coordinator
        assert coordinator is not None
        await self._until(lambda: coordinator.replica.state.level >= LEVEL, 60.0, "the level is raised")
        for name in WORKFLOWS:
            await leader.process.spawn(
                coordinator.workflows.register(workflow_id=name, payload=name.encode()), "register"
            )
        while not isinstance(
            await self._ask(PutCalendar("default", "office", json.encode(self.calendar))), CalendarView
        ):
            await asyncio.sleep(0.1)
        for name, definition in self.definitions.items():
            made = self.spawn(self._make(name, definition))
            if self.chance.random() < 0.8:
                await made
            else:
                self._askers.append(made)

    async def _make(self, name: str, definition: dict[str, Any]) -> None:
        question = PutSchedule("default", name, json.encode(definition), None)
        while not isinstance(await self._ask(question), ScheduleView):
            await asyncio.sleep(0.1)

    async def _ask(self, question: Any) -> Any:
        return await self.ask(self.anybody(), lambda engine: engine.call_leader(question), 20.0)

    async def _pause(self, name: str, *, pause: bool, after_s: float = 0.0) -> None:
        await asyncio.sleep(after_s)
        while not isinstance(await self._ask(PauseSchedule("default", name, pause, "tests")), ScheduleView):
            await asyncio.sleep(0.1)

    async def _backfill(self, name: str) -> None:
        """Backfill the last few minutes, which may overlap with a time that is due now."""
        last = true_time()
        question = PlanBackfill("default", name, last - 400.0, last, self.chance.choice([1, 3]), True)
        while not isinstance(plan := await self._ask(question), BackfillView):
            await asyncio.sleep(0.1)
        id = f"b{len(self.schedules.backfills)}"
        self.schedules.backfills[name, id] = plan.times
        while not isinstance(await self._ask(PutBackfill("default", name, id, plan.backfill)), BackfillView):
            await asyncio.sleep(0.1)

    async def _faults(self, faults_s: float) -> None:
        rng = self.chance
        chosen = rng.sample(AT_DUE, rng.randint(3, len(AT_DUE)))
        end = self.loop.time() + 2 * faults_s
        while self.loop.time() < end:
            await self._next_due()
            if self.failure is not None:
                raise self.failure
            self._fault(rng.choice(chosen))
            await asyncio.sleep(rng.choice([0.0, 0.02, 0.5, 1.5]))
            self._fault(rng.choice(BETWEEN) if rng.random() < 0.5 else "heal")
            await asyncio.sleep(rng.choice([0.0, 0.5, 1.5]))

    async def _next_due(self) -> None:
        """Advance all clocks to shortly before or after the next scheduled time."""
        rng, leader = self.chance, self.leader()
        voters = [self.nodes[name].coordinator for name in self.voters]
        known = leader.coordinator if leader is not None else next(filter(None, voters), None)
        if known is None:
            await asyncio.sleep(0.1)
            return
        now = known.consensus_wall_time() if leader is not None else true_time()
        starts = [
            place.start for place in SCHEDULE_PROGRESS.of(known.replica.state).values() if place.start > now
        ]
        left, lead = min(starts, default=now) - now, rng.choice([0.2, 1.1, 1.1, 2.2])
        if rng.random() < 0.1:
            left += rng.choice([60.0, 1200.0])  # As after an outage.
        if left > lead:
            self.loop.jumped_s += left - lead
            left = lead
        await asyncio.sleep(
            max(left + rng.choice([-0.1, -0.01, -0.003, 0.0, 0.001, 0.002, 0.004, 0.01, 0.05, 0.3]), 0.0)
        )

    def _fault(self, kind: str) -> None:
        rng = self.chance
        match kind:
            case "step leader":
                leader = self.leader()
                if leader is not None:
                    steps = [-7200.0, -61.0, -3.0, -0.5, 0.0]
                    steps += [0.5, 3.0, 61.0, 7200.0] if leader.name in self.liars else []
                    leader.clock.ahead_s = rng.choice(steps)
                    self.schedules.clock_was_set(leader)
                    if leader.clock.ahead_s > 0.0:
                        self.checks.were_ahead.add(leader.name)
                    self.note("*", f"the clock of {leader.name} is {leader.clock.ahead_s:g} s ahead")
            case "refuse" | "doubt":
                self.refusing = kind
                self.note("*", f"starts: {kind}")
                self.later(rng.choice([0.5, 3.0, 6.0]), self._take_starts)
            case "pause":
                # Include paused schedules. A time that is due is decided before the change.
                for name in self.definitions:
                    self._paused ^= {name} if rng.random() < 0.5 else set()
                    asking = self._pause(
                        name, pause=name in self._paused, after_s=rng.choice([0.0, 0.003, 0.02])
                    )
                    self._askers.append(self.spawn(asking))
            case "backfill":
                self._askers.append(self.spawn(self._backfill(rng.choice(sorted(self.definitions)))))
            case _:
                super()._fault(kind)
                return
        self.faults[kind] += 1

    def _take_starts(self) -> None:
        self.refusing = ""

    async def settle(self) -> None:
        """Wait until all overdue times are decided, and then pause the schedules so that the run can end."""
        self.refusing = ""
        await self._until(
            lambda: all(asker.done() for asker in self._askers), CALM_S, "everybody is answered"
        )
        await self._until(self._decided, DECIDED_S, "all that was due is decided")
        self.schedules.settled_at = true_time()
        for name in self.definitions:
            await self._pause(name, pause=True)

    def _decided(self) -> bool:
        leader = self.leader()
        if leader is None or leader.coordinator is None:
            return False
        places = SCHEDULE_PROGRESS.of(leader.coordinator.replica.state).values()
        backfills = BACKFILLS.of(leader.coordinator.replica.state).values()
        return all(not place.start or place.start > true_time() for place in places) and all(
            backfill.status == "done" for backfill in backfills
        )

    async def judge(self) -> None:
        await self.schedules.at_the_end()
