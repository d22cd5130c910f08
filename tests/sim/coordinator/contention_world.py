"""Simulates executions that contend with each other, under all kinds of faults.

They meet concurrency limits, rate limits, a circuit breaker that opens and closes, dead letters, pauses and
breakpoints. A recording has to capture all of these (`recording_checks.py`).

`python -m tests.sim.coordinator --crowds --seed 7` reproduces a run.
"""

from __future__ import annotations

import asyncio
import random
from pathlib import Path

from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.state.executions.scopes import paused_attempts_of
from node.coordinator.state.state import State
from node.features.debugging.breakpoints.state import (
    AddBreakpoint,
    Continue,
    ExtendBreakpoint,
    RemoveBreakpoint,
)
from node.features.debugging.breakpoints.table import BREAKPOINTS, Breakpoint
from node.language.messages import Concurrency, RateLimit, StepPolicy
from node.schema.feature_levels import LEVEL_0_24
from tests.sim.coordinator.cluster_world import ClusterWorld


class ContentionWorld(ClusterWorld):
    option = " --crowds"
    clients = (12, 25)

    def __init__(self, seed: int, directory: Path) -> None:
        super().__init__(seed, directory)
        self._own = rng = random.Random(f"{seed}/crowds")
        self._stops = random.Random(f"{seed}/breakpoints")
        plans = self.workflows.plans
        for name, plan in plans.items():
            segments = []
            for segment in plan.segments:
                policy = segment.policy or StepPolicy()
                if segment.effect != "wait" and segment.body is None:
                    policy = replace(
                        policy,
                        concurrency=rng.choice([None, Concurrency(1), Concurrency(2)]),
                        rate=rng.choice([None, None, RateLimit(3.0)]),
                        on_exhausted="fail" if segment.effect == "write" else "dead_letter",
                    )
                segments.append(replace(segment, policy=policy))
            plans[name] = replace(plan, segments=tuple(segments))

    async def prepare(self) -> None:
        await self._until(
            lambda: self.leader().coordinator.state.level >= LEVEL_0_24,
            20.0,
            "the level is raised",
        )
        self.spawn(self._operate())

    async def _operate(self) -> None:
        """Send random operator commands during the faults, and afterwards only those that unblock executions."""
        rng = self._own
        while True:
            await asyncio.sleep(rng.uniform(0.1, 0.8))
            leader = self.leader()
            if leader is None or leader.coordinator is None:
                continue
            state = leader.coordinator.replica.state
            commands = [c.Resume(x.id, "ann", "", "") for x in state.executions.values() if x.paused]
            if state.deadletters.letters:
                commands.append(c.RedriveDeadLettersCommand(list(state.deadletters.letters)))
            is_open = any(row.state == "open" for row in state.breakers.rows.values())
            if not self.calm or is_open:
                to = "auto" if self.calm else rng.choice(["open", "auto"])
                commands.append(c.ForceBreaker("default", "step", "", to, "ann", "to see"))
            if not self.calm and state.executions:
                commands.append(c.Pause(rng.choice(list(state.executions)), "ann", "", ""))
            if not self.calm:
                commands += self._at_breakpoints(state)
            for command in commands:
                await self.ask(
                    leader, lambda _, to=leader.coordinator, each=command: to.commands.propose(each), 2.0
                )

    def _at_breakpoints(self, state: State) -> list[c.Command]:
        """Return random breakpoint commands.

        Some paused steps are left alone, and must resume automatically. An input edit sets the same value again.
        """
        rng, commands = self._stops, []
        live = [x.workflow_id for x in state.executions.values()]
        for name in (rng.choice(sorted(self.workflows.plans)), *rng.sample(live, min(len(live), 2))):
            step, when = (
                rng.choice(self.workflows.plans[name].step_ids),
                rng.choice(["", "", "", "again", "?"]),
            )
            row = Breakpoint(name, step, when, rng.randint(1, 2), 0.0, "ann", 0.0)
            commands.append(
                AddBreakpoint("default", f"bp-{rng.getrandbits(48):012x}", row, rng.uniform(0.5, 3.0))
            )
        for _, id in sorted(BREAKPOINTS.of(state).paused_attempts):
            if rng.random() < 0.4:
                commands.append(
                    rng.choice(
                        [RemoveBreakpoint("default", id, "ann"), ExtendBreakpoint("default", id, 1.0, ())]
                    )
                )
        for x in state.executions.values():
            program = state.definitions[x.plan].program
            for scope, _, stop in paused_attempts_of(x):
                same = scope.outputs.get(program.paused_input_source(program.plan.step_ids.index(stop.step)))
                if rng.random() < 0.4:
                    commands.append(
                        Continue(x.id, stop.step, scope.path, rng.choice([None, same]), "ann", "", "")
                    )
        return commands

    async def settle(self) -> None:
        await self._until(
            lambda: not BREAKPOINTS.of(self.leader().coordinator.state), 20.0, "breakpoints have ended"
        )
