"""Validation, warnings and rewriting of workflows with compensations, `finally` steps, races and restarts."""

from __future__ import annotations

import copy
import json

import pytest

from node.coordinator.feature_requirements import feature_requirements_of
from node.errors import Problem
from node.features.triggers.failure_handlers.state import SAMPLE_INPUTS
from node.features.workflows.validation.locations import PartialWorkflow
from node.language.analysis.renamer import with_inputs_renamed, with_steps_renamed
from node.language.definition import LoadError
from node.language.loading.loader import load
from node.language.plan import compile_plan
from node.language.policies.node_labels import placeholder_step_types
from node.language.steps.base import StepType
from node.language.steps.registry import V1_STEP_TYPES
from node.language.v2.link_targets import LinkedApprovals
from node.language.versions.calls import find_sub_workflow_calls
from node.language.versions.difference import diff_definitions
from node.language.versions.fingerprint import definition_fingerprint
from node.language.versions.three_way_merge import merge_definitions
from tests.support.findings import findings_of
from tests.support.rigs.saga_rig import step, undoable, workflow
from tests.transcripts import transcribed


def own_type(name):
    return StepType(name, (), "write", lambda *_: None, needs_data=False)


TYPES = {**V1_STEP_TYPES, "write": own_type("write")}
A, B, C, UNDO = step("a"), step("b"), step("c"), step("undo_a")
SAGA = undoable("a")
RACE, RESTART = step("first", "race"), step("again", "restart")
LOOP = step("loop", "for_each", items=[1, 2])
PAID, TIMER = step("paid", "wait_signal", name="paid"), step("timer", "delay", duration="1h")
FINALLY = {"finally": "c"}


def plan_of(tree, types=TYPES):
    return compile_plan(load(json.dumps(tree), registry=types))


def undo(id, first, type="write", **data):
    return step(id, type, {"undo": first}, **data)


def expression(id, text):
    return step(id, "expression", expression=text)


