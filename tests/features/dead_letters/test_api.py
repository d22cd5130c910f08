"""Tests the dead letter routes: their requests to the engine, their responses, and the OpenAPI document."""

from __future__ import annotations

import json
import time
from typing import Any

import jsonschema
import pytest

from node.coordinator.state.executions.deadletters import number_of
from node.features.dead_letters.queries import ChangeDeadLetter, ChangeDeadLetterChunk, ListDeadLetters
from node.features.dead_letters.views import DeadLetterFilter
from node.language.codec import decode, encode
from tests.features.executions.lifecycle.test_api import get, post
from tests.support.nodes.api_server import Served
from tests.support.samples.dead_letters import ERROR_CODE, add_dead_letters, dead_letter_ids, shop_loop
from tests.transcripts import transcribed


async def check(served: Served, method: str, path: str, status: int, document: Any) -> None:
    """Validate a response against the OpenAPI document."""
    whole = (await get(served, "/v1/openapi.json"))[1]
    responses = whole["paths"][path][method]["responses"]
    described = responses.get(str(status)) or responses["default"]
    (content,) = described["content"].values()
    jsonschema.validate(document, {**content["schema"], "components": whole["components"]})


async def test_the_list_has_the_details_of_each_dead_letter(served: Served) -> None:
    ids = add_dead_letters(served.tenant, 1) + add_dead_letters(
        served.tenant, 1, shop_loop(policy={"on_exhausted": "pause"})
    )
    status, page = await get(served, "/v1/dead-letters")
    assert status == 200
    assert [one["id"] for one in page["dead_letters"]] == [ids[1], ids[0]]
    two, one = page["dead_letters"]
    assert one["error"]["code"] == ERROR_CODE
    assert one["errors"][0]["attempt"] == 1
    assert one["payload"] == {
        "steps": ["order"],
        "item": False,
        "bytes": len(encode({"n": 3.0})),
        "edited": False,
    }
    assert (one["input_fixed_because"], two["input_fixed_because"]) == (None, transcribed())
    assert (two["expires_at"], two["path"]) == (None, [2])
    assert page["cursor"] is None
    await check(served, "get", "/v1/dead-letters", 200, page)


async def test_filters_and_ages_go_to_the_engine(served: Served) -> None:
    query = "queue=q&workflow=w&step=s&code=c&fingerprint=f&tenant=t&kind=pause&execution=e&older_than_s=10&up_to=dl-7"
    now = time.time()
    status, _ = await get(served, f"/v1/dead-letters?{query}&limit=3&cursor=dl-4")
    assert status == 200
    [listed] = served.engine.received(ListDeadLetters)
    assert (listed.limit, listed.cursor) == (3, "dl-4")
    found = listed.filter
    assert (found.queue, found.workflow, found.step, found.code) == ("q", "w", "s", "c")
    assert (found.fingerprint, found.tenant, found.kind, found.execution) == ("f", "t", "pause", "e")
    assert found.up_to == 7
    assert found.before == pytest.approx(now - 10, abs=5)
    assert found.since is None


@pytest.mark.parametrize(
    "query", ["kind=other", "older_than_s=-1", "up_to=7", "limit=0", "typo=1", "queue=" + "x" * 501]
)
async def test_wrong_queries_are_refused(served: Served, query: str) -> None:
    status, problem = await get(served, f"/v1/dead-letters?{query}")
    assert (status, problem["code"]) == (400, "invalid_query")


async def test_groups(served: Served) -> None:
    add_dead_letters(served.tenant, 2)
    status, answer = await get(served, "/v1/dead-letters:groups?queue=default")
    assert status == 200
    assert (answer["groups"][0]["count"], answer["dead_letters"], answer["groups_total"]) == (2, 2, 1)
    await check(served, "get", "/v1/dead-letters:groups", 200, answer)


async def test_a_dead_letter_can_be_fetched_with_the_inputs_of_its_step(served: Served) -> None:
    ids = add_dead_letters(served.tenant, 1, shop_loop())
    assert "inputs" not in (await get(served, f"/v1/dead-letters/{ids[0]}"))[1]
    status, one = await get(served, f"/v1/dead-letters/{ids[0]}?inputs=1")
    assert status == 200
    assert (one["inputs"], one["item"]) == ({"order": {"n": 3}}, {"index": 2, "item": 3, "outer": None})
    await check(served, "get", "/v1/dead-letters/{id}", 200, one)
    for unknown in ("dl-999999", "x", "dl-"):
        assert (await get(served, f"/v1/dead-letters/{unknown}"))[0] == 404


