"""Tests `thaiyyal.client` with calls that need four-eyes approval."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from aiohttp import ClientSession, web
from aiohttp.test_utils import TestServer

from node.errors import Unavailable
from tests.support.rigs.approvals_rig import ONCE, ApprovalsNode, approvals_node, request_as, token
from tests.transcripts import transcribed
from thaiyyal import ApprovalOptions, ApprovalRequired, ChangeRequestNotExecuted, SyncClient
from thaiyyal.api.approvals.decisions import Approval, parse_approval_id
from thaiyyal.client import ApiError, Client, ResponseLost, RetrySettings

RULES = """
@id("payouts") @agree("1 of finance")
forbid (principal, action in [Action::"workflows:write", Action::"executions:start"], resource == Workflow::"payout");
@id("wages") @agree("1 of finance") @urgent("30m")
forbid (principal, action == Action::"workflows:write", resource == Workflow::"wages");
@id("values") @agree("1 of finance")
forbid (principal in Group::"operators", action == Action::"executions:operate", resource);
"""


def workflow(expression: str) -> dict[str, Any]:
    return {"language": 2, "nodes": [{"id": "a", "type": "expression", "data": {"expression": expression}}]}


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[ApprovalsNode]:
    async with approvals_node(tmp_path) as node:
        async with node.client("root", "admins") as root:
            await root.register_workflow(workflow("1"), workflow_id="payout")
            await root.access.put_rules(RULES)
        yield node


async def request_change(client: Client, expression: str = "2") -> str:
    with pytest.raises(ApprovalRequired) as waits:
        await client.register_workflow(workflow(expression), workflow_id="payout")
    return waits.value.request


async def test_a_call_that_needs_approval_raises_an_error_that_names_the_approvers(
    node: ApprovalsNode,
) -> None:
    async with node.client("art", "authors") as art:
        for call in (
            art.register_workflow(workflow("2"), workflow_id="payout"),
            art.start(workflow_id="payout"),
            art.run(workflow_id="payout"),
        ):
            with pytest.raises(ApprovalRequired, check=transcribed("payout", "finance", "rq-")) as waits:
                await call
            found = await art.approvals.get(waits.value.request)
            assert (waits.value.waits_for, waits.value.resource) == (("1 of finance",), "workflow payout")
            assert (found.until, found.status, found.may_approve) == (waits.value.until, "waiting", False)
        assert (await art.get_workflow("payout")).version == 1


async def test_a_call_is_executed_once_it_is_approved(node: ApprovalsNode) -> None:
    async with node.client("art", "authors") as art, node.client("fay", "finance") as fay:
        request = await request_change(art)
        waiting = asyncio.create_task(art.approvals.wait(request))
        [mine], _ = await fay.approvals.list()
        assert (mine.id, mine.by, mine.operation, mine.may_approve) == (
            request,
            "jwt:art",
            "registerWorkflow",
            True,
        )
        shown = await fay.approvals.get(request)
        assert shown.raw["before"] == workflow("1")
        assert shown.raw["request"]["body"]["workflow"] == workflow("2")
        done = await fay.approvals.approve(request, comment="as discussed")
        assert (done.status, done.waits_for, done.has_ended) == ("done", (), True)
        assert (await waiting).raw["agreed"][0]["comment"] == "as discussed"
        assert (await art.get_workflow("payout")).version == 2
        assert await fay.approvals.list() == ((), ())
        assert [each.id for each in (await fay.approvals.list(all=True))[0]] == [request]


async def test_a_rejected_or_withdrawn_call_is_not_executed(node: ApprovalsNode) -> None:
    async with node.client("art", "authors") as art, node.client("fay", "finance") as fay:
        refused = await fay.approvals.reject(await request_change(art), comment="too much")
        assert (refused.status, refused.outcome) == ("refused", transcribed("jwt:fay"))
        request = await request_change(art, "3")
        with pytest.raises(ApiError, match="forbidden"):
            await fay.approvals.withdraw(request)
        assert (await art.approvals.wait(request, timeout_s=0.01)).status == "waiting"
        assert (await art.approvals.withdraw(request)).status == "withdrawn"
        assert (await art.get_workflow("payout")).version == 1


async def test_the_sync_client_supports_change_requests(node: ApprovalsNode) -> None:
    def work() -> str:
        with SyncClient(node.address, token=token("art", "authors"), retry=ONCE) as art:
            with pytest.raises(ApprovalRequired) as waits:
                art.start(workflow_id="payout")
            [mine], _ = art.approvals.list()
            assert mine == art.approvals.list()[0][0]
            assert art.approvals.get(mine.id).id == waits.value.request
            art.approvals.withdraw(mine.id)
            return art.approvals.wait(mine.id).status

    assert await asyncio.to_thread(work) == "withdrawn"


@pytest.mark.parametrize("signal", ["approval:boss", "paid", "approval:signal:x", "signal:x", "approval:a/b"])
def test_the_id_of_an_approval_leads_to_its_signal(signal: str) -> None:
    approval = Approval("0001", "expense", "boss", signal, "", None, (), 1, {})
    assert parse_approval_id(approval.id) == ("0001", signal)
    assert (approval.id == "0001/boss") == (signal == "approval:boss")
    assert parse_approval_id("rq-17") == ("rq-17", "")


def requester_client(node: ApprovalsNode, group: str = "authors", address: str = "", **when: Any) -> Client:
    retry = RetrySettings(delay_first_s=0.001)
    return Client(
        address or node.address, token=token("art", group), retry=retry, approval=ApprovalOptions(**when)
    )


async def call_and_decide(
    node: ApprovalsNode, call: Callable[[Client], Awaitable[Any]], verb: str = "approve", **how: Any
) -> Any:
    """Make a call that waits for approval, let Fay decide it, and return the call's result."""
    requests: asyncio.Queue[ApprovalRequired] = asyncio.Queue()
    async with (
        requester_client(node, wait=True, on_wait=requests.put_nowait, **how) as art,
        node.client("fay", "finance") as fay,
    ):
        waiting = asyncio.ensure_future(call(art))
        await getattr(fay.approvals, verb)((await requests.get()).request, comment="so")
        return await waiting


