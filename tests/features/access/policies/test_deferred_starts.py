"""Access rules apply when a sub-workflow, trigger or alert starts, not only when it is saved."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlsplit

import pytest

from node.api.shared.notifications import notification_request, start_notification
from node.authorization.caller import Caller, acting_as
from node.coordinator.state.auth.principals import PRINCIPALS, Principal, Principals
from node.features.analytics.slos.queries import PutSloMutation
from node.features.analytics.slos.state import SLOS, SloTerms
from node.features.cost.budgets.queries import PutBudgetMutation
from node.features.cost.budgets.table import BUDGETS, BudgetTerms
from tests.support.nodes.embedded_node import Tenant
from tests.support.rigs.approvals_rig import ApprovalsNode, approvals_node, request_as
from tests.waiting import eventually
from thaiyyal.client import SyncClient

PLAIN = {"language": 2, "nodes": [{"id": "a", "type": "expression", "data": {"expression": "1"}}]}
FAILING = {"language": 2, "nodes": [{"id": "a", "type": "expression", "data": {"expression": "1 / 0"}}]}
START = 'action == Action::"executions:start"'
PAYOUT = f'{START}, resource == Workflow::"payout"'
MAY_ORDER = f'permit (principal, {START}, resource == Workflow::"order");'
AGREE = '@id("two") @agree("1 of group:finance")'
EXCEPT = f"forbid (principal, {PAYOUT}) unless"
NO_OPERATORS = f'forbid (principal in Group::"operators", {PAYOUT});'


def calling(name: str) -> dict[str, Any]:
    return {"language": 2, "nodes": [{"id": "sub", "type": "sub_workflow", "data": {"workflow_id": name}}]}


async def register(node: ApprovalsNode, id: str, workflow: dict[str, Any]) -> None:
    status, answer = await request_as(
        node, "ada admins", "POST", "/v1/workflows", {"id": id, "workflow": workflow}
    )
    assert status < 300, answer


async def put(node: ApprovalsNode, text: str) -> None:
    status, answer = await request_as(
        node, "ada admins", "PUT", "/v1/access/rules", {"text": text, "remove_all": True}
    )
    assert status == 200, answer


async def outcome(node: ApprovalsNode, who: str, path: str, body: Any) -> tuple[str, str]:
    """Start or retry an execution, and return its id with its error code or status."""
    status, answer = await request_as(node, who, "POST", path, body)
    assert status < 300, answer
    view = await node.v2.end(answer["id"])
    return view.id, view.error.code if view.error else view.status


async def run(node: ApprovalsNode, who: str, workflow_id: str = "order") -> tuple[str, str]:
    return await outcome(node, who, "/v1/executions", {"workflow_id": workflow_id})


async def retry(node: ApprovalsNode, who: str, id: str) -> str:
    return (await outcome(node, who, f"/v1/executions/{id}/retry", {}))[1]


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[ApprovalsNode]:
    async with approvals_node(tmp_path) as node:
        await register(node, "payout", PLAIN)
        await register(node, "order", calling("payout"))
        yield node


async def test_a_rule_that_is_added_after_registration_stops_the_sub_workflow(node: ApprovalsNode) -> None:
    await register(node, "computed", calling("{{ 'pay' + 'out' }}@1"))
    await register(node, "outer", calling("order"))
    await put(node, NO_OPERATORS)

    for workflow in ("order", "computed", "outer"):
        assert (await run(node, "olga operators", workflow))[1] == "forbidden"
    listed = (await request_as(node, "ada admins", "GET", "/v1/executions"))[1]["executions"]
    assert {each["workflow_id"] for each in listed} == {"order", "computed", "outer"}
    assert (await run(node, "art authors", "outer"))[1] == "completed"


@pytest.mark.parametrize(
    ("who", "rule", "expected"),
    [
        ("sue support", MAY_ORDER, "completed"),
        ("sue support", f"{MAY_ORDER} {AGREE} forbid (principal, {PAYOUT});", "forbidden"),
        ("olga operators", f'{EXCEPT} {{ principal in Role::"author" }};', "forbidden"),
        ("fay operators finance", f'{EXCEPT} {{ principal in Group::"finance" }};', "completed"),
        ("olga operators", f"{AGREE} forbid (principal, {PAYOUT});", "forbidden"),
        ("olga operators", f'{EXCEPT} {{ context.address.isInRange(ip("10.0.0.0/8")) }};', "completed"),
        ("olga operators", f"forbid (principal, {PAYOUT}) when {{ context.login_age > 60 }};", "completed"),
    ],
)
async def test_only_a_rule_that_forbids_the_user_denies_a_child(
    node: ApprovalsNode, who: str, rule: str, expected: str
) -> None:
    await put(node, rule)
    assert (await run(node, who))[1] == expected


async def test_a_rule_can_allow_a_workflow_only_as_the_child_of_another(node: ApprovalsNode) -> None:
    await register(node, "other", calling("payout"))
    await put(node, f'{EXCEPT} {{ context.parent == "order" }};')
    await register(node, "order", calling("payout@1"))
    await register(node, "outer", calling("order"))

    outcomes = [(await run(node, "olga operators", id))[1] for id in ("order", "outer", "other")]
    assert outcomes == ["completed", "completed", "forbidden"]
    for body in ({"workflow_id": "payout"}, {"workflow": calling("payout") | {"workflow_id": "order"}}):
        assert (await request_as(node, "art authors", "POST", "/v1/executions", body))[0] == 403


async def test_the_approval_of_the_parent_covers_a_child_under_the_same_rule(node: ApprovalsNode) -> None:
    id, _ = await run(node, "olga operators")
    parent, _ = await node.v2.engine.executions.ended(id)
    await put(node, f"{AGREE} forbid (principal, {START}, resource);")
    assert node.v2.engine.deferred_starts.why_no_child(parent, "payout") == ""


async def test_a_retry_acts_on_behalf_of_the_user_who_retried_last(node: ApprovalsNode) -> None:
    await register(node, "payout", FAILING)
    await put(node, NO_OPERATORS)
    id, first = await run(node, "art authors")
    retries = [await retry(node, who, id) for who in ("olga operators", "art authors", "olga operators")]
    assert [first, *retries] == ["expression", "forbidden", "expression", "forbidden"]


async def test_a_denied_retry_does_not_lose_a_child_with_effects(node: ApprovalsNode) -> None:
    await register(node, "broken", FAILING)
    await register(node, "payout", calling("broken"))  # A workflow with a child counts as having effects.
    await put(node, NO_OPERATORS)
    id, first = await run(node, "art authors")
    retries = [await retry(node, who, id) for who in ("olga operators", "art authors")]
    assert [first, *retries] == ["expression", "forbidden", "expression"]
    listed = (await request_as(node, "ada admins", "GET", "/v1/executions"))[1]["executions"]
    assert [each["workflow_id"] for each in listed].count("payout") == 1


async def test_a_user_whose_role_is_unknown_is_denied_only_by_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Release 0.22.0 stored no roles or groups.
    monkeypatch.setattr("node.coordinator.run.commands.tenants.StorePrincipal.apply", lambda *_: None)
    async with approvals_node(tmp_path) as node:
        await register(node, "payout", PLAIN)
        await register(node, "order", calling("payout"))
        await put(
            node,
            f'{EXCEPT} {{ principal in Group::"finance" }};forbid (principal == User::"olga", {PAYOUT});',
        )
        # A new leader has seen no login yet.
        node.v2.engine.authorizer.logins.record = lambda login: None
        assert (await run(node, "fay operators finance"))[1] == "completed"
        assert (await run(node, "olga operators finance"))[1] == "forbidden"
        assert not PRINCIPALS.of(node.v2.engine.state)


async def test_an_alert_is_denied_by_the_stored_groups_of_its_owner(node: ApprovalsNode) -> None:
    await run(node, "olga operators")
    await put(node, NO_OPERATORS)
    engine = node.v2.engine
    engine.authorizer.logins._newest.clear()  # A new leader has seen no login yet.

    async def alert(owner: str) -> tuple[str, str]:
        by = Caller("budget:shop", "default", "", "budget")
        return await start_notification(
            engine.starts.start, notification_request("payout", {}, owner, by), owner
        )

    assert [bool(each) for each in await alert("jwt:olga")] == [False, True]
    assert [bool(each) for each in await alert("jwt:ada")] == [True, False]


def test_the_table_of_principals_drops_its_oldest_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.coordinator.state.auth.principals.principals_max", 10)
    rows = Principals()
    for number in range(11):
        rows.put(("shop", str(number)), Principal("viewer", False, (), 0.0, stored_at=number))
    assert [subject for _, subject in rows] == [str(number) for number in range(1, 11)]


def denied_workflows(tenant: Tenant) -> list[str]:
    """Return the workflow of each trigger that `GET /v1/blockers` lists as denied."""
    found = tenant.request("GET", "/v1/blockers")["blockers"]
    return [each["workflow"] for each in found if each["code"] == "trigger_denied" and each["needs_action"]]


def test_a_webhook_runs_on_behalf_of_the_user_who_saved_it(tenant: Tenant) -> None:
    def deliver(name: str) -> Any:
        path = urlsplit(tenant.request("GET", f"/v1/schedules/{name}")["address"]).path
        return tenant.request("POST", path, {})["execution_id"]

    def ended(id: str) -> Any:
        return tenant.request("GET", f"/v1/executions/{id}?wait_s=30")

    hooks = {name: {"workflow": name, "when": {"hook": True}} for name in ("payout", "order")}
    with tenant.client() as admin:
        for id, workflow in (("payout", PLAIN), ("order", calling("payout"))):
            tenant.request("POST", "/v1/workflows", {"id": id, "workflow": workflow})
        art = admin.access.create_token("art", role="author")
        with SyncClient(tenant.address, token=art.text) as author:
            for name, hook in hooks.items():
                author.schedules.put(name, hook)
        admin.access.put_rules(f'forbid (principal == Token::"{art.id}", {PAYOUT});')

        assert denied_workflows(tenant) == ["payout"]
        with pytest.raises(HTTPError) as denied:
            deliver("payout")
        assert denied.value.code == 503
        assert art.id.encode() not in denied.value.read()
        assert ended(deliver("order"))["error"]["code"] == "forbidden"

        for name, hook in hooks.items():
            admin.schedules.put(name, hook)  # The definition is unchanged, but the owner changes.
            assert ended(deliver(name))["status"] == "completed"
        assert denied_workflows(tenant) == []


def test_a_failure_handler_and_its_children_start_on_behalf_of_the_failed_executions_user(
    tenant: Tenant,
) -> None:
    with tenant.client() as admin:
        art = admin.access.create_token("art", role="operator")
        for id, workflow in (("payout", PLAIN), ("order", calling("payout"))):
            admin.register_workflow(workflow, workflow_id=id)
            admin.register_workflow(FAILING | {"policy": {"on_failure": id}}, workflow_id=f"fails-{id}")
        admin.access.put_rules(f'forbid (principal == Token::"{art.id}", {PAYOUT});')
        with SyncClient(tenant.address, token=art.text) as operator:
            for id in ("payout", "order"):
                operator.start(workflow_id=f"fails-{id}")
        [denied] = eventually(lambda: admin.failure_handler.get().unhandled, timeout_s=30)
        [order] = eventually(
            lambda: tenant.request("GET", "/v1/executions?workflow=order&status=failed")["executions"],
            timeout_s=30,
        )
        assert denied.handler == "payout"
        assert art.id in denied.problem
        assert tenant.request("GET", f"/v1/executions/{order['id']}")["error"]["code"] == "forbidden"
        admin.access.put_rules("", remove_all=True)
        eventually(lambda: not admin.failure_handler.get().pending, timeout_s=30)


def test_a_trigger_of_a_revoked_token_stops_only_if_a_rule_forbids_it(tenant: Tenant) -> None:
    with tenant.client() as admin:
        admin.register_workflow(PLAIN, workflow_id="payout")
        art = admin.access.create_token("art", role="author")
        with SyncClient(tenant.address, token=art.text) as author:
            url = author.schedules.put("hook", {"workflow": "payout", "when": {"hook": True}}).webhook_url
            author.schedules.put("event", {"workflow": "payout", "when": {"event": "paid"}})
        admin.access.revoke_token(art.id)

        admin.access.put_rules(f'{EXCEPT} {{ principal in Role::"author" }};')
        assert tenant.request("POST", urlsplit(url).path, {})["execution_id"]
        assert denied_workflows(tenant) == []
        admin.access.put_rules(f"forbid (principal, {PAYOUT});")
        assert denied_workflows(tenant) == ["payout"], "an event starts on behalf of its sender"


@pytest.mark.parametrize("kind", ["slo", "budget"])
async def test_saving_an_unchanged_alert_takes_it_over_only_from_a_restricted_owner(
    node: ApprovalsNode, kind: str
) -> None:
    engine = node.v2.engine

    async def save(name: str) -> str:
        with acting_as(Caller(f"jwt:{name}", "default", "admin", "jwt", everywhere=True)):
            if kind == "slo":
                await PutSloMutation(
                    "default", "fast", SloTerms("order", 0.0, 0.9, 3600.0), "payout"
                ).execute(engine, False)
                return SLOS.of(engine.state)["default", "fast"].changed_by
            key = "default", "", "day"
            await PutBudgetMutation(key, BudgetTerms("1", notify="payout"), ["amount"]).execute(engine, False)
            return BUDGETS.of(engine.state)[key].changed_by

    assert [await save("bob"), await save("ada")] == ["jwt:bob", "jwt:bob"]
    await put(node, f'forbid (principal == User::"bob", {PAYOUT});')
    assert await save("ada") == "jwt:ada"


async def test_a_backfill_of_a_denied_user_is_a_blocker(node: ApprovalsNode) -> None:
    nightly = {"workflow": "payout", "when": {"cron": "0 0 * * *"}}
    assert (await request_as(node, "ada admins", "PUT", "/v1/schedules/nightly", nightly))[0] < 300
    days = {"from": "2026-01-01", "to": "2026-01-02"}
    assert (await request_as(node, "olga operators", "POST", "/v1/schedules/nightly/backfills", days))[
        0
    ] < 300
    await put(node, NO_OPERATORS)
    found = (await request_as(node, "ada admins", "GET", "/v1/blockers"))[1]["blockers"]
    assert [(each["code"], "jwt:olga" in each["text"]) for each in found] == [("trigger_denied", True)]
