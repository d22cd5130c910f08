"""What a role for a time gives, and what it does not."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from node.caller import Caller, acting_as
from node.coordinator.state.auth.api_tokens import ApiToken
from node.errors import Forbidden
from node.features.access.policies.background import CallAuthorizationService
from node.features.access.tokens.leader import AccessRegistry
from tests.decisions_rig import Deciding, ask, deciding
from tests.transcripts import transcribed


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Deciding]:
    async with deciding(tmp_path) as node:
        yield node


GIVEN = {"role": "admin", "reason": "INC-812", "for_s": 3600, "who": "jwt:max"}


@pytest.mark.parametrize(
    ("giver", "status"), [("ada admins", 403), ("eve admins-everywhere", 200)], ids=["tenant", "cluster"]
)
async def test_only_an_admin_of_the_cluster_gives_a_role_for_it(
    node: Deciding, giver: str, status: int
) -> None:
    max = "max finance-everywhere"  # who reads in all tenants
    assert (await ask(node, max, "PUT", "/v1/cluster/rules", {"text": ""}))[0] == 403
    assert (await ask(node, giver, "POST", "/v1/access/grants", GIVEN))[0] == 201
    assert (await ask(node, max, "GET", "/v1/access/rules"))[0] == 200
    assert (await ask(node, max, "PUT", "/v1/cluster/rules", {"text": ""}))[0] == status


@pytest.mark.parametrize(
    ("giver", "status"), [("ada admins", 403), ("eve admins-everywhere", 200)], ids=["tenant", "cluster"]
)
async def test_so_it_is_with_a_role_that_an_admin_agrees_to(node: Deciding, giver: str, status: int) -> None:
    max = "max finance-everywhere"
    asked = {name: value for name, value in GIVEN.items() if name != "who"}
    code, waits = await ask(node, max, "POST", "/v1/access/grants", asked)
    assert code == 202
    agreed = await ask(node, giver, "POST", f"/v1/decisions/{waits['request']}/agree")
    assert agreed[1]["status"] == "done", agreed
    assert (await ask(node, max, "PUT", "/v1/cluster/rules", {"text": ""}))[0] == status


async def test_a_token_made_by_a_role_for_a_time_ends_with_it(node: Deciding) -> None:
    assert (await ask(node, "ada admins", "POST", "/v1/access/grants", GIVEN))[0] == 201
    admitting = AccessRegistry(node.level2.engine)
    token = ApiToken("4f1c", b"", "ci", "default", "viewer", 0.0, 0.0)
    with acting_as(Caller("jwt:max", "default", "viewer", "jwt")):
        made = await admitting.create(token, ttl_s=86_400.0)
    assert made.expires_at - made.created_at == pytest.approx(3600.0, abs=60.0)
    with (
        acting_as(Caller("jwt:ann", "default", "viewer", "jwt")),
        pytest.raises(Forbidden, check=transcribed("viewer")),
    ):
        await admitting.create(ApiToken("4f1d", b"", "ci", "default", "admin", 0.0, 0.0), ttl_s=86_400.0)


async def test_a_role_is_for_who_asked_for_it_and_for_nobody_of_a_like_name(node: Deciding) -> None:
    asked = {"role": "operator", "reason": "INC-812"}
    _, waits = await ask(node, ["max (ops)", "finance"], "POST", "/v1/access/grants", asked)
    assert (await ask(node, "ada admins", "POST", f"/v1/decisions/{waits['request']}/agree"))[0] == 200
    assert (await ask(node, ["max (ops)", "finance"], "PUT", "/v1/kv/a", {"value": 1}))[0] == 200
    assert (await ask(node, "max finance", "PUT", "/v1/kv/a", {"value": 1}))[0] == 403


async def test_who_is_admin_for_an_hour_does_not_make_it_a_month(node: Deciding) -> None:
    assert (await ask(node, "ada admins", "POST", "/v1/access/grants", GIVEN))[0] == 201
    status, waits = await ask(node, "max finance", "POST", "/v1/access/grants", {**GIVEN, "for_s": 86_400})
    assert (status, waits["waits_for"]) == (202, ["1 of role:admin"])
    shorter = {**GIVEN, "who": "jwt:sue", "for_s": 600}
    assert (await ask(node, "max finance", "POST", "/v1/access/grants", shorter))[0] == 201


async def test_who_manages_access_by_a_rule_gives_no_higher_role_than_their_own(node: Deciding) -> None:
    text = 'permit (principal == User::"max", action == Action::"access:manage", resource);'
    assert (await ask(node, "ada admins", "PUT", "/v1/access/rules", {"text": text}))[0] == 200
    for role, status in (("viewer", 201), ("operator", 202)):
        assert (await ask(node, "max finance", "POST", "/v1/access/grants", {**GIVEN, "role": role}))[
            0
        ] == status


@pytest.mark.parametrize(
    ("who", "asked"), [("ada admins", ["1 of board"]), ("max finance", ["1 of role:admin", "1 of board"])]
)
async def test_a_rule_about_access_holds_for_roles_that_are_given(
    node: Deciding, who: str, asked: list[str]
) -> None:
    text = (
        '@id("board") @agree("1 of board") forbid (principal, action == Action::"access:manage", resource);'
    )
    assert (await ask(node, "ada admins", "PUT", "/v1/access/rules", {"text": text}))[0] == 200
    status, waits = await ask(node, who, "POST", "/v1/access/grants", GIVEN)
    assert (status, waits["waits_for"]) == (202, asked)
    _, decision = await ask(node, "bo admins-board", "POST", f"/v1/decisions/{waits['request']}/agree")
    assert decision["status"] == "done", decision


async def test_who_is_admin_for_an_hour_makes_no_other_admin_who_could_make_it_longer(node: Deciding) -> None:
    assert (await ask(node, "ada admins", "POST", "/v1/access/grants", GIVEN))[0] == 201
    _, waits = await ask(node, "sue finance", "POST", "/v1/access/grants", {**GIVEN, "for_s": 86_400})
    assert (await ask(node, "max finance", "POST", f"/v1/decisions/{waits['request']}/agree"))[0] == 403
    with (
        acting_as(Caller("jwt:max", "default", "viewer", "jwt")),
        pytest.raises(Forbidden, check=transcribed()),
    ):
        await AccessRegistry(node.level2.engine).create(
            ApiToken("4f1c", b"", "me", "default", "admin", 0.0, 0.0), 60.0
        )


async def test_a_guest_who_asks_for_roles_takes_little_room(node: Deciding) -> None:
    asked = {"role": "viewer", "reason": "please"}
    statuses = [(await ask(node, "gil", "POST", "/v1/access/grants", asked))[0] for _ in range(11)]
    assert statuses == [202] * 10 + [429]
    assert (await ask(node, "gus", "POST", "/v1/access/grants", asked))[0] == 202


async def test_a_grant_says_when_it_was_last_used(node: Deciding) -> None:
    async def used() -> list[bool]:
        await rights.report_grant_usage()
        found = (await ask(node, "ada admins", "GET", "/v1/access/grants"))[1]["grants"]
        return [each["used_at"] is not None for each in found]

    rights = CallAuthorizationService(node.ask, node.level2.engine.authorizer)
    for who, for_s in (("jwt:max", 3600), ("jwt:sue", 7200)):
        await ask(node, "ada admins", "POST", "/v1/access/grants", {**GIVEN, "who": who, "for_s": for_s})
    await ask(node, "ada admins", "GET", "/v1/access/why?who=sue&permission=audit:read")
    assert await used() == [False, False]
    await ask(node, "max finance", "GET", "/v1/access/rules")
    assert await used() == [True, False]


async def test_who_needs_an_agreement_to_change_access_looks_at_it_without(node: Deciding) -> None:
    text = (
        '@id("board") @agree("1 of board") forbid (principal, action == Action::"access:manage", resource);'
    )
    assert (await ask(node, "ada admins", "PUT", "/v1/access/rules", {"text": text}))[0] == 200
    for path in ("rules", "grants", "why?who=max&permission=look"):
        assert (await ask(node, "ada admins", "GET", f"/v1/access/{path}"))[0] == 200
    assert (await ask(node, "ada admins", "POST", "/v1/access/rules:plan", {"text": ""}))[0] == 200
    assert (await ask(node, "ada admins", "PUT", "/v1/access/rules", {"text": ""}))[0] == 202


async def test_who_is_admin_for_an_hour_permits_nothing_for_good(node: Deciding) -> None:
    assert (await ask(node, "ada admins", "POST", "/v1/access/grants", GIVEN))[0] == 201
    rule = '%s (principal == User::"sue", action, resource);'
    assert (await ask(node, "max finance", "PUT", "/v1/access/rules", {"text": rule % "forbid"}))[0] == 200
    status, waits = await ask(node, "max finance", "PUT", "/v1/access/rules", {"text": rule % "permit"})
    assert (status, waits["waits_for"]) == (202, ["1 of role:admin"])
    assert (await ask(node, "ada admins", "POST", f"/v1/decisions/{waits['request']}/agree"))[1][
        "status"
    ] == "done"
