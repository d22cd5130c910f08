"""`GET /v1/blockers`, `doctor` and `why` name everything that rejects or delays starts."""

from __future__ import annotations

import json
from dataclasses import replace
from urllib.request import Request, urlopen

import pytest

from cli.doctor import blocker_checks
from tests.waiting import eventually

APPROVAL = {"language": 2, "nodes": [{"id": "boss", "type": "approval", "data": {"timeout": "72h"}}]}


def one_step(**policy):
    return {"language": 2, "nodes": [{"id": "a", "type": "number", "data": {"value": 1}, "policy": policy}]}


def blockers(tenant, code):
    """Return the blockers with this code, without those of the whole cluster, which other tests can cause."""
    found = tenant.request("GET", "/v1/blockers")["blockers"]
    return [each for each in found if each["code"] == code and each["tenant"] is not None]


def summary(blocker):
    return blocker["workflow"], blocker["waiting"], blocker["needs_action"]


def webhook(tenant, client, **definition):
    client.register_workflow(APPROVAL, workflow_id="order")
    url = client.schedules.put(
        "orders", {"workflow": "order", "when": {"hook": True}, **definition}
    ).webhook_url

    def deliver():
        with urlopen(
            Request(tenant.address + url, b"{}", {"Content-Type": "application/json"}), timeout=30
        ) as response:
            assert response.status == 202

    return deliver


def test_an_approval_that_holds_up_a_webhook_is_named_by_why_and_doctor(tenant):
    with tenant.client() as client:
        deliver = webhook(tenant, client)
        for _ in range(3):
            deliver()
        [holder] = client.schedules.get("orders").running
        [blocker] = eventually(
            lambda: [each for each in blockers(tenant, "trigger_limit") if each["needs_action"]]
        )
        assert summary(blocker) == ("order", 2, True)
        why = client.why(blocker["execution_id"])
        assert all(name in why["text"] for name in (holder, "orders", "approval", "boss"))
        assert "concurrency.max" in why["to_change"]
        assert "orders" in client.why(holder)["text"]
        findings = json.loads(tenant.node.cli("doctor", "--json").stdout)["findings"]
        assert [(each["check"], each["verdict"]) for each in findings if holder in each["text"]] == [
            ("starts", "warn")
        ]


def test_a_paused_webhook_needs_action_once_deliveries_wait(tenant):
    with tenant.client() as client:
        deliver = webhook(tenant, client)
        client.schedules.pause("orders")
        assert [summary(each) for each in blockers(tenant, "trigger_paused")] == [("order", 0, False)]
        deliver()
        assert [summary(each) for each in blockers(tenant, "trigger_paused")] == [("order", 1, True)]
        client.schedules.resume("orders")
        assert blockers(tenant, "trigger_paused") == []


def test_a_trigger_that_skips_runs_while_an_approval_waits_is_listed(tenant):
    with tenant.client() as client:
        webhook(tenant, client, concurrency={"on_full": "reject"})()
        [blocker] = eventually(lambda: blockers(tenant, "trigger_limit"))
        assert (summary(blocker), (blocker["execution_id"],)) == (
            ("order", 0, True),
            client.schedules.get("orders").running,
        )


def test_the_limits_of_workflows_and_steps_are_listed(tenant):
    workflows = {
        "queued": APPROVAL | {"policy": {"concurrency": {"max": 1}}},
        "rejecting": APPROVAL | {"policy": {"concurrency": {"max": 1, "on_full": "reject"}}},
        "paced": one_step() | {"policy": {"rate": {"per_second": 0.001, "burst": 1}}},
        "gpu": one_step(labels={"gpu": tenant.name}),
    }
    with tenant.client() as client:
        for name, workflow in workflows.items():
            client.register_workflow(workflow, workflow_id=name)
            ids = [client.start(workflow_id=name).id for _ in range(1 if name == "rejecting" else 3)]
        expected = [("queued", 2, True), ("rejecting", 0, True)]
        eventually(lambda: [summary(each) for each in blockers(tenant, "workflow_limit")] == expected)
        assert [summary(each) for each in blockers(tenant, "workflow_rate")] == [("paced", 2, False)]
        assert [summary(each) for each in blockers(tenant, "no_worker")] == [("gpu", 3, True)]
        for id in ids:
            client.terminate(id)


@pytest.mark.default_partition
def test_a_paused_queue_needs_action_once_tasks_wait(tenant):
    def listed():
        found = tenant.node.request("GET", "/v1/blockers")["blockers"]
        return [
            summary(each) for each in found if each["code"] == "queue_paused" and tenant.name in each["text"]
        ]

    tenant.node.request("POST", f"/v1/queues/{tenant.name}/pause", {})
    try:
        assert listed() == [(None, 0, False)]
        tenant.request("POST", "/v1/executions", {"workflow": one_step(queue=tenant.name)})
        assert listed() == [(None, 1, True)]
        # A tenant may not read the cluster's queues, and gets the reason of its own step instead.
        assert [each["waiting"] for each in blockers(tenant, "queue_paused")] == [1]
    finally:
        tenant.node.request("POST", f"/v1/queues/{tenant.name}/resume", {})


