"""Tests for recordings whose underlying execution record was changed by retries and migrations."""

from node.coordinator.run import commands as c
from node.coordinator.run.recordings.recorded_events import PriorRecord
from node.coordinator.state.executions.execution import encode_execution
from tests.features.workflows.migrations.driver import OWN_SEGMENT, signal, value
from tests.features.workflows.migrations.test_rule import chain, shifted
from tests.support.rigs.replay_checks import check_states, timeline_of
from tests.unit.debugging.time_travel.scenario import Scenario


def version(last):
    return chain(
        value("a", "7"),
        signal("go"),
        value("b", "8", OWN_SEGMENT),
        signal("on"),
        value("c", last, OWN_SEGMENT),
    )


async def migrated_and_retried_twice():
    scene, fails = Scenario(), "inputs.n / 0"
    second = shifted(version(fails))
    scene.register(version(fails), second, {**second, "nodes": [value("B"), *second["nodes"]]})
    scene.start(n=1)
    for to, name in ((2, "go"), (3, "on")):
        await scene.rest()
        assert (await scene.migrate(to)).moved == 1
        await scene.rest()
        scene.send(name)
    for _ in range(2):
        await scene.run()
        assert scene.x().status == "failed"
        scene.do(c.Revive("x", encode_execution(scene.x()), "ann", "", ""))
    await scene.run()
    return scene


async def test_a_truncated_recording_shows_the_correct_past_states_or_none():
    witness = (await migrated_and_retried_twice()).witness
    assert witness.check()
    [(recording, (x, definition))] = witness.latest.items()
    moved, states = witness.moved[recording], witness.states[recording]
    migrations = [number + 1 for _, number, move in moved if isinstance(move, PriorRecord) and move.control]
    for count in range(len(moved)):
        timeline = timeline_of(x, definition, moved[:count])
        shown = count if count >= migrations[1] else migrations[0] if count >= migrations[0] else 0
        reached = timeline.after(len(timeline.turns) - 1) if timeline.turns else None
        assert (reached.moves + bool(reached.journaled_reports) if reached else 0, timeline.exact_until) == (
            shown,
            None,
        )
        check_states(
            timeline, {place: state for place, state in states.items() if place[0] + bool(place[1]) <= shown}
        )