INVALID = {
    "unknown undo": ("nodes[0].policy.undo", workflow([undo("a", "undo_aa"), UNDO])),
    "unknown finally": ("policy.finally", workflow([A], **FINALLY)),
    "own undo": ("nodes[0].policy.undo", workflow([undo("a", "a")])),
    "shared undo": ("nodes[2].policy.undo", workflow([*SAGA, undo("b", "undo_a")])),
    "undo as finally": ("policy.finally", workflow([undo("a", "c"), C], **FINALLY)),
    "edge into undo": ("nodes[0].policy.undo", workflow(SAGA, "a undo_a")),
    "edge into finally": ("policy.finally", workflow([A, C], "a c", **FINALLY)),
    "edge out of undo": ("nodes[2]", workflow([*SAGA, B], "a b", "undo_a b")),
    "undo of a loop": (
        "nodes[0].policy.undo",
        workflow([LOOP | {"policy": {"undo": "c"}}, B, C], "loop:item b"),
    ),
    "undo of a guard": ("nodes[1].policy.undo", workflow([A, undo("g", "c", "retry"), C], "a g")),
    "undo of an undo": ("nodes[1].policy.undo", workflow([undo("a", "b"), undo("b", "c"), C])),
    "mutual undo": ("nodes[0].policy.undo", workflow([undo("a", "b"), undo("b", "a")])),
    "undo before its step": ("nodes[1].policy.undo", workflow([A, undo("b", "a")], "a b")),
    "guard as undo": ("nodes[1]", workflow([undo("a", "g"), step("g", "retry")])),
    "only finally": ("policy.finally", workflow([C], **FINALLY)),
    "reads a handler": ("nodes[2].data", workflow([*SAGA, expression("b", "node.undo_a")])),
    "finally reads a loop": (
        "nodes[2].data",
        workflow([LOOP, B, expression("c", "node.b")], "loop:item b", **FINALLY),
    ),
    "undo reads a later item step": (
        "nodes[2].data",
        workflow([LOOP, SAGA[0], expression("undo_a", "node.b"), B], "loop:item a b"),
    ),
    "handler sets a variable": (
        "nodes[1]",
        workflow([A, step("c", "variable", var_op="set", var_name="x")], **FINALLY),
    ),
    "handler responds": ("nodes[1]", workflow([A, step("c", "respond")], **FINALLY)),
    "race of one": ("nodes[1]", workflow([A, RACE], "a first", "a:error first")),
    "race as undo": ("nodes[1]", workflow([undo("a", "first"), RACE])),
    "race on an item port": ("nodes[2]", workflow([LOOP, B, RACE], "loop:item b first", "loop:item first")),
    "race with a field": (
        "nodes[2].data.timeout",
        workflow([A, B, step("first", "race", timeout="1s")], "a first", "b first"),
    ),
    "restart in a loop": ("nodes[1]", workflow([LOOP, RESTART], "loop:item again")),
    "restart as finally": ("nodes[1]", workflow([A, RESTART], **{"finally": "again"})),
    "after a restart": ("edges[0]", workflow([RESTART, A], "again a")),
    "restart inputs": ("nodes[0].data.inputs", workflow([step("again", "restart", inputs=[1])])),
    "undo is no name": ("nodes[0].policy.undo", workflow([undo("a", ["b"]), B])),
    "in doubt without undo": (
        "nodes[0].policy.undo_if_in_doubt",
        workflow([step("a", policy={"undo_if_in_doubt": True})]),
    ),
    "in doubt is no flag": (
        "nodes[0].policy.undo_if_in_doubt",
        workflow(undoable("a", undo_if_in_doubt="yes")),
    ),
    "finally on a step": ("nodes[0].policy.finally", workflow([step("a", policy=FINALLY), C])),
    "undo on the workflow": ("policy.undo", workflow([A, C], undo="c")),
    "undo in data": ("nodes[0].data.undo", workflow([step("a", "log", message="a", undo="c"), C])),
    "deadline on a step": ("nodes[0].policy.deadline", workflow([step("a", policy={"deadline": "1h"})])),
    "timeout on the workflow": ("policy.timeout_s", workflow([A], timeout_s=1)),
    "conflict rule on the workflow": ("policy.on_conflict", workflow([A], on_conflict="queue")),
    "empty finally": ("policy.finally", workflow([A], **{"finally": ""})),
    "zero deadline": ("policy.deadline", workflow([A], deadline="0s")),
    "vague deadline": ("policy.deadline", workflow([A], deadline="tomorrow")),
    "boolean deadline": ("policy.deadline", workflow([A], deadline=True)),
    "long deadline": ("policy.deadline", workflow([A], deadline="9000h")),
    "on_failure is no name": ("policy.on_failure", workflow([A], on_failure={"id": "x"})),
    "key syntax": ("policy.key", workflow([A], key="inputs.")),
    "key reads a step": ("policy.key", workflow([A], key="node.a")),
    "key is a number": ("policy.key", workflow([A], key=7)),
    "debounce is a duration": ("policy.debounce", workflow([A], debounce="5s")),
    "debounce without max_wait": ("policy.debounce", workflow([A], debounce={"wait": "5s"})),
    "short max_wait": ("policy.debounce.max_wait", workflow([A], debounce={"wait": "5s", "max_wait": "1s"})),
    "empty batch": ("policy.batch.size", workflow([A], batch={"size": 0, "wait": "1s"})),
    "batch and debounce": ("policy.batch", workflow([A], batch={}, debounce={})),
}


@pytest.mark.parametrize("case", INVALID)
def test_an_invalid_workflow_is_rejected_at_the_wrong_field(case):
    path, tree = INVALID[case]
    with pytest.raises(LoadError) as raised:
        plan_of(tree)
    assert (raised.value.problems[0].path, raised.value.problems[0].message) == (path, transcribed())


@pytest.mark.parametrize("policy", [{"undo": "b"}, {"undo": None}, {"undo_if_in_doubt": False}])
def test_version_1_rejects_undo(policy):
    with pytest.raises(LoadError) as raised:
        plan_of(workflow([step("a", policy=policy), B]) | {"language": 1})
    assert raised.value.problems[0].path == "nodes[0].policy"


