"""The stops of simulated executions, with all the trouble that there is, and of their replays."""

from __future__ import annotations

import os

from cli.dap.looking import Look, Overlay
from cli.dap.moving import Tour
from cli.dap.stops import stops_of
from node.bundles.reading import ReadingOfBundle
from node.coordinator.replay.evaluating import compiled
from node.replaying.change import Change, Override
from node.replaying.replay import replay
from tests.bundles_rig import bundle_of, encoded
from tests.dap_rig import computing, flow, step
from tests.scenario.replay_worlds import TYPES, Troubled
from workflow import codec


def check(reading: ReadingOfBundle, id: str) -> int:
    """Returns how many results were computed again."""
    tour, count = Tour(stops_of(reading, id)), 0
    assert len({stop.key for stop in tour.stops}) == len(tour.stops)
    for event in reading.timeline(id).events:
        if event.type == "step_completed":
            assert tour.first_try(id, event.step, event.path) is not None, event
    for stop in tour.stops[:-1]:
        assert tour.back(stop).index <= stop.index < tour.into(stop).index <= tour.over(stop).index
        assert tour.out(stop).depth < max(stop.depth, 1)
        assert tour.threads(stop)[stop.lane] is stop
        look = Look(reading, tour, Overlay(), stop)
        assert all(dict(values) is not None for values in (look.own(), *look.names().values()))
        step, run = look.step(stop.place), stop.place.run
        if stop.kind == "before" and step.type == "expression" and run and run.result.outputs.get(step.index):
            text = step.step.raw["expression"]
            if "now()" not in text and not (run.task.stops and step.index in run.task.stops.skipped):
                assert look.value(compiled(text)) == codec.decode(run.result.outputs[step.index]), stop.key
                count += 1
    return count


def test_each_step_that_has_run_has_a_stop_at_which_its_expression_gives_its_result() -> None:
    count = 0
    for seed in range(1000 if os.environ.get("THAIYYAL_SOAK") else 12):
        bundle = Troubled(seed, seed // 2, "http://shop.example").bundle()
        count += check(ReadingOfBundle(bundle), bundle.id)
        sources = replay(ReadingOfBundle(bundle), bundle.id, Change(), step_types=TYPES).sources()
        count += check(ReadingOfBundle(bundle, sources), bundle.id)
    assert count > 20


def test_a_changed_variable_is_seen_as_the_replay_has_used_it_until_a_step_sets_it() -> None:
    setting = [step(id, "variable", var_op="set", var_name="n") for id in ("first", "second")]
    steps = [
        computing("one", "1"),
        computing("a", "variables.n + 1"),
        computing("b", "variables.n"),
        *setting,
    ]
    bundle = bundle_of(flow("sets", steps, "one first", "first a", "a second", "second b"))
    overrides = (Override(bundle.id, "a", (), "variables", "n", encoded(10)),)
    sources = replay(ReadingOfBundle(bundle), bundle.id, Change(overrides=overrides)).sources()
    reading = ReadingOfBundle(bundle, sources)
    tour = Tour(stops_of(reading, bundle.id))
    seen = [Look(reading, tour, Overlay(overrides), stop).names() for stop in tour.stops]
    assert [each["variables"].get("n") for each in seen] == [None, None, 10, 10, 11, 11]
    assert seen[-1]["node"]["b"] == 11
