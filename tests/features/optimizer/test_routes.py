"""Tests the response schemas and permissions of the suggestion and what-if routes."""

import jsonschema
import pytest

from node.features.api import routes
from tests.features.optimizer.experiment_rig import WRITE, experiment_rig, found, order
from tests.support.rigs.approvals_rig import approvals_node, request_as
from tests.support.rigs.releases_rig import refused
from tests.transcripts import transcribed
from tools.graphql_schema import openapi

ROUTES = [route for route in routes() if route.tag == "optimizer"]
BODIES = {
    "planSuggestions": {"numbers": [1]},
    "trySuggestions": {"numbers": [1]},
    "setSuggestionsAuto": {"on": False},
}
ALL = "/v1/workflows/order/suggestions"


@pytest.fixture
async def rig(tmp_path):
    async with experiment_rig(tmp_path) as rig:
        await rig.find(found("a"), found("b"), found("a", "policy.retry.max_attempts", 2, kind="retries"))
        yield rig


async def call(rig, who, route, id="order"):
    path = route.path.replace("{id}", id).replace("{number}", "2")
    return await request_as(rig.node, who, route.method, path, BODIES.get(route.name))


def fitting(answer, name):
    """Assert that the response has exactly the fields of its OpenAPI schema, and return it."""
    schemas = openapi()["components"]["schemas"]
    jsonschema.validate(answer, {**schemas[name], "components": {"schemas": schemas}})
    assert answer.keys() == schemas[name]["properties"].keys()
    return answer


async def test_all_responses_match_their_openapi_schemas(rig):
    one = fitting(await rig.calls.suggestion("order", 1), "SuggestionInFull")
    assert one["changes"] == [
        {"kind": "added", "of": "step", "name": "a", "field": "policy", "after": {"timeout_s": 4}}
    ]
    assert (one["before"], one["after"]["nodes"][0]["policy"]) == (order(), {"timeout_s": 4})
    assert one["evidence"]["rows"] == [[1]]
    fitting(await rig.calls.decline("order", 2, reason="later"), "Suggestions")
    assert not fitting(await rig.calls.plan("order", [1, 3]), "SuggestionsPlan")["is_begun"]
    assert rig.book.trying is None
    assert fitting(await rig.try_out(1, 3), "SuggestionsPlan")["rounds"] == [[1], [3]]
    during = fitting(await rig.calls.suggestions("order"), "Suggestions")
    assert (during["trying"]["share"], during["trying"]["waiting"]) == (30, [3])
    await rig.to_the_end(a=0.45)
    kept, declined = fitting(await rig.calls.suggestions("order"), "Suggestions")["outcomes"]
    assert (kept["outcome"], kept["measured"]["new"]) == ("kept", pytest.approx(0.47, abs=0.02))
    assert (declined["text"], declined["by"], declined["version"]) == ("later", "jwt:art", None)
    fitting(await rig.calls.what_if("order", slots=2), "WhatIf")


@pytest.mark.parametrize("lacks", ["executions:read", "workflows:read"])
async def test_every_route_requires_both_read_permissions_and_leaks_nothing_without_them(rig, lacks):
    await rig.rules(f'forbid (principal == User::"art", action == Action::"{lacks}", resource);')
    assert len(ROUTES) == 8
    for route in ROUTES:
        (status, there), (_, absent) = [
            await call(rig, "art authors", route, id) for id in ("order", "other")
        ]
        assert (status, lacks in there["detail"]) == (403, True), route.name
        assert there["detail"].replace("order", "other") == absent["detail"]


async def test_a_viewer_can_analyze_but_changes_require_the_release_permission(rig):
    statuses = {route.name: (await call(rig, "fay finance", route))[0] for route in reversed(ROUTES)}
    changes = {"planSuggestions", "trySuggestions", "declineSuggestion", "setSuggestionsAuto"}
    assert statuses == {name: 403 if name in changes else 200 for name in statuses}
    assert {(await call(rig, "otto operators", route))[0] for route in ROUTES if route.name in changes} == {
        403
    }


async def test_four_eyes_approval_applies_to_a_decline_but_not_to_a_dry_run(rig):
    await rig.rules(f'@id("two") @agree("1 of finance") forbid (principal, {WRITE}, resource);')
    assert (await rig.calls.plan("order", [1]))["rounds"] == [[1]]
    status, waits = await request_as(rig.node, "art authors", "POST", f"{ALL}/1/decline", {"reason": "no"})
    assert (status, rig.outcomes) == (202, [])
    await request_as(rig.node, "fay finance", "POST", f"/v1/decisions/{waits['request']}/agree")
    assert rig.outcomes == [(1, "declined")]


async def test_a_decline_is_idempotent_under_its_key(rig):
    said = rig.node, "art authors", "POST", f"{ALL}/1/decline", {}
    assert [(await request_as(*said, **{"Idempotency-Key": key}))[0] for key in "aab"] == [200, 200, 404]
    assert rig.outcomes == [(1, "declined")]


async def test_invalid_requests_are_rejected_with_a_reason(rig):
    for path in ("one", "-1", "%D9%A3", "9" * 30, "0"):
        assert (await request_as(rig.node, "art authors", "GET", f"{ALL}/{path}"))[0] == 404
    what_if = rig.calls.what_if
    assert await refused(rig.calls.suggestions("order@1"), "not_found") == transcribed("@")
    assert await refused(what_if("order", workflow=order(), suggestion=1), "invalid_value") == transcribed()
    assert "workers" in await refused(what_if("order", workers=0), "invalid_value")
    unknown = order() | {"edges": [{"source": "a", "target": "none"}]}
    assert "none" in await refused(what_if("order", workflow=unknown), "workflow_invalid")


async def test_the_list_reports_a_missing_prerequisite_and_other_routes_fail_with_it(tmp_path):
    async with approvals_node(tmp_path) as node, node.client("art", "authors") as art:
        await art.register_workflow(order(), workflow_id="order")
        listed = fitting(await art.optimizer.suggestions("order"), "Suggestions")
        assert ("analytics" in listed["missing"], listed["is_stale"]) == (True, False)
        for asked in (art.optimizer.analyze, art.optimizer.what_if):
            assert "analytics" in await refused(asked("order"), "conflict")
