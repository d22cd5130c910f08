"""Tests the editor's test runs and expression previews on a real node with encryption at rest."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.features.editor.test_runs.builders import build_workflow, post, problems
from tests.features.editor.test_runs.conftest import EditorClient
from tests.support.nodes.embedded_node import run_cli
from tests.support.servers.ledger import Behaviour, Ledger
from tests.transcripts import transcribed

pytestmark = pytest.mark.shard("cluster")

GET = ("http", {"url": "http://127.0.0.1:1/"})
"""A step that never runs: its result is either pinned or reported as missing."""


# --- step context


def test_values_from_an_execution_keep_their_engine_types(bench: EditorClient) -> None:
    flow = build_workflow({"a": '{at: parseDate("2026-01-31T10:00:00Z"), id: inputs.id}', "b": "1"}, "a>b")
    ran = bench.run(flow, id=2**70 + 1)["id"]
    flow["nodes"][0]["data"]["expression"] = "a fault ("
    answer = bench.evaluate(flow, "b", "[type(at), input.id + 1]", execution=ran)
    assert answer == {"value": ["date", 2**70 + 2], "cut": False}
    seen = bench.look(flow, "b", execution=[ran[-12:]])
    assert (seen["from"], seen["missing"], seen["names"]["execution"]) == (["a"], [], {"id": ran})
    assert (
        seen["names"]["node"]["a"]
        == seen["names"]["input"]
        == {"at": "2026-01-31T10:00:00Z", "id": 2**70 + 1}
    )
    assert bench.trial(
        flow | {"nodes": flow["nodes"][:1] + build_workflow({"b": "type(at)"})["nodes"]}, "b", execution=ran
    )["results"] == {"b": "date"}


def test_large_values_are_previewed_and_oversized_ones_still_work_in_a_test_run(bench: EditorClient) -> None:
    huge = '["x".repeat(3000000), "y".repeat(3000000), "z".repeat(3000000)]'
    flow = build_workflow(
        {"big": "range(20000)", "huge": huge, "a": "input.length()", "b": "input[2].length()"}, "big>a huge>b"
    )
    ran = bench.run(flow)["id"]
    assert bench.evaluate(flow, "a", "input[-1]", execution=ran) == {"value": 19999, "cut": False}
    assert bench.evaluate(flow, "a", "input", execution=ran) == {"value": list(range(100)), "cut": True}
    error = bench.evaluate(flow, "b", "input[0]", execution=ran)["error"]
    assert error["missing"]
    assert error["message"] == transcribed()
    assert bench.trial(flow, "b", execution=ran)["results"] == {"b": 3000000}


def test_a_slow_expression_blocks_neither_the_node_nor_the_next_expression(bench: EditorClient) -> None:
    slow = ("schema_validator", {"schema": {"pattern": "^(a+)+$"}})
    flow = build_workflow({"a": '"a".repeat(60) + "!"', "slow": slow, "b": "valid"}, "a>slow>b")
    for text in ("range(1000).map(x => sum(range(1000000)))", "range(900).map(x => 'x'.repeat(4000000) + x)"):
        assert bench.evaluate(flow, "a", text)["error"]["message"] == transcribed()
    assert bench.look(flow, "b")["names"]["node"]["a"].endswith("!")
    assert bench.evaluate(flow, "b", "1 + 1")["value"] == 2


def test_previews_write_nothing_to_the_log(bench: EditorClient) -> None:
    flow = build_workflow({"a": "1"})
    bench.look(flow, "a")
    before = bench.node.request("GET", "/v1/executions?limit=1")
    assert bench.evaluate(flow, "a", "2")["value"] == 2
    assert bench.look(flow, "nobody")["code"] == "request_invalid"
    assert bench.node.request("GET", "/v1/executions?limit=1") == before
    assert "lookAtStep" not in json.dumps(bench.node.request("GET", "/v1/audit"))


def test_invalid_requests_are_rejected_with_a_reason(bench: EditorClient) -> None:
    flow = build_workflow({"a": "1"})
    assert bench.look([], "a")["code"] == "wrong_type"
    assert bench.look(flow, "a", inputs=[1])["code"] == "wrong_type"
    assert bench.look(flow, "a", execution="0" * 26)["code"] == "not_found"
    assert bench.trial(flow, None)["code"] == "missing_field"
    assert bench.trial(flow, "aa")["detail"] == transcribed("'aa'", "'a'")
    assert bench.trial(flow, "a", up_to=True, to_end=True)["code"] == "invalid_value"


# --- one step


def test_a_write_is_sent_only_when_confirmed_and_a_pinned_result_sends_nothing(
    bench: EditorClient, sink: Ledger
) -> None:
    steps = {
        "order": GET,
        "pay": post(sink.url("pay") + "/{{ input.id }}", {"n": "{{ input.id }}"}),
        "end": "input",
    }
    flow = build_workflow(steps, "order>pay>end", pins={"order": {"id": 7}})
    refused = bench.trial(flow, "pay")
    assert (refused["status"], refused["code"]) == (409, "would_write")
    assert problems(refused) == {"pay": f"sends POST {sink.url('pay/7')}"}
    assert problems(bench.trial(flow, "end", up_to=True)).keys() == {"pay"}

    answered = build_workflow(steps, "order>pay>end", pins={"order": {"id": 7}, "pay": {"paid": True}})
    assert bench.trial(answered, "pay")["results"] == {"pay": {"paid": True}}
    through = bench.trial(answered, "end", up_to=True)
    assert (through["results"], through["given"]) == ({"end": {"paid": True}}, ["order", "pay"])
    assert sink.attempts == []

    sent = bench.trial(answered, "pay", send=["pay"], idempotency_key="pay-7")
    assert (sent["status"], list(sent["results"]), list(sent["took"])) == ("completed", ["pay"], ["pay"])
    assert bench.trial(answered, "pay", send=["pay"], idempotency_key="pay-7")["id"] == sent["id"]
    assert [attempt.body for attempt in sink.attempts] == [{"n": 7}]
    assert bench.look(flow, "end", execution=sent["id"])["names"]["input"] == sent["results"]["pay"]


def test_all_steps_that_may_write_are_listed_before_anything_runs(bench: EditorClient, sink: Ledger) -> None:
    steps = {
        "read": ("http", {"url": sink.url("read")}),
        "any": ("http", {"url": sink.url("any"), "method": "{{ 'GET' }}"}),
        "python": ("book", {}),
        "task": ("task", {"step": "book"}),
        "pure": ("double", {"by": 2}),
        "child": ("sub_workflow", {"workflow_id": "other"}),
        "keep": ("cache", {"cache_op": "set", "cache_key": "k"}),
        "get": ("cache", {"cache_op": "get", "cache_key": "k"}),
    }
    refused = bench.trial(build_workflow(steps, ">".join(steps)), "get", up_to=True, send=["task"])
    assert list(problems(refused)) == ["any", "python", "child", "keep"]
    assert sink.attempts == []


def test_a_post_that_is_declared_as_a_read_still_needs_confirmation(
    bench: EditorClient, sink: Ledger
) -> None:
    flow = build_workflow(
        {"pay": post(sink.url("pay")), "python": ("book", {}), "end": "1"}, "pay>python>end"
    )
    for node in flow["nodes"][:2]:
        node["policy"] = {"effect": "read"}
    assert list(problems(bench.trial(flow, "end", up_to=True))) == ["pay", "python"]
    assert sink.attempts == []


def test_a_step_runs_although_its_branch_was_not_taken_and_other_steps_are_invalid(
    bench: EditorClient,
) -> None:
    steps = {
        "n": "inputs.n",
        "if": ("condition", {"condition": "> 5"}),
        "yes": "[input.value, node.no ?? 'none', inputs]",
    }
    flow = build_workflow(steps | {"no": "0"}, "n>if if.true>yes if.false>no")
    ran = bench.run(flow, n=1)["id"]
    flow["nodes"] += [{"id": "broken", "type": "nothing"}, {"id": "worse", "type": "http", "data": 3}]
    assert bench.trial(flow, "yes", execution=ran)["results"] == {"yes": [1, 0, {"n": 1}]}
    passed = bench.trial(flow, "yes", execution=ran, up_to=True)
    assert (passed["status"], "yes" in passed["results"]) == ("completed", False)
    assert bench.trial(flow, "yes", inputs={"n": 9})["results"] == {"yes": [9, "none", {"n": 9}]}


def test_errors_and_missing_values_are_reported_with_their_paths(bench: EditorClient) -> None:
    steps = {
        "other": "1",
        "ask": GET,
        "half": "input / 2",
        "use": "input + inputs.n",
        "bad": ("double", {}),
        "what": ("nope", {}),
    }
    flow = build_workflow(steps, "ask>half>use other>bad", inputs={"n": {"type": "number", "required": True}})
    refused = bench.trial(flow, "use")
    assert (refused["code"], list(problems(refused))) == ("values_missing", ["ask", "inputs.n"])
    assert list(problems(bench.trial(flow, "bad"))) == ["nodes[4].data"]
    assert list(problems(bench.trial(flow, "what", send=["what"]))) == ["nodes[5].type"]
    assert bench.trial(build_workflow({"ask": GET, "free": "2"}, "ask>free"), "free")["results"] == {
        "free": 2
    }


def test_pinned_steps_take_their_ports(bench: EditorClient, sink: Ledger) -> None:
    steps = {
        "boss": ("approval", {}),
        "pay": post(sink.url("pay")),
        "no": "'no'",
        "sorry": "input.error.code",
        "end": "input",
    }
    edges = "boss.approved>pay>end boss.rejected>no>end pay.error>sorry>end"
    assert (
        bench.trial(build_workflow(steps, edges, pins={"boss": {"approved": False}}), "end", up_to=True)[
            "results"
        ]["end"]
        == "no"
    )
    failure = {"failed_step": "pay", "error": {"code": "http_status", "message": "503"}}
    flow = build_workflow(steps, edges, pins={"boss": {"approved": True}, "pay": failure})
    assert bench.trial(flow, "end", up_to=True)["results"] == {"sorry": "http_status", "end": "http_status"}
    assert bench.trial(flow, "sorry")["results"] == {"sorry": "http_status"}


def test_guards_after_a_step_apply(bench: EditorClient, sink: Ledger) -> None:
    sink.behave = lambda _: Behaviour(status=503)
    again, safe = ("retry", {"max_attempts": 2, "initial_delay": "1ms"}), ("try_catch", {"fallback_value": 0})
    flow = build_workflow(
        {"ask": ("http", {"url": sink.url("a")}), "again": again, "safe": safe}, "ask>again>safe"
    )
    assert bench.trial(flow, "ask")["results"]["safe"]["error_caught"] is True
    assert len(sink.attempts) == 2


def test_a_step_in_loops_runs_for_the_one_item(bench: EditorClient) -> None:
    steps = {
        "rows": "[[1, 2], [3, 0, 5]]",
        "rate": "10",
        "outer": ("for_each", {}),
        "inner": ("for_each", {}),
        "times": "input * node.rate",
        "share": "[100 / input, index, loop.outer.index]",
    }
    flow = build_workflow(steps, "rows>outer.item>inner.item>times>share")
    assert bench.trial(flow, "share", item=[1, 2])["results"] == {"share": [2, 2, 1]}
    through = bench.trial(flow, "share", item=[1, 2], up_to=True)
    assert through["results"] == {"rows": [[1, 2], [3, 0, 5]], "rate": 10, "times": 50, "share": [2, 2, 1]}
    error = bench.trial(flow, "share", item=[1, 1])["error"]
    assert (error["node"], error["path"], error["place"]) == ("share", [1, 1], "inner[1].share[1]")
    assert problems(bench.trial(flow, "share", item=[1, 7]))["inner"] == transcribed("7")
    assert bench.trial(flow, "share", item=[1, 7], up_to=True)["error"]["message"] == transcribed("7")
    assert bench.trial(flow, "inner")["results"]["inner"]["results"] == [[10, 0, 0], [5, 1, 0]]

    flow["nodes"][4] = {"id": "times", "type": "double", "data": {"by": 3}}
    tried = bench.trial(flow, "times", item=[1, 2])["id"]
    assert bench.look(flow, "share", item=[1, 2], execution=tried)["names"]["input"] == 15
    assert bench.look(flow, "share", item=[1, 0], execution=tried)["missing"] == ["times"]


def test_shared_state_is_available_in_both_language_versions(bench: EditorClient) -> None:
    steps = {
        "a": ("number", {"value": 4}),
        "keep": ("variable", {"var_name": "x", "var_op": "set"}),
        "one": ("counter", {"counter_op": "increment"}),
        "two": ("counter", {"counter_op": "increment"}),
        "use": "variables.x * input.value + context.n",
    }
    for level in (1, 2):
        if level == 2:
            steps["two"] = ("counter", {"counter_op": "increment", "shared": True})
        flow = build_workflow(steps, ">".join(steps), level=level)
        ran = bench.run(flow, n=1)
        for step in ("two", "use"):
            for up_to in (False, True):
                tried = bench.trial(flow, step, execution=ran["id"], up_to=up_to)
                assert tried["results"][step] == ran["node_results"][step], (level, tried)


def test_a_test_run_stores_its_definition_and_does_not_count_as_a_run_of_the_workflow(
    bench: EditorClient,
) -> None:
    flow = build_workflow({"a": "inputs.word", "b": "1 / 0 + input"}, "a>b", workflow_id="counted")
    ran = bench.run(flow, word="unseen")["id"]
    before = bench.node.request("GET", "/v1/statistics")["workflows"]
    tried = bench.trial(flow, "b", execution=ran)
    assert (tried["status"], tried["error"]["node"]) == ("failed", "b")
    bench.trial(flow, None, execution=ran, to_end=True)
    assert bench.node.request("GET", "/v1/statistics")["workflows"] == before
    execution = bench.node.request("GET", f"/v1/executions/{tried['id']}")
    assert (execution["workflow_id"], execution["tags"]) == ("", {"trial": "b"})
    definition = bench.node.request("GET", f"/v1/executions/{tried['id']}/definition")["workflow"]
    assert definition["_trial"] == {"step": "b", "workflow": flow}
    assert "unseen" not in json.dumps(definition)


def test_values_hidden_by_a_policy_do_not_leak_into_a_visible_test_run(bench: EditorClient) -> None:
    flow = build_workflow({"a": "inputs.salary", "b": "input * 2"}, "a>b", workflow_id="payroll")
    hide = """@id("{0}") forbid (principal, action == Action::"executions:read", resource == Workflow::"{0}")
        unless {{ principal in Role::"author" }};"""
    with bench.node.client() as client:
        client.register_workflow(flow)
        ran = bench.post("executions", workflow_id="payroll", inputs={"salary": 7}, wait_s=30)["id"]
        other = bench.run(flow | {"workflow_id": "open"}, salary=1)["id"]
        try:
            client.access.put_rules(hide.format("payroll"))
            assert bench.look(flow, "b", execution=ran)["names"]["input"] == 7
            for more in ({}, {"to_end": True}):
                assert bench.trial(flow, "b", execution=ran, **more).get("code") == "forbidden"
            assert bench.trial(flow, "b", execution=other)["results"] == {"b": 2}
            client.access.put_rules(hide.format("payroll") + hide.format("inline"))
            assert bench.trial(flow, "b", execution=ran)["results"] == {"b": 14}
        finally:
            client.access.put_rules("", remove_all=True)


# --- to the end


def test_a_rerun_from_a_step_reuses_the_results_that_are_still_valid(
    bench: EditorClient, sink: Ledger
) -> None:
    steps: dict[str, Any] = {
        "pay": post(sink.url("pay")),
        "if": ("condition", {"condition": "inputs.n > 0"}),
        "never": post(sink.url("never")),
        "each": ("for_each", {"items": [1, 2]}),
        "mail": post(sink.url("mail"), {"n": "{{ item }}"}),
        "sum": "input.successful / 0",
        "tell": post(sink.url("tell")),
    }
    edges = "pay>if if.false>never>sum if.true>each>sum>tell each.item>mail"
    failed = bench.run(build_workflow(steps, edges), n=1)
    assert (failed["status"], len(sink.attempts)) == ("failed", 3)

    flow = build_workflow(steps | {"sum": "input.successful / inputs.n"}, edges, workflow_id="shop")
    flow["nodes"][0] |= {"position": {"x": 1, "y": 2}, "policy": {"timeout_s": 9}}
    assert list(problems(bench.trial(flow, "sum", execution=failed["id"], to_end=True))) == ["tell"]
    fixed = bench.trial(flow, "sum", execution=failed["id"], to_end=True, send=["tell"])
    assert (fixed["status"], fixed["results"]["sum"], fixed["given"]) == (
        "completed",
        2,
        ["pay", "if", "each"],
    )
    assert [attempt.name for attempt in sink.attempts[3:]] == ["tell"]
    execution = bench.node.request("GET", f"/v1/executions/{fixed['id']}")
    assert (execution["workflow_id"], execution["tags"]) == ("shop", {"trial": "*", "corrects": failed["id"]})

    def asked(changed: Any, **more: Any) -> set[str]:
        answer = bench.trial(changed, None, execution=fixed["id"], to_end=True, **more)
        return set(problems(answer)) if "code" in answer else set()

    assert asked(flow) == asked(flow, inputs={"n": 1}) == set()
    assert asked(flow | {"_samples": {"results": {"pay": failed["node_results"]["pay"]}}}) == set()
    assert asked(flow | {"_samples": {"results": {"pay": 5}}}) == {"never", "mail", "tell"}
    assert asked(flow, inputs={"n": 2}) == {"pay", "never", "mail", "tell"}
    flow["nodes"][4]["data"]["body"] = {"n": 0}
    assert asked(flow) == {"mail", "tell"}


def test_a_full_test_run_validates_its_inputs_as_a_start_does(bench: EditorClient) -> None:
    flow = build_workflow(
        {"ask": GET, "a": "input + inputs.n"}, "ask>a", pins={"ask": 1}, inputs={"n": {"type": "number"}}
    )
    assert bench.trial(flow, None, to_end=True, inputs={"n": "x"})["code"] == "inputs_invalid"
    assert bench.trial(flow, None, to_end=True, inputs={"n": 2})["results"] == {"a": 3}
    flow["edges"].append({"source": "gone", "target": "a"})
    assert list(problems(bench.trial(flow, None, to_end=True))) == ["edges[1].source"]


def test_an_approval_decision_and_a_handled_failure_are_reused_too(bench: EditorClient, sink: Ledger) -> None:
    sink.behave = lambda _: Behaviour(status=503)
    boss = ("approval", {"remind": "1h"})
    steps = {"pay": post(sink.url("pay")), "boss": boss, "nag": post(sink.url("nag")), "end": "1 / 0"}
    edges = "pay.error>boss boss.approved>end boss.remind>nag"
    started = bench.post("executions", workflow=build_workflow(steps, edges))["id"]
    assert "code" not in bench.post(f"executions/{started}/signals/approval:boss", payload={"approved": True})
    assert bench.node.request("GET", f"/v1/executions/{started}?wait_s=30")["status"] == "failed"
    flow = build_workflow(steps | {"end": "[approved, value.error.code]"}, edges)
    assert bench.trial(flow, "end", execution=started, to_end=True)["results"] == {
        "end": [True, "http_status"]
    }
    assert len(sink.attempts) == 1


def test_a_signed_link_is_not_reused_when_its_approval_runs_again(bench: EditorClient, sink: Ledger) -> None:
    steps = {
        "pay": post(sink.url("pay")),
        "mail": post(sink.url("mail"), {"link": "{{ link('boss') }}"}),
        "sum": "1 / 0",
        "boss": ("approval", {"link": True}),
    }
    edges = "pay>mail>sum>boss"
    ran = bench.run(build_workflow(steps, edges))["id"]
    fixed = steps | {"sum": "1"}
    refused = bench.trial(build_workflow(fixed, edges), "sum", execution=ran, to_end=True, wait_s=0)
    assert list(problems(refused)) == ["mail"]
    answered = build_workflow(fixed, edges, pins={"boss": {"approved": True}})
    assert bench.trial(answered, "sum", execution=ran, to_end=True)["given"] == ["pay", "mail", "boss"]


def test_a_test_run_has_real_secrets_and_links_and_a_reminder_uses_example_data(
    bench: EditorClient, sink: Ledger
) -> None:
    bench.node.request("PUT", "/v1/secrets/KEY", {"value": "very-secret-and-long"})
    body = {"key": "{{ secrets.KEY }}", "kind": "{{ input.kind }}", "link": "{{ link('boss') }}"}
    boss = ("approval", {"remind": "1h", "link": True})
    flow = build_workflow(
        {"boss": boss, "nag": post(sink.url("nag?key={{ secrets.KEY }}"), body)}, "boss.remind>nag"
    )
    assert "very-secret-and-long" not in json.dumps([bench.trial(flow, "nag"), bench.look(flow, "nag")])
    for up_to in (False, True):
        tried = bench.trial(flow, "nag", send=["nag"], up_to=up_to)
        assert (tried["status"], list(tried["results"])) == ("completed", ["nag"]), tried
    assert [(each.body["key"], each.body["kind"]) for each in sink.attempts] == [
        ("very-secret-and-long", "reminded")
    ] * 2


# --- the client and the command


def test_the_client_and_the_cli_start_test_runs(bench: EditorClient, sink: Ledger, tmp_path: Path) -> None:
    flow = build_workflow(
        {"ask": GET, "half": "input / 2", "pay": post(sink.url("pay"))}, "ask>half>pay", pins={"ask": 8}
    )
    with bench.node.client() as client:
        assert client.test_runs.scope(flow, "pay").names["input"] == 4
        assert client.test_runs.evaluate(flow, "pay", "{{ input }} baht", template=True).value == "4 baht"
        assert client.test_runs.evaluate(flow, "pay", "1 +").position == 3
        assert client.test_runs.run(flow, "half").results == {"half": 4}
    file = tmp_path / "flow.json"
    file.write_text(json.dumps(flow))
    done = run_cli("workflows", "test-step", str(file), "half", node=bench.node)
    assert (done.returncode, done.stdout.strip()) == (0, "4")
    refused = run_cli("workflows", "test-step", str(file), "pay", "--up-to", node=bench.node)
    assert (refused.returncode, sink.attempts) == (4, [])
    assert "--send pay" in refused.stderr
    sent = run_cli(
        "workflows", "test-step", str(file), "pay", "--up-to", "--send", "pay", "--json", node=bench.node
    )
    assert (list(json.loads(sent.stdout)["results"]), len(sink.attempts)) == (["half", "pay"], 1)
