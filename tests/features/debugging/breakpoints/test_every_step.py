"""Tests random workflows with a breakpoint before every step.

Whatever is done at the breakpoints, no request is sent twice, and the state at every event can be replayed from the
recording.
"""

from __future__ import annotations

import os
import random
from types import SimpleNamespace

import pytest

from node.coordinator.run import commands as c
from node.coordinator.state.executions.scopes import paused_attempts_of
from node.features.debugging.breakpoints.table import BREAKPOINTS
from node.features.debugging.recordings.state_at_event import StateAtEventJob
from tests.features.debugging.breakpoints.rig import BreakpointRig
from tests.features.workflows.migrations.test_random_workflows import (
    changed_version,
    compatible_version,
    random_workflow,
    valid,
)

SEEDS = range(300) if os.environ.get("THAIYYAL_SOAK") else range(1, 3)
SINK = SimpleNamespace(url=lambda name: f"http://localhost/{name}")


async def played(seed, versions, act=None) -> BreakpointRig:
    """Run an execution to its end, and call `act` repeatedly while a step is paused."""
    play = BreakpointRig(*versions)
    play.rng.seed(seed)
    for id in sorted({node["id"] for version in versions for node in version["nodes"]}) if act else ():
        play.add(id, for_s=86_400)
    play.start()
    while not play.x().status:
        if play.held() and (play.rng.random() < 0.5 or not (play.ready or play.reports)):
            await act(play)
        else:
            assert await play.step()
    assert len(set(play.keys)) == len(play.keys)
    assert not BREAKPOINTS.of(play.state).paused_counts
    play.witness.check()
    return play


def random_paused_step(play):
    scope, _, stop = play.rng.choice(list(paused_attempts_of(play.x())))
    return {"step": stop.step, "path": scope.path}


@pytest.mark.parametrize("seed", SEEDS)
async def test_continuing_step_by_step_gives_the_same_results_and_requests_as_a_normal_run(seed):
    workflow = valid(random_workflow, random.Random(seed), SINK)
    plain = await played(seed, [workflow])
    held = await played(seed, [workflow], lambda play: play.go_on(**random_paused_step(play)))
    assert (held.results(), held.statuses(), sorted(held.keys)) == (
        plain.results(),
        plain.statuses(),
        sorted(plain.keys),
    )
    places = [(each.step, each.path) for each in held.events() if each.type == "step_continued"]
    assert len(places) == len(set(places)) >= len(plain.results())


@pytest.mark.parametrize("seed", SEEDS)
async def test_edits_skips_migrations_and_time_leave_nothing_paused_and_every_event_viewable(seed):
    rng = random.Random(-seed)
    old = valid(random_workflow, rng, SINK)

    async def act(play):
        chance = rng.random()
        if chance < 0.15:
            await play.migrate(3 - play.x().workflow_version)
        elif chance < 0.35:
            await play.go_on(**random_paused_step(play), input=[7])
        elif chance < 0.5:
            await play.skip(value=[8], **random_paused_step(play))
        elif chance < 0.6:
            await play.pass_time(900)
        elif chance < 0.7:
            play.do((c.Resume if play.x().paused else c.Pause)("x", "ann", "", ""))
        else:
            await play.go_on(**random_paused_step(play))
        if play.x().paused and not play.x().status and not play.held():
            play.do(c.Resume("x", "ann", "", ""))

    play = await played(
        seed, [old, valid(rng.choice([compatible_version, changed_version]), rng, SINK, old)], act
    )
    timeline = play.witness.timeline("x")
    play.reading.timeline = lambda id: timeline
    for event in play.events():
        play.reading.ask(StateAtEventJob("x", event.seq))
