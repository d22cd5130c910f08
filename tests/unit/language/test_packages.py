"""Tests for package steps in the workflow language: versions, segments, fields and code."""

from __future__ import annotations

import json
from collections.abc import Sequence
from datetime import UTC, datetime
from itertools import pairwise
from typing import Any

import msgspec
import pytest
from jsonschema import Draft202012Validator

from node.coordinator.compiler import language_compiler
from node.coordinator.definition_cache import DefinitionCache
from node.coordinator.payload_validation import check_payload
from node.coordinator.remote_step_types import NodeStepTypes, python_steps, with_declared_effects
from node.coordinator.state.flow_control.breakers import destinations
from node.coordinator.state.resources.packages import PackageCatalog
from node.features.workflows.migrations.version_diff import diff_plans
from node.language.catalogue.custom_steps import describe_package_step
from node.language.classification.reads import flows_of
from node.language.definition import Definition, LoadError
from node.language.loading.loader import load
from node.language.packages.descriptions import PackageDescription, WorkflowDescription
from node.language.packages.pins import merges_steps, pins_in
from node.language.packages.placeholders import placeholder_packages_for
from node.language.packages.schema_validation import validate_against_schema
from node.language.packages.steps import step_types_of
from node.language.plan import compile_plan
from node.language.policies.node_labels import placeholder_step_type
from node.language.schema import with_custom_types, workflow_schema
from node.language.steps.base import Services, Step
from node.language.steps.registry import V1_STEP_TYPES
from node.worker.capabilities import WorkerCapabilities
from node.worker.python_steps.user_steps import adapt
from tests.support.samples.package_descriptions import acme, one_step, query, querying
from tests.support.step_driver import LocalRunResult, run_local
from tests.transcripts import Transcribed, transcribed
from thaiyyal.contract.fields import Code
from thaiyyal.contract.introspection import describe_step
from thaiyyal.step_types import describe

SHELF = PackageCatalog([acme("1.9.0", without="acme.send"), acme("1.10.0")])


def loaded(workflow: Any, **more: Any) -> Definition:
    return load(workflow, packages=SHELF, for_others=True, **more)


def refusal(workflow: Any) -> str:
    with pytest.raises(LoadError) as raised:
        loaded(workflow)
    return raised.value.text


async def echo(step: Step, inputs: Sequence[Any]) -> Any:
    return dict(step.data or {})


def ran(workflow: Any, **inputs: Any) -> LocalRunResult:
    return run_local(loaded(workflow), inputs, Services(call_package=echo))


def as_task(workflow: dict[str, Any]) -> dict[str, Any]:
    [node] = workflow["nodes"]
    return one_step("task", step=node["type"], args=node["data"])


def test_a_version_that_is_left_out_is_the_newest_and_part_of_the_hash() -> None:
    open, newest, older = (
        loaded(querying() | {"packages": pins}) for pins in (None, {"Acme": "1.10.0"}, {"acme": "1.9.0"})
    )
    assert json.loads(open.canonical) == querying() | {"packages": {"acme": "1.10.0"}}
    assert open.hash == newest.hash != older.hash


@pytest.mark.parametrize(
    "text",
    [
        json.dumps(querying(), indent=2),
        json.dumps(as_task(querying())),
        '{"nodes":[{"id":"a","type":"acme.shout"},{"id":"b","type":"acme.shout"}]}',
        json.dumps(querying() | {"policy": {"labels": {"zone": "a"}}}),
        '{"NODES": [{"id": "a", "Type": "acme.shout"}], "x": -0, "x": 1.50, "y": 1e400, "z": "\\ud800"}',
        '{ "packages":{"acme":"1.9.0"},"packages":null,"nodes":[{"id":"a","type":"acme.shout"}]}',
    ],
)
def test_leaders_and_runners_make_the_same_plan_of_what_is_stored(text: str) -> None:
    first = loaded(text)
    assert pins_in(first.canonical) == ("acme==1.10.0",)
    at_runner = load(first.canonical, registry={**V1_STEP_TYPES, **step_types_of(SHELF["acme==1.10.0"])})
    for again in (at_runner, loaded(first.canonical)):
        assert compile_plan(again).control() == compile_plan(first).control()


