"""Tests the definition and statistics queries over running executions and history."""

from __future__ import annotations

import pytest

from node.errors import NotFound
from node.features.executions.statistics.queries import GetExecutionDefinition, GetStatistics
from node.features.executions.statistics.summary import ExecutionTiming, compute_statistics, percentile
from tests.support.rigs.forwarding_rig import engine_of
from tests.unit.coordinator.plans import chain, done, failed
from tests.unit.coordinator.rig import running

ONE = chain(1)


async def test_the_definition_and_inputs_of_an_execution_are_found_live_and_in_history(tmp_path):
    async with running(tmp_path, {"plan": ONE}, behave=lambda task: None) as rig:
        ask = engine_of(rig.engine).call_leader
        (view,) = await rig.engine.starts.start([rig.request(inputs=b"\x81\xa1n\x03")])
        live = await ask(GetExecutionDefinition(view.id))
        assert live.payload == (
            await rig.engine.definitions.fetch_plan(rig.engine.replica.state.executions[view.id].plan)
        )
        assert live.inputs == b"\x81\xa1n\x03"
        rig.workers.finish(rig.workers.seen[0], done(ONE, 0))
        await rig.engine.executions.get(view.id, wait_s=5)
        assert await ask(GetExecutionDefinition(view.id)) == live
        await rig.engine.replica.flush()
        assert await ask(GetExecutionDefinition(view.id)) == live
        with pytest.raises(NotFound):
            await ask(GetExecutionDefinition("nope"))


async def test_statistics_count_each_execution_once_wherever_it_is(tmp_path):
    def behave(task):
        return failed() if int(task.execution_id, 16) % 3 == 0 else done(ONE, 0)

    async with running(tmp_path, {"plan": ONE}, behave=behave) as rig:
        ask = engine_of(rig.engine).call_leader
        for number in range(1, 10):
            await rig.run()
            if number == 5:
                await rig.engine.replica.flush()
        found = await ask(GetStatistics(3600, 6))
        assert (sum(found.accepted), sum(found.completed), sum(found.failed)) == (9, 6, 3)
        assert [(one.completed, one.failed, one.others) for one in found.workflows] == [(6, 3, 0)]
        nothing = await ask(GetStatistics(3600, 6, "other"))
        assert sum(nothing.accepted) == 0


def test_only_events_inside_the_window_count_in_their_bucket():
    executions = [
        ExecutionTiming("w", "completed", created_at=95.0, finished_at=104.0),  # accepted before the window
        ExecutionTiming("w", "", created_at=110.0, finished_at=0.0),  # still running
        ExecutionTiming("w", "failed", created_at=115.0, finished_at=120.0),  # at the very end
        ExecutionTiming("v", "cancelled", created_at=101.0, finished_at=102.0),
    ]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("node.features.executions.statistics.summary.WORKFLOWS_MAX", 0)
        assert compute_statistics(executions, since=100.0, window_s=20.0, parts=2, is_sample=False).truncated
    found = compute_statistics(executions, since=100.0, window_s=20.0, parts=2, is_sample=False)
    assert not found.truncated
    assert (found.accepted, found.completed, found.failed) == ([1, 2], [1, 0], [0, 1])
    assert [
        (one.workflow_id, one.completed, one.failed, one.others, one.p50_s) for one in found.workflows
    ] == [
        ("w", 1, 1, 0, 9.0),
        ("v", 0, 0, 1, 0.0),
    ]


def test_a_percentile_is_interpolated_as_in_analytics():
    hundred = [float(number) for number in range(1, 101)]
    assert [percentile(hundred, part) for part in (0.5, 0.95, 0.99)] == [50.5, 95.05, 99.01]
    assert percentile([7.0], 0.99) == 7.0
    assert percentile([], 0.5) == 0.0
