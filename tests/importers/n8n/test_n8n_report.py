"""Tests for the n8n importer's report, and for the files and constructs that it rejects or omits."""

from __future__ import annotations

import json
from importlib import import_module
from itertools import pairwise
from typing import Any

import msgspec
import pytest

from node.features.importers.converters.pipeline import import_source
from node.features.importers.converters.report import ImportResult, NotImportable
from node.features.triggers.definition import ScheduleBody
from tests.importers.n8n.cases import SHOP, shop
from tests.importers.runner import run
from tests.transcripts import transcribed

KEY = "k3y-of-the-shop-0123456789"


def node(name: str, kind: str, version: float = 1, parameters: Any = None, **keys: Any):
    typed = {"type": f"n8n-nodes-base.{kind}", "typeVersion": version}
    return {"name": name, **typed, "parameters": parameters or {}, "position": [0, 0], **keys}


def graph(nodes: list[Any], *links: tuple[Any, ...]):
    """Build an n8n workflow. Each link is (source, target) or (source, target, output index)."""
    connections: dict[str, Any] = {}
    for source, target, *output in links:
        outputs = connections.setdefault(source, {"main": [[], []]})["main"]
        outputs[sum(output)].append({"node": target, "type": "main", "index": 0})
    return {"nodes": nodes, "connections": connections}


def line(*nodes: Any, start: Any = None):
    every = [start or node("Start", "manualTrigger"), *nodes]
    return graph(every, *pairwise(each["name"] for each in every))


def edit(value: str, name: str = "Edit"):
    fields = [{"name": "made", "type": "string", "value": value}]
    return node(name, "set", 3.4, {"assignments": {"assignments": fields}})


def when_paid(name: str = "Paid"):
    condition = {"leftValue": "={{ $json.paid }}", "operator": {"type": "boolean", "operation": "true"}}
    return node(name, "if", 2.2, {"conditions": {"conditions": [condition]}})


def imported(parsed: Any) -> ImportResult:
    return import_source(json.dumps(parsed).encode(), "flow.json")


def report_entry(made: ImportResult, name: str):
    return next(each for each in made.constructs if each.name == name)


def test_what_has_an_exact_counterpart_needs_no_package():
    made = imported(line(when_paid(), edit("thanks {{ inputs.x }}"), node("One", "limit")))
    assert made.to_make == []
    assert [step["type"] for step in made.workflows["flow"]["nodes"]].count("filter") == 2
    assert run(made, {"items": [{"paid": True}] * 2}).output == [{"made": "thanks {{ inputs.x }}"}]


@pytest.mark.parametrize(
    ("given", "named"),
    [
        (edit("={{ $now.toRelative() }}"), transcribed("toRelative")),
        (edit("={{ `it's ${$env.HOME}, isn't it` }}"), transcribed("$env")),
        (edit("={{ $json.mail.extractDomain() }}"), transcribed("extractDomain")),
        (edit("={{ $json.tags.unique() }}"), transcribed(".unique")),
        (edit("={{ DateTime.local(2026) }}"), transcribed("DateTime")),
        (edit("={{ $($json.name).item }}"), transcribed()),
        (edit("={{ $('Later').first().json.a }}"), transcribed()),
        (edit("={{ $json.a"), transcribed()),
        (node("Edit", "code", 2, {"language": "python"}), transcribed("python")),
        (node("Edit", "code", 2, {"jsCode": "return this.helpers.httpRequest({});"}), transcribed("helpers")),
        (node("Edit", "set", 9), transcribed()),
        (node("Edit", "set", 3.4, {"assignments": 7}), transcribed("assignments")),
        (
            node("Edit", "httpRequest", 4.2, {"url": SHOP, "options": {"pagination": {"a": 1}}}),
            transcribed("pagination"),
        ),
        (
            node("Edit", "postgres", 2.5, {"operation": "executeQuery", "query": "=select {{ 1 }}"}),
            transcribed(),
        ),
        (node("Edit", "googleSheets", 4), transcribed()),
    ],
)
def test_an_unsupported_feature_is_reported_and_fails_when_reached(given, named):
    made = imported(line(given, node("Later", "noOp")))
    assert report_entry(made, "Edit").verdict == "not_carried_over"
    assert report_entry(made, "Edit").how == named
    ran = run(made)
    assert (ran.error.code, ran.error.node) == ("not_carried_over", report_entry(made, "Edit").steps[0])
    assert "later" not in ran.results


