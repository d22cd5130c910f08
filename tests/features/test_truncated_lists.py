"""Tests that lists which are cut off say so, in responses and in each output format of the CLI."""

from __future__ import annotations

import json
import shlex
from pathlib import Path

import pytest

from tests.support.nodes.embedded_node import Tenant, embedded_node
from tests.support.samples.dead_letters import add_dead_letters, shop
from tests.waiting import eventually
from thaiyyal.api.executions.step_logs import parse_step_lines

WORKFLOW = {"language": 2, "nodes": [{"id": "one", "type": "expression", "data": {"expression": "1"}}]}
HOURLY = {"workflow": "a", "when": {"cron": "0 * * * *"}}


def register(tenant: Tenant, *ids: str) -> None:
    with tenant.client() as client:
        for id in ids:
            client.register_workflow(WORKFLOW, workflow_id=id)


@pytest.mark.parametrize("output", [(), ("--json",)], ids=["lines", "json"])
def test_a_command_prints_how_to_get_the_rest_and_prints_nothing_after_the_last_item(
    tenant: Tenant, output: tuple[str, ...]
) -> None:
    register(tenant, "a", "b")
    with tenant.client() as client:
        for name in "ab":
            client.run(workflow_id=name)
            client.kv.put(name, 1)
            tenant.request("PUT", f"/v1/schedules/{name}", HOURLY)
    for command in ("executions list", "workflows list", "kv list", "schedules list", "cost usage"):
        first = tenant.cli(*command.split(), "--limit", "1", *output)
        suggested = shlex.split(first.stderr.splitlines()[-1].partition("more: ")[2])
        assert suggested, command
        rest = tenant.cli(*suggested[suggested.index("thaiyyal-node") + 1 :])
        assert (rest.returncode, "more: " in rest.stderr) == (0, False), command
        assert rest.stdout not in ("", first.stdout), command


def test_usage_beyond_the_limit_is_reported(tenant: Tenant) -> None:
    register(tenant, "a", "b")
    with tenant.client() as client:
        for name in "ab":
            client.run(workflow_id=name)
        found = [client.usage(limit=limit) for limit in (1, 2)]
    assert [(len(each["usage"]), each["truncated"]) for each in found] == [(1, True), (2, False)]


def test_scheduled_times_beyond_the_limit_are_reported(tenant: Tenant) -> None:
    register(tenant, "a")
    tenant.request("PUT", "/v1/schedules/hourly", HOURLY)
    with tenant.client() as client:
        found = [
            client.schedules.next("hourly", start="2040-01-01", until="2040-01-01", limit=limit)
            for limit in (23, 24)
        ]
    assert [(len(each), each.truncated) for each in found] == [(23, True), (24, False)]
    done = tenant.cli("schedules", "next", "hourly", "--since", "2040-01-01", "--limit", "2", "--json")
    assert json.loads(done.stdout)["truncated"]
    assert "--since 2040-01-01T01:00:01" in done.stderr


@pytest.mark.slow
def test_a_calendar_names_all_of_its_schedules(tenant: Tenant) -> None:
    register(tenant, "a")
    tenant.request("PUT", "/v1/calendars/office", {"open": ["MON"]})
    for number in range(101):
        tenant.request(
            "PUT",
            f"/v1/schedules/s{number}",
            {**HOURLY, "when": {"cron": "0 0 1 1 *"}, "calendar": "office", "on_closed": "next_open"},
        )
    assert len(tenant.request("GET", "/v1/calendars/office")["schedules"]) == 101


def test_a_schedule_counts_the_running_executions_that_it_does_not_list(tenant: Tenant) -> None:
    waits = {"language": 2, "nodes": [{"id": "boss", "type": "approval", "data": {}}]}
    with tenant.client() as client:
        client.register_workflow(waits, workflow_id="a")
        tenant.request(
            "PUT",
            "/v1/schedules/yearly",
            {**HOURLY, "when": {"cron": "0 0 1 1 *"}, "concurrency": {"max": 11}},
        )
        for _ in range(11):
            client.schedules.run("yearly")
        eventually(lambda: client.schedules.get("yearly").running_total == 11, what="all runs", timeout_s=20)
        assert len(client.schedules.get("yearly").running) == 10


def test_graphql_names_the_lists_that_it_has_cut_off(tenant: Tenant) -> None:
    register(tenant, "a")
    steps = [{"id": id, "type": "sub_workflow", "data": {"workflow_id": "a"}} for id in ("x", "y")]
    with tenant.client() as client:
        id = client.run({"language": 2, "nodes": steps}).id
    fields = "some: children(first: 1) { id } all: children(first: 2) { id }"
    response = tenant.request("POST", "/v1/graphql", {"query": f'{{ execution(id: "{id}") {{ {fields} }} }}'})
    assert response["extensions"]["truncated"] == ["some"]


def test_dead_letter_groups_beyond_the_limit_are_reported(tenant: Tenant) -> None:
    for id in "ab":
        add_dead_letters(tenant, 1, shop() | {"workflow_id": id})
    done = [tenant.cli("dead-letters", "groups", "--limit", limit, "--json") for limit in "12"]
    found = [(json.loads(each.stdout)["truncated"], "--limit 500" in each.stderr) for each in done]
    assert found == [(True, True), (False, False)]


def test_unhandled_failures_beyond_the_limit_are_reported(
    tenant: Tenant, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.features.triggers.failure_handlers.queries._LISTED_MAX", 1)
    fails = {
        "language": 2,
        "nodes": [{"id": "no", "type": "fail", "data": {}}],
        "policy": {"on_failure": "missing"},
    }
    with tenant.client() as client:
        client.register_workflow(fails, workflow_id="a")
        for _ in range(2):
            client.start(workflow_id="a")
        eventually(lambda: client.failure_handler.get().truncated, what="both failures", timeout_s=20)
        assert len(client.failure_handler.get().unhandled) == 1
    assert "more: " in tenant.cli("workflows", "failure-handlers", "list").stderr


def test_logs_reports_the_lines_before_the_limit(tenant: Tenant, monkeypatch: pytest.MonkeyPatch) -> None:
    with tenant.client() as client:
        id = client.run(WORKFLOW).id
    lines = parse_step_lines({"lines": [], "omitted": 7})
    monkeypatch.setattr("thaiyyal._client.async_client.parse_step_lines", lambda response: lines)
    assert "more: 7 " in tenant.cli("logs", id, "--json").stderr


@pytest.mark.slow
def test_analytics_reports_the_workflows_that_it_omits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.features.analytics.api._WORKFLOWS_MAX", 1)
    with embedded_node(tmp_path / "data") as node, node.client() as client:
        for id in "ab":
            client.register_workflow(WORKFLOW, workflow_id=id)
            client.run(workflow_id=id)
        eventually(lambda: client.analytics.workflows()["truncated"], what="both workflows")
        assert len(client.analytics.workflows()["workflows"]) == 1
        assert "more: " in node.cli("analytics", "workflows").stderr
