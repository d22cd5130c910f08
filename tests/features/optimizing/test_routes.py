"""The routes of suggestions and what-if: their forms, and who may call them."""

import jsonschema
import pytest

from node.feature_levels import OPTIMIZING_LEVEL
from node.features.api import routes, schemas
from tests.decisions_rig import ask, deciding
from tests.features.optimizing.trying_rig import WRITE, found, order, trying
from tests.releases_rig import refused
from tests.transcripts import transcribed

ROUTES = [route for route in routes() if route.tag == "optimizing"]
BODIES = {
    "planSuggestions": {"numbers": [1]},
    "trySuggestions": {"numbers": [1]},
    "setSuggestionsAuto": {"on": False},
}
ALL = "/v1/workflows/order/suggestions"


@pytest.fixture
async def rig(tmp_path):
    async with trying(tmp_path) as rig:
        await rig.find(found("a"), found("b"), found("a", "policy.retry.max_attempts", 2, kind="retries"))
        yield rig


async def call(rig, who, route, id="order"):
    path = route.path.replace("{id}", id).replace("{number}", "2")
    return await ask(rig.node, who, route.method, path, BODIES.get(route.name))


def fitting(answer, name):
    """With all that the document says, and nothing else."""
    jsonschema.validate(answer, {**schemas()[name], "components": {"schemas": schemas()}})
    assert answer.keys() == schemas()[name]["properties"].keys()
    return answer


async def test_answers_have_the_form_that_the_document_says_from_the_list_to_the_outcome(rig):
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
async def test_every_route_takes_the_right_to_read_both_and_tells_nothing_before(rig, lacks):
    await rig.rules(f'forbid (principal == User::"art", action == Action::"{lacks}", resource);')
    assert len(ROUTES) == 8
    for route in ROUTES:
        (status, there), (_, absent) = [
            await call(rig, "art authors", route, id) for id in ("order", "other")
        ]
        assert (status, lacks in there["detail"]) == (403, True), route.name
        assert there["detail"].replace("order", "other") == absent["detail"]


async def test_a_viewer_looks_and_only_who_may_release_changes_anything(rig):
    statuses = {route.name: (await call(rig, "fay finance", route))[0] for route in reversed(ROUTES)}
    changes = {"planSuggestions", "trySuggestions", "declineSuggestion", "setSuggestionsAuto"}
    assert statuses == {name: 403 if name in changes else 200 for name in statuses}
    assert {(await call(rig, "otto operators", route))[0] for route in ROUTES if route.name in changes} == {
        403
    }


async def test_a_dry_run_waits_for_nobody_and_a_no_waits_as_a_release_does(rig):
    await rig.rules(f'@id("two") @agree("1 of finance") forbid (principal, {WRITE}, resource);')
    assert (await rig.calls.plan("order", [1]))["rounds"] == [[1]]
    status, waits = await ask(rig.node, "art authors", "POST", f"{ALL}/1/decline", {"reason": "no"})
    assert (status, rig.outcomes) == (202, [])
    await ask(rig.node, "fay finance", "POST", f"/v1/decisions/{waits['request']}/agree")
    assert rig.outcomes == [(1, "declined")]


async def test_a_no_that_is_repeated_under_its_key_is_answered_again(rig):
    said = rig.node, "art authors", "POST", f"{ALL}/1/decline", {}
    assert [(await ask(*said, **{"Idempotency-Key": key}))[0] for key in "aab"] == [200, 200, 404]
    assert rig.outcomes == [(1, "declined")]


async def test_wrong_calls_are_told_what_is_wrong(rig):
    for path in ("one", "-1", "%D9%A3", "9" * 30, "0"):
        assert (await ask(rig.node, "art authors", "GET", f"{ALL}/{path}"))[0] == 404
    what_if = rig.calls.what_if
    assert await refused(rig.calls.suggestions("order@1"), "not_found") == transcribed("@")
    assert await refused(what_if("order", workflow=order(), suggestion=1), "invalid_value") == transcribed()
    assert "workers" in await refused(what_if("order", workers=0), "invalid_value")
    unknown = order() | {"edges": [{"source": "a", "target": "none"}]}
    assert "none" in await refused(what_if("order", workflow=unknown), "workflow_invalid")


@pytest.mark.parametrize(
    ("level", "says"), [(OPTIMIZING_LEVEL - 1, "upgrade"), (OPTIMIZING_LEVEL, "analytics")]
)
async def test_the_list_says_what_is_missing_and_the_rest_is_refused_with_that(tmp_path, level, says):
    async with deciding(tmp_path, level=level) as node, node.client("art", "authors") as art:
        await art.register_workflow(order(), workflow_id="order")
        listed = fitting(await art.optimizing.suggestions("order"), "Suggestions")
        assert (says in listed["missing"], listed["is_stale"]) == (True, False)
        for asked in (art.optimizing.look, art.optimizing.what_if):
            assert says in await refused(asked("order"), "conflict")