def test_names_in_strings_comments_and_regexes_are_not_dependencies():
    made = imported(line(edit("={{ /* $now */ '$env'.replace(/\\$e'?/, `$&`) + $json.a / 2 / 1 }}")))
    assert run(made, {"items": [{"a": 4}]}).output == [{"made": "$env2"}]


def test_an_unsupported_node_fails_only_when_reached_even_with_continue_on_fail():
    nodes = [node("Start", "manualTrigger"), when_paid(), node("Sheet", "googleSheets", continueOnFail=True)]
    made = imported(graph(nodes, ("Start", "Paid"), ("Paid", "Sheet", 1)))
    assert run(made, {"items": [{"paid": True}]}).status == "completed"
    assert run(made, {"items": [{"paid": False}]}).error.code == "not_carried_over"


def test_a_back_edge_is_unsupported_and_nothing_in_the_cycle_runs():
    nodes = [node("Start", "manualTrigger"), edit("again"), when_paid()]
    made = imported(graph(nodes, ("Start", "Edit"), ("Edit", "Paid"), ("Paid", "Edit", 1)))
    assert report_entry(made, "Edit").how == transcribed()
    assert "paid" not in run(made).results


def test_two_edges_into_one_input_differ_only_for_nodes_that_see_all_items():
    nodes = [node("Start", "manualTrigger"), when_paid(), edit("x"), node("One", "limit")]
    made = imported(graph(nodes, ("Start", "Paid"), ("Paid", "Edit"), ("Paid", "Edit", 1), ("Edit", "One")))
    assert report_entry(made, "Edit").verdict == "same"
    assert report_entry(made, "One").how == transcribed()


def test_a_wait_takes_its_time_only_when_there_are_items():
    made = imported(line(when_paid(), node("Wait", "wait", 1.1, {"amount": "={{ 1 + 1 }}", "unit": "hours"})))
    assert run(made, {"items": [{"paid": True}]}).waited_s == pytest.approx(7200, abs=60)
    assert run(made, {"items": [{}]}).waited_s == 0


def test_credentials_are_not_imported_and_the_request_reads_a_secret():
    with shop() as server:
        header = {"parameters": [{"name": "X-Api-Key", "value": KEY}]}
        url = f"={server.url}/a/{{{{ $json.id }}}}?api_key={KEY}"
        ask = node("Ask", "httpRequest", 4.2, {"url": url, "sendHeaders": True, "headerParameters": header})
        logins = {"googleApi": {"id": "its-own-id", "name": "Ann's Google", "data": "of-the-login"}}
        made = imported(line(ask, node("Sheet", "googleSheets", credentials=logins)))
        [secret] = [each.name for each in made.to_make if each.kind == "secret"]
        run(made, {"items": [{"id": 7}]}, secrets={secret: "another"})
        [got] = server.taken()
    assert (got["path"], got["query"], got["headers"]) == (
        "/a/7",
        [["api_key", "another"]],
        {"x-api-key": "another"},
    )
    assert [each.name for each in made.to_make if each.kind == "connection"] == ["ann-s-google"]
    assert not [text for text in (KEY, "its-own-id", "of-the-login") if text in repr(made)]


@pytest.mark.parametrize(
    ("rule", "when"),
    [
        ({}, {"cron": "0 0 * * *"}),
        ({"field": "seconds"}, {"every": "1m"}),
        ({"field": "minutes", "minutesInterval": 15}, {"cron": "*/15 * * * *"}),
        ({"field": "hours", "hoursInterval": 6, "triggerAtMinute": 5}, {"cron": "5 */6 * * *"}),
        ({"field": "weeks", "triggerAtDay": [1, 5], "triggerAtHour": 9}, {"cron": "0 9 * * 1,5"}),
        ({"field": "months", "monthsInterval": 3}, {"every": "3mo"}),
        ({"field": "cronExpression", "expression": "0 30 2 * * 1"}, {"cron": "30 2 * * 1"}),
    ],
)
def test_a_schedule_trigger_becomes_the_file_of_a_schedule(rule, when):
    start = node("Nightly", "scheduleTrigger", 1.2, {"rule": {"interval": [rule]}})
    made = imported(line(start=start) | {"settings": {"timezone": "Asia/Bangkok"}})
    assert json.loads(made.files["flow.schedule.json"])["when"] == when | {"zone": "Asia/Bangkok"}
    assert [(each.kind, each.name) for each in made.to_make] == [("schedule", "flow")]


