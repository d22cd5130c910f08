"""Tests that steps, schedules, the original API and change requests resolve a workflow through its labels."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from cli.approvals.change_request_output import change_request_diff, change_text, describe_change_request
from node.coordinator.payload_validation import check_payload
from node.features.audit.compliance.processing_record import live_version_at
from tests.support.rigs.approvals_rig import ApprovalsNode, approvals_node, request_as
from tests.transcripts import transcribed
from tests.waiting import until

ORDER = "/v1/workflows/order"
YEARLY = {"cron": "0 0 1 1 *"}


def giving(number: int, **more: Any) -> dict[str, Any]:
    return {
        "language": 2,
        "nodes": [{"id": f"v{number}", "type": "number", "data": {"value": number}}],
        **more,
    }


def calling(name: str, version: Any = None) -> dict[str, Any]:
    data = {"workflow_id": name, "version": version}
    return {"language": 2, "nodes": [{"id": "sub", "type": "sub_workflow", "data": data}]}


async def do(node: ApprovalsNode, method: str, path: str, body: Any = None, *, status: int = 0) -> Any:
    got, answer = await request_as(node, "ada admins", method, path, body)
    assert got == status if status else got < 300, f"{path}: {answer}"
    return answer


async def register(node: ApprovalsNode, id: str, workflow: Any, **more: Any) -> Any:
    return await do(node, "POST", "/v1/workflows", {"id": id, "workflow": workflow, **more})


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[ApprovalsNode]:
    """A node with three versions of `order`: 1 is live, 2 is staging, and 3 is the newest."""
    async with approvals_node(tmp_path) as node:
        for number in (1, 2, 3):
            await register(node, "order", giving(number), hold=number > 1)
        await do(node, "PUT", f"{ORDER}/labels/staging", {"version": 2})
        yield node


async def test_a_step_starts_a_label_or_a_version(node: ApprovalsNode) -> None:
    async with node.client("ada", "admins") as client:
        for name, version, gives in [
            ("order", None, 1),
            ("order", 3, 3),
            ("order", "live", 1),
            ("order", "staging", 2),
            ("order@staging", None, 2),
            ("order@{{ 1 + 2 }}", None, 3),
            ("order", "{{ 'staging' }}", 2),
            ("{{ 'order@3' }}", None, 3),
        ]:
            flow = calling(name, version)
            assert (await client.run(flow)).final_output["value"] == gives


def test_validate_finds_names_that_start_nothing() -> None:
    for version in ("Staging", "", 0, 1.5, True):
        assert check_payload(json.dumps(calling("order", version))).error == transcribed()
    for flow in (calling("order@"), calling("order@2", 3), calling("@2")):
        assert [each.path for each in check_payload(json.dumps(flow)).warnings] == [
            "nodes[0].data.workflow_id"
        ]


async def test_a_schedule_starts_a_label_or_a_version(node: ApprovalsNode) -> None:
    for name, version in (("order", 1), ("order@staging", 2), ("order@3", 3)):
        put = await do(node, "PUT", f"/v1/schedules/s{version}", {"workflow": name, "when": YEARLY})
        assert put["definition"]["workflow"] == "order"
        assert (await do(node, "POST", f"/v1/schedules/s{version}/run", {}))["workflow_version"] == version
    for wrong in ({"workflow": "order@test"}, {"workflow": "order", "tell": "order@test"}):
        refusal = await do(node, "PUT", "/v1/schedules/x", {**wrong, "when": {"event": "e"}}, status=404)
        assert "staging (2)" in refusal["detail"]
    both = {"workflow": "order@2", "version": 3, "when": YEARLY}
    assert (await do(node, "PUT", "/v1/schedules/x", both, status=400))["detail"] == transcribed()


async def test_the_failure_handler_of_a_schedule_can_name_a_label(node: ApprovalsNode) -> None:
    await register(
        node, "bad", {"language": 2, "nodes": [{"id": "a", "type": "fail", "data": {"message": "no"}}]}
    )
    await do(node, "PUT", "/v1/schedules/s", {"workflow": "bad", "tell": "order@staging", "when": YEARLY})
    await do(node, "POST", "/v1/schedules/s/run", {})
    await until(lambda: node.v2.engine.state.accepted == 2)
    [handler] = (await do(node, "GET", "/v1/executions?workflow=order"))["executions"]
    handler = await do(node, "GET", f"/v1/executions/{handler['id']}")
    assert (handler["workflow_version"], handler["workflow_label"]) == (2, "staging")


async def test_a_schedule_is_among_the_callers_that_break(node: ApprovalsNode) -> None:
    for name, more in {"lacks": {}, "gives": {"inputs": {"day": 1}}, "stays": {"version": 1}}.items():
        await do(node, "PUT", f"/v1/schedules/{name}", {"workflow": "order", "when": YEARLY, **more})
    stricter = giving(4, inputs={"day": {"required": True}})
    found = await do(node, "POST", f"{ORDER}/compatibility", {"workflow": stricter})
    assert [each["caller"] for each in found["callers"]] == ["schedule lacks"]


async def test_a_rule_about_a_workflow_holds_for_schedules_of_its_labels(node: ApprovalsNode) -> None:
    await register(node, "free", giving(1))
    rule = 'forbid (principal, action == Action::"executions:start", resource == Workflow::"order");'
    await do(node, "PUT", "/v1/access/rules", {"text": rule})
    for named in ({"workflow": "order@staging"}, {"workflow": "free", "tell": "order@2"}):
        await do(node, "PUT", "/v1/schedules/s", {**named, "when": YEARLY}, status=403)


async def test_the_original_route_starts_the_live_version_and_counts_for_a_release(
    node: ApprovalsNode,
) -> None:
    path = "/api/v1/workflow/execute/"
    assert (await do(node, "POST", f"{path}order"))["results"]["final_output"] == 1
    await do(node, "POST", f"{ORDER}/release", {"version": 3})
    assert (await do(node, "POST", f"{path}order"))["results"]["final_output"] == 3
    assert (await do(node, "GET", f"{ORDER}/labels"))["release"]["new"]["judged"] == 1
    await register(node, "held", giving(1), hold=True)
    await do(node, "POST", f"{path}held", status=404)
    await register(node, "typed", giving(1, language=None, Workflow_ID="own"))
    assert (await do(node, "POST", f"{path}typed"))["results"]["workflow_id"] == "own"


async def test_a_report_describes_the_version_that_was_live(node: ApprovalsNode) -> None:
    [workflow] = node.v2.engine.state.workflows.values()
    for path, body, version in [
        ("release", {"version": 2, "steps": [5, 100]}, 1),
        ("release/hold", {}, 1),
        ("release/go-on", {}, 1),
        ("release/go-on", {}, 2),
        ("rollback", {}, 1),
    ]:
        await do(node, "POST", f"{ORDER}/{path}", body)
        assert live_version_at(workflow, 2**62) == workflow[version], path
    assert live_version_at(workflow, 0) is None


async def test_an_approver_sees_the_steps_that_would_change(node: ApprovalsNode) -> None:
    await do(node, "PUT", f"{ORDER}/labels/staging", {"version": 3})
    rule = """@id("two") @agree("1 of group:finance") forbid (principal,
      action in [Action::"workflows:write", Action::"executions:operate"], resource == Workflow::"order");"""
    await do(node, "PUT", "/v1/access/rules", {"text": rule})
    calls = [
        ("POST", "/v1/workflows", {"id": "order", "workflow": giving(4), "hold": True}, 1, 4),
        ("POST", f"{ORDER}/release", {"version": 2, "steps": [5, 100]}, 1, 2),
        ("POST", f"{ORDER}/release/go-on", {}, 1, 2),
        ("POST", f"{ORDER}/rollback", {}, 2, 1),
        ("POST", f"{ORDER}/rollback", {"label": "staging"}, 3, 2),
        ("PUT", f"{ORDER}/labels/new", {"version": "staging"}, 1, 3),
        ("DELETE", f"{ORDER}/labels/staging", None, 3, 0),
    ]
    async with node.client("fay", "finance") as fay:
        for number, (method, path, body, old, new) in enumerate(calls, 1):
            await do(node, method, path, body, status=202)
            decision = await fay.approvals.get(f"rq-{number}")
            values = [line[0] + line[-1] for line in change_request_diff(decision) if '"value"' in line]
            assert (describe_change_request(decision), values) == (
                transcribed("ada", "order"),
                [f"-{old}", f"+{new}"][: 2 if new else 1],
            )
            if path.endswith("/release"):
                assert (await fay.approvals.approve(decision.id)).status == "done"
        assert change_text(decision) == transcribed("staging", "3")


async def test_a_policy_plan_attributes_a_label_change_to_its_workflow(node: ApprovalsNode) -> None:
    rule = 'forbid (principal, action == Action::"workflows:write", resource == Workflow::"order");'
    assert "putWorkflowLabel" in str(await do(node, "POST", "/v1/access/rules:plan", {"text": rule}))