@pytest.mark.parametrize("key", ['{"acme":"7"}', '{"left-pad":"1.0.0"}', "[1]", '"x"'])
@pytest.mark.parametrize("start", ['{"packages":', '{ "packages":', '{ "packages":\t'])
def test_the_packages_key_is_ignored_without_package_steps(key: str, start: str) -> None:
    text = start + key + ',"x":-0,"nodes":[{"id":"a","type":"elsewhere"}]}'
    assert pins_in(loaded(text).canonical) == ()
    assert json.loads(loaded(text).canonical) == json.loads(text)


@pytest.mark.parametrize(
    ("pins", "said"),
    [
        ({"acme": "2.0"}, transcribed("acme==2.0", "1.10.0, 1.9.0")),
        ({"acme": ">=1"}, transcribed()),
        ({"acme": 1.9}, transcribed()),
        ({"acme": "1.9.0"}, transcribed("acme.send", "1.10.0")),
        ({"acmee": "1.9.0"}, transcribed("acmee")),
        (["acme==1.9.0"], transcribed()),
    ],
)
def test_a_wrong_pin_is_refused_with_what_to_do(pins: Any, said: Transcribed) -> None:
    assert refusal(one_step("acme.send") | {"packages": pins}) == said


def test_a_loaded_module_type_wins_unless_the_package_is_pinned() -> None:
    registry = {**V1_STEP_TYPES, "acme.shout": placeholder_step_type("acme.shout", "pure")}
    assert not loaded(one_step("acme.shout"), registry=registry).packages
    assert loaded(one_step("acme.shout") | {"packages": {"acme": "1.9.0"}}, registry=registry).packages


def chain_of(level: int, types: str) -> dict[str, Any]:
    data = {
        "text_input": {"text": "x"},
        "delay": {"duration": "1s"},
        "http": {"url": "https://example.com"},
        "other.look": {"connection": "shop", "sql": "select 1"},
    }
    nodes = [
        {"id": f"s{at}", "type": each, "data": data.get(each, {})} for at, each in enumerate(types.split())
    ]
    edges = [{"source": a["id"], "target": b["id"]} for a, b in pairwise(nodes)]
    return {"language": level, "nodes": nodes, "edges": edges}


@pytest.mark.parametrize("level", [1, 2])
@pytest.mark.parametrize(
    "segments",
    [
        "text_input acme.shout acme.shout text_input",
        "acme.shout text_input | acme.send | acme.shout acme.shout",
        "acme.shout | http",
        "acme.shout | other.shout other.shout",
        "own.pure | acme.shout | own.pure own.pure",
        "delay text_input | acme.shout acme.shout",
        "other.shout | other.look | other.shout",
    ],
)
def test_pure_steps_of_one_package_share_a_segment(level: int, segments: str) -> None:
    steps = acme().steps
    look = msgspec.structs.replace(steps["acme.query"], effect="pure")
    other = PackageDescription(
        name="other", version="1", steps={"other.shout": steps["acme.shout"], "other.look": look}
    )
    registry = {**V1_STEP_TYPES, "own.pure": placeholder_step_type("own.pure", "pure")}
    workflow = chain_of(level, segments.replace("|", ""))
    plan = compile_plan(load(workflow, registry=registry, packages=PackageCatalog([acme(), other])))
    found = [" ".join(plan.steps[at].type for at in each.steps) for each in plan.segments]
    assert " | ".join(found) == segments
    assert [each.package for each in plan.segments] == [
        acme().pin if "acme" in each else other.pin if "other" in each else "" for each in found
    ]
    stored = plan.definition.canonical
    later = load(stored, registry=registry, packages=placeholder_packages_for(stored, plan.control()))
    assert [each.steps for each in compile_plan(later).segments] == [each.steps for each in plan.segments]


@pytest.mark.parametrize("level", [1, 2])
def test_in_a_definition_of_the_last_release_a_step_of_a_package_ends_its_segment(level: int) -> None:
    workflow = json.dumps(chain_of(level, "text_input acme.shout acme.shout text_input"))
    plan = compile_plan(loaded('{ "packages":{"acme":"1.10.0"},' + workflow[1:]))
    assert [(each.steps, each.effect, each.package) for each in plan.segments] == [
        ((0, 1), "pure", "acme==1.10.0"),
        ((2,), "pure", "acme==1.10.0"),
        ((3,), "pure", ""),
    ]
    assert flows_of(plan)[2].reads.steps == {1}


