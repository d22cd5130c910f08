"""Tests that `GET /v1/decisions` lists the approvals that wait for the caller."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from tests.scenario.language_v2.test_decisions import waits
from tests.scenario.language_v2.test_execution import edges, node
from tests.support.rigs.approvals_rig import ApprovalsNode, approvals_node
from tests.waiting import until
from thaiyyal.api.approvals.decisions import Approval
from thaiyyal.client import Client


@pytest.fixture
async def it(tmp_path: Path) -> AsyncIterator[ApprovalsNode]:
    async with approvals_node(tmp_path) as it:
        yield it


async def waiting(it: ApprovalsNode, workflow: str, *signals: str, **approval: Any) -> str:
    """Start an execution, and return its ID once its approval `boss` waits. `signals` are the expected
    signal names.
    """
    steps = [node("boss", "approval", **approval), node("end", "expression", expression="1")]
    payload = {"language": 2, "nodes": steps, "edges": edges("boss.approved>end")}
    async with it.client("art", "authors") as art:
        await art.register_workflow(payload, workflow_id=workflow)
        started = await art.start(workflow_id=workflow)
    await until(lambda: waits(it.level2, started.id) == list(signals or ["approval:boss"]))
    return started.id


async def approvals_for(client: Client) -> dict[str, Approval]:
    _, approvals = await client.decisions.list()
    return {each.execution_id: each for each in approvals}


async def test_callers_see_the_approvals_that_they_may_decide_newest_first(it: ApprovalsNode) -> None:
    anybody = await waiting(it, "expense")
    finance = await waiting(it, "trip", approvers=["group:finance"], timeout="1h")
    ann = await waiting(it, "order", "yes 5", approvers=["{{ 'ann' }}"], name="{{ 'yes ' + 5 }}")
    async with it.client("ann", "operators") as client:
        found = await approvals_for(client)
        assert list(found) == [ann, anybody]
        assert (found[ann].signal, found[ann].id) == ("yes 5", f"{ann}/signal:yes 5")
        plain = found[anybody]
        assert (plain.workflow_id, plain.step, plain.until) == ("expense", "boss", None)
        await client.signal(ann, found[ann].signal, {"approved": True})
        assert list(await approvals_for(client)) == [anybody]
    async with it.client("fay", "operators", "finance") as client:
        assert list(await approvals_for(client)) == [finance, anybody]
        assert (await approvals_for(client))[finance].until is not None
    async with it.client("fay", "finance") as client:
        assert await approvals_for(client) == {}, "who may send no signals decides nothing"


async def test_an_approval_is_not_listed_for_its_starter_or_for_those_who_have_decided(
    it: ApprovalsNode,
) -> None:
    both = await waiting(it, "expense", needed=2, not_starter=True)
    async with it.client("art", "authors") as art, it.client("ann", "operators") as ann:
        assert await approvals_for(art) == {}
        assert ((await approvals_for(ann))[both].agreed, (await approvals_for(ann))[both].missing) == ((), 2)
        await ann.signal(both, "approval:boss", {"approved": True})
        assert await approvals_for(ann) == {}
    async with it.client("bob", "operators") as bob:
        assert ((await approvals_for(bob))[both].agreed, (await approvals_for(bob))[both].missing) == (
            ("jwt:ann",),
            1,
        )


async def test_policies_decide_which_executions_are_listed(it: ApprovalsNode) -> None:
    await waiting(it, "payroll")
    refund = await waiting(it, "refund")
    async with it.client("root", "admins") as root:
        await root.access.put_rules(
            'permit (principal in Group::"support", action == Action::"executions:operate",'
            ' resource == Workflow::"refund");'
        )
    async with it.client("sue", "support") as sue:
        assert list(await approvals_for(sue)) == [refund]


async def test_a_long_list_is_limited_to_the_newest_approvals(
    it: ApprovalsNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.features.approvals.change_requests.queries._LIST_MAX", 2)
    monkeypatch.setattr("node.features.approvals.change_requests.pending_approvals._SCAN_SLICE", 1)
    ids = [await waiting(it, "expense") for _ in range(3)]
    async with it.client("ann", "operators") as ann:
        assert list(await approvals_for(ann)) == ids[:0:-1]
