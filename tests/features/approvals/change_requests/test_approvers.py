"""Tests that only approvals from the required group count, and that each person counts once."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.rigs.approvals_rig import ApprovalsNode, approvals_node, request_as
from tests.transcripts import transcribed

RULES = """
@id("pairs") @agree("2 of finance")
forbid (principal in Group::"authors", action == Action::"executions:operate", resource);
@id("chiefs") @agree("2 of role:admin")
forbid (principal in Group::"operators", action == Action::"executions:operate", resource);
@id("quotas") @agree("1 of role:admin")
forbid (principal, action == Action::"cluster:admin", resource);
"""


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[ApprovalsNode]:
    async with approvals_node(tmp_path) as node:
        assert (await request_as(node, "ada admins", "PUT", "/v1/access/rules", {"text": RULES}))[0] == 200
        yield node


async def request_change(node: ApprovalsNode, who: str) -> str:
    status, waits = await request_as(node, who, "PUT", "/v1/kv/a", {"value": 1})
    assert status == 202, waits
    return f"/v1/decisions/{waits['request']}"


async def test_a_token_with_the_name_of_a_group_is_not_in_it(node: ApprovalsNode) -> None:
    path = await request_change(node, "art authors")
    status, refused = await request_as(node, "finance admins-inside", "POST", f"{path}/agree")
    assert (status, refused["detail"]) == (403, transcribed("finance"))


async def test_an_approver_who_has_left_the_group_does_not_count(node: ApprovalsNode) -> None:
    path = await request_change(node, "art authors")
    assert (await request_as(node, "fay finance", "POST", f"{path}/agree"))[1]["status"] == "waiting"
    assert (await request_as(node, "fay", "GET", "/v1/whoami"))[0] == 200
    _, second = await request_as(node, "fred finance", "POST", f"{path}/agree")
    assert (second["status"], [each["by"] for each in second["agreed"]]) == ("waiting", ["jwt:fred"])
    assert (await request_as(node, "fran finance", "POST", f"{path}/agree"))[1]["status"] == "done"


async def test_an_admin_cannot_approve_twice_by_using_a_token(node: ApprovalsNode) -> None:
    path = await request_change(node, "olga operators")
    assert (await request_as(node, "ada admins", "POST", f"{path}/agree"))[1]["status"] == "waiting"
    status, refused = await request_as(node, "another admins-inside", "POST", f"{path}/agree")
    assert status == 403
    assert refused["detail"] == transcribed("jwt:ada")
    assert (await request_as(node, "bob admins", "POST", f"{path}/agree"))[1]["status"] == "done"


async def test_a_tenant_admin_can_neither_see_nor_decide_cluster_requests(
    node: ApprovalsNode,
) -> None:
    status, waits = await request_as(node, "eve admins-everywhere", "PUT", "/v1/access/quotas/shop", {})
    assert (status, waits["thing"]) == (202, "the cluster")
    path = f"/v1/decisions/{waits['request']}"
    assert (await request_as(node, "ada admins", "GET", path))[0] == 404
    assert (await request_as(node, "ada admins", "POST", f"{path}/agree"))[0] == 404
    assert (await request_as(node, "ben admins-everywhere", "GET", "/v1/decisions"))[1]["decisions"][0][
        "may_agree"
    ]


async def test_an_approver_who_has_lost_the_role_does_not_count(node: ApprovalsNode) -> None:
    path = await request_change(node, "olga operators")
    given = {"role": "admin", "reason": "INC-812", "who": "jwt:max"}
    _, grant = await request_as(node, "ada admins", "POST", "/v1/access/grants", given)
    assert (await request_as(node, "max finance", "POST", f"{path}/agree"))[1]["status"] == "waiting"
    assert (await request_as(node, "ada admins", "DELETE", f"/v1/access/grants/{grant['id']}"))[0] == 204
    _, second = await request_as(node, "bob admins", "POST", f"{path}/agree")
    assert (second["status"], [each["by"] for each in second["agreed"]]) == ("waiting", ["jwt:bob"])


async def test_a_user_whom_a_policy_denies_cannot_approve(node: ApprovalsNode) -> None:
    path = await request_change(node, "art authors")
    deny_rule = '@id("office") forbid (principal in Group::"contractors", action, resource);'
    assert (await request_as(node, "ada admins", "PUT", "/v1/access/rules", {"text": RULES + deny_rule}))[
        0
    ] == 200
    for method, target in (("GET", "/v1/decisions"), ("GET", path), ("POST", f"{path}/agree")):
        status, refused = await request_as(node, "con finance-contractors", method, target)
        assert (status, refused["detail"]) == (403, transcribed("office"))
    assert (await request_as(node, "con finance-contractors", "GET", "/v1/whoami"))[0] == 200


async def test_an_admin_sees_no_requests_for_a_hidden_workflow(node: ApprovalsNode) -> None:
    more = """@id("wages") @agree("1 of finance") forbid (principal, action, resource == Workflow::"wages");
    forbid (principal == User::"bob", action, resource == Workflow::"wages");"""
    text = RULES + more.replace("principal, action,", 'principal, action == Action::"workflows:write",')
    assert (await request_as(node, "ada admins", "PUT", "/v1/access/rules", {"text": text}))[0] == 200
    body = {"id": "wages", "workflow": {"language": 2, "nodes": []}}
    assert (await request_as(node, "art authors", "POST", "/v1/workflows", body))[0] == 202
    seen = [
        (await request_as(node, f"{who} admins", "GET", "/v1/decisions"))[1]["decisions"]
        for who in ("ada", "bob")
    ]
    assert list(map(len, seen)) == [1, 0]