def test_version_1_ignores_the_workflow_settings_with_a_warning():
    policy = {"key": 7, "debounce": "x", "batch": [], "deadline": "1s", "on_failure": "x", **FINALLY}
    tree = workflow([A, C], **policy) | {"language": 1}
    plan = plan_of(tree)
    assert plan.control().segments == plan_of(tree | {"policy": {}}).control().segments
    assert not feature_requirements_of(plan.definition, plan.control())
    assert [each.path for each in findings_of(plan)] == [f"policy.{name}" for name in policy]
    assert find_sub_workflow_calls(tree) == []
    assert with_steps_renamed(tree, {"c": "d"}).workflow["policy"] == policy


@pytest.mark.parametrize("name", ["race", "restart"])
@pytest.mark.parametrize("labels", [{}, {"gpu": "yes"}])
def test_a_custom_step_type_overrides_the_built_in_one(name, labels):
    tree = workflow([A, B, step("own", name)], "a own", "b own", labels=labels)
    plan = compile_plan(load(json.dumps(tree), registry={**TYPES, name: own_type(name)}, for_others=True))
    assert (plan.control().races, plan.control().restarts, findings_of(plan)) == ((), (), [])


def test_without_the_modules_the_edges_show_whether_a_step_is_built_in():
    race, restart = {"id": "first", "type": "race"}, {"id": "again", "type": "restart"}
    built_in = workflow([PAID, TIMER, race, restart], "paid first again:error timer", "timer first")
    custom = workflow([race, restart, PAID], "first again paid")
    assert placeholder_step_types(built_in).keys() - V1_STEP_TYPES.keys() == set()
    assert placeholder_step_types(custom).keys() - V1_STEP_TYPES.keys() == {"race", "restart"}


NUMBER, TEXT = expression("n", "5"), step("a", "text_input", {"undo": "u"}, text="7")
CHECK = step("check", "condition", condition="inputs.more")
QUIET = {
    "handlers read their input": workflow(
        [undo("a", "u"), expression("u", "result + input.input"), expression("c", "status")], **FINALLY
    ),
    "the result is not the input": workflow([TEXT, expression("u", "input == 7")]),
    "a compensated merge": workflow(
        [
            CHECK,
            step("also", "condition", condition="inputs.also"),
            B,
            undo("a", "u"),
            expression("u", "input.result"),
        ],
        "b a",
        "also:true b",
        "check:true a",
    ),
    "approval in finally": workflow([A, step("c", "approval")], **FINALLY),
    "cache in a compensation": workflow(
        [
            NUMBER,
            undo("a", "u", "cache", cache_op="set", cache_key="k"),
            step("u", "cache", cache_op="delete", cache_key="k"),
        ],
        "n a",
    ),
    "race": workflow(
        [A, PAID, TIMER, RACE, expression("b", "winner")], "a paid:received first b", "a timer first"
    ),
    "a common wait before a race": workflow(
        [TIMER, A, B, C, RACE], "timer a first", "timer b first", "timer c"
    ),
    "an error branch of a loser": workflow([PAID, A, B, C, RACE], "paid a first", "b first", "paid:error c"),
    "restart after a wait": workflow([PAID, A, RESTART], "paid a again"),
    "restart after a condition": workflow([CHECK, A, RESTART], "check:true a again"),
    "restart with a rate": workflow([RESTART], rate={"per_second": 1}),
}


@pytest.mark.parametrize("case", QUIET)
def test_a_correct_workflow_has_no_warning(case):
    assert findings_of(plan_of(QUIET[case])) == []