async def test_a_redrive_with_and_without_an_edited_input(served: Served) -> None:
    ids = add_dead_letters(served.tenant, 2) + add_dead_letters(served.tenant, 1, shop_loop())
    status, execution = await post(served, f"/v1/dead-letters/{ids[0]}/redrive", None)
    assert (status, execution["finished_at"]) == (202, None)
    await check(served, "post", "/v1/dead-letters/{id}/redrive", 202, execution)
    await post(served, f"/v1/dead-letters/{ids[1]}/redrive", {"input": {"n": None}})
    assert [(each.action, each.id) for each in served.engine.received(ChangeDeadLetter)] == [
        ("redrive", ids[0]),
        ("redrive", ids[1]),
    ]
    assert served.engine.received(ChangeDeadLetter)[0].value is None
    assert decode(served.engine.received(ChangeDeadLetter)[1].value) == {"n": None}
    status, problem = await post(served, f"/v1/dead-letters/{ids[2]}/redrive", {"input": 1})
    assert (status, problem["code"]) == (409, "conflict")
    assert problem["detail"].replace(ids[2], "ID") == transcribed()
    assert (await post(served, f"/v1/dead-letters/{ids[0]}/redrive", {"inputs": 1}))[0] == 400
    assert (await post(served, f"/v1/dead-letters/{ids[0]}/redrive", None))[0] == 404


async def test_a_null_is_an_edited_input_too(served: Served) -> None:
    ids = add_dead_letters(served.tenant, 1)
    await post(served, f"/v1/dead-letters/{ids[0]}/redrive", {"input": None})
    assert decode(served.engine.received(ChangeDeadLetter)[0].value) is None


async def test_a_resolve_needs_its_value(served: Served) -> None:
    ids = add_dead_letters(served.tenant, 1)
    status, problem = await post(served, f"/v1/dead-letters/{ids[0]}/resolve", {})
    assert (status, problem["code"]) == (400, "missing_field")
    status, execution = await post(served, f"/v1/dead-letters/{ids[0]}/resolve", {"value": [1]})
    assert (status, execution["final_output"]) == (200, [1])
    assert decode(served.engine.received(ChangeDeadLetter)[0].value) == [1]


async def test_a_purge_ends_the_execution(served: Served) -> None:
    ids = add_dead_letters(served.tenant, 1)
    status, execution = await post(served, f"/v1/dead-letters/{ids[0]}/purge", None)
    assert (status, execution["status"]) == (200, "failed")
    assert execution["error"]["code"] == ERROR_CODE


async def test_a_bulk_action_needs_a_filter_or_all(served: Served) -> None:
    add_dead_letters(served.tenant, 2)
    for body in (None, {}, {"up_to": "dl-5"}):
        status, problem = await post(served, "/v1/dead-letters:purge", body)
        assert (status, problem["code"]) == (400, "missing_field")
    assert len(dead_letter_ids(served.tenant)) == 2
    status, answer = await post(served, "/v1/dead-letters:purge", {"all": True})
    assert (status, answer["matched"], answer["done"]) == (200, 2, 2)
    await check(served, "post", "/v1/dead-letters:purge", 200, answer)


async def test_a_dry_run_says_how_many_and_shows_some(served: Served) -> None:
    ids = add_dead_letters(served.tenant, 8)
    status, answer = await post(served, "/v1/dead-letters:redrive", {"queue": "default", "dry_run": True})
    assert (status, answer["matched"], answer["done"], answer["up_to"]) == (200, 8, 0, ids[-1])
    assert len(answer["sample"]) == 5
    assert len(dead_letter_ids(served.tenant)) == 8
    await post(served, "/v1/dead-letters:redrive", {"queue": "default", "up_to": answer["up_to"]})
    [change] = served.engine.received(ChangeDeadLetterChunk)
    assert (change.action, change.filter) == (
        "redrive",
        DeadLetterFilter(queue="default", up_to=number_of(ids[-1])),
    )


async def test_an_export_is_one_object_per_line_over_all_pages(served: Served) -> None:
    ids = add_dead_letters(served.tenant, 501)
    async with served.http.get("/v1/dead-letters:export?queue=default") as response:
        assert response.status == 200
        assert response.content_type == "application/x-ndjson"
        lines = [json.loads(line) for line in (await response.text()).splitlines()]
    assert [line["id"] for line in lines] == ids[::-1]
    async with served.http.get("/v1/dead-letters:export?inputs=1") as response:
        first = json.loads((await response.text()).splitlines()[0])
    assert first["inputs"] == {"order": {"n": 3}}


async def test_an_export_of_nothing_is_empty(served: Served) -> None:
    async with served.http.get("/v1/dead-letters:export") as response:
        assert (response.status, await response.read()) == (200, b"")
