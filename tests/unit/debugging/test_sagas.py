"""Value lineage, breakpoints and replays against a changed version, for sagas and races."""

import pytest

from node.coordinator.run import commands as c
from node.coordinator.state.effects import CommandRefused
from node.features.debugging.bundles.format.reader import BundleRecordingReader
from node.features.debugging.recordings.state_at_event import StateAtEventJob
from node.features.debugging.replay.change import ReplayChange
from node.features.debugging.replay.replay import replay
from node.language.steps.base import HttpResponse
from tests.features.debugging.breakpoints.rig import BreakpointRig, post
from tests.support.rigs.bundles_rig import Run, payload_of
from tests.support.rigs.saga_rig import step, workflow
from tests.unit.debugging.lineage.rig import LineageRig

RACE = step("first", "race")
LATE = step("late", "delay", duration="1h")


def undoable(id, body="{{ input }}"):
    return [post(id, beside={"policy": {"undo": f"un{id}"}}), post(f"un{id}", body)]


def order(hold=None, **policy):
    each = step("each", "for_each", items=[7, 8], max_concurrency=1)
    nodes = [*(hold or undoable("hold")), each, *undoable("book"), post("refuses"), post("last")]
    return workflow(nodes, "hold each:item book", "each:done refuses", **{"finally": "last", **policy})


def racing(late=LATE):
    nodes = [
        *undoable("hold"),
        step("paid", "wait_signal", name="paid"),
        late,
        RACE,
        post("tell", "{{ input.winner }}"),
    ]
    return workflow(nodes, "hold paid first tell", "late first")


def completion(rig, step, path):
    return next(e.seq for e in rig.events() if (e.type, e.step, e.path) == ("step_completed", step, path))


async def test_the_lineage_of_the_values_that_handlers_receive():
    rig = LineageRig(lambda method, url, key, body: (400 if "refuses" in url else 200, {"id": 5}))
    rig.begin(order())
    await rig.run()
    at = completion(rig, "unbook", (1, 0))
    assert rig.told("input.input", at=at)[0].startswith("8 | item @1 | ")
    assert "node.book.id @1 | answer | response from POST /book" in rig.told("input.result.id", at=at)[0]
    status = rig.told("input.status", at=completion(rig, "last", (3,)))
    assert status == ["failed | item.status @3 | runtime | the outcome of the execution"]
    rounds = StateAtEventJob("x", at - 1).execute(rig.reading).rounds
    assert [(each.step, each.status) for each in rounds if len(each.path) == 2] == [("book.undo", "running")]


async def test_the_value_of_a_race_comes_from_its_winner():
    rig = LineageRig()
    await rig.through(workflow([step("quick", "number", value=3), LATE, RACE], "quick first", "late first"))
    assert rig.told("node.first.value") == ["3 | node.quick | constant"]


async def test_breakpoints_pause_handlers():
    rig = BreakpointRig(order())
    rig.add("unbook", "input.input == 7")
    rig.add("last")
    await rig.begin()
    assert rig.held() == ["unbook[0][1]"]
    refusal = await rig.go_on(input=1)
    assert isinstance(refusal, CommandRefused)
    assert "the step that it compensates" in refusal.message
    rig.do(c.Cancel("x", ""))
    await rig.go_on()
    assert rig.held() == ["last[3]"]
    await rig.go_on(input="edited")
    assert [name for name, _ in rig.sent[4:]] == ["unbook", "unbook", "unhold", "last"]
    assert (rig.sent[-1], rig.x().status) == (("last", "edited"), "failed")
    rig.witness.check()


async def test_a_step_that_is_paused_loses_a_race_and_the_race_itself_can_be_paused():
    rig = BreakpointRig(racing())
    rig.add("paid", for_s=7200)
    rig.add("first", for_s=7200)
    await rig.begin()
    assert rig.held() == ["paid"]
    await rig.pass_time(3600)
    assert (rig.held(), [name for name, _ in rig.sent]) == (["first"], ["hold", "unhold"])
    await rig.go_on()
    assert (rig.sent[-1], rig.x().status) == (("tell", "late"), "completed")
    rig.witness.check()


def differences(old, new, **more):
    def http(request):
        return HttpResponse(400 if "refuses" in request.url else 200, {}, b"")

    bundle = Run(old, http=http, **more).bundle()
    verdict = replay(BundleRecordingReader(bundle), bundle.id, ReplayChange(workflow=payload_of(new))).verdict
    assert verdict.why == ""
    return [(each.kind, each.step) for each in verdict.differences]


def shifted(definition):
    return definition | {"nodes": [step("a", "number", value=1), *definition["nodes"]]}


@pytest.mark.parametrize(
    ("new", "expected"),
    [
        (order(), []),
        (order(undoable("hold", "other")), [("asks_otherwise", "unhold")]),
        # The path of `last` has its position in the cleanup, which changes too.
        (order([post("hold")]), [("asks_anew", "last"), ("asks_no_more", "unhold")]),
        (shifted(order()), [("other_result", "a")]),
    ],
)
def test_a_saga_is_replayed_against_a_changed_version(new, expected):
    assert differences(order(), new) == expected


@pytest.mark.parametrize(
    ("new", "expected"),
    [
        (racing(step("late", "delay", duration="2h")), [("asks_otherwise", "late")]),
        (shifted(racing()), [("other_result", "a")]),
        (racing(step("late", "delay", duration="1m")), [("asks_otherwise", "late"), ("asks_anew", "unhold")]),
        (racing() | {"policy": {"deadline": "1m"}}, [("asks_anew", "unhold"), ("asks_no_more", "paid")]),
    ],
)
def test_the_recorded_winner_wins_again_unless_the_change_is_faster(new, expected):
    found = differences(racing(), new, script=[(600, lambda run: run.signal("paid"))])
    assert found[:2] == expected
