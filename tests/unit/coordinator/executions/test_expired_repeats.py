"""An automatic repeat of an in-doubt write is not sent once the service may have forgotten its idempotency key."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.invariants import check_invariants
from node.features.backup.state import PauseAfterRestore, ResumeCluster
from node.language.messages import RetryPolicy, SegmentResult, StepPolicy, Task
from node.worker.messages import AttemptLoss
from tests.unit.coordinator.dispatch_rig import Clock, stay_running, virtual
from tests.unit.coordinator.plans import Seg, make_plan
from tests.unit.coordinator.rig import Rig, running, settle

LOST = AttemptLoss("runner_died", "gone", True, False)
DONE = SegmentResult({0: b"\x00"}, (), None, {})


class Write:
    """One execution of a repeatable write, whose first attempt is running."""

    def __init__(self, rig: Rig, clock: Clock, id: str) -> None:
        self.rig, self.clock, self.id = rig, clock, id

    async def end_attempt(self, result: SegmentResult | AttemptLoss) -> None:
        self.rig.workers.finish(self.rig.workers.seen[-1], result)
        await settle()

    async def block(self, what: str, *, on: bool) -> None:
        engine = self.rig.engine
        if what == "execution":
            await engine.commands.propose((c.Pause if on else c.Resume)(self.id, "", "", f"{on}"))
        elif what == "queue":
            await engine.commands.propose(c.PauseQueue("default", on, "", ""))
        elif what == "cluster":
            await engine.commands.propose(PauseAfterRestore() if on else ResumeCluster())
        elif on:
            engine.leader.scheduler.remove_worker("w1")
        else:
            engine.leader.roster.attach("w1", self.rig.workers, capacity=1)

    async def wait(self, hours: float = 0) -> None:
        await asyncio.sleep(20)
        self.clock.slept_s += hours * 3600

    async def outcome(self) -> tuple[str, int]:
        """Let every further attempt succeed. Return the error code or the status, and how often it was sent."""
        self.rig.workers.behave = succeed
        await self.wait()
        view = await self.rig.engine.executions.get(self.id, stale=True)
        assert len({task.idempotency_key for task in self.rig.workers.seen}) == 1
        x, _ = await self.rig.engine.executions.live_or_ended(self.id)
        assert bool(x.retry_state and x.retry_state.in_doubt) == (view.error is not None)
        return view.error.code if view.error else view.status, len(self.rig.workers.seen)


async def at_once(work: Callable[[], Any]) -> Any:
    return work()


def succeed(task: Task) -> SegmentResult:
    return DONE


@asynccontextmanager
async def running_write(directory: Path, max_attempts: int = 1) -> AsyncIterator[Write]:
    plan = make_plan([Seg(effect="write", policy=StepPolicy(retry=RetryPolicy(max_attempts=max_attempts)))])
    plan = replace(plan, segments=(replace(plan.segments[0], repeatable=True),))
    clock = Clock()
    async with running(
        directory, {"plan": plan}, level=LEVEL, behave=stay_running, clock=clock, run_blocking=at_once
    ) as rig:
        [view] = await rig.engine.starts.start([rig.request()])
        assert not isinstance(view, Exception)
        await settle()
        yield Write(rig, clock, view.id)
        check_invariants(rig.engine.state)
        assert rig.engine.leader.scheduler.running == 0


@pytest.mark.parametrize(
    ("blocked", "hours", "max_attempts", "expected"),
    [
        (["execution"], 22, 1, ("completed", 2)),
        (["execution"], 24, 1, ("outcome_unknown", 1)),
        (["queue"], 24, 1, ("outcome_unknown", 1)),
        (["workers"], 24, 1, ("outcome_unknown", 1)),
        (["queue"], 24, 2, ("completed", 2)),
        (["cluster"], 24, 1, ("completed", 2)),
        (["cluster", "execution"], 24, 1, ("outcome_unknown", 1)),
    ],
)
@virtual
async def test_a_repeat_that_is_delayed_for_a_day_needs_a_retry_policy_or_consent(
    tmp_path: Path, blocked: list[str], hours: int, max_attempts: int, expected: tuple[str, int]
) -> None:
    async with running_write(tmp_path, max_attempts) as write:
        await write.end_attempt(LOST)
        for what in blocked:
            await write.block(what, on=True)
        await write.wait(hours)
        write.rig.workers.behave = succeed
        for what in blocked:
            await write.block(what, on=False)
            await write.wait()
        assert await write.outcome() == expected


@virtual
async def test_a_write_whose_loss_is_noticed_a_day_later_is_not_repeated(tmp_path: Path) -> None:
    async with running_write(tmp_path) as write:
        await write.wait(24)
        await write.end_attempt(LOST)
        assert await write.outcome() == ("outcome_unknown", 1)


@virtual
async def test_an_old_write_that_was_sent_on_purpose_is_repeated_again(tmp_path: Path) -> None:
    async with running_write(tmp_path, max_attempts=2) as write:
        await write.wait(24)
        await write.end_attempt(LOST)
        await write.wait()
        await write.end_attempt(LOST)
        assert await write.outcome() == ("completed", 3)