@asynccontextmanager
async def proxy(
    node: ApprovalsNode, change: Callable[[str, int, Any], tuple[int, Any]]
) -> AsyncIterator[str]:
    """Run a proxy in front of the node and yield its address. `change` rewrites each response's status and body."""

    async def forward(request: web.Request) -> web.Response:
        sent = await request.read()
        async with session.request(
            request.method, node.address + request.raw_path, data=sent or None, headers=request.headers
        ) as answer:
            status, body = change(request.path, answer.status, await answer.json())
            return web.json_response(
                body, status=status, headers={"Location": answer.headers.get("Location", "")}
            )

    application = web.Application()
    application.router.add_route("*", "/{path:.*}", forward)
    async with ClientSession() as session, TestServer(application) as server:
        yield f"127.0.0.1:{server.port}"


async def test_a_waiting_client_gets_the_response_of_its_call(node: ApprovalsNode) -> None:
    made = await call_and_decide(
        node, lambda art: art.register_workflow(workflow("6 * 7"), workflow_id="payout")
    )
    assert (made.id, made.version) == ("payout", 2)
    assert (await call_and_decide(node, lambda art: art.run(workflow_id="payout"))).final_output == 42


async def test_a_long_response_is_complete_although_the_cluster_stores_only_part_of_it(
    node: ApprovalsNode,
) -> None:
    kept = await call_and_decide(node, lambda art: art.kv.put("long", "x" * 20_000), group="operators")
    assert (kept.revision > 0, kept.value) == (True, "x" * 20_000)


async def test_a_waiting_client_gets_an_error_on_rejection(node: ApprovalsNode) -> None:
    with pytest.raises(ChangeRequestNotExecuted, check=transcribed("rq-1", "jwt:fay", "so")):
        await call_and_decide(node, lambda art: art.start(workflow_id="payout"), "reject")


async def test_a_timeout_leaves_the_request_open(node: ApprovalsNode) -> None:
    async with requester_client(node, wait=True, timeout_s=0.01) as art:
        assert (await art.approvals.get(await request_change(art))).status == "waiting"


async def test_an_urgent_call_proceeds_if_its_rule_allows_it(node: ApprovalsNode) -> None:
    def work() -> None:
        when = ApprovalOptions(urgent="INC-812")
        with SyncClient(node.address, token=token("art", "authors"), approval=when) as art:
            assert art.register_workflow(workflow("1"), workflow_id="wages").version == 1
            assert [each.urgent for each in art.approvals.list()[0]] == ["INC-812"]
            with pytest.raises(ApprovalRequired) as waits:
                art.start(workflow_id="payout")
            assert "@urgent" in waits.value.not_urgent

    await asyncio.to_thread(work)