def test_the_plan_names_connections_and_clients() -> None:
    workflow = as_task(querying())
    workflow["nodes"].append({"id": "b", "type": "http", "data": {"url": "/", "client": "crm"}})
    assert compile_plan(loaded(workflow)).control().connections == ("crm", "shop")


@pytest.mark.parametrize(
    ("workflow", "said"),
    [
        (querying(limit="many"), transcribed("limit")),
        (querying(limit=True), transcribed("limit")),
        (querying(limit=1.5), transcribed("limit")),
        (querying(limit=None), transcribed("null")),
        (querying(limit=0), transcribed("1")),
        (querying(limt=1), transcribed("'limit'")),
        (querying(order="UP"), transcribed('"up", "down"')),
        (querying(connection="{{ inputs.c }}"), transcribed("connection")),
        (one_step("acme.query", sql=""), transcribed("connection")),
        (one_step("acme.execute", statements=[{"sql": "", "value": []}]), transcribed("statements[0].value")),
        (one_step("acme.execute", statements=[{"sql": "{{ inputs.x }}"}]), transcribed("statements[0].sql")),
        (one_step("acme.execute", statements=["{{ inputs.x }}"]), transcribed("statements")),
        (one_step("acme.execute", statements="{{ inputs.x }}"), transcribed("statements")),
        *[
            (querying(sql=f"select '{each}'"), transcribed("sql"))
            for each in ("{{ inputs.x }}", "{{upper(node.b)}}", "{{item}}", "{{ id }}", '{{inputs["x"]}}')
        ],
    ],
)
def test_wrong_fields_are_refused_at_both_levels_and_in_a_task(
    workflow: dict[str, Any], said: Transcribed
) -> None:
    for each in (workflow, workflow | {"language": 1}, as_task(workflow)):
        assert refusal(each) == said


def test_no_template_gives_all_arguments_where_one_is_fixed() -> None:
    assert refusal(one_step("task", step="acme.query", args="{{ inputs }}")) == transcribed("sql")
    assert ran(one_step("task", step="acme.shout", args="{{ inputs }}"), text="x").ok


@pytest.mark.parametrize(
    "sql", ["'{{1,2},{3,4}}'", "'{{{a}}}'", "{{", "{{ range .items }}{{.node.id}}{{ end }}", "{{1 + 1}}"]
)
def test_braces_in_code_are_passed_verbatim(sql: str) -> None:
    workflow = one_step("acme.execute", statements=[{"sql": sql, "values": ["{{ inputs.x }}"]}])
    for each in (workflow, as_task(workflow)):
        assert ran(each, x="y").final_output == {"statements": [{"sql": sql, "values": ["y"]}]}
        assert flows_of(compile_plan(loaded(each)))[0].reads.inputs == frozenset("x")


def test_a_template_is_checked_when_it_is_filled_in_and_its_value_is_not_shown() -> None:
    workflow = querying(limit="{{ inputs.n }}", after=None, label="Orders", _box=1)
    assert ran(workflow, n=3.0).ok
    error = ran(workflow, n="hunter2").error
    assert error is not None
    assert (error.code, error.retryable) == ("invalid_data", False)
    assert error.message == transcribed("acme.query", "limit")


def test_input_from_an_edge_is_validated_too() -> None:
    workflow = one_step("acme.shout") | {"edges": [{"source": "n", "target": "a"}]}
    workflow["nodes"].append({"id": "n", "type": "number", "data": {"value": 1}})
    assert ran(workflow).error.message == transcribed("text:")


def with_context(text: str, ctx: Any) -> None: ...
def with_others(text: str, *others: Any) -> None: ...
def with_all(inputs: list[str]) -> None: ...


@pytest.mark.parametrize("function", [with_context, with_others, with_all])
def test_an_edge_is_checked_also_where_the_function_sees_all_inputs(function: Any) -> None:
    steps = {"acme.see": describe_step(describe(function, name="acme.see"))}
    shelf = PackageCatalog(
        [msgspec.convert({"name": "acme", "version": "1", "steps": steps}, PackageDescription)]
    )
    for expression, code in (("1", "invalid_data"), ("'a'", None)):
        workflow = one_step("acme.see") | {"edges": [{"source": "n", "target": "a"}]}
        workflow["nodes"].append({"id": "n", "type": "expression", "data": {"expression": expression}})
        error = run_local(
            load(workflow, packages=shelf, for_others=True), {}, Services(call_package=echo)
        ).error
        assert (error and error.code) == code


