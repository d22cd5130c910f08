"""A cluster with schedules, whose leader suffers in the very seconds in which something is due.

The wall clocks of all nodes jump over the time in which nothing is due, so that a run has dozens of due times. When one
comes, the leader is killed, loses power, stands still, is cut off, hands over or has its clock stepped, or what it
starts is refused for a moment, or done and not answered; somebody pauses schedules, lets them go on, and asks for a
backfill. Between due times there are the faults of every other world. What has to come of it is in
`schedule_checks.py`.

`python -m tests.sim.coordinator --schedules --seed 7` repeats a run.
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
"""Those that schedules start; what waits for a signal is left to clients."""
TYPED_S: Final = 4 * 3600.0
"""So far ahead reach times that are listed."""
DECIDED_S: Final = 30.0
"""After the last fault: by then nothing that is due is undecided."""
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
    """See above."""

    option = " --schedules"
    clients = (2, 6)

    def __init__(self, seed: int, directory: Path) -> None:
        super().__init__(seed, directory)
        self.chance = random.Random(f"{seed}/schedules")
        self.long_steps = False
        self.checks.wall_is_wrong = (
            True  # a new leader may take what the clocks have jumped for time that has passed
        )
        self.liars = self.chance.choice([self.voters[:1], self.voters[1:2], self.voters])
        """Whose clocks are ahead now and then; the others' are behind at most."""
        for name in self.voters:
            clock = self.nodes[name].clock
            clock.ahead_s = clock.ahead_s if name in self.liars else min(clock.ahead_s, 0.0)
        self.calendar = {"closed": [self._closed(7 * number) for number in range(90)]}
        self.schedules = ScheduleChecks(self)
        self.definitions = {f"s{number}": self._definition() for number in range(self.chance.randint(2, 7))}
        self.refusing = ""  # how starts fail now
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
        """A few minutes on the clocks of any zone."""
        first = datetime(2023, 11, 14, 20, tzinfo=UTC) + timedelta(minutes=minute)
        return {"from": f"{first:%FT%R}", "to": f"{first + timedelta(minutes=3):%FT%R}", "why": "lunch"}

    def _times(self) -> list[str]:
        """One in most minutes, to the second."""
        first = int(true_time()) // 60 * 60
        chosen = [
            first + minute * 60 + self.chance.randrange(60)
            for minute in range(1, int(TYPED_S) // 60)
            if self.chance.random() < 0.8
        ]
        return [datetime.fromtimestamp(moment, UTC).isoformat() for moment in chosen]

    def add_parts(self, node: SimNode, process: Process, coordinator: Coordinator) -> None:
        """The timekeeper, which starts through its own node, as in assembly.py."""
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
        """Under an id that only the seed decides."""
        self._starts += 1
        request = replace(request, execution_id=f"5c{self._starts:024x}")
        self.checks.asked(request, request.workflow_id or "")
        self.schedules.asked(request)
        return request

    # ---- the play

    async def prepare(self) -> None:
        """Most schedules are there before the first fault, others come in the midst of them."""
        leader = self.leader()
        assert leader is not None
        assert leader.process is not None
        coordinator = leader.coordinator
        assert coordinator is not None
        await self._until(lambda: coordinator.replica.state.level >= LEVEL, 60.0, "the level is raised")
        for name in WORKFLOWS:
            await leader.process.spawn(
                coordinator.register_workflow(workflow_id=name, payload=name.encode()), "register"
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
        """Of the last minutes; what is due in them may be due now, too."""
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
        """Shortly before or after the moment in which something is due; all clocks jump to it."""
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
            left += rng.choice([60.0, 1200.0])  # as after a standstill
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
                for name in self.definitions:  # also those that are: what is due then is decided first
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
        """All that was due is decided soon; then schedules are paused, or there would be no end."""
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
        """See ClusterWorld."""
        await self.schedules.at_the_end()
