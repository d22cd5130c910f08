"""After every placeholder of an import is replaced as its message describes, the workflow gives the right result."""

from __future__ import annotations

import json
from typing import Any

import pytest

from node.features.importers.converters.pipeline import import_source
from node.features.importers.converters.report import ImportResult
from tests.importers.node_red.cases import imported_of
from tests.importers.node_red.node_red_flows import debug, delay, inject, node
from tests.importers.runner import run
from tests.transcripts import transcribed


def replace_placeholders(imported: ImportResult, **replacements: Any) -> ImportResult:
    """Replace all placeholders, given by step ID. A string is an expression, and a tuple is a type with its data."""
    steps = {
        step["id"]: step
        for tree in imported.workflows.values()
        for step in tree["nodes"]
        if "_source" in step
    }
    assert sorted(steps) == sorted(replacements)
    for id, replacement in replacements.items():
        explanation = steps[id]["data"]["message"].partition("is not carried over. ")[2]
        assert any(explanation in each.how for each in imported.constructs), (
            "The report has the same instructions."
        )
        type, data = (
            ("expression", {"expression": replacement}) if isinstance(replacement, str) else replacement
        )
        steps[id].update(type=type, data=data)
    return imported


def output_of(imported: ImportResult, inputs: Any = None) -> Any:
    ran = run(imported, inputs)
    assert ran.status == "completed", ran.error
    return ran.output


def instructions(imported: ImportResult) -> str:
    return "\n".join(each.how for each in imported.constructs if each.verdict == "not_carried_over")


BROKEN = ("fail", {"code": "broken", "message": "no water"})


@pytest.mark.parametrize(
    ("expression", "payloads"),
    [
        ("merge(item.msg, {payload: item.msg.payload + 1})", [2]),
        ("[{payload: 3}, {payload: 2}]", [3, 2]),
        ("null", []),
        ("42", [42]),
    ],
)
def test_node_red_sends_on_the_messages_that_a_replacement_returns(expression, payloads):
    imported = imported_of([inject("in", "probe", 1), node("probe", "probe", "out"), debug("out")])
    assert output_of(replace_placeholders(imported, probe=expression))["debug"] == {"debug": payloads}


def test_node_red_replacements_start_a_flow_route_to_outputs_and_end_a_branch():
    imported = imported_of(
        [
            node("sensor", "sensor", "sorter"),
            node("sorter", "sorter", "dry", "wet gauge"),
            node("gauge", "gauge"),
            debug("dry", name="dry"),
            debug("wet", name="wet"),
        ]
    )
    assert instructions(imported) == transcribed("item.msg")
    replace_placeholders(
        imported,
        sensor="[10, 70, 20].map(n => {payload: n})",
        sorter="item.msg.payload < 50 ? [item.msg] : [null, [item.msg, {payload: 0}]]",
        gauge="item.msg.payload",
    )
    assert output_of(imported) == {"debug": {"dry": [10, 20], "wet": [70, 0]}, "errors": []}


@pytest.mark.parametrize(
    ("replacement", "shown"),
    [("item.msg", {"out": [1], "caught": []}), (BROKEN, {"out": [], "caught": ["no water"]})],
)
def test_node_red_catches_the_failure_of_a_replacement(replacement, shown):
    imported = imported_of(
        [
            inject("in", "pump", 1),
            node("pump", "pump", "out"),
            node("all", "catch", "caught", scope=["pump"]),
            debug("out", name="out"),
            debug("caught", "error.message", name="caught"),
        ]
    )
    assert run(imported).error.code == "not_carried_over"
    assert output_of(replace_placeholders(imported, pump=replacement))["debug"] == shown


def test_a_node_red_replacement_waits_for_a_delayed_message():
    nodes = [
        inject("in", "later pump", 1),
        node("later", "delay", "pump", **delay(90_000)),
        node("pump", "pump"),
    ]
    ran = run(replace_placeholders(imported_of(nodes), pump="null"))
    assert (ran.status, round(ran.waited_s, -1)) == ("completed", 90)


def serverless(text: str) -> ImportResult:
    return import_source(f"document: {{dsl: 1.0.0, name: w}}\n{text}".encode(), "w.yaml")


@pytest.mark.parametrize(("is_due", "then", "result"), [("true", "large", 61), ("false", "small", -30)])
def test_serverless_replacements_get_the_input_and_decide_the_output_context_and_path(is_due, then, result):
    imported = serverless("""
input: {from: '{order: {n: 2}, engine: $runtime.name}'}
do:
  - price:
      run: {shell: {command: price}}
      input: {from: .order}
      output: {as: .total}
      export: {as: '{price: .}'}
  - double: {if: $runtime.name == "a", set: '${ . * 2 }'}
  - note: {call: grpc, export: {as: '$context + {bonus: $runtime.bonus}'}}
  - size: {switch: [{a: {when: $runtime.big, then: large}}, {b: {then: small}}]}
  - large: {set: '${ . + $context.bonus }', then: end}
  - small: {set: '${ -$context.price }'}
""")
    assert instructions(imported) == transcribed("node.price_input_2")
    replace_placeholders(
        imported,
        input="{order: {n: inputs.n}}",
        price="{total: node.price_input_2.n * 10}",
        double_if=is_due,
        note="input.data",
        note_export="{price: node.price_export.price, bonus: 1}",
        size=json.dumps(then),
    )
    assert output_of(imported, {"n": 3}) == result