def test_a_full_quota_is_listed_for_its_tenant_and_the_cluster_admin_only(tenant):
    other = f"{tenant.name}-other"
    with tenant.node.client() as admin:
        for name in (tenant.name, other):
            admin.access.set_quota(name, executions_live_max=0)
        assert [each["tenant"] for each in blockers(tenant, "tenant_quota")] == [tenant.name]
        assert {tenant.name, other} <= {each["tenant"] for each in blockers(tenant.node, "tenant_quota")}
        for name in (tenant.name, other):
            admin.access.set_quota(name, executions_live_max=None)


@pytest.mark.default_partition
def test_a_full_store_of_idempotency_keys_is_listed(tenant):
    state = tenant.node.parts.voter.coordinator.state
    state.dedupe.counts[tenant.name] = state.limits.dedupe_keys_max
    try:
        assert [summary(each) for each in blockers(tenant, "tenant_quota")] == [(None, 0, True)]
    finally:
        del state.dedupe.counts[tenant.name]


def test_the_limits_of_the_cluster_are_listed_for_its_admin_only(tenant, monkeypatch):
    def listed(caller):
        found = caller.request("GET", "/v1/blockers")["blockers"]
        return {each["code"] for each in found if each["tenant"] is None} - {"queue_paused"}

    coordinator = tenant.node.parts.voter.coordinator
    admission = coordinator.leader.admission
    assert listed(tenant.node) == set()
    monkeypatch.setattr(admission, "_settings", replace(admission._settings, executions_live_max=0))
    assert listed(tenant.node) == {"cluster_limit"}
    monkeypatch.setattr(type(coordinator.leader.scheduler), "capacity", 0)
    assert listed(tenant.node) == {"cluster_limit", "no_capacity"}
    monkeypatch.setattr(type(coordinator), "storage_problem", "no space left on device")
    assert listed(tenant.node) == {"cluster_limit", "no_capacity", "storage_full"}
    assert listed(tenant) == set()


def test_a_run_that_waits_for_another_schedule_needs_action_once_that_run_has_failed(tenant):
    def listed():
        return [summary(each) for each in blockers(tenant, "trigger_dependency")]

    with tenant.client() as client:
        steps = [
            {"id": "wait", "type": "wait_signal", "data": {"name": "go"}},
            {"id": "no", "type": "fail", "data": {"message": "no"}},
        ]
        failing = {"language": 2, "nodes": steps, "edges": [{"source": "wait", "target": "no"}]}
        client.register_workflow(failing, workflow_id="job")
        yearly = {"workflow": "job", "when": {"cron": "0 0 1 1 *"}}
        client.schedules.put("load", yearly)
        client.schedules.put("report", yearly | {"after": ["load"]})
        load, report = (
            tenant.request("POST", f"/v1/schedules/{name}/run", {"time": "2024-01-01T00:00:00Z"})["id"]
            for name in ("load", "report")
        )
        assert listed() == [("job", 1, False)]
        client.signal(load, "go")
        eventually(lambda: listed() == [("job", 1, True)])
        client.terminate(report)


def test_the_number_of_steps_that_a_request_explains_is_bounded(tenant, monkeypatch):
    monkeypatch.setattr("node.features.executions.blockers.waiting_executions._STEPS_EXPLAINED_MAX", 2)
    with tenant.client() as client:
        ids = [client.start(one_step(labels={"gpu": f"{tenant.name}-{n}"})).id for n in range(3)]
        eventually(lambda: tenant.request("GET", "/v1/blockers")["truncated"])
        assert len(blockers(tenant, "no_worker")) == 2
        for id in ids:
            client.terminate(id)


def test_a_workflow_that_a_rule_hides_is_not_listed(tenant):
    with tenant.client() as client:
        webhook(tenant, client)
        client.schedules.pause("orders")
        assert len(blockers(tenant, "trigger_paused")) == 1
        rule = 'forbid (principal, action == Action::"executions:read", resource == Workflow::"order");'
        client.access.put_rules(rule)
        assert blockers(tenant, "trigger_paused") == []


def test_the_remedy_of_doctor_selects_the_tenant_of_the_blocker(tenant):
    with tenant.client() as client:
        webhook(tenant, client)
        client.schedules.pause("orders")
    response = {"blockers": blockers(tenant, "trigger_paused")}
    [finding] = blocker_checks.findings(response, {}, (), queues_reported=False)
    assert finding.what_to_do.startswith(f"THAIYYAL_TENANT={tenant.name} ")


def test_doctor_reports_ok_only_if_it_checked_and_found_nothing():
    def verdicts(response, statuses=None):
        found = blocker_checks.findings(response, statuses or {}, (), queues_reported=False)
        return [each.verdict for each in found]

    assert verdicts({"blockers": []}) == ["ok"]
    assert verdicts({"error": "the node is too old"}) == ["unknown"]
    assert verdicts({"blockers": []}, {"n2": {"raft": {"storage_full": True}}}) == ["warn"]
