"""Tests that `GET /v1/decisions` lists the approvals that wait for the caller."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from node.coordinator.run.approvals import decisions
from node.coordinator.state.executions.execution import Stage
from node.coordinator.state.executions.scopes import scopes_of
from node.features.approvals.change_requests import involved_approvals
from node.schema.feature_levels import LEVEL_0_23
from tests.scenario.language_v2.test_decisions import waits
from tests.scenario.language_v2.test_execution import edges, node
from tests.support.rigs.approvals_rig import ApprovalsNode, approvals_node, request_as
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
    await until(lambda: waits(it.v2, started.id) == list(signals or ["approval:boss"]))
    return started.id


async def waiting_loop(it: ApprovalsNode, count: int) -> str:
    """Start a loop with one approval for each of `count` items, and return its ID once they all wait."""
    steps = [
        node("each", "for_each", items=list(range(count)), max_concurrency=count),
        node("boss", "approval"),
    ]
    payload = {"language": 2, "nodes": steps, "edges": edges("each.item>boss")}
    async with it.client("art", "authors") as art:
        started = await art.start(payload)

    def waiting_items() -> int:
        scopes = scopes_of(it.v2.engine.replica.state.executions[started.id])
        return sum(each.stage == Stage.SIGNAL for scope in scopes for each in scope.attempts.values())

    await until(lambda: waiting_items() == count)
    return started.id


async def approvals_for(client: Client) -> dict[str, Approval]:
    _, approvals = await client.approvals.list()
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
        assert ((await approvals_for(ann))[both].approved_by, (await approvals_for(ann))[both].missing) == (
            (),
            2,
        )
        await ann.signal(both, "approval:boss", {"approved": True})
        assert await approvals_for(ann) == {}
    async with it.client("bob", "operators") as bob:
        assert ((await approvals_for(bob))[both].approved_by, (await approvals_for(bob))[both].missing) == (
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


async def test_the_client_lists_every_approval_of_a_long_loop(
    it: ApprovalsNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.features.approvals.change_requests.pending_approvals._SCAN_SLICE", 7)
    older = await waiting(it, "expense")
    loop = await waiting_loop(it, 205)
    async with it.client("ann", "operators") as ann:
        _, approvals = await ann.approvals.list()
    assert [each.details_id for each in approvals] == [
        *(f"{loop}/boss@{item}" for item in range(205)),
        f"{older}/boss",
    ]
    assert not approvals.truncated


async def test_deciding_the_approvals_of_a_page_does_not_shift_the_next_page(it: ApprovalsNode) -> None:
    await waiting_loop(it, 4)
    _, first = await request_as(it, "ann operators", "GET", "/v1/decisions?limit=2")
    async with it.client("ann", "operators") as ann:
        for each in (await ann.approvals.list())[1][:2]:
            await ann.approvals.decide(each.details_id, "approved")
    _, second = await request_as(
        it, "ann operators", "GET", f"/v1/decisions?limit=2&cursor={first['cursor']}"
    )
    pages = [([each["path"] for each in page["approvals"]], page["truncated"]) for page in (first, second)]
    assert (pages, second["cursor"]) == ([([[0], [1]], True), ([[2], [3]], False)], None)


async def test_deciding_one_item_of_a_loop_visits_the_others_only_for_the_response(
    it: ApprovalsNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop, scans = await waiting_loop(it, 5), []
    monkeypatch.setattr(decisions, "scopes_of", lambda x: scans.append(x.id) or scopes_of(x))
    async with it.client("ann", "operators") as ann:
        await ann.signal(loop, "approval:boss", {"approved": True}, step="boss", path=[3])
        assert scans == [loop]
        assert [each.path for each in (await ann.approvals.list())[1]] == [(0,), (1,), (2,), (4,)]


async def test_one_cursor_continues_the_change_requests_and_the_approvals(it: ApprovalsNode) -> None:
    executions = [await waiting(it, "expense") for _ in range(2)]
    rule = '@agree("1 of finance") forbid (principal, action == Action::"executions:operate", resource) '
    rules = {"text": '@id("pairs") ' + rule + 'when { principal in Group::"authors" };'}
    assert (await request_as(it, "ada admins", "PUT", "/v1/access/rules", rules))[0] == 200
    requests = [
        (await request_as(it, "art authors", "PUT", f"/v1/kv/{key}", {"value": 1}))[1]["request"]
        for key in "abc"
    ]
    pages, cursor = [], ""
    while cursor is not None:
        _, page = await request_as(it, "ada admins", "GET", f"/v1/decisions?limit=1&cursor={cursor}")
        pages.append(
            [each["id"] for each in page["decisions"]] + [each["execution_id"] for each in page["approvals"]]
        )
        cursor = page["cursor"]
    assert pages == [[requests[2], executions[1]], [requests[1], executions[0]], [requests[0]]]


@pytest.mark.parametrize("cursor", ["x", "e30", "é", "Wy0xXQ"])
async def test_an_invalid_cursor_is_rejected(it: ApprovalsNode, cursor: str) -> None:
    status, problem = await request_as(it, "ann operators", "GET", f"/v1/decisions?cursor={quote(cursor)}")
    assert (status, problem["code"]) == (400, "invalid_query")


async def test_a_list_that_an_older_leader_could_not_continue_is_marked_as_truncated(tmp_path: Path) -> None:
    async with approvals_node(tmp_path, level=LEVEL_0_23) as it:
        await waiting_loop(it, 201)
        async with it.client("ann", "operators") as ann:
            _, approvals = await ann.approvals.list()
    assert (len(approvals), approvals.truncated) == (200, True)


async def history_of(client: Client, limit: int) -> list[Approval]:
    found, cursor = await client.approvals.history(limit=limit)
    while cursor is not None:
        page, cursor = await client.approvals.history(limit=limit, cursor=cursor)
        found += page
    return list(found)


@pytest.mark.parametrize("limit", [1, 50])
async def test_the_history_has_the_approvals_that_a_caller_requested_decided_or_delegated(
    it: ApprovalsNode, limit: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(involved_approvals, "executions_max", 2)
    decided, delegated, other = [
        await waiting(it, workflow, approvers=[approver])
        for workflow, approver in (("a", "ann"), ("b", "ann"), ("c", "bob"))
    ]
    loop = await waiting_loop(it, 3)
    async with it.client("ann", "operators") as ann, it.client("art", "authors") as art:
        await ann.signal(decided, "approval:boss", {"approved": True})
        await ann.wait(decided)
        await ann.approvals.delegate(f"{delegated}/boss", "bob")
        assert [
            (each.execution_id, each.status, each.may_answer) for each in await history_of(ann, limit)
        ] == [
            *[(loop, "waiting", True)] * 3,
            (delegated, "waiting", False),
            (decided, "decided", False),
        ]
        assert (await ann.approvals.details(f"{delegated}/boss")).raw["has_delegated"]
        requested = await history_of(art, limit)
        assert [each.execution_id for each in requested] == [loop, loop, loop, other, delegated, decided]
        assert {each.requested_by for each in requested} == {("jwt:art",)}
