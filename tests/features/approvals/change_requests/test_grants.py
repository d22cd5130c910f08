"""Tests the permissions that a temporary grant gives, and their limits."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from node.authorization.caller import Caller, acting_as
from node.coordinator.state.auth.api_tokens import ApiToken
from node.errors import Forbidden
from node.features.access.policies.background import CallAuthorizationService
from node.features.access.tokens.leader import AccessRegistry
from tests.support.rigs.approvals_rig import ApprovalsNode, approvals_node, request_as
from tests.transcripts import transcribed


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[ApprovalsNode]:
    async with approvals_node(tmp_path) as node:
        yield node


ADMIN_GRANT = {"role": "admin", "reason": "INC-812", "for_s": 3600, "who": "jwt:max"}


@pytest.mark.parametrize(
    ("giver", "status"), [("ada admins", 403), ("eve admins-everywhere", 200)], ids=["tenant", "cluster"]
)
async def test_only_a_cluster_admin_can_grant_a_cluster_wide_role(
    node: ApprovalsNode, giver: str, status: int
) -> None:
    max = "max finance-everywhere"  # Max can read in all tenants.
    assert (await request_as(node, max, "PUT", "/v1/cluster/rules", {"text": "", "remove_all": True}))[
        0
    ] == 403
    assert (await request_as(node, giver, "POST", "/v1/access/grants", ADMIN_GRANT))[0] == 201
    assert (await request_as(node, max, "GET", "/v1/access/rules"))[0] == 200
    assert (await request_as(node, max, "PUT", "/v1/cluster/rules", {"text": "", "remove_all": True}))[
        0
    ] == status


@pytest.mark.parametrize(
    ("giver", "status"), [("ada admins", 403), ("eve admins-everywhere", 200)], ids=["tenant", "cluster"]
)
async def test_only_a_cluster_admin_can_approve_a_cluster_wide_role(
    node: ApprovalsNode, giver: str, status: int
) -> None:
    max = "max finance-everywhere"
    asked = {name: value for name, value in ADMIN_GRANT.items() if name != "who"}
    code, waits = await request_as(node, max, "POST", "/v1/access/grants", asked)
    assert code == 202
    agreed = await request_as(node, giver, "POST", f"/v1/decisions/{waits['request']}/agree")
    assert agreed[1]["status"] == "done", agreed
    assert (await request_as(node, max, "PUT", "/v1/cluster/rules", {"text": "", "remove_all": True}))[
        0
    ] == status


async def test_a_token_created_under_a_temporary_grant_expires_with_it(node: ApprovalsNode) -> None:
    assert (await request_as(node, "ada admins", "POST", "/v1/access/grants", ADMIN_GRANT))[0] == 201
    admitting = AccessRegistry(node.v2.engine)
    token = ApiToken("4f1c", b"", "ci", "default", "viewer", 0.0, 0.0)
    with acting_as(Caller("jwt:max", "default", "viewer", "jwt")):
        made = await admitting.create(token, ttl_s=86_400.0)
    assert made.expires_at - made.created_at == pytest.approx(3600.0, abs=60.0)
    with (
        acting_as(Caller("jwt:ann", "default", "viewer", "jwt")),
        pytest.raises(Forbidden, check=transcribed("viewer")),
    ):
        await admitting.create(ApiToken("4f1d", b"", "ci", "default", "admin", 0.0, 0.0), ttl_s=86_400.0)


async def test_a_grant_applies_to_its_requester_and_not_to_a_similar_name(node: ApprovalsNode) -> None:
    asked = {"role": "operator", "reason": "INC-812"}
    _, waits = await request_as(node, ["max (ops)", "finance"], "POST", "/v1/access/grants", asked)
    assert (await request_as(node, "ada admins", "POST", f"/v1/decisions/{waits['request']}/agree"))[0] == 200
    assert (await request_as(node, ["max (ops)", "finance"], "PUT", "/v1/kv/a", {"value": 1}))[0] == 200
    assert (await request_as(node, "max finance", "PUT", "/v1/kv/a", {"value": 1}))[0] == 403


async def test_a_temporary_admin_cannot_extend_the_grant_without_approval(node: ApprovalsNode) -> None:
    assert (await request_as(node, "ada admins", "POST", "/v1/access/grants", ADMIN_GRANT))[0] == 201
    status, waits = await request_as(
        node, "max finance", "POST", "/v1/access/grants", {**ADMIN_GRANT, "for_s": 86_400}
    )
    assert (status, waits["waits_for"]) == (202, ["1 of role:admin"])
    shorter = {**ADMIN_GRANT, "who": "jwt:sue", "for_s": 600}
    assert (await request_as(node, "max finance", "POST", "/v1/access/grants", shorter))[0] == 201


async def test_managing_access_by_policy_does_not_allow_granting_a_higher_role(node: ApprovalsNode) -> None:
    text = 'permit (principal == User::"max", action == Action::"access:manage", resource);'
    assert (await request_as(node, "ada admins", "PUT", "/v1/access/rules", {"text": text}))[0] == 200
    for role, status in (("viewer", 201), ("operator", 202)):
        assert (
            await request_as(node, "max finance", "POST", "/v1/access/grants", {**ADMIN_GRANT, "role": role})
        )[0] == status


@pytest.mark.parametrize(
    ("who", "asked"), [("ada admins", ["1 of board"]), ("max finance", ["1 of role:admin", "1 of board"])]
)
async def test_a_policy_on_access_management_applies_to_grants(
    node: ApprovalsNode, who: str, asked: list[str]
) -> None:
    text = (
        '@id("board") @agree("1 of board") forbid (principal, action == Action::"access:manage", resource);'
    )
    assert (await request_as(node, "ada admins", "PUT", "/v1/access/rules", {"text": text}))[0] == 200
    status, waits = await request_as(node, who, "POST", "/v1/access/grants", ADMIN_GRANT)
    assert (status, waits["waits_for"]) == (202, asked)
    _, decision = await request_as(node, "bo admins-board", "POST", f"/v1/decisions/{waits['request']}/agree")
    assert decision["status"] == "done", decision


async def test_a_temporary_admin_cannot_create_another_admin_to_extend_the_grant(node: ApprovalsNode) -> None:
    assert (await request_as(node, "ada admins", "POST", "/v1/access/grants", ADMIN_GRANT))[0] == 201
    _, waits = await request_as(
        node, "sue finance", "POST", "/v1/access/grants", {**ADMIN_GRANT, "for_s": 86_400}
    )
    assert (await request_as(node, "max finance", "POST", f"/v1/decisions/{waits['request']}/agree"))[
        0
    ] == 403
    with (
        acting_as(Caller("jwt:max", "default", "viewer", "jwt")),
        pytest.raises(Forbidden, check=transcribed()),
    ):
        await AccessRegistry(node.v2.engine).create(
            ApiToken("4f1c", b"", "me", "default", "admin", 0.0, 0.0), 60.0
        )


async def test_pending_grant_requests_are_limited_per_guest(node: ApprovalsNode) -> None:
    asked = {"role": "viewer", "reason": "please"}
    statuses = [(await request_as(node, "gil", "POST", "/v1/access/grants", asked))[0] for _ in range(11)]
    assert statuses == [202] * 10 + [429]
    assert (await request_as(node, "gus", "POST", "/v1/access/grants", asked))[0] == 202


async def test_a_grant_says_when_it_was_last_used(node: ApprovalsNode) -> None:
    async def used() -> list[bool]:
        await rights.report_grant_usage()
        found = (await request_as(node, "ada admins", "GET", "/v1/access/grants"))[1]["grants"]
        return [each["used_at"] is not None for each in found]

    rights = CallAuthorizationService(node.ask, node.v2.engine.authorizer)
    for who, for_s in (("jwt:max", 3600), ("jwt:sue", 7200)):
        await request_as(
            node, "ada admins", "POST", "/v1/access/grants", {**ADMIN_GRANT, "who": who, "for_s": for_s}
        )
    await request_as(node, "ada admins", "GET", "/v1/access/why?who=sue&permission=audit:read")
    assert await used() == [False, False]
    await request_as(node, "max finance", "GET", "/v1/access/rules")
    assert await used() == [True, False]


async def test_reading_access_settings_needs_no_approval_even_if_changing_them_does(
    node: ApprovalsNode,
) -> None:
    text = (
        '@id("board") @agree("1 of board") forbid (principal, action == Action::"access:manage", resource);'
    )
    assert (await request_as(node, "ada admins", "PUT", "/v1/access/rules", {"text": text}))[0] == 200
    for path in ("rules", "grants", "why?who=max&permission=look"):
        assert (await request_as(node, "ada admins", "GET", f"/v1/access/{path}"))[0] == 200
    assert (await request_as(node, "ada admins", "POST", "/v1/access/rules:plan", {"text": ""}))[0] == 200
    assert (
        await request_as(node, "ada admins", "PUT", "/v1/access/rules", {"text": "", "remove_all": True})
    )[0] == 202


async def test_a_temporary_admin_cannot_add_a_permit_rule_without_approval(node: ApprovalsNode) -> None:
    assert (await request_as(node, "ada admins", "POST", "/v1/access/grants", ADMIN_GRANT))[0] == 201
    rule = '%s (principal == User::"sue", action, resource);'
    assert (await request_as(node, "max finance", "PUT", "/v1/access/rules", {"text": rule % "forbid"}))[
        0
    ] == 200
    status, waits = await request_as(
        node, "max finance", "PUT", "/v1/access/rules", {"text": rule % "permit", "remove_all": True}
    )
    assert (status, waits["waits_for"]) == (202, ["1 of role:admin"])
    assert (await request_as(node, "ada admins", "POST", f"/v1/decisions/{waits['request']}/agree"))[1][
        "status"
    ] == "done"