@pytest.mark.parametrize(("replacement", "result"), [("7", 7), (BROKEN, "no water")])
def test_serverless_catches_the_failure_of_a_replacement(replacement, result):
    imported = serverless("""
do:
  - guarded:
      try: [{pump: {run: {shell: {command: pump}}}}]
      catch: {do: [{explain: {set: '${ $error.detail }'}}]}
""")
    assert output_of(replace_placeholders(imported, pump=replacement)) == result


def states(**states: Any) -> ImportResult:
    return import_source(json.dumps({"StartAt": next(iter(states)), "States": states}).encode(), "w.asl.json")


def test_states_replacements_receive_their_arguments_and_give_their_results():
    request = {"ApiEndpoint": "https://${Host}/", "Method": "POST", "RequestBody.$": "$"}
    post = {"Type": "Task", "Resource": "arn:aws:states:::http:invoke", "Parameters": request, "End": True}
    imported = states(
        Price={
            "Type": "Task",
            "Resource": "arn:aws:lambda:eu-west-1:1:function:price",
            "Parameters": {"count.$": "$.n"},
            "ResultPath": "$.price",
            "Next": "Find",
        },
        Find={
            "Type": "Pass",
            "Parameters": {"unit.$": "$.price.total", "all.$": "$..total"},
            "Next": "Check",
        },
        Check={
            "Type": "Choice",
            "Choices": [{"Variable": "$..unit", "IsPresent": True, "Next": "Each"}],
        },
        Each={
            "Type": "Map",
            "ItemReader": {},
            "ItemProcessor": {"StartAt": "Post", "States": {"Post": post}},
            "ResultWriter": {},
            "Next": "Last",
        },
        Last={
            "Type": "Pass",
            "QueryLanguage": "JSONata",
            "Output": "{% $hash($states.input) %}",
            "End": True,
        },
    )
    assert instructions(imported) == transcribed("`input`")
    replace_placeholders(
        imported,
        price_missing="{total: input.count * 10}",
        find_missing="[input.price.total, 1]",
        check_missing="has(input, 'unit')",
        each_missing="input.all + [input.unit]",
        post_missing="input.RequestBody + 1",
        each_missing_2="sum(input)",
        last_missing="{sum: input.input}",
    )
    assert output_of(imported, {"n": 3}) == {"sum": 64}


def test_states_catches_the_failure_of_a_replaced_item_reader_and_reports_differences_too():
    imported = states(
        Each={
            "Type": "Map",
            "ItemReader": {},
            "ItemProcessor": {"StartAt": "Item", "States": {"Item": {"Type": "Succeed"}}},
            "Retry": [{"ErrorEquals": ["other"], "JitterStrategy": "FULL"}],
            "Catch": [{"ErrorEquals": ["broken"], "Next": "Caught"}],
            "End": True,
        },
        Caught={"Type": "Succeed"},
    )
    assert instructions(imported) == transcribed("jitter")
    replace_placeholders(imported, each_attempt_missing=BROKEN)
    assert output_of(imported) == {"Error": "broken", "Cause": "no water"}


def test_airflow_replacements_work_with_the_arguments_from_their_source():
    text = """
from airflow.sdk import DAG
from operators import Count, BranchOnSize, Scale, Report
UNIT = "kg"
with DAG("a"):
    counts = Count(task_id="counts", of=[1, 2])
    branch = BranchOnSize(task_id="branch", of=counts.output)
    scaled = Scale.partial(task_id="scaled", by=10).expand(n=counts.output)
    branch >> [scaled, Report(task_id="empty", text="nothing")]
    Report(task_id="report", values=scaled.output, text=f"in {UNIT}")
"""
    imported = import_source(text.encode(), "a.py")
    assert instructions(imported) == transcribed("_source.arguments")
    given = {
        step["id"]: step["_source"]["arguments"]
        for step in imported.workflows["a"]["nodes"]
        if "_source" in step
    }

    def inner(template: str) -> str:
        return template.strip("{ }")

    replace_placeholders(
        imported,
        counts=json.dumps(given["counts"]["of"]),
        branch=f"length({inner(given['branch']['of'])}) > 0 ? 'scaled' : 'empty'",
        scaled_one=f"{inner(given['scaled_one']['n'])} * {given['scaled_one']['by']}",
        empty=BROKEN,
        report=("set", {"values": given["report"]}),
    )
    assert output_of(imported) == {"values": [10, 20], "text": "in kg"}
