"""Rules that ask for an agreement, while calls wait and while they are changed."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from node.authorization.policies import PoliciesInvalid, parse_policies
from tests.decisions_rig import Deciding, ask, deciding
from tests.transcripts import transcribed

RULES = """
@id("payouts") @agree("1 of finance") @urgent("30m")
forbid (principal, action == Action::"workflows:write", resource == Workflow::"payout");
"""
BEFORE_ALL = """
@id("payouts") @agree("1 of friends")
forbid (principal, action == Action::"workflows:write", resource == Workflow::"nothing");
"""
PAYOUT = {"language": 2, "nodes": [{"id": "a", "type": "expression", "data": {"expression": "1"}}]}


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Deciding]:
    async with deciding(tmp_path) as node:
        assert (await ask(node, "ada admins", "PUT", "/v1/access/rules", {"text": RULES}))[0] == 200
        yield node


async def put(node: Deciding, who: str, text: str, where: str = "access") -> tuple[int, Any]:
    return await ask(node, who, "PUT", f"/v1/{where}/rules", {"text": text})


@pytest.mark.parametrize(
    "rule",
    [
        '@id("grants") forbid (principal, action, resource);',
        '@agree("1 of finance") forbid (principal, action, resource);',
    ],
)
def test_a_rule_that_people_agree_for_has_a_name_of_its_own(rule: str) -> None:
    with pytest.raises(PoliciesInvalid, check=transcribed()):
        parse_policies(rule)


async def test_a_rule_of_all_tenants_does_not_stand_in_for_one_with_its_name(node: Deciding) -> None:
    assert (await put(node, "eve admins-everywhere", BEFORE_ALL, "cluster"))[0] == 200
    status, waits = await put(node, "ada admins", "")
    assert (status, waits["waits_for"]) == (202, ["1 of finance"])
    agreed = await ask(node, "fay finance", "POST", f"/v1/decisions/{waits['request']}/agree")
    assert agreed[1]["status"] == "done", agreed


async def test_however_urgent_it_is_a_rule_is_lifted_by_those_whom_it_asks(node: Deciding) -> None:
    status, waits = await put(node, "ada admins", "")
    assert status == 202
    path = f"/v1/decisions/{waits['request']}/urgent"
    status, refused = await ask(node, "ada admins", "POST", path, {"reason": "INC-812"})
    assert (status, refused["code"]) == (403, "forbidden")
    assert (await ask(node, "ada admins", "GET", "/v1/access/rules"))[1]["text"] == RULES


async def test_who_agreed_to_less_than_a_rule_asks_for_now_has_agreed_to_nothing(node: Deciding) -> None:
    status, waits = await ask(
        node, "art authors", "POST", "/v1/workflows", {"id": "payout", "workflow": PAYOUT}
    )
    assert status == 202
    status, change = await put(node, "ada admins", RULES.replace("1 of", "2 of"))
    assert (await ask(node, "fay finance", "POST", f"/v1/decisions/{change['request']}/agree"))[0] == 200
    agreed = await ask(node, "fay finance", "POST", f"/v1/decisions/{waits['request']}/agree")
    assert agreed[1]["status"] == "void", agreed
    assert agreed[1]["outcome"] == transcribed("payouts", "2", "finance")


async def test_rules_of_all_tenants_that_were_changed_meanwhile_stay(node: Deciding) -> None:
    eve = "eve admins-everywhere"
    assert (await put(node, eve, BEFORE_ALL, "cluster"))[0] == 200
    status, waits = await put(node, eve, "", "cluster")
    assert (status, waits["waits_for"]) == (202, ["1 of friends"])
    wall = '@id("wall") forbid (principal, action == Action::"audit:read", resource);'
    assert (await put(node, eve, BEFORE_ALL + wall, "cluster"))[0] == 200
    agreed = await ask(node, "fred friends", "POST", f"/v1/decisions/{waits['request']}/agree")
    assert agreed[1]["status"] == "void", agreed
    assert (await ask(node, eve, "GET", "/v1/cluster/rules"))[1]["text"] == BEFORE_ALL + wall


async def test_rules_of_a_tenant_permit_nothing_that_is_done_to_the_cluster(node: Deciding) -> None:
    everything = f"{RULES}permit (principal, action, resource);"
    assert (await put(node, "ada admins", everything))[0] == 200
    assert (await put(node, "ada admins", "", "cluster"))[0] == 403
    assert (await put(node, "eve admins-everywhere", everything, "cluster"))[0] == 200
    assert (await put(node, "ada admins", everything, "cluster"))[0] == 200
