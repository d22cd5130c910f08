"""Tests that a workflow's policies apply on every path to it, and that a denial says what to do."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.support.rigs.approvals_rig import ApprovalsNode, approvals_node, request_as, token
from tests.transcripts import transcribed
from tests.waiting import until

PLAIN = {"language": 2, "nodes": [{"id": "a", "type": "expression", "data": {"expression": "1"}}]}
NO_START = (
    '@id("wall") forbid (principal, action == Action::"executions:start", resource == Workflow::"payout");'
)
SUPPORT = """permit (principal in Group::"support", action in [Action::"executions:read", Action::"workflows:write"],
  resource == Workflow::"refund");"""


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[ApprovalsNode]:
    async with approvals_node(tmp_path) as node:
        for id in ("payout", "free"):
            assert (
                await request_as(node, "ada admins", "POST", "/v1/workflows", {"id": id, "workflow": PLAIN})
            )[0] == 201
        yield node


async def put(node: ApprovalsNode, text: str) -> None:
    status, answer = await request_as(
        node, "ada admins", "PUT", "/v1/access/rules", {"text": text, "remove_all": not text}
    )
    assert status == 200, answer


def calling(name: str) -> dict[str, Any]:
    return {"language": 2, "nodes": [{"id": "sub", "type": "sub_workflow", "data": {"workflow_id": name}}]}


@pytest.mark.parametrize(
    ("name", "is_refused"),
    [
        ("payout", True),
        ("{{ 'pay' + 'out' }}", True),
        ("pay{{ 'out' }}", True),
        ("payout@1", True),
        ("payout@{{ 'live' }}", True),
        ("payout@l{{ 'ive' }}", True),
        ("payout{{ '@1' }}", True),
        ("{{ 'payout' }}@1", True),
        ("free@{{ 1 }}", False),
        ("free", False),
        ("fr{{ 'ee' }}", False),
    ],
)
async def test_a_sub_workflow_step_cannot_start_a_forbidden_workflow(
    node: ApprovalsNode, name: str, is_refused: bool
) -> None:
    await put(node, NO_START)
    for path, body in (
        ("/v1/workflows", {"id": "mine", "workflow": calling(name)}),
        ("/v1/executions", {"workflow": calling(name)}),
        ("/api/v1/workflow/execute", calling(name)),
        ("/api/v1/workflow/save", {"name": "mine", "data": calling(name)}),
    ):
        status, answer = await request_as(node, "ada admins", "POST", path, body)
        assert (status == 403) == is_refused, (path, answer)
        if is_refused:
            assert (answer.get("detail") or answer["details"]) == transcribed("sub", "wall")
            assert "{{" not in name.partition("@")[0] or "payout" not in str(answer), (
                "it may be hidden from them"
            )


async def test_write_access_to_one_workflow_gives_no_access_to_another(node: ApprovalsNode) -> None:
    await put(node, SUPPORT)
    for workflow, status in ((PLAIN, 201), (calling("free"), 403)):
        assert (
            await request_as(
                node, "sue support", "POST", "/v1/workflows", {"id": "refund", "workflow": workflow}
            )
        )[0] == status


async def test_a_caller_without_the_start_permission_cannot_run_an_inline_workflow(
    node: ApprovalsNode,
) -> None:
    await put(node, '@id("wall") forbid (principal, action == Action::"executions:start", resource);')
    for path, body in (("/v1/executions", {"workflow": PLAIN}), ("/api/v1/workflow/execute", PLAIN)):
        assert (await request_as(node, "art authors", "POST", path, body))[0] == 403


@pytest.mark.parametrize("is_registered", [False, True])
async def test_an_inline_workflow_cannot_impersonate_one_that_a_policy_names(
    node: ApprovalsNode, is_registered: bool
) -> None:
    named = {**PLAIN, "workflow_id": "refund"}
    if is_registered:
        await request_as(node, "art authors", "POST", "/v1/workflows", {"id": "refund", "workflow": named})
    await put(node, SUPPORT)
    _, started = await request_as(node, "art authors", "POST", "/v1/executions", {"workflow": named})
    assert started["workflow_id"] == "refund (inline)"
    assert (await request_as(node, "sue support", "GET", "/v1/executions"))[1]["executions"] == []
    _, other = await request_as(
        node, "art authors", "POST", "/v1/executions", {"workflow": {**PLAIN, "workflow_id": "x"}}
    )
    assert other["workflow_id"] == "x"


async def test_a_saved_workflow_runs_under_its_name_by_the_routes_of_the_original(
    node: ApprovalsNode,
) -> None:
    await request_as(
        node,
        "art authors",
        "POST",
        "/v1/workflows",
        {"id": "refund", "workflow": {**PLAIN, "workflow_id": "r"}},
    )
    _, before = await request_as(node, "art authors", "POST", "/api/v1/workflow/execute/refund")
    await put(node, SUPPORT)
    _, after = await request_as(node, "art authors", "POST", "/api/v1/workflow/execute/refund")
    id = after["results"]["execution_id"]
    assert after == {**before, "results": {**before["results"], "execution_id": id}}
    assert [
        each["id"]
        for each in (await request_as(node, "sue support", "GET", "/v1/executions"))[1]["executions"]
    ] == [id, before["results"]["execution_id"]]


async def test_a_bulk_dead_letter_change_needs_approval_if_a_single_one_would(node: ApprovalsNode) -> None:
    policy = {"retry": {"max_attempts": 1}, "on_exhausted": "dead_letter"}
    fails = {
        "language": 2,
        "nodes": [{"id": "a", "type": "fail", "data": {"message": "no"}, "policy": policy}],
    }
    for id in ("free", "payout"):
        await request_as(node, "art authors", "POST", "/v1/workflows", {"id": id, "workflow": fails})
        await request_as(node, "art authors", "POST", "/v1/executions", {"workflow_id": id})
    letters = node.v2.engine.state.deadletters.letters
    await until(lambda: len(letters) == 2)
    await put(
        node, '@id("d") @agree("1 of finance") ' + NO_START.partition(" ")[2].replace(":start", ":operate")
    )
    status, waits = await request_as(node, "art authors", "POST", "/v1/dead-letters:purge", {"all": True})
    assert (status, len(letters)) == (202, 2), waits
    _, decision = await request_as(node, "fay finance", "POST", f"/v1/decisions/{waits['request']}/agree")
    assert (decision["status"], len(letters)) == ("done", 0)


async def test_a_rule_that_fails_refuses_with_a_code_of_its_own(node: ApprovalsNode) -> None:
    overflows = "when { context.login_age * 9223372036854775807 > 0 }"
    await put(node, f'forbid (principal, action == Action::"executions:start", resource) {overflows};')
    status, refused = await request_as(node, "ada admins", "POST", "/v1/executions", {"workflow_id": "free"})
    assert (status, refused["code"]) == (403, "rule_failed")


async def test_a_refusal_names_the_command_that_asks_for_the_role(node: ApprovalsNode) -> None:
    await put(node, SUPPORT)
    _, refused = await request_as(node, "sue support", "POST", "/v1/executions", {"workflow_id": "refund"})
    assert refused["detail"] == transcribed("operator --workflow refund --for 2h --why")


@pytest.mark.parametrize(
    ("rule", "max_age"),
    [
        (
            'forbid (principal in Group::"support", action, resource) when { context.login_age > 900 };'
            + SUPPORT,
            900,
        ),
        (SUPPORT.removesuffix(";") + " when { context.login_age < 900 };", 899),
    ],
)
@pytest.mark.parametrize("path", ["/v1/executions", "/v1/executions/{id}", "/v1/changes"])
async def test_a_login_that_is_too_old_is_reported_as_such(
    node: ApprovalsNode, rule: str, max_age: int, path: str
) -> None:
    await request_as(node, "art authors", "POST", "/v1/workflows", {"id": "refund", "workflow": PLAIN})
    _, started = await request_as(node, "art authors", "POST", "/v1/executions", {"workflow_id": "refund"})
    await put(node, rule)
    headers = {"Authorization": f"Bearer {token('sue', 'support')}"}
    async with (
        aiohttp.ClientSession(headers=headers) as http,
        http.get(node.address + path.format(**started)) as answer,
    ):
        assert (answer.status, (await answer.json())["code"]) == (401, "login_too_old")
        challenge = f'error="insufficient_user_authentication", max_age="{max_age}"'
        assert answer.headers["WWW-Authenticate"].endswith(challenge)
    assert (await request_as(node, "sue support", "POST", "/v1/executions", {"workflow_id": "free"}))[
        0
    ] == 403


async def test_a_stream_ends_with_the_only_temporary_grant_of_its_tenant(
    node: ApprovalsNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.api.server.STREAM_REAUTHORIZE_S", 0.0)
    monkeypatch.setattr("node.features.console.api.QUIET_S", 0.0)
    _, grant = await request_as(
        node, "ada admins", "POST", "/v1/access/grants", {"role": "viewer", "reason": "x", "who": "sue"}
    )
    headers = {"Authorization": f"Bearer {token('sue')}"}
    async with (
        aiohttp.ClientSession(headers=headers) as http,
        http.get(f"{node.address}/v1/changes") as answer,
    ):
        assert await answer.content.readline() == b"retry: 1000\n"
        assert (await request_as(node, "ada admins", "DELETE", f"/v1/access/grants/{grant['id']}"))[0] == 204
        with pytest.raises(aiohttp.ClientPayloadError):
            await asyncio.wait_for(answer.content.read(), 10)


async def test_why_knows_people_by_their_last_login(node: ApprovalsNode) -> None:
    await put(node, '@id("door") @agree("1 of finance") ' + NO_START.partition(" ")[2])
    await request_as(node, "art authors", "GET", "/v1/whoami")
    _, why = await request_as(
        node, "ada admins", "GET", "/v1/access/why?who=art&permission=executions:start&workflow=payout"
    )
    assert (why["answer"], why["role"], why["permitted_by"]) == ("held", "author", ["role operator"])


NEEDS_APPROVAL = """@id("door") @agree("1 of finance")
forbid (principal in Group::"authors", action == Action::"%s", resource is Workflow);"""
HIDDEN = 'forbid (principal in Group::"authors", action, resource == Workflow::"payout");'


async def schedule(node: ApprovalsNode, name: str, workflow: str, when: Any, **more: Any) -> None:
    body = {"workflow": workflow, "when": when, **more}
    status, answer = await request_as(node, "ada admins", "PUT", f"/v1/schedules/{name}", body)
    assert status == 200, answer


async def test_an_event_needs_approval_if_a_start_would(node: ApprovalsNode) -> None:
    await schedule(node, "paid", "payout", {"event": "paid"})
    await put(node, NEEDS_APPROVAL % "executions:start")
    event = {"specversion": "1.0", "id": "1", "source": "bank", "type": "paid"}
    _, waits = await request_as(node, "art authors", "POST", "/v1/events", event)
    assert (await request_as(node, "fay finance", "POST", f"/v1/decisions/{waits['request']}/agree"))[1][
        "status"
    ] == "done"
    assert len((await request_as(node, "ada admins", "GET", "/v1/executions"))[1]["executions"]) == 1


async def test_a_caller_who_cannot_start_a_workflow_does_not_get_its_webhook_url(node: ApprovalsNode) -> None:
    await schedule(node, "hook", "payout", {"hook": True})
    assert "address" in (await request_as(node, "art authors", "GET", "/v1/schedules/hook"))[1]
    await put(node, NO_START)
    assert "address" not in (await request_as(node, "art authors", "GET", "/v1/schedules/hook"))[1]
    assert (await request_as(node, "art authors", "POST", "/v1/schedules/hook/address"))[0] == 403
    assert "url" not in (await request_as(node, "art authors", "GET", "/v1/webhooks/hook"))[1]
    assert (await request_as(node, "art authors", "PUT", "/v1/webhooks/other", {"workflow": "payout"}))[
        0
    ] == 403


async def test_the_routes_of_webhooks_follow_the_rules_for_their_workflow(node: ApprovalsNode) -> None:
    await schedule(node, "hook", "payout", {"hook": True})
    await put(node, HIDDEN + NEEDS_APPROVAL % "workflows:write")
    assert (await request_as(node, "art authors", "GET", "/v1/webhooks"))[1]["items"] == []
    for request in ("GET ", "GET /deliveries", "POST /deliveries/1/resend", "DELETE "):
        method, rest = request.split(" ")
        assert (await request_as(node, "art authors", method, f"/v1/webhooks/hook{rest}"))[0] == 404
    assert (await request_as(node, "art authors", "POST", "/v1/webhook-tests", {"webhook": "hook"}))[0] == 404
    status, listener = await request_as(node, "art authors", "POST", "/v1/webhook-tests", {})
    assert (
        status,
        (await request_as(node, "ada admins", "GET", f"/v1/webhook-tests/{listener['id']}"))[0],
    ) == (201, 404)
    await put(node, NEEDS_APPROVAL % "workflows:write")
    _, waits = await request_as(node, "art authors", "PUT", "/v1/webhooks/new", {"workflow": "payout"})
    assert (await request_as(node, "art authors", "GET", "/v1/webhooks/new"))[0] == 404
    await request_as(node, "fay finance", "POST", f"/v1/decisions/{waits['request']}/agree")
    assert (await request_as(node, "art authors", "GET", "/v1/webhooks/new"))[0] == 200


async def test_a_hidden_schedule_appears_in_neither_a_diff_nor_an_error(node: ApprovalsNode) -> None:
    await schedule(node, "first", "free", {"every": "1h"})
    await schedule(node, "secret-run", "payout", {"every": "1h"}, after=["first"])
    await put(node, HIDDEN)
    status, refused = await request_as(node, "art authors", "DELETE", "/v1/schedules/first")
    assert (status, "secret-run" in str(refused)) == (409, False)
    await put(node, HIDDEN + NEEDS_APPROVAL % "workflows:write")
    body = {"workflow": "free", "when": {"every": "1h"}}
    assert (await request_as(node, "art authors", "PUT", "/v1/schedules/secret-run", body))[0] == 404


async def test_approvers_cannot_read_the_password_of_an_http_client(node: ApprovalsNode) -> None:
    await put(node, (NEEDS_APPROVAL % "workflows:write").replace(" is Workflow", ""))
    body = {"config": {"uid": "bank", "auth": {"type": "basic", "basic_auth": {"password": "hunter2"}}}}
    _, waits = await request_as(node, "art authors", "POST", "/api/v1/httpclient/register", body)
    assert waits["send_again"]
    assert "hunter2" not in repr(node.v2.engine.state.requests["default", 1])
