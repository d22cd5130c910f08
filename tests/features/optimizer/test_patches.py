"""Tests edits to definitions, and the rule runner that validates the output of rules."""

import json
import sys
from itertools import count
from types import SimpleNamespace

import pytest

from node.coordinator.compiler import language_compiler
from node.errors import Unavailable
from node.features.optimizer import rules
from node.features.optimizer.analytics_queries import FindSuggestions
from node.features.optimizer.outline import WorkflowOutline
from node.features.optimizer.patches import PatchInvalid, apply_edits, set_field
from node.features.optimizer.rule_runner import run_rule
from node.features.optimizer.rules.rule import sql_literal
from node.features.optimizer.suggestion import AddEdge, AddStep, DropEdge, DropStep, PredictedImprovement
from node.language.packages.descriptions import PackageDescription, StepTypeDescription
from node.language.policies.node_labels import placeholder_step_type
from node.language.steps.registry import V1_STEP_TYPES
from tests.features.optimizer.rig import SINCE, UNTIL, History, flow, step
from tests.transcripts import transcribed

DEFINITION = """{
\t"nodes": [
\t\t{"type": "number", "id": "n", "position": {"x": 1.50, "y": 1e2}, "data": {"value": 12345678901234567890123}},
\t\t{"id": "größe", "type": "http", "data": {"url": "https:\\/\\/a.example"}, "policy": {"timeout_s": 30.0}}
\t],
\t"language": 2,
\t"edges": [{"id": "e1", "source": "n", "target": "größe", "animated": true}]
}
""".encode()


def test_text_that_an_edit_does_not_touch_is_preserved():
    assert apply_edits(DEFINITION, []) == DEFINITION
    assert apply_edits(DEFINITION, [set_field("größe", "policy.timeout_s", 4.0)]) == DEFINITION.replace(
        b"30.0", b"4"
    )
    without = apply_edits(DEFINITION, [set_field("größe", "policy.timeout_s", None)])
    assert without == DEFINITION.replace(b', "policy": {"timeout_s": 30.0}', b"")


def test_an_inserted_step_is_positioned_beside_its_neighbour():
    added = AddStep(json.dumps(step("m", "expression", expression="input")), "n")
    edits = [added, DropEdge("n", "größe"), AddEdge("n", "m"), AddEdge("m", "größe", "error")]
    found = json.loads(apply_edits(DEFINITION, edits))
    assert found["nodes"][1]["position"] == {"x": 1.5, "y": 190}
    assert found["edges"][1] == {"id": "m-größe", "source": "m", "target": "größe", "sourceHandle": "error"}
    assert json.loads(apply_edits(DEFINITION, [*edits, DropStep("m")])) == {
        **json.loads(DEFINITION),
        "edges": [],
    }


def test_edits_preserve_the_key_case_of_language_version_1():
    payload = (
        b'{"Nodes":[{"ID":"a","type":"http","Policy":{"priority":1},"data":{"url":"https://a.example"}}]}'
    )
    after = WorkflowOutline(apply_edits(payload, [set_field("a", "policy.timeout_s", 2)])).steps["a"].policy
    assert (after.priority, after.timeout_s) == (1, 2)


@pytest.mark.parametrize(
    ("payload", "edit"),
    [
        (DEFINITION, set_field("nobody", "policy.hedge", True)),
        (DEFINITION, set_field("n", "type.below", 1)),
        (DEFINITION, DropEdge("n", "größe", "error")),
        (DEFINITION, AddStep('{"id": "n"}', "n")),
        (DEFINITION, AddStep("{", "n")),
        (b'{"nodes": [{"id": "a", "data": {"x": 1}, "data": {}}]}', set_field("a", "policy.priority", 1)),
    ],
)
def test_an_edit_that_does_not_fit_is_refused(payload, edit):
    with pytest.raises(PatchInvalid):
        apply_edits(payload, [edit])


def test_the_stored_plan_provides_the_effects_of_python_and_package_steps():
    registry = {
        **V1_STEP_TYPES,
        **{effect: placeholder_step_type(effect, effect) for effect in ("pure", "read", "write")},
    }
    package = PackageDescription(
        name="db", version="1.0", steps={"db.get": StepTypeDescription(effect="read")}
    )
    payload = flow(
        step("a", "pure"),
        step("b", "task", step="read"),
        step("c", "write", {"effect": "read"}),
        step("d", "write"),
        step("e", "db.get"),
    )
    stored = language_compiler(registry)(payload, {package.pin: package})
    outline = WorkflowOutline(stored.payload, stored.control)
    assert [each.effect for each in outline.steps.values()] == ["pure", "read", "read", "write", "read"]
    assert outline.steps["b"].task_steps == ("a", "b")
    hedged = outline.with_payload(apply_edits(stored.payload, [set_field("e", "policy.hedge", True)]))
    assert hedged.plan.definition.packages == ("db==1.0",)
    assert WorkflowOutline(payload).steps["b"].effect == "write"


@pytest.fixture(scope="module")
def history():
    history = History()
    history.add(("a", 1.0), parent="x")
    return history


@pytest.fixture
def rule(monkeypatch):
    def plant(find):
        monkeypatch.setattr(rules, "KINDS", ("own",))
        monkeypatch.setitem(sys.modules, f"{rules.__name__}.own", SimpleNamespace(find=find))

    return plant


def suggestion(look, key, path, value):
    evidence = look.query("SELECT 1.5 AS one, ['a'] AS list").evidence("", 1)
    return look.make_finding(
        key, "", [set_field("a", path, value)], PredictedImprovement("calls", "", 2, 1, 1, 1, ""), evidence
    )


def test_an_invalid_patch_is_a_fault_and_suggestions_made_before_an_exception_count(rule, history):
    def find(look):
        yield suggestion(look, "refused", "policy.timeout_s", "soon")
        yield suggestion(look, "idle", "policy.hedge", None)
        yield suggestion(look, "good", "policy.hedge", True)
        raise KeyError("lost")

    rule(find)
    found = history.findings("own", flow(step("a")))
    assert [each.key for each in found.found] == ["good"]
    assert found.has_raised
    assert found.found[0].needs_person == transcribed()
    assert list(found.faults) == [transcribed("timeout_s"), transcribed(), transcribed("KeyError")]
    with pytest.raises(Unavailable):
        history.findings("later", flow(step("a")))


def test_a_rule_that_times_out_returns_its_partial_results(rule, history):
    rule(lambda look: (suggestion(look, str(number), "policy.hedge", True) for number in count()))
    asked = FindSuggestions("order", 1, flow(step("a")), "own", SINCE, UNTIL)
    with history.tables() as tables:
        found = run_rule(tables, asked, clock=count().__next__)
        hostile = ["", "it's", "a\0b\x1b[2J\n", "\\'; --", "\u202e"]
        assert [tables.rows(f"SELECT {sql_literal(each)}")[0][0] for each in hostile] == hostile
    assert all(sql_literal(each).isprintable() for each in hostile)
    assert (len(found.found), found.faults, found.is_cut) == (2, (), True)


def test_above_the_limit_only_the_newest_attempts_are_analyzed(rule, monkeypatch):
    history, seen = History(), []
    for _ in range(10):
        history.add(("a", 1.0), ("b", 1.0))
    monkeypatch.setattr("node.features.optimizer.rule_runner.attempts_looked_at_max", 7)
    rule(lambda look: seen.append(look.count()) or ())
    assert history.found("own", flow(step("a"))) == []
    assert seen == [4]
