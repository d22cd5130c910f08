"""Tests changes to the rules that require approval, including while change requests are pending."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from node.authorization.policies import PoliciesInvalid, parse_policies
from tests.support.rigs.approvals_rig import ApprovalsNode, approvals_node, request_as
from tests.transcripts import transcribed

RULES = """
@id("payouts") @agree("1 of finance") @urgent("30m")
forbid (principal, action == Action::"workflows:write", resource == Workflow::"payout");
"""
CLUSTER_RULES = """
@id("payouts") @agree("1 of friends")
forbid (principal, action == Action::"workflows:write", resource == Workflow::"nothing");
"""
PAYOUT = {"language": 2, "nodes": [{"id": "a", "type": "expression", "data": {"expression": "1"}}]}


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[ApprovalsNode]:
    async with approvals_node(tmp_path) as node:
        assert (await request_as(node, "ada admins", "PUT", "/v1/access/rules", {"text": RULES}))[0] == 200
        yield node


async def put(node: ApprovalsNode, who: str, text: str, where: str = "access") -> tuple[int, Any]:
    return await request_as(node, who, "PUT", f"/v1/{where}/rules", {"text": text, "remove_all": not text})


@pytest.mark.parametrize(
    "rule",
    [
        '@id("grants") forbid (principal, action, resource);',
        '@agree("1 of finance") forbid (principal, action, resource);',
    ],
)
def test_an_approval_rule_needs_its_own_name(rule: str) -> None:
    with pytest.raises(PoliciesInvalid, check=transcribed()):
        parse_policies(rule)


async def test_a_cluster_rule_does_not_replace_a_tenant_rule_of_the_same_name(node: ApprovalsNode) -> None:
    assert (await put(node, "eve admins-everywhere", CLUSTER_RULES, "cluster"))[0] == 200
    status, waits = await put(node, "ada admins", "")
    assert (status, waits["waits_for"]) == (202, ["1 of finance"])
    agreed = await request_as(node, "fay finance", "POST", f"/v1/decisions/{waits['request']}/agree")
    assert agreed[1]["status"] == "done", agreed


async def test_removing_an_approval_rule_needs_its_approvers_even_if_urgent(node: ApprovalsNode) -> None:
    status, waits = await put(node, "ada admins", "")
    assert status == 202
    path = f"/v1/decisions/{waits['request']}/urgent"
    status, refused = await request_as(node, "ada admins", "POST", path, {"reason": "INC-812"})
    assert (status, refused["code"]) == (403, "forbidden")
    assert (await request_as(node, "ada admins", "GET", "/v1/access/rules"))[1]["text"] == RULES


async def test_a_request_is_void_if_its_rule_now_needs_more_approvals(node: ApprovalsNode) -> None:
    status, waits = await request_as(
        node, "art authors", "POST", "/v1/workflows", {"id": "payout", "workflow": PAYOUT}
    )
    assert status == 202
    status, change = await put(node, "ada admins", RULES.replace("1 of", "2 of"))
    assert (await request_as(node, "fay finance", "POST", f"/v1/decisions/{change['request']}/agree"))[
        0
    ] == 200
    agreed = await request_as(node, "fay finance", "POST", f"/v1/decisions/{waits['request']}/agree")
    assert agreed[1]["status"] == "void", agreed
    assert agreed[1]["outcome"] == transcribed("payouts", "2", "finance")


async def test_an_approved_change_does_not_overwrite_newer_cluster_rules(node: ApprovalsNode) -> None:
    eve = "eve admins-everywhere"
    assert (await put(node, eve, CLUSTER_RULES, "cluster"))[0] == 200
    status, waits = await put(node, eve, "", "cluster")
    assert (status, waits["waits_for"]) == (202, ["1 of friends"])
    deny_rule = '@id("wall") forbid (principal, action == Action::"audit:read", resource);'
    assert (await put(node, eve, CLUSTER_RULES + deny_rule, "cluster"))[0] == 200
    agreed = await request_as(node, "fred friends", "POST", f"/v1/decisions/{waits['request']}/agree")
    assert agreed[1]["status"] == "void", agreed
    assert (await request_as(node, eve, "GET", "/v1/cluster/rules"))[1]["text"] == CLUSTER_RULES + deny_rule


async def test_tenant_rules_cannot_permit_cluster_operations(node: ApprovalsNode) -> None:
    everything = f"{RULES}permit (principal, action, resource);"
    assert (await put(node, "ada admins", everything))[0] == 200
    assert (await put(node, "ada admins", "", "cluster"))[0] == 403
    assert (await put(node, "eve admins-everywhere", everything, "cluster"))[0] == 200
    assert (await put(node, "ada admins", everything, "cluster"))[0] == 200
