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

from node.cluster.background import Around, Part, Start
from node.cluster.questions import Ask
from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import ExecutionView, StartRequest
from node.coordinator.leader.leader import ALARMS_AFTER_S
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
from node.features.schedules.backfills.backfilling import Backfilling
from node.features.schedules.deciding import SCHEDULES
from node.features.schedules.definition import Definition
from node.features.schedules.looking import outlook_of, rules_of
from node.features.schedules.plan import Decide, Late, Run, next_step
from node.features.schedules.questions import GetSchedule
from node.features.schedules.rows import NAME, PLACES, Claim, Key, Line, Place, key_of_timer, timer_of
from node.features.schedules.starting import run_request
from node.features.schedules.state import Decide as DecideCommand
from node.features.schedules.state import TellLate
from node.features.schedules.triggers.part import Triggering
from node.features.schedules.when.marks import Mark
from node.values.sealed import SEAL_MARK

log = logging.getLogger(__name__)

TOGETHER_MAX, OTHERS = 8, 5.0
"""Schedules that are decided at once, and for how many times as long others are served then. When thousands are due in
one moment these start sooner with more, and who else asks for something waits longer: benchmarks/schedules.py."""
OTHERS_S_MAX: Final = 1.0
"""A decision that took seconds has waited for a majority, and taken nobody's turn."""
MANY: Final = 100
"""Due times of one schedule, as after a standstill: these take some milliseconds, and then others have their turn."""
AGAIN_S: Final = 1.0
"""Before a start that was refused for a moment is tried again."""
UNREADABLE_S: Final = 3600.0
LOOKED_AT, PAUSE_S = 500, 0.005
"""Schedules that a new leader looks at in one turn of the loop, for newer rules of zones or calendars: some 1 ms of
work. Between two of them it has more urgent things to do: executions wait for it."""
_FOR_A_MOMENT: Final = (Overloaded, StorageFull, Unavailable, OutcomeUnknown, NotLeader)


