"""Tests on random executions that the state at every event matches the history and the live view."""

from __future__ import annotations

import os
import random

import pytest
from msgspec.structs import replace

from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.features.debugging.recordings import incremental_views
from node.features.debugging.recordings.inspector import ExecutionInspector
from node.features.debugging.recordings.state_at_event import StateAtEventJob
from tests.features.workflows.migrations.test_random_workflows import (
    changed_version,
    compatible_version,
    random_workflow,
    valid,
)
from tests.unit.coordinator.debugging.test_recording import run_random_history
from tests.unit.debugging.time_travel.scenario import CachingReader, Scenario, ScriptedHttp, plain

pytestmark = pytest.mark.shard("debugging")

IS_SOAK = bool(os.environ.get("THAIYYAL_SOAK"))
STATUSES_BY_EVENT = {
    "step_started": {"running"},
    "step_completed": {"completed"},
    "step_skipped": {"skipped"},
    "step_failed": {"failed", "outcome_unknown"},
    "step_waiting": {"waiting"},
    "step_scheduled": {"queued", "waiting"},
}
ENDS = {f"execution_{status}": status for status in ("completed", "failed", "cancelled", "terminated")}


def check_event(moment):
    event, view = moment.event, moment.view
    assert view.status == ENDS[event.type] if event.type in ENDS else view.status not in ENDS.values()
    assert (view.finished_at is not None) == (event.type in ENDS)
    assert moment.path == event.path
    steps = {(step.id, step.path): step for step in view.steps}
    # a loop's event that names one of its steps
    is_of_loop = event.detail.get("place", "").count("[") > len(event.path)
    if event.type == "step_dead_lettered":
        assert any(step.waits_for and event.detail["dead_letter"] in step.waits_for for step in view.steps)
    elif event.type in STATUSES_BY_EVENT and not is_of_loop:
        status = steps[event.step, event.path].status
        # all its iterations were reused
        is_over = event.detail.get("waits_for") == "loop" and status == "queued"
        is_stopped = status == "cancelled" and view.error is not None  # by a limit, which emits no event
        assert status in STATUSES_BY_EVENT[event.type] or is_over or is_stopped, event
    if event.type == "step_completed":
        assert event.step in view.node_results


def normalize_status(view):
    """Treat `queued` as `running`. Without a scheduler, an execution appears queued until its first report."""
    return replace(view, status="running") if view.status == "queued" else view


@pytest.mark.parametrize("seed", range(120 if IS_SOAK else 6))
async def test_state_at_each_event_matches_the_live_view_and_the_step_inputs(seed):
    rng, http = random.Random(seed), ScriptedHttp(refuses=[400])
    old = valid(random_workflow, rng, http)
    new = valid(changed_version if seed % 2 else compatible_version, rng, http, old)
    scene = Scenario(old, new, http=http, seed=seed)
    scene.start()
    for _ in range(rng.randrange(30)):
        await scene.step()
    if seed % 3 and not scene.x().status:
        await scene.migrate()
    await scene.run()
    assert scene.at().view == scene.view()
    for event in reversed(scene.events()):
        moment = scene.at(event.seq, step=event.step if event.type == "step_completed" else None)
        check_event(moment)
        if event.seq in scene.live:
            assert normalize_status(scene.at(event.seq, ()).view) == normalize_status(
                scene.live[event.seq]
            ), event
        for each in moment.changed:
            if each.after is not None:
                assert scene.value(each.name, event.seq, each.path) == plain(each.after), each.name
        if event.type == "step_completed":
            check_step(scene, moment)


@pytest.mark.parametrize("seed", range(120 if IS_SOAK else 4))
async def test_a_fork_shows_inherited_results_as_its_source_did(seed):
    rng, http = random.Random(seed), ScriptedHttp(refuses=[400])
    scene = await Scenario(valid(random_workflow, rng, http), http=http, seed=seed).played()
    scene.fork(rng.randint(3, len(scene.events())))
    await scene.run()
    assert scene.at().view == scene.view("y")
    for event in scene.events("y"):
        moment = scene.at(event.seq, step=event.step if event.type == "step_completed" else None)
        check_event(moment)
        assert (moment.item is not None) == bool(event.path), event
        if event.type == "step_completed":
            check_step(scene, moment)
    assert {each.status for each in scene.at().rounds} <= {"completed", "failed"}


def check_step(scene, moment):
    """Check that evaluating the step's expression and input names reproduces the recorded values."""
    event, values = moment.event, moment.step_values
    sight = ExecutionInspector(scene.reading, scene.shown)
    step = sight.step(sight.position(event.seq, None, None))
    if step.type == "expression":
        assert scene.value(step.step.data["expression"], event.seq - 1) == plain(values.gave)
    if step.type == "counter":
        assert plain(moment.state)["counter"] == plain(values.gave)["value"]
    for each in values.got:
        assert scene.value(each.name, event.seq - 1) == plain(each.value)


@pytest.mark.parametrize("seed", range(80 if IS_SOAK else 6))
def test_each_state_matches_its_event_and_the_last_matches_the_execution(seed):
    witness = run_random_history(seed).witness
    reading = CachingReader(witness)
    for x, definition in witness.latest.values():
        definition.payload = b""  # its steps have no data, so act as if the payload had expired
        for at in range(1, reading.timeline(x.id).last + 1):
            check_event(reading.ask(StateAtEventJob(x.id, at)))
        if x.status:
            assert reading.ask(StateAtEventJob(x.id)).view == view_of(
                x, definition.plan, nobody_runs, steps=True
            )


@pytest.mark.parametrize("seed", range(20 if IS_SOAK else 2))
def test_views_are_the_same_with_and_without_rereading_the_start_of_the_journal(seed, monkeypatch):
    witness = run_random_history(seed).witness
    reading = CachingReader(witness)
    jobs = []
    for x, definition in witness.latest.values():
        definition.payload = b""
        jobs += [StateAtEventJob(x.id, at) for at in range(reading.timeline(x.id).last, 0, -1)]
    whole = [job.execute(reading).view for job in jobs]
    monkeypatch.setattr(incremental_views, "PREFIX_INTERVAL", 4)
    assert [job.execute(reading).view for job in jobs] == whole