def test_a_misspelt_type_is_looked_for_in_the_packages() -> None:
    for level in (1, 2):
        text = json.dumps(one_step("acme.qery") | {"language": level})
        assert check_payload(text, packages=SHELF).error == transcribed("acme.query")
        assert check_payload(text).error == transcribed()


def test_a_field_that_the_result_does_not_have_is_refused() -> None:
    workflow = querying()
    read = '[node.a.rows[0].x, node["a"].cuont, node.a?.row, node.a.keys(), node.a.error]'
    workflow["nodes"].append({"id": "b", "type": "expression", "data": {"expression": read}})
    assert [each.message for each in check_payload(json.dumps(workflow), packages=SHELF).problems] == [
        transcribed("'a'", "cuont", "count"),
        transcribed("'a'", "row", "rows"),
    ]


def test_for_loaded_modules_a_mistyped_field_is_refused_and_code_fields_stay_literal() -> None:
    def first(sql: Code) -> None: ...

    own = {"acme.query": adapt(describe(query, name="acme.query", repeatable=True))}
    report = check_payload(json.dumps(querying(limit="many", sql="{{1,2}}", connection="{{ 1 }}")), own)
    assert [each.path for each in report.problems] == ["nodes[0].data.limit"]
    assert report.plan is not None
    assert report.plan.segments[0].repeatable
    assert check_payload(json.dumps(querying(sql="{{ inputs.x }}")), own).error == transcribed("sql")
    fed = querying() | {"edges": [{"source": "a", "target": "b"}]}
    fed["nodes"].append({"id": "b", "type": "first"})
    own["first"] = adapt(describe(first, name="first"))
    assert check_payload(json.dumps(fed), own).error == transcribed("sql")


@pytest.mark.parametrize("say_so", [[], [True], [True, False]])
def test_with_node_labels_a_step_is_repeatable_if_all_its_nodes_say_so(say_so: list[bool]) -> None:
    plan = compile_plan(loaded(one_step("own") | {"policy": {"labels": {"a": "b"}}}))
    nodes = [
        NodeStepTypes({"a": "b"}, WorkerCapabilities(step_types={"own": "write"}, repeatable=("own",) * each))
        for each in say_so
    ]
    nodes.append(NodeStepTypes({}, WorkerCapabilities(step_types={"own": "write"}, repeatable=("own",))))
    assert with_declared_effects(plan.control(), python_steps(plan), nodes).segments[0].repeatable == (
        say_so == [True]
    )


def test_the_schema_agrees_with_the_loader() -> None:
    own = {name: describe_package_step(acme(), name) for name in acme().steps}
    schema = Draft202012Validator(with_custom_types(workflow_schema(), own))
    for workflow in (
        querying(limit="{{ inputs.n }}", label="x", _y=1) | {"packages": {"acme": "1.9.0"}},
        querying(limit="many"),
        querying(limt=1) | {"language": 1},
        one_step("acme.execute", statements=[{"sql": "", "values": "{{ inputs.x }}"}]),
        one_step("acme.execute", statements="{{ inputs.x }}"),
    ):
        assert schema.is_valid(workflow) == check_payload(json.dumps(workflow), packages=SHELF).valid


def test_a_migration_counts_a_step_of_another_version_as_changed() -> None:
    old, new = (compile_plan(loaded(querying() | {"packages": pins})) for pins in ({"acme": "1.9.0"}, {}))
    assert (diff_plans(old, new).changed, diff_plans(old, old).changed) == (["a"], [])


def test_each_connection_has_a_breaker_of_its_own() -> None:
    found = loaded(querying())
    assert destinations(found.canonical, compile_plan(found).control()) == (
        ("acme.query", "connection:shop"),
    )