def test_each_trigger_gives_a_workflow_and_a_webhook_responds_with_the_first_final_item():
    webhook = node("Hook", "webhook", 2, {"responseMode": "lastNode"})
    nodes = [node("Start", "manualTrigger"), webhook, edit("={{ $json.body?.who }}")]
    made = imported(graph(nodes, ("Start", "Edit"), ("Hook", "Edit")))
    assert run(made).output == [{"made": None}]
    assert run(made, {"request": {"body": {"who": "Ann"}}}, workflow="flow-hook").output == {"made": "Ann"}
    assert json.loads(made.files["flow-hook.schedule.json"])["when"] == {"hook": True, "answer": True}


def test_a_copied_selection_starts_with_the_given_items_and_may_have_dangling_edges():
    made = imported(graph([edit("={{ $json.n + 1 }}")], ("Edit", "Not copied")))
    assert run(made, {"items": [{"n": 1}]}).output == [{"made": "2"}]


def test_a_called_workflow_that_is_missing_from_the_file_is_listed_as_required():
    called = {"workflowId": {"value": "aB3", "cachedResultName": "Send invoice"}}
    made = imported({"data": [line(node("Call", "executeWorkflow", 1.2, called))]})
    assert [(each.kind, each.name) for each in made.to_make] == [("workflow", "send-invoice")]


@pytest.mark.parametrize(
    ("given", "step_type", "fields"),
    [
        (
            node("It", "mySql", 2.4, {"operation": "executeQuery", "query": "delete from a where b = $1"}),
            "mysql.execute",
            {"sql": "delete from a where b = %(p1)s"},
        ),
        (
            node(
                "It", "emailSend", 2.1, {"toEmail": "a@example.com, b@example.com", "html": "={{ $json.a }}"}
            ),
            "mail.send",
            {"to": ["a@example.com", "b@example.com"], "html": "{{ raw(item.sent.html) }}"},
        ),
        (
            node("It", "emailSend", 2.1, {"toEmail": "a@example.com", "html": "=<p>{{ $json.a }}</p>"}),
            "mail.send",
            {"html": "<p>{{ item.sent.html1 }}</p>"},
        ),
        (
            node(
                "It", "slack", 2.2, {"select": "channel", "channelId": {"value": "#sales"}, "text": "*New*"}
            ),
            "slack.post_blocks",
            {"connection": "slack-sales", "text": "*New*"},
        ),
    ],
)
def test_services_become_steps_of_our_packages_with_a_connection_to_make(given, step_type, fields):
    made = imported(line(given))
    [step] = [step for step in made.workflows["flow"]["nodes"] if step["type"] == step_type]
    package, _, function = step_type.partition(".")
    assert fields.items() <= step["data"].items()
    assert set(step["data"]) <= set(getattr(import_module(f"thaiyyal_{package}"), function).__annotations__)
    assert ("connection", step["data"]["connection"]) in [(each.kind, each.name) for each in made.to_make]


@pytest.mark.parametrize(
    ("parsed", "text"),
    [
        (graph([node("A", "noOp"), node("A", "noOp")]), "A"),
        (graph([{"name": "A", "typeVersion": 1}]), "`type`"),
        (graph([node(str(n), "noOp") for n in range(2001)]), "2,000"),
        (
            {"nodes": [node("A", "noOp")], "connections": {"A": {"main": [[{"node": "A", "index": 10**9}]]}}},
            "index",
        ),
    ],
)
def test_a_file_of_another_shape_is_refused_with_the_reason(parsed, text):
    with pytest.raises(NotImportable, check=transcribed(text)):
        imported(parsed)


def test_repeated_merges_do_not_grow_the_workflow_exponentially():
    names = [(f"a{n}", f"b{n}") for n in range(40)]
    nodes = [node(name, "wait", 1.1) for pair in names for name in pair]
    made = imported(
        graph(nodes, *[(a, b) for before, after in pairwise(names) for a in before for b in after])
    )
    assert made.is_complete
    assert len(json.dumps(made.workflows)) < 200_000


def test_many_triggers_before_one_big_node_are_refused():
    triggers = [node(f"t{n}", "manualTrigger") for n in range(30)]
    big = node("Big", "noOp", 1, {"text": "x" * 1_000_000})
    with pytest.raises(NotImportable, check=transcribed()):
        imported(graph([*triggers, big], *[(each["name"], "Big") for each in triggers]))


def test_the_options_of_a_webhook_that_are_left_out_are_named() -> None:
    webhook = node("Hook", "webhook", 2, {"options": {"ignoreBots": True, "responseData": "ok"}})
    made = import_source(json.dumps({"nodes": [webhook], "connections": {}}).encode())
    assert made.constructs[0].how == transcribed("ignoreBots, responseData")


