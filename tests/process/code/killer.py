"""Kills a process during every call of the running programs.

The service holds each request until it has met a kill, and the test sends a signal only after the wait for it has met
one. Sleeps cannot be held, but they last several times as long as a round. One kill serves all programs at once.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from datetime import datetime
from typing import Final

from tests.process.code.scenarios import Action, Cancel
from tests.process.code.service import Call, Service
from tests.process.code.thaiyyal_engine import Thaiyyal
from tests.waiting import until

GATHER_S: Final = 0.7
"""The time that other programs get to reach their next call, after the first one needs a kill."""

Wait = tuple[str, str, tuple[int, ...]]
"""The execution, the step and the path of a call that waits for a timer, a signal or a child."""


class Killer:
    """Calls `kill`, which ends the process at once, and then `recover`, which waits until the engine can continue."""

    def __init__(
        self,
        engine: Thaiyyal,
        service: Service,
        kill: Callable[[], object],
        recover: Callable[[list[Call]], Awaitable[object]],
    ) -> None:
        self._engine, self._service, self._kill, self._recover = engine, service, kill, recover
        self.times: list[float] = []
        self._killed_waits: set[Wait] = set()

    async def run(self) -> None:
        """Kill whenever a call has not met a kill yet. This never returns."""
        while True:
            if not self._service.held_calls() and await self._waits() <= self._killed_waits:
                await asyncio.sleep(0.1)
                continue
            await asyncio.sleep(GATHER_S)
            waits = await self._waits()
            held = self._service.held_calls()
            holds = [call.hold for call in held]
            self.times.append(time.time())
            self._kill()
            for call in held:
                call.was_killed = True
            self._killed_waits |= waits
            await self._recover(held)
            for hold in holds:
                hold.set()

    async def before_action(self, program: str, action: Action) -> None:
        """Wait until the calls that the action will end have met a kill."""
        calls = self._service.accounts[program].calls.values()

        async def is_due() -> bool:
            if not all(call.was_killed for call in calls):
                return False
            waits = await self._waits_of(self._engine.ids[program])
            return waits <= self._killed_waits and (bool(waits) or isinstance(action, Cancel))

        await until(is_due, every_s=0.2, what=f"a kill before {action} in {program}")

    async def calls_without_kill(self) -> list[tuple[str, int]]:
        """Return the workflow and number of each call whose history shows no kill between its start and its end."""
        client, missed = self._engine.client, []
        for execution in (await client.list(limit=500)).executions:
            starts, ends = {}, {}
            history = await client.history(execution.id)
            for event in history:
                if event.type == "step_scheduled" and event.path:
                    starts.setdefault((event.step, event.path), event.time)
                elif event.type in ("step_completed", "step_failed"):
                    ends[event.step, event.path] = event.time
            assert starts, history
            for call, start in starts.items():
                first, last = (
                    datetime.fromisoformat(each).timestamp()
                    for each in (start, ends.get(call, history[-1].time))
                )
                if not any(first <= moment <= last for moment in self.times):
                    missed.append((execution.workflow_id, call[1][0]))
        return sorted(missed)

    async def _waits(self) -> set[Wait]:
        running = [
            each.id for each in (await self._engine.client.list(limit=500)).executions if not each.finished_at
        ]
        return set().union(*await asyncio.gather(*map(self._waits_of, running)))

    async def _waits_of(self, execution_id: str) -> set[Wait]:
        steps = (await self._engine.client.get(execution_id, steps=True)).steps or ()
        return {
            (execution_id, step.id, step.path)
            for step in steps
            if step.status == "waiting" and step.type in ("delay", "wait_signal", "sub_workflow")
        }