WARNED = {
    "join": (
        "nodes[2].data.join_strategy",
        workflow([PAID, TIMER, step("j", "join", join_strategy="first")], "paid j", "timer j"),
    ),
    "undo outside policy": ("nodes[0].undo", workflow([A | {"undo": "b"}, B], "a b")),
    "deadline outside policy": ("deadline", workflow([A]) | {"deadline": "1h"}),
    "surviving wait": ("nodes[0]", workflow([PAID, A, B, C, RACE], "paid a first", "b first", "paid c")),
    "endless restart": ("nodes[1]", workflow([A, RESTART], "a again")),
    "restart after a quick race": (
        "nodes[3]",
        workflow([A, PAID, RACE, RESTART], "a first again", "paid first"),
    ),
    "string result": ("nodes[1].data", workflow([TEXT, expression("u", "input.result + 1")])),
    "operation as undo": ("nodes[2]", workflow([B, undo("a", "u"), step("u", "operation", op="add")], "b a")),
    "fact of a handler": ("facts.undone", workflow(SAGA) | {"facts": {"undone": "node.undo_a"}}),
}


@pytest.mark.parametrize("case", WARNED)
def test_a_probable_mistake_is_reported_once(case):
    path, tree = WARNED[case]
    assert [(each.path, each.message) for each in findings_of(plan_of(tree))] == [(path, transcribed())]


def test_a_handler_is_never_the_final_output():
    plan = plan_of(workflow([*SAGA, C], **FINALLY))
    assert [plan.steps[index].id for index in plan.terminals] == ["a"]


ORDER = workflow(
    [*SAGA, C, step("again", "restart", inputs={"order": "{{ inputs.order }}"})],
    "a again",
    key="inputs.order",
    deadline="1h",
    on_failure="alert@stable",
    **FINALLY,
) | {"inputs": {"order": {"type": "string"}}}


def test_on_failure_counts_as_a_call():
    assert [call[:3] for call in find_sub_workflow_calls(ORDER)] == [("", "alert", "stable")]
    assert find_sub_workflow_calls(ORDER)[0].inputs == SAMPLE_INPUTS.keys()


def test_a_step_with_an_error_keeps_its_compensation_while_the_rest_is_checked():
    nodes = [LOOP, undo("a", "u", "unknown"), expression("u", "node.a")]
    rest = PartialWorkflow(workflow(nodes, "loop:item a"), [Problem("nodes[1].type", "unknown")])
    assert plan_of(rest.tree).has_handlers


def test_renaming_a_step_follows_undo_and_finally():
    renamed = with_steps_renamed(ORDER, {"undo_a": "c", "c": "undo_a"}).workflow
    assert (renamed["nodes"][0]["policy"]["undo"], renamed["policy"]["finally"]) == ("c", "undo_a")
    assert plan_of(renamed).has_handlers


def test_renaming_an_input_follows_the_key_and_the_restart():
    renamed = with_inputs_renamed(ORDER, {"order": "id"}).workflow
    assert (renamed["policy"]["key"], renamed["nodes"][3]["data"]) == (
        "inputs.id",
        {"inputs": {"id": "{{ inputs.id }}"}},
    )


@pytest.mark.parametrize("field", ["undo", "key", "deadline", "on_failure", "finally"])
def test_a_changed_setting_is_a_new_version_and_a_difference(field):
    changed = copy.deepcopy(ORDER)
    (changed["nodes"][0] if field == "undo" else changed)["policy"][field] = "other"
    assert definition_fingerprint(json.dumps(changed)) != definition_fingerprint(json.dumps(ORDER))
    assert [each.field for each in diff_definitions(ORDER, changed)] == [f"policy.{field}"]


@pytest.mark.parametrize(
    ("ours", "conflict"),
    [
        (workflow([undo("a", "c"), B, C]), ("a", "policy.undo")),
        (workflow([A, B, C], **FINALLY), ("", "policy.finally")),
    ],
)
def test_naming_a_handler_that_the_other_side_removed_is_a_conflict(ours, conflict):
    merged = merge_definitions(workflow([A, B, C]), ours, workflow([A, B]))
    assert [(each.step, each.field) for each in merged.conflicts] == [conflict]


def test_a_link_in_a_compensation_identifies_the_approval_by_its_whole_path():
    nodes = [LOOP, undo("a", "b"), B, step("ask", "approval", name="ask")]
    plan = plan_of(workflow(nodes, "loop:item a", "b ask"))
    [at] = [each.index for each in plan.steps if each.id == "b"]
    assert LinkedApprovals(plan).round_of("ask", at, (3, 0)) == ("ask", (3, 0))
