"""Tests the debugger stops of simulated executions with injected faults, and of their replays."""

from __future__ import annotations

import os

from cli.debugging.dap.navigation import StopNavigator
from cli.debugging.dap.stop_inspector import ReplayOverlay, StopInspector
from cli.debugging.dap.stops import stops_of
from node.features.debugging.bundles.format.reader import BundleRecordingReader
from node.features.debugging.recordings.evaluation import compile_request_expression
from node.features.debugging.replay.change import ReplayChange, ValueOverride
from node.features.debugging.replay.replay import replay
from node.language import codec
from tests.scenario.replay_generators import TYPES, FaultInjectedRun
from tests.support.rigs.bundles_rig import bundle_of, encoded
from tests.support.rigs.dap_rig import computing, flow, step


def check(reading: BundleRecordingReader, id: str) -> int:
    """Check the stops of one execution, and return the number of results that were recomputed."""
    tour, count = StopNavigator(stops_of(reading, id)), 0
    assert len({stop.key for stop in tour.stops}) == len(tour.stops)
    for event in reading.timeline(id).events:
        if event.type == "step_completed":
            assert tour.first_attempt(id, event.step, event.path) is not None, event
    for stop in tour.stops[:-1]:
        assert tour.back(stop).index <= stop.index < tour.into(stop).index <= tour.over(stop).index
        assert tour.out(stop).depth < max(stop.depth, 1)
        assert tour.threads(stop)[stop.lane] is stop
        look = StopInspector(reading, tour, ReplayOverlay(), stop)
        assert all(dict(values) is not None for values in (look.step_scope(), *look.named_scopes().values()))
        step, run = look.step(stop.position), stop.position.run
        if stop.kind == "before" and step.type == "expression" and run and run.result.outputs.get(step.index):
            text = step.step.raw["expression"]
            if "now()" not in text and not (run.task.stops and step.index in run.task.stops.skipped):
                assert look.value(compile_request_expression(text)) == codec.decode(
                    run.result.outputs[step.index]
                ), stop.key
                count += 1
    return count


def test_each_step_that_has_run_has_a_stop_at_which_its_expression_gives_its_result() -> None:
    count = 0
    for seed in range(1000 if os.environ.get("THAIYYAL_SOAK") else 12):
        bundle = FaultInjectedRun(seed, seed // 2, "http://shop.example").bundle()
        count += check(BundleRecordingReader(bundle), bundle.id)
        sources = replay(BundleRecordingReader(bundle), bundle.id, ReplayChange(), step_types=TYPES).sources()
        count += check(BundleRecordingReader(bundle, sources), bundle.id)
    assert count > 20


def test_a_variable_override_is_shown_until_a_step_sets_the_variable() -> None:
    setting = [step(id, "variable", var_op="set", var_name="n") for id in ("first", "second")]
    steps = [
        computing("one", "1"),
        computing("a", "variables.n + 1"),
        computing("b", "variables.n"),
        *setting,
    ]
    bundle = bundle_of(flow("sets", steps, "one first", "first a", "a second", "second b"))
    overrides = (ValueOverride(bundle.id, "a", (), "variables", "n", encoded(10)),)
    sources = replay(BundleRecordingReader(bundle), bundle.id, ReplayChange(overrides=overrides)).sources()
    reading = BundleRecordingReader(bundle, sources)
    tour = StopNavigator(stops_of(reading, bundle.id))
    seen = [
        StopInspector(reading, tour, ReplayOverlay(overrides), stop).named_scopes() for stop in tour.stops
    ]
    assert [each["variables"].get("n") for each in seen] == [None, None, 10, 10, 11, 11]
    assert seen[-1]["node"]["b"] == 11