def test_a_connection_to_a_node_that_is_not_in_the_file_is_reported() -> None:
    made = import_source(json.dumps(graph([node("Start", "manualTrigger")], ("Start", "Gone"))).encode())
    assert ("Start to Gone", "different") in [(each.name, each.verdict) for each in made.constructs]


@pytest.mark.parametrize("kind", ["webhook", "scheduleTrigger"])
def test_a_trigger_starts_executions_while_earlier_ones_are_running(kind):
    made = imported(line(start=node("Start", kind)))
    concurrency = msgspec.json.decode(made.files["flow.schedule.json"], type=ScheduleBody).concurrency
    assert (concurrency.max, concurrency.on_full) == (100_000, "queue")


@pytest.mark.parametrize("triggers", [[], [node("Hook", "webhook", disabled=True)]])
def test_the_report_says_when_nothing_starts_the_workflow(triggers):
    assert report_entry(imported(graph([*triggers, edit("x")])), "trigger").verdict == "different"


def test_connections_that_carry_no_items_are_reported():
    nodes = [node("Start", "manualTrigger"), node("A", "noOp"), node("B", "noOp"), node("C", "noOp")]
    parsed = graph(nodes, ("Start", "A"), ("A", "B", 1), ("B", "C"), ("C", "Start"))
    parsed["connections"]["B"]["main"][0][0]["index"] = 1
    different = [each.name for each in imported(parsed).constructs if each.verdict == "different"]
    assert different == ["A", "C", "C to Start"]


@pytest.mark.parametrize(
    "given",
    [node("It", "httpRequest", 4.2, {"url": SHOP}), edit("={{ $json.a }}", "It") | {"retryOnFail": True}],
)
def test_a_node_that_fails_in_another_way_is_not_reported_as_the_same(given):
    assert report_entry(imported(line(given)), "It").verdict == "different"


def connections_of(made: ImportResult) -> dict[str, str]:
    return {each.name: each.type for each in made.to_make if each.kind == "connection"}


def data_of(made: ImportResult, step_id: str):
    return next(step["data"] for step in made.workflows["flow"]["nodes"] if step["id"] == step_id)


@pytest.mark.parametrize(
    "selected",
    [
        {"authentication": "genericCredentialType", "genericAuthType": "b", "nodeCredentialType": "a"},
        {"authentication": "predefinedCredentialType", "genericAuthType": "a", "nodeCredentialType": "b"},
    ],
)
def test_a_request_uses_the_selected_credential_and_not_an_earlier_one(selected):
    logins = {"a": {"id": "1", "name": "Earlier"}, "b": {"id": "2", "name": "Shop"}}
    made = imported(line(node("Ask", "httpRequest", 4.2, {"url": SHOP, **selected}, credentials=logins)))
    assert (data_of(made, "ask")["client"], connections_of(made)) == ("shop", {"shop": "http"})


def test_a_credential_of_a_request_and_a_model_becomes_a_connection_of_each_type():
    logins = {"openAiApi": {"id": "1", "name": "Models"}}
    selected = {"authentication": "predefinedCredentialType", "nodeCredentialType": "openAiApi"}
    chat = node("Chat", "", 1.8, {"messages": {"values": [{"content": "Hello"}]}}, credentials=logins)
    made = imported(
        line(
            node("Unknown", "openAi", credentials=logins),
            node("Ask", "httpRequest", 4.2, {"url": SHOP, **selected}, credentials=logins),
            chat | {"type": "@n8n/n8n-nodes-langchain.openAi"},
        )
    )
    used = {data_of(made, "ask")["client"]: "http", data_of(made, "chat")["connection"]: "llm"}
    assert connections_of(made) == used == {"models": "http", "models-llm": "llm"}


@pytest.mark.parametrize(("is_raw", "verdict"), [(False, "different"), (True, "not_carried_over")])
def test_a_webhook_option_that_is_switched_off_needs_no_placeholder(is_raw, verdict):
    made = imported(line(start=node("Hook", "webhook", 2, {"options": {"rawBody": is_raw}})))
    assert report_entry(made, "Hook").verdict == verdict


def test_the_report_warns_that_a_query_refuses_long_decimals():
    query = node("Mean", "postgres", 2.5, {"operation": "executeQuery", "query": "select avg(n) from a"})
    assert report_entry(imported(line(query)), "Mean").how == transcribed("avg()")
