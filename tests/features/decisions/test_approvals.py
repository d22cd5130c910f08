"""GET /v1/decisions: which approvals wait for somebody."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from tests.decisions_rig import Deciding, deciding
from tests.scenario.level2.test_decisions import waits
from tests.scenario.level2.test_running import edges, node
from tests.waiting import until
from thaiyyal.api.approvals.decisions import Approval
from thaiyyal.client import Client


@pytest.fixture
async def it(tmp_path: Path) -> AsyncIterator[Deciding]:
    async with deciding(tmp_path) as it:
        yield it


async def waiting(it: Deciding, workflow: str, *signals: str, **approval: Any) -> str:
    """An execution of this workflow, whose approval `boss` waits; `signals`: for these."""
    steps = [node("boss", "approval", **approval), node("end", "expression", expression="1")]
    payload = {"language": 2, "nodes": steps, "edges": edges("boss.approved>end")}
    async with it.client("art", "authors") as art:
        await art.register_workflow(payload, workflow_id=workflow)
        started = await art.start(workflow_id=workflow)
    await until(lambda: waits(it.level2, started.id) == list(signals or ["approval:boss"]))
    return started.id


async def of(client: Client) -> dict[str, Approval]:
    _, approvals = await client.decisions.list()
    return {each.execution_id: each for each in approvals}


async def test_everybody_sees_what_they_may_decide_the_newest_first(it: Deciding) -> None:
    anybody = await waiting(it, "expense")
    finance = await waiting(it, "trip", approvers=["group:finance"], timeout="1h")
    ann = await waiting(it, "order", "yes 5", approvers=["{{ 'ann' }}"], name="{{ 'yes ' + 5 }}")
    async with it.client("ann", "operators") as client:
        found = await of(client)
        assert list(found) == [ann, anybody]
        assert (found[ann].signal, found[ann].id) == ("yes 5", f"{ann}/signal:yes 5")
        plain = found[anybody]
        assert (plain.workflow_id, plain.step, plain.until) == ("expense", "boss", None)
        await client.signal(ann, found[ann].signal, {"approved": True})
        assert list(await of(client)) == [anybody]
    async with it.client("fay", "operators", "finance") as client:
        assert list(await of(client)) == [finance, anybody]
        assert (await of(client))[finance].until is not None
    async with it.client("fay", "finance") as client:
        assert await of(client) == {}, "who may send no signals decides nothing"


async def test_who_has_decided_or_started_it_is_asked_no_more(it: Deciding) -> None:
    both = await waiting(it, "expense", needed=2, not_starter=True)
    async with it.client("art", "authors") as art, it.client("ann", "operators") as ann:
        assert await of(art) == {}
        assert ((await of(ann))[both].agreed, (await of(ann))[both].missing) == ((), 2)
        await ann.signal(both, "approval:boss", {"approved": True})
        assert await of(ann) == {}
    async with it.client("bob", "operators") as bob:
        assert ((await of(bob))[both].agreed, (await of(bob))[both].missing) == (("jwt:ann",), 1)


async def test_rules_say_whose_executions_are_there(it: Deciding) -> None:
    await waiting(it, "payroll")
    refund = await waiting(it, "refund")
    async with it.client("root", "admins") as root:
        await root.access.put_rules(
            'permit (principal in Group::"support", action == Action::"executions:operate",'
            ' resource == Workflow::"refund");'
        )
    async with it.client("sue", "support") as sue:
        assert list(await of(sue)) == [refund]


async def test_of_many_the_newest_are_told(it: Deciding, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.features.approvals.change_requests.queries._LIST_MAX", 2)
    monkeypatch.setattr("node.features.approvals.change_requests.pending_approvals._SCAN_SLICE", 1)
    ids = [await waiting(it, "expense") for _ in range(3)]
    async with it.client("ann", "operators") as ann:
        assert list(await of(ann)) == ids[:0:-1]
