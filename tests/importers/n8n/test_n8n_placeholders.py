"""An imported n8n workflow works once each of its placeholders is replaced with a working step."""

from __future__ import annotations

from typing import Any

import pytest

from node.features.importers.converters.report import ImportResult
from tests.importers.n8n.test_n8n_report import edit, graph, imported, line, node, report_entry, when_paid
from tests.importers.runner import run
from tests.transcripts import transcribed

START = node("Start", "manualTrigger")


def replaced(parsed: Any, **expressions: str) -> ImportResult:
    """Import a workflow, and replace every placeholder with the expression that is given for its ID."""
    made = imported(parsed)
    for step in made.workflows["flow"]["nodes"]:
        if step["data"].get("code") == "not_carried_over" and step["_source"].get("type"):
            step |= {"type": "expression", "data": {"expression": expressions.pop(step["id"])}}
    assert not expressions
    return made


def to_second_input(parsed: Any, source: str) -> Any:
    parsed["connections"][source]["main"][0][0]["index"] = 1
    return parsed


def test_later_steps_read_the_results_of_a_trigger_and_a_node_also_by_name():
    text = "={{ $json.stock }} {{ $('Mail').item.json.fruit }} of "
    text += "{{ $('Sheet').all().length }}/{{ $('Sheet').item.json.stock }}"
    made = replaced(
        line(node("Sheet", "googleSheets"), edit(text), start=node("Mail", "gmailTrigger")),
        mail='[{json: {fruit: "pear"}}, {json: {fruit: "fig"}}]',
        sheet="input.map(item => {json: {stock: length(item.json.fruit)} })",
    )
    assert run(made).output == [{"made": "4 pear of 2/4"}, {"made": "3 fig of 2/3"}]
    assert [report_entry(made, name).how for name in ("Mail", "Sheet")] == [transcribed(), transcribed()]


@pytest.mark.parametrize(
    ("paid", "result"), [([True, False], [0, 10]), ([True], [0]), ([False, False], [0, 10])]
)
def test_a_placeholder_in_a_branch_reaches_a_merge_and_may_be_skipped(paid, result):
    nodes = [START, when_paid(), node("Sheet", "googleSheets"), node("Both", "merge", 3)]
    links = [("Start", "Paid"), ("Paid", "Both"), ("Paid", "Sheet", 1), ("Sheet", "Both")]
    made = replaced(
        to_second_input(graph(nodes, *links), "Sheet"),
        sheet="input.map(item => {json: {n: item.json.n * 10} })",
    )
    items = [{"n": n, "paid": each} for n, each in enumerate(paid)]
    assert [each["n"] for each in run(made, {"items": items}).output] == result


def test_a_placeholder_receives_each_input_and_chooses_the_output_of_each_item():
    nodes = [START, when_paid(), node("Compare", "compareDatasets"), node("Again", "noOp")]
    nodes += [edit("=first {{ $json.n }}", "A"), edit("=second {{ $json.n }}", "B"), node("Both", "merge", 3)]
    links = [("Start", "Paid"), ("Paid", "Compare"), ("Paid", "Again", 1), ("Again", "Compare")]
    links += [("Compare", "A"), ("Compare", "B", 1), ("A", "Both"), ("B", "Both")]
    made = replaced(
        to_second_input(to_second_input(graph(nodes, *links), "Again"), "B"),
        compare="input[0].map(item => merge(item, {output: 1})) + input[1]",
    )
    ran = run(made, {"items": [{"n": 1, "paid": True}, {"n": 2}]})
    assert ran.output == [{"made": "first 2"}, {"made": "second 1"}]
    assert run(made, {"items": [{"n": 2}]}).output == [{"made": "first 2"}]
    assert report_entry(made, "Compare").how == transcribed()


def test_a_loop_collects_the_results_of_a_placeholder_in_its_body():
    nodes = [START, node("Loop", "splitInBatches", 3), node("Sheet", "googleSheets"), node("Done", "noOp")]
    links = [("Start", "Loop"), ("Loop", "Done"), ("Loop", "Sheet", 1), ("Sheet", "Loop")]
    made = replaced(graph(nodes, *links), sheet="[{json: {n: input[0].json.n + 1} }]")
    assert run(made, {"items": [{"n": 1}, {"n": 5}]}).output == [{"n": 2}, {"n": 6}]


def test_an_item_that_takes_a_connection_back_to_a_placeholder_fails_the_execution():
    nodes = [START, node("Poll", "noOp"), when_paid(), node("Done", "noOp")]
    links = [("Start", "Poll"), ("Poll", "Paid"), ("Paid", "Done"), ("Paid", "Poll", 1)]
    made = replaced(graph(nodes, *links), poll="input")
    assert run(made, {"items": [{"paid": True}]}).output == [{"paid": True}]
    assert run(made, {"items": [{}]}).error.node == report_entry(made, "Paid to Poll").steps[0]


def test_a_webhook_responds_with_the_result_of_a_placeholder():
    webhook = node("Hook", "webhook", 2, {"responseMode": "responseNode"})
    respond = node("Respond", "respondToWebhook", 1.1, {"respondWith": "jwt"})
    made = replaced(line(respond, start=webhook), respond="[{json: input[0].json.body}]")
    assert run(made, {"request": {"body": {"a": 1}}}).output == {"a": 1}


@pytest.mark.parametrize("result", ['[{fruit: "pear"}]', '{json: {fruit: "pear"} }', "null"])
def test_a_result_of_another_shape_fails_the_execution(result):
    made = replaced(line(node("Sheet", "googleSheets"), edit("x")), sheet=result)
    assert run(made).error.node == "sheet_items"


def test_a_placeholder_names_the_error_settings_that_its_replacement_lacks():
    made = imported(line(node("Sheet", "googleSheets", onError="continueRegularOutput", retryOnFail=True)))
    assert report_entry(made, "Sheet").how == transcribed("failure", "retry")


def test_a_step_with_an_invalid_field_is_named_in_the_report_and_can_be_replaced():
    ask = node("Ask", "httpRequest", 4.2, {"url": "https://example.com", "options": {"timeout": -5}})
    made = replaced(line(ask, edit("={{ $json.n }}")), ask="{n: item.json.n + 1}")
    assert report_entry(made, "Ask").steps == ("ask", "ask_each", "ask_items")
    assert report_entry(made, "Ask").how == transcribed("`item`", "body")
    assert run(made, {"items": [{"n": 1}]}).output == [{"made": "2"}]
