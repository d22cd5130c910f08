"""Tests time travel on the recorded cases of the original engine.

Each step must have its recorded result at the event that completes it, and no result before that.
"""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from node.coordinator.clock import SystemClock
from node.coordinator.compiler import language_compiler
from node.coordinator.inprocess import InProcessEngine
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.errors import RequestInvalid, TooLarge
from node.features import schema
from node.features.debugging.recordings.inspector import ExecutionInspector, ExecutionPosition
from node.features.debugging.recordings.state_at_event import StateAtEventJob
from node.language import codec
from node.language.definition import Definition
from node.language.plan import compile_plan
from node.language.runtime.executor import run_segment
from node.language.steps.base import RunState, Services, Settings
from node.language.values import to_json
from tests.conformance.cases import FAMILIES, Case, load_family, missing_reason
from tests.conformance.compare import Outcome
from tests.conformance.exceptions import check
from tests.conformance.local import LocalRunner, run_in_segments
from tests.support.rigs.replay_checks import RecordedStateReader, StateRecorder

pytestmark = pytest.mark.shard("long-unit")


class _RecordingEngine(InProcessEngine):
    def __init__(self, *arguments) -> None:
        super().__init__(schema(), *arguments)
        self.witness = StateRecorder()

    def _perform(self, fx) -> None:
        self.witness.note(self._state, fx)
        super()._perform(fx)


class _Reading(RecordedStateReader):
    """A reader for one finished execution."""

    def __init__(self, witness, id, plan) -> None:
        super().__init__(witness)
        self._timeline, self._plan = witness.timeline(id), plan

    def timeline(self, id):
        return self._timeline

    def plan(self, payload):
        return self._plan


class _Stepper(LocalRunner):
    """A runner that takes each step result from the reconstructed state at the event that completes the step."""

    def __init__(self) -> None:
        super().__init__("segments")
        self._run = self._step_through
        self.steps = 0

    async def run(self, case: Case) -> list[str]:
        """Run a case. Start an HTTP server only if the case needs one, because starting servers would dominate the
        time.
        """
        if case.http_server is not None or b"http" in case.payload("http://server"):
            return await super().run(case)
        services = Services(settings=Settings.from_config(case.config), now=lambda: datetime.now(UTC))
        return check(case, case.expected(""), await self._outcome(case.payload(""), services, case.id))

    async def _step_through(self, definition: Definition, services: Services, id: str) -> Outcome:
        try:
            compiled = language_compiler(None, services.settings)(definition.canonical)
        except RequestInvalid, TooLarge:
            return await run_in_segments(definition, services, id)  # This yields the error message.
        plan = compile_plan(definition, services.settings)
        run = _RecordingEngine(compiled, lambda task: run_segment(plan, task, services), SystemClock())
        x = await run.run(id, None)
        reading = _Reading(run.witness, id, plan)
        sight, results = ExecutionInspector(reading, id), {}
        completed = [event for event in sight.timeline.events if event.type == "step_completed"]
        for count, event in enumerate(completed):
            value = sight.encoded(ExecutionPosition(event.seq, None), event.step)
            assert sight.encoded(ExecutionPosition(event.seq - 1, None), event.step) is None
            if count < 40 or count % 200 == 0:  # Building the view of a thousand steps is slow.
                there = StateAtEventJob(id, event.seq).execute(reading).view.node_results
                assert (there.keys(), there[event.step]) == ({*results, event.step}, value), (id, event)
            results[event.step] = to_json(codec.decode(value))
        view = StateAtEventJob(id).execute(reading).view
        assert view == view_of(x, compiled.control, nobody_runs, steps=True)
        assert view.node_results.keys() == results.keys()
        _check_shared(sight)
        self.steps += len(results)
        final = None if view.final_output is None else to_json(codec.decode(view.final_output))
        terminals = tuple(plan.steps[index].id for index in plan.terminals) if view.error is None else ()
        error = "" if view.error is None else view.error.message
        return Outcome(not error, "run", error, results, final, definition.workflow_id, terminals=terminals)


def _check_shared(sight: ExecutionInspector) -> None:
    """Assert that the shared state derived from step results equals the state that each task reported."""
    for turn in sight.timeline.turns:
        if turn.ran is not None and turn.ran.result.outputs and turn.ran.result.state is not None:
            reported, ours = RunState(), sight.shared(ExecutionPosition(turn.last, None)).state
            reported.decode(turn.ran.result.state)
            for name in ("variables", "counter", "accumulator", "context"):
                assert to_json(getattr(ours, name)) == to_json(getattr(reported, name))


@pytest.mark.parametrize("family", [family for family in FAMILIES if missing_reason(family) is None])
async def test_each_step_has_its_recorded_result_from_the_event_that_completes_it(family: str):
    stepper = _Stepper()
    try:
        failures = {case.id: wrong for case in load_family(family) if (wrong := await stepper.run(case))}
    finally:
        await stepper.close()
    assert not failures
    assert stepper.steps
