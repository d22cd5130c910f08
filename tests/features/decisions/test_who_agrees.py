"""Whose agreement counts: of the group that is asked, of each person once."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.decisions_rig import Deciding, ask, deciding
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
async def node(tmp_path: Path) -> AsyncIterator[Deciding]:
    async with deciding(tmp_path) as node:
        assert (await ask(node, "ada admins", "PUT", "/v1/access/rules", {"text": RULES}))[0] == 200
        yield node


async def held(node: Deciding, who: str) -> str:
    status, waits = await ask(node, who, "PUT", "/v1/kv/a", {"value": 1})
    assert status == 202, waits
    return f"/v1/decisions/{waits['request']}"


async def test_a_token_with_the_name_of_a_group_is_not_in_it(node: Deciding) -> None:
    path = await held(node, "art authors")
    status, refused = await ask(node, "finance admins-inside", "POST", f"{path}/agree")
    assert (status, refused["detail"]) == (403, transcribed("finance"))


async def test_who_has_left_the_group_does_not_count(node: Deciding) -> None:
    path = await held(node, "art authors")
    assert (await ask(node, "fay finance", "POST", f"{path}/agree"))[1]["status"] == "waiting"
    assert (await ask(node, "fay", "GET", "/v1/whoami"))[0] == 200
    _, second = await ask(node, "fred finance", "POST", f"{path}/agree")
    assert (second["status"], [each["by"] for each in second["agreed"]]) == ("waiting", ["jwt:fred"])
    assert (await ask(node, "fran finance", "POST", f"{path}/agree"))[1]["status"] == "done"


async def test_who_may_make_tokens_counts_once_whatever_they_are_called(node: Deciding) -> None:
    path = await held(node, "olga operators")
    assert (await ask(node, "ada admins", "POST", f"{path}/agree"))[1]["status"] == "waiting"
    status, refused = await ask(node, "another admins-inside", "POST", f"{path}/agree")
    assert status == 403
    assert refused["detail"] == transcribed("jwt:ada")
    assert (await ask(node, "bob admins", "POST", f"{path}/agree"))[1]["status"] == "done"


async def test_an_admin_of_a_tenant_neither_sees_nor_decides_what_is_done_to_the_cluster(
    node: Deciding,
) -> None:
    status, waits = await ask(node, "eve admins-everywhere", "PUT", "/v1/access/quotas/shop", {})
    assert (status, waits["thing"]) == (202, "the cluster")
    path = f"/v1/decisions/{waits['request']}"
    assert (await ask(node, "ada admins", "GET", path))[0] == 404
    assert (await ask(node, "ada admins", "POST", f"{path}/agree"))[0] == 404
    assert (await ask(node, "ben admins-everywhere", "GET", "/v1/decisions"))[1]["decisions"][0]["may_agree"]


async def test_who_has_lost_the_role_does_not_count(node: Deciding) -> None:
    path = await held(node, "olga operators")
    given = {"role": "admin", "reason": "INC-812", "who": "jwt:max"}
    _, grant = await ask(node, "ada admins", "POST", "/v1/access/grants", given)
    assert (await ask(node, "max finance", "POST", f"{path}/agree"))[1]["status"] == "waiting"
    assert (await ask(node, "ada admins", "DELETE", f"/v1/access/grants/{grant['id']}"))[0] == 204
    _, second = await ask(node, "bob admins", "POST", f"{path}/agree")
    assert (second["status"], [each["by"] for each in second["agreed"]]) == ("waiting", ["jwt:bob"])


async def test_who_is_kept_out_by_a_rule_agrees_to_nothing(node: Deciding) -> None:
    path = await held(node, "art authors")
    wall = '@id("office") forbid (principal in Group::"contractors", action, resource);'
    assert (await ask(node, "ada admins", "PUT", "/v1/access/rules", {"text": RULES + wall}))[0] == 200
    for method, target in (("GET", "/v1/decisions"), ("GET", path), ("POST", f"{path}/agree")):
        status, refused = await ask(node, "con finance-contractors", method, target)
        assert (status, refused["detail"]) == (403, transcribed("office"))
    assert (await ask(node, "con finance-contractors", "GET", "/v1/whoami"))[0] == 200


async def test_an_admin_sees_no_call_to_a_workflow_that_is_not_there_for_them(node: Deciding) -> None:
    more = """@id("wages") @agree("1 of finance") forbid (principal, action, resource == Workflow::"wages");
    forbid (principal == User::"bob", action, resource == Workflow::"wages");"""
    text = RULES + more.replace("principal, action,", 'principal, action == Action::"workflows:write",')
    assert (await ask(node, "ada admins", "PUT", "/v1/access/rules", {"text": text}))[0] == 200
    body = {"id": "wages", "workflow": {"language": 2, "nodes": []}}
    assert (await ask(node, "art authors", "POST", "/v1/workflows", body))[0] == 202
    seen = [
        (await ask(node, f"{who} admins", "GET", "/v1/decisions"))[1]["decisions"] for who in ("ada", "bob")
    ]
    assert list(map(len, seen)) == [1, 0]