class Timekeeper(Part):
    """Owner of what is due now."""

    is_for_leading = True

    @classmethod
    def of(cls, node: Around) -> Self:
        """See Part."""
        return cls(node.coordinator, node.ask, node.start, Triggering(node))

    def __init__(
        self, coordinator: Coordinator | None, ask: Ask, start: Start, triggering: Triggering | None = None
    ) -> None:
        """`coordinator`: None on nodes that never lead."""
        self._coordinator = coordinator
        self._ask = ask
        self._start = start
        self._triggering = triggering
        self._due: dict[Key, None] = {}
        self._refused: dict[Key, str] = {}  # why a due time could not start so far
        self._wake = asyncio.Event()
        self._is_new = False
        self._counts = {"started": 0, "skipped": 0, "missed": 0, "refused": 0}
        self.backfilling = Backfilling(coordinator, ask, start) if coordinator is not None else None
        if coordinator is not None:
            coordinator.leader.alarms.listeners[NAME] = self._rung
            coordinator.leader.on_office.append(self._in_office)

    def _rung(self, rows: list[str]) -> None:
        self.look_at(key_of_timer(row) for row in rows)

    def look_at(self, keys: Any) -> None:
        """Something about these schedules may have to be decided."""
        self._due.update(dict.fromkeys(keys))
        self._wake.set()

    def _in_office(self, leads: bool) -> None:
        self._refused.clear()
        if leads:
            self._is_new = True
            self._wake.set()
        else:
            self._due.clear()

    async def run(self) -> None:
        """Until cancelled."""
        async with asyncio.TaskGroup() as group:
            if self._triggering is not None:
                group.create_task(self._triggering.run(), name="schedules.triggers")
            await self._keep_time()

    async def let_go(self) -> None:
        """See Part."""
        if self._triggering is not None:
            await self._triggering.holder.let_go()

    async def _keep_time(self) -> None:
        coordinator = self._coordinator
        if coordinator is None:
            await asyncio.Event().wait()
            return
        assert self.backfilling is not None, "made with the coordinator"
        async with asyncio.TaskGroup() as group:
            group.create_task(self.backfilling.run(), name="schedules.backfills")
            while True:
                await self._wake.wait()
                self._wake.clear()
                if self._is_new:
                    self._is_new = False
                    await asyncio.sleep(ALARMS_AFTER_S)
                    await self._look_at_rules(coordinator)
                while self._due and coordinator.is_leading:
                    keys = list(islice(self._due, TOGETHER_MAX))
                    for key in keys:
                        del self._due[key]
                    begun = coordinator.clock.monotonic()
                    await self._decide(coordinator, keys)
                    if self._due:
                        await asyncio.sleep(
                            min(OTHERS * (coordinator.clock.monotonic() - begun), OTHERS_S_MAX)
                        )

    async def _look_at_rules(self, coordinator: Coordinator) -> None:
        """Due times that were computed by older rules of zones, or another calendar, are computed anew."""
        state = coordinator.state
        places = PLACES.of(state)
        for first, key in enumerate(list(places)):
            if first % LOOKED_AT == LOOKED_AT - 1:
                await asyncio.sleep(PAUSE_S)
                if not coordinator.is_leading:
                    return
            place, schedule = places.get(key), SCHEDULES.of(state).get(key)
            if place is not None and schedule is not None and place.rules < rules_of(state, key, schedule):
                self.look_at([key])

    async def _decide(self, coordinator: Coordinator, keys: Sequence[Key]) -> None:
        """One step of each, all at once; who has more to decide comes again behind the others."""
        starts: list[_Start] = []
        commands: list[tuple[Key, DecideCommand | TellLate]] = []
        for key in keys:
            try:
                found = await self._step(coordinator, key)
            except ThaiyyalError as error:
                self._try_again(coordinator, key, error)
                continue
            except Exception:  # a zone that only newer packages know, perhaps: others go on
                log.exception(
                    "a schedule cannot be followed by this node; another leader may",
                    extra={"event": "schedules.unreadable", "schedule": key[1]},
                )
                coordinator.leader.later(UNREADABLE_S, partial(self.look_at, [key]))
                continue
            if isinstance(found, _Start):
                starts.append(found)
            elif found is not None:
                commands.append((key, found))
                if isinstance(found, DecideCommand) and sum([line.count for line in found.lines]) > MANY:
                    await asyncio.sleep(0)
                    if not coordinator.is_leading:
                        return
            else:
                self._refused.pop(key, None)
        await asyncio.gather(
            self._begin(coordinator, starts), *[self._propose(coordinator, *each) for each in commands]
        )

    async def _begin(self, coordinator: Coordinator, starts: Sequence[_Start]) -> None:
        """One entry of the log has the decision, the start and the new mark of each."""
        answers: Sequence[ExecutionView | ThaiyyalError] = []
        try:
            if starts:
                answers = await self._start([start.request for start in starts])
        except ThaiyyalError as error:
            answers = [error] * len(starts)
        for start, answer in zip(starts, answers, strict=True):
            key = start.key
            if isinstance(answer, _FOR_A_MOMENT):
                self._try_again(coordinator, key, answer)
            elif not isinstance(answer, ThaiyyalError):
                self._counts["started"] += 1
                self._go_on(key)
            elif isinstance(answer, Conflict):  # it was skipped, or another leader has decided
                self._counts["skipped"] += 1
                self._go_on(key)
            else:
                await self._propose(coordinator, key, start.missed(answer.message))

    async def _propose(self, coordinator: Coordinator, key: Key, command: DecideCommand | TellLate) -> None:
        try:
            await coordinator.propose(command)
        except ThaiyyalError as error:
            self._try_again(coordinator, key, error)
            return
        for line in command.lines if isinstance(command, DecideCommand) else ():
            self._counts[line.what] += line.count
        self._go_on(key)

    def _go_on(self, key: Key) -> None:
        """That is decided; more may be due."""
        self._refused.pop(key, None)
        self.look_at([key])

    def _try_again(self, coordinator: Coordinator, key: Key, error: ThaiyyalError) -> None:
        self._counts["refused"] += 1
        self._refused[key] = error.message
        if coordinator.is_leading:
            coordinator.leader.later(AGAIN_S, lambda: self.look_at([key]))

    async def _step(self, coordinator: Coordinator, key: Key) -> _Start | DecideCommand | TellLate | None:
        state = coordinator.state
        place, schedule = PLACES.of(state).get(key), SCHEDULES.of(state).get(key)
        if place is None or schedule is None:
            return None
        outlook = outlook_of(state, key, schedule)
        refused = self._refused.get(key, "")
        found = next_step(outlook, place, coordinator.leader.alarms.wall(), refused)
        if found is None:
            if place.start:  # its alarm may have rung, and the clocks gone back since
                coordinator.leader.alarms.set([timer_of(key, place.start)])
            return None
        if isinstance(found, Decide):
            return DecideCommand(*key, place.mark, found.lines, found.moved)
        if isinstance(found, Late):
            return TellLate(*key, found.due.time, f"it could not start: {refused}")
        return await self._run(key, found, place, schedule.inputs, outlook.definition)

    async def _run(
        self, key: Key, run: Run, place: Place, inputs: bytes, definition: Definition
    ) -> _Start | DecideCommand:
        if SEAL_MARK in inputs:
            inputs = (await self._ask(GetSchedule(*key))).inputs or b""
        due = run.due
        start = _Start(key, place.mark, run)
        try:
            start.request = run_request(
                *key,
                definition,
                inputs,
                time=due.time,
                since=place.since,
                claim=Claim(place.mark, run.moved),
                late=due.start + definition.finish_within_s if definition.finish_within_s else 0.0,
            )
        except RequestInvalid as error:
            return start.missed(error.message)
        return start

    def figures(self) -> Mapping[str, Any]:
        """See Part."""
        totals = {f"{what}_total": count for what, count in self._counts.items()}
        triggers = self._triggering.figures() if self._triggering is not None else {}
        return {"due": len(self._due), **totals, "triggers": triggers}


class _Start:
    """A run that is to start."""

    __slots__ = ("_before", "_run", "key", "request")
    request: StartRequest

    def __init__(self, key: Key, before: Mark, run: Run) -> None:
        self.key = key
        self._before = before
        self._run = run

    def missed(self, reason: str) -> DecideCommand:
        """It cannot start, now or later."""
        time = self._run.due.time
        return DecideCommand(
            *self.key, self._before, [Line("missed", time, time, reason=reason)], self._run.moved
        )