def test_the_edges_of_a_step_of_an_unknown_type_are_no_further_problems() -> None:
    workflow = querying() | {"edges": [{"source": "a", "target": "b"}, {"source": "a", "target": "c"}]}
    workflow["nodes"].append({"id": "b", "type": "expression", "data": {"expression": "node.a.count"}})
    paths = [each.path for each in check_payload(json.dumps(workflow)).problems]
    assert paths == ["nodes[0].type", "edges[1].target"]


@pytest.mark.parametrize("form", [dict, as_task, lambda each: each | {"language": 1}])
@pytest.mark.parametrize("sql", ["'{{1,2},{3,4}}'", "{{a}}", "{{1}}"])
def test_what_a_step_has_read_is_known_without_its_package(form: Any, sql: str) -> None:
    statement = {"sql": sql, "values": ["{{ inputs.mail }}", 1]}
    plan = compile_plan(loaded(form(one_step("acme.execute", statements=[statement]))))
    stored = plan.definition.canonical
    later = compile_plan(load(stored, packages=placeholder_packages_for(stored, plan.control())))
    assert (later.hash, flows_of(later)[0].reads) == (plan.hash, flows_of(plan)[0].reads)


def test_a_step_removed_from_the_newest_version_uses_the_last_version_with_it() -> None:
    shelf = PackageCatalog([acme("1"), acme("2"), acme("3", without="acme.execute")])
    [segment] = compile_plan(load(one_step("acme.execute", statements=[]), packages=shelf)).segments
    assert (segment.package, segment.repeatable) == ("acme==2", True)


def test_at_level_1_what_looks_like_a_template_is_a_text() -> None:
    assert refusal(querying(limit="{{ inputs.n }}") | {"language": 1}) == transcribed("limit")


@pytest.mark.parametrize(
    ("schema", "fits", "does_not"),
    [
        ({"type": "integer", "maximum": 5}, 5, 6),
        ({"type": "number", "exclusiveMinimum": 0}, 1, 0),
        ({"type": "string", "x-file": True}, b"a", 1),
        ({"type": "string", "format": "date-time"}, datetime(2026, 1, 1, tzinfo=UTC), True),
    ],
)
def test_bounds_files_and_times_are_checked(schema: dict[str, Any], fits: Any, does_not: Any) -> None:
    assert [len(validate_against_schema(schema, each)) for each in (fits, does_not)] == [0, 1]


def test_the_steps_of_a_deployed_file_are_visible_only_with_its_pin_and_then_take_precedence() -> None:
    def pins(*types: str, **named: str) -> tuple[str, ...]:
        nodes = [{"id": f"s{at}", "type": each, "data": {"text": "a"}} for at, each in enumerate(types)]
        return load({"language": 2, "nodes": nodes, "packages": named}, packages=shelf).packages

    steps = dict.fromkeys(("acme.shout", "notify"), acme().steps["acme.shout"])
    deployed = PackageDescription(
        name="code-a", version="1", steps=steps, workflows={"a": WorkflowDescription()}
    )
    shelf, own = PackageCatalog([acme(), deployed]), {"code-a": "1"}
    assert pins("acme.shout") == ("acme==1.0.0",)
    assert pins("acme.shout", "notify", **own) == ("code-a==1",)
    assert "notify" not in shelf.newest("steps")
    with pytest.raises(LoadError, match="unknown step type"):
        pins("notify")
    with pytest.raises(
        LoadError, match=r"packages\.code-a"
    ):  # Both packages are needed, and have `acme.shout`.
        pins("acme.shout", "acme.send", **own)


@pytest.mark.parametrize("may_merge", [False, True])
async def test_a_client_cannot_mark_steps_for_merging_before_all_nodes_can_merge_them(
    may_merge: bool,
) -> None:
    limits = {"count_max": 10, "bytes_max": 10**6, "inline_bytes_max": 10**6}
    cache = DefinitionCache(
        language_compiler(), **limits, thread=False, packages=lambda: SHELF, may_merge=lambda: may_merge
    )
    marked = (
        '{ "packages":\t{"acme":"1.10.0"},' + json.dumps(chain_of(2, "text_input acme.shout acme.shout"))[1:]
    )
    for _ in ("compiled", "cached"):
        compiled = await cache.compiled(marked.encode())
        assert merges_steps(compiled.payload) == may_merge
        assert len(compiled.control.segments) == (1 if may_merge else 2)
