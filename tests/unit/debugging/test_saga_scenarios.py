"""Runs the state machine's scenarios for sagas and races again, and then uses every debugging tool on the result."""

from dataclasses import asdict

import pytest

from cli.debugging.dap.stops import stops_of
from node.coordinator.state.executions.execution import decode_execution
from node.features.debugging.bundles.format.builder import redact_sources
from node.features.debugging.bundles.format.bundle import DebugBundle
from node.features.debugging.bundles.format.reader import BundleRecordingReader
from node.features.debugging.recordings.evaluation import EvaluateJob
from node.features.debugging.recordings.inspector import ExecutionInspector
from node.features.debugging.recordings.lineage.job import LineageJob
from node.features.debugging.recordings.process.messages import LanguageEnvironment
from node.features.debugging.recordings.state_at_event import StateAtEventJob
from node.features.debugging.replay.change import ReplayChange
from node.features.debugging.replay.replay import replay
from node.language import codec
from node.language.steps.base import Settings
from node.language.values import to_json
from tests.support.rigs.saga_rig import SagaDriver
from tests.unit.coordinator.sagas.test_compensation import *  # noqa: F403
from tests.unit.coordinator.sagas.test_races import *  # noqa: F403
from tests.unit.debugging.time_travel.test_every_event import ENDS

pytestmark = pytest.mark.shard("debugging")

LANGUAGE = LanguageEnvironment(asdict(Settings()), {"write": ("write", None)}, [])


def reader_of(sources):
    return BundleRecordingReader(
        DebugBundle(id=next(iter(sources)), sources=sources, language=LANGUAGE, version="0.23.0", made_at=0.0)
    )


@pytest.fixture
def driver():
    driver = SagaDriver()
    yield driver
    sources = {id: driver.source(id) for id in driver.executions}
    reader, inputs = reader_of(sources), []
    for id in sources:
        inputs += check_time_travel(reader, driver, id)
        replayed = replay(reader, id, ReplayChange())
        assert (replayed.verdict.outcome, replayed.verdict.differences, replayed.verdict.why) == (
            "same",
            (),
            "",
        )
        again, then = decode_execution(replayed.sources()[id].record), driver.executions[id]
        assert (again.status, again.outputs, again.journal) == (then.status, then.outputs, then.journal)
        stops = {(each.step, each.position.path) for each in stops_of(reader, id) if each.execution == id}
        assert {(e.step, e.path) for e in driver.events(id) if e.type == "step_started"} <= stops
        assert {step for step, _ in stops} <= {"", *reader.timeline(id).definition.plan.step_ids}
    assert [each for each in inputs if each not in driver.effects] == []
    redacted = redact_sources(sources, next(iter(sources)), [], key=b"key")
    reader = reader_of(redacted)
    for id, source in redacted.items():
        assert b" result" not in source.record + source.parts[0].moves
        assert reader.timeline(id).last == len(driver.events(id))
        differences = replay(reader, id, ReplayChange(), has_placeholders=True).verdict.differences
        assert {each.step for each in differences} <= {"rounds"}  # A `while_loop` reads its redacted index.


def check_time_travel(reader, driver, id):
    """Check the state at every event, and the lineage of every value. Return the input of each write."""
    inputs = []
    for event in driver.events(id):
        is_done = event.type == "step_completed"
        state = StateAtEventJob(id, event.seq, step=event.step if is_done else None).execute(reader)
        assert (state.view.status in ENDS.values(), state.path) == (event.type in ENDS, event.path), event
        if not is_done:
            continue
        inspector = ExecutionInspector(reader, id)
        step = inspector.step(inspector.position(event.seq, None, None))
        if step.type == "write" and "send" not in step.step.data:
            given = {each.name: each.value for each in state.step_values.got}.get("input")
            inputs.append((event.step, given and to_json(codec.decode(given))))
        for expression in ("input", "item", f"node.{event.step}"):
            for line in LineageJob(id, expression, event.seq).execute(reader).lines:
                assert line.kind != "unknown", (event, line)
                if line.value is not None:
                    there = EvaluateJob(line.execution, line.name, line.event, line.path, line.step)
                    assert there.execute(reader).value == line.value, (event, line)
    if driver.executions[id].status:
        assert "running" not in [each.status for each in state.rounds]
    return inputs