@pytest.mark.parametrize(
    ("group", "call"),
    [
        ("authors", lambda art, id: art.register_workflow(workflow("2"), workflow_id="payout")),
        ("authors", lambda art, id: art.start(workflow_id="payout")),
        ("authors", lambda art, id: art.start(workflow_id="payout", idempotency_key="order-1", wait_s=1)),
        ("operators", lambda art, id: art.cancel(id)),
        ("operators", lambda art, id: art.pause(id)),
        ("operators", lambda art, id: art.signal(id, "paid")),
    ],
)
async def test_a_call_whose_response_was_lost_creates_one_request(
    node: ApprovalsNode, group: str, call: Any
) -> None:
    async with node.client("root", "admins") as root:
        id = (await root.start({"language": 2, "nodes": [{"id": "boss", "type": "approval", "data": {}}]})).id
    statuses = [502, 502]
    async with (
        proxy(node, lambda path, status, body: (statuses.pop() if statuses else status, body)) as address,
        requester_client(node, group, address) as art,
    ):
        with pytest.raises(ApprovalRequired):
            await call(art, id)
        assert (statuses, len((await art.approvals.list())[0])) == ([], 1)


async def test_a_key_that_is_invalid_in_a_header_still_deduplicates(node: ApprovalsNode) -> None:
    async with node.client("root", "admins") as root:
        for key in ("Bestellung für Ann", '"quoted"'):
            assert len({(await root.start(workflow("1"), idempotency_key=key)).id for _ in range(2)}) == 1


async def test_an_approved_start_is_found_by_its_key(node: ApprovalsNode) -> None:
    first = await call_and_decide(
        node, lambda art: art.start(workflow_id="payout", idempotency_key="order-1")
    )
    async with node.client("art", "authors") as art:
        assert (await art.start(workflow_id="payout", idempotency_key="order-1")).id == first.id


async def test_repeating_a_rejected_start_reports_the_rejection(node: ApprovalsNode) -> None:
    async with node.client("art", "authors") as art, node.client("fay", "finance") as fay:
        with pytest.raises(ApprovalRequired):
            await art.start(workflow_id="payout", idempotency_key="order-1")
        await fay.approvals.reject("rq-1")
        with pytest.raises(ChangeRequestNotExecuted, match="refused"):
            await art.start(workflow_id="payout", idempotency_key="order-1")


async def test_a_lost_response_is_not_reported_as_a_failed_call(
    node: ApprovalsNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("thaiyyal.api.approvals.decisions._response_wait_s", 0.01)
    async with proxy(node, lambda path, status, body: (status, body | {"answer": None})) as address:
        with pytest.raises(ResponseLost, check=transcribed("rq-1")):
            await call_and_decide(node, lambda art: art.start(workflow_id="payout"), address=address)


async def test_a_wait_survives_an_unavailable_node(node: ApprovalsNode) -> None:
    away = [503] * 10

    def change(path: str, status: int, body: Any) -> tuple[int, Any]:
        return away.pop() if away and path.startswith("/v1/decisions/") else status, body

    async with proxy(node, change) as address:
        assert (await call_and_decide(node, lambda art: art.start(workflow_id="payout"), address=address)).id


async def test_a_stale_login_is_reported_and_not_retried(node: ApprovalsNode) -> None:
    asked: list[str] = []

    def change(path: str, status: int, body: Any) -> tuple[int, Any]:
        asked.append(path)
        return 401, {"code": "login_too_old", "what_to_do": "thaiyyal-node access login --fresh"}

    async with proxy(node, change) as address, requester_client(node, address=address, wait=True) as art:
        with pytest.raises(ApiError, match="login_too_old") as refused:
            await art.start(workflow_id="payout")
    assert (refused.value.what_to_do, asked) == ("thaiyyal-node access login --fresh", ["/v1/executions"])


async def test_a_resent_call_whose_response_is_lost_needs_no_second_approval(
    node: ApprovalsNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    approval_rule = """@id("door") @agree("1 of finance")
    forbid (principal in Group::"partners", action == Action::"workflows:write", resource);"""
    async with node.client("root", "admins") as root:
        await root.register_workflow(workflow("1"), workflow_id="free")
        await root.schedules.put("hook", {"workflow": "free", "when": {"hook": True}})
        await root.access.put_rules((await root.access.rules())["text"] + approval_rule)
    let_through = node.decisions._execute_resent

    async def loses(*given: Any) -> Any:
        await let_through(*given)
        raise Unavailable("the node went away")

    def agree(held: ApprovalRequired) -> None:
        tasks.append(
            asyncio.create_task(
                request_as(node, "fay finance", "POST", f"/v1/decisions/{held.request}/agree")
            )
        )

    monkeypatch.setattr(node.decisions, "_execute_resent", loses)
    tasks: list[asyncio.Task[Any]] = []
    when = ApprovalOptions(wait=True, on_wait=agree)
    async with Client(node.address, token=token("pat", "authors", "partners"), approval=when) as pat:
        with pytest.raises(ResponseLost):
            await pat.schedules.rotate_url("hook")
        assert [each.status for each in (await pat.approvals.list(all=True))[0]] == ["withdrawn", "done"]
    await asyncio.gather(*tasks)
