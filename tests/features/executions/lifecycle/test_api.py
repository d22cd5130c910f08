"""Tests `/v1/executions` on a real engine: valid requests, invalid requests, and their responses."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import aiohttp
import pytest

from node.errors import (
    Conflict,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    StorageFull,
    ThaiyyalError,
    TooLarge,
    Unavailable,
)
from node.language.codec import decode, encode
from tests.features.executions.control.test_signals import started as start_waiting
from tests.support.nodes.api_server import FAIL, HOLD, Served
from tests.transcripts import transcribed
from tests.waiting import until

NUMBER = {"nodes": [{"id": "a", "type": "number", "data": {"value": 5}}], "edges": []}


async def post(served: Served, path: str, body: Any, **options: Any) -> tuple[int, dict[str, Any]]:
    if isinstance(body, bytes):
        options.setdefault("headers", {})["Content-Type"] = "application/json"
        request = served.http.post(path, data=body, **options)
    else:
        request = served.http.post(path, json=body, **options)
    async with request as response:
        return response.status, json.loads(await response.read())


async def get(served: Served, path: str, **options: Any) -> tuple[int, dict[str, Any]]:
    async with served.http.get(path, **options) as response:
        return response.status, json.loads(await response.read())


async def test_an_execution_that_ends_within_the_wait_returns_200_with_its_result(served: Served) -> None:
    status, execution = await post(served, "/v1/executions", {"workflow": NUMBER, "wait_s": 60})
    assert status == 200
    assert execution["status"] == "completed"
    assert execution["node_results"] == {"a": 5}
    assert execution["final_output"] == 5
    assert execution["error"] is None
    assert len(execution["id"]) == 26


async def test_a_running_execution_returns_202_with_its_location(served: Served) -> None:
    async with served.http.post("/v1/executions", json={"workflow": HOLD, "wait_s": 0.01}) as response:
        execution = await response.json()
        assert response.status == 202
        assert response.headers["Location"] == f"/v1/executions/{execution['id']}"
        assert execution["status"] in ("queued", "running", "waiting")
        assert execution["finished_at"] is None


async def test_the_wait_ends_when_the_execution_ends(served: Served) -> None:
    waiting = asyncio.create_task(post(served, "/v1/executions", {"workflow": HOLD, "wait_s": 60}))
    await until(served.execution_ids)
    served.finish(served.execution_ids()[0])
    status, execution = await waiting
    assert (status, execution["status"]) == (200, "completed")


async def test_all_fields_of_a_start_reach_the_engine(served: Served) -> None:
    body = {
        "workflow": NUMBER,
        "inputs": {"amount": 3, "nan": {"$float": "NaN"}, "deep": {"list": [1, "two", None, True]}},
        "priority": 9,
        "tags": {"team": "blue"},
        "idempotency_key": "order-1",
    }
    await post(served, "/v1/executions", body)
    [request] = served.engine.requests
    assert json.loads(request.workflow or b"") == NUMBER
    inputs = decode(request.inputs or b"")
    assert inputs.pop("nan") == {"$float": "NaN"}
    assert inputs == {"amount": 3.0, "deep": {"list": [1.0, "two", None, True]}}
    assert type(inputs["amount"]) is float
    assert (request.priority, request.tags, request.idempotency_key) == (9, {"team": "blue"}, "order-1")


async def test_the_idempotency_key_may_come_as_a_header(served: Served) -> None:
    first = await post(served, "/v1/executions", {"workflow": NUMBER}, headers={"Idempotency-Key": "k"})
    again = await post(served, "/v1/executions", {"workflow": NUMBER}, headers={"Idempotency-Key": "k"})
    assert first[1]["id"] == again[1]["id"]
    assert again[1]["deduplicated"] is True


async def test_a_quoted_idempotency_key_equals_the_unquoted_one(served: Served) -> None:
    """The header is a Structured Fields string. The leader decides what the key means for a start."""
    revisions = set()
    for key in ("k", '"k"'):
        body = {"wait_s": 60, "workflow": NUMBER, "idempotency_key": "k"}
        status, _ = await post(served, "/v1/executions", body, headers={"Idempotency-Key": key})
        assert status == 200
        async with served.http.put(
            "/v1/kv/a", json={"value": 1}, headers={"Idempotency-Key": key}
        ) as response:
            revisions.add((await response.json())["revision"])
    assert len(revisions) == 1


async def test_two_different_idempotency_keys_in_one_request_are_refused(served: Served) -> None:
    status, problem = await post(
        served,
        "/v1/executions",
        {"workflow": NUMBER, "idempotency_key": "a"},
        headers={"Idempotency-Key": "b"},
    )
    assert (status, problem["problems"][0]["path"]) == (400, "idempotency_key")


@pytest.mark.parametrize("key", ["", '""', "with space", "x" * 201, '"' + "x" * 201 + '"', "é", "\x80"])
async def test_a_key_in_the_header_is_visible_ascii(served: Served, key: str) -> None:
    port = int(served.address.rsplit(":", 1)[1])
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    head = f"POST /v1/executions HTTP/1.1\r\nHost: x\r\nConnection: close\r\nIdempotency-Key: {key}\r\n"
    body = json.dumps({"workflow": NUMBER}).encode()
    writer.write(head.encode("latin-1") + b"Content-Length: %d\r\n\r\n" % len(body) + body)
    answer = await reader.read()
    writer.close()
    await writer.wait_closed()
    assert answer.startswith(b"HTTP/1.1 400 "), answer
    assert not served.engine.requests


async def test_a_header_that_is_no_utf_8_is_quoted_in_the_problem(served: Served) -> None:
    port = int(served.address.rsplit(":", 1)[1])
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(
        b"POST /v1/executions HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Type: \xff\xfe\r\n"
        b"Content-Length: 2\r\n\r\n{}"
    )
    answer = await reader.read()
    writer.close()
    await writer.wait_closed()
    assert answer.startswith(b"HTTP/1.1 415 "), answer


async def test_non_finite_numbers_are_written_as_objects(served: Served) -> None:
    workflow = {
        "language": 2,
        "inputs": {"x": {"type": "number", "default": {"$float": "-Infinity"}}},
        "nodes": [{"id": "a", "type": "expression", "data": {"expression": "inputs.x"}}],
    }
    body = {"workflow": workflow, "wait_s": 60}
    _, execution = await post(served, "/v1/executions", body)
    assert execution["final_output"] == {"$float": "-Infinity"}


async def test_integral_floats_are_written_without_a_fraction(served: Served) -> None:
    workflow = {"nodes": [{"id": "a", "type": "number", "data": {"value": 5.0}}]}
    async with served.http.post("/v1/executions", json={"workflow": workflow, "wait_s": 60}) as response:
        assert b'"final_output":5,' in await response.read()


async def test_a_failed_execution_is_not_an_http_error(served: Served) -> None:
    status, execution = await post(served, "/v1/executions", {"workflow": FAIL, "wait_s": 60})
    assert (status, execution["status"]) == (200, "failed")
    assert execution["error"] == {
        "code": "broken",
        "message": transcribed("boom"),
        "node": "x",
    }


async def test_concurrent_starts_share_one_engine_call(served: Served) -> None:
    async def start_all() -> None:
        async with aiohttp.ClientSession(served.address) as http:
            responses = await asyncio.gather(
                *(http.post("/v1/executions", json={"workflow": NUMBER}) for _ in range(30))
            )
            for response in responses:
                await response.read()

    served.tenant.node.call(start_all)  # On the node's own event loop, the requests arrive together.
    assert len(served.execution_ids()) == 30
    assert served.engine.start_calls < 30


async def test_an_invalid_start_does_not_affect_concurrent_ones(served: Served) -> None:
    good, bad = await asyncio.gather(
        post(served, "/v1/executions", {"wait_s": 60, "workflow": NUMBER}),
        post(served, "/v1/executions", {"workflow": {"nodes": 3}}),
    )
    assert good[0] == 200
    assert (bad[0], bad[1]["code"]) == (422, "workflow_invalid")


# --- rejected requests --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("body", "code", "path", "values"),
    [
        (b"", "not_json", None, []),
        (b"nope", "not_json", None, ["1", "5"]),
        (b'{"workflow": {"a": nope}}', "not_json", None, ["1", "21"]),
        (b'{\n  "workflow": }', "not_json", None, ["2"]),
        (b"\xff\xfe", "not_json", None, []),
        (b"[]", "wrong_type", "", []),
        (b'"text"', "wrong_type", "", []),
        (b"{}", "missing_field", "workflow", ["either `workflow`"]),
        (b'{"workflow": {}, "workflow_id": "w"}', "invalid_value", "workflow", []),
        (b'{"nodes": []}', "unknown_field", "nodes", []),
        (b'{"workflow": {}, "inptus": {}}', "unknown_field", "inptus", []),
        (
            b'{"workflow": {}, "priority": "high"}',
            "wrong_type",
            "priority",
            [],
        ),
        (b'{"workflow": {}, "priority": 10}', "invalid_value", "priority", ["<= 9"]),
        (b'{"workflow": {}, "wait_s": -1}', "invalid_value", "wait_s", [">= 0"]),
        (b'{"workflow": {}, "wait_s": 301}', "invalid_value", "wait_s", ["<= 300"]),
        (b'{"workflow": {}, "tags": {"a": 1}}', "wrong_type", "tags[...]", []),
        (b'{"workflow": {}, "inputs": [1]}', "wrong_type", "inputs", []),
        (b'{"workflow": {}, "version": 1}', "invalid_value", "version", ["workflow_id"]),
        (b'{"workflow_id": "a b"}', "invalid_value", "workflow_id", []),
        (b'{"workflow": {}, "idempotency_key": ""}', "invalid_value", "idempotency_key", ["length >= 1"]),
        (b'{"workflow":' + b"[" * 200 + b"]" * 200 + b"}", "too_deep", None, ["json_depth_max=104"]),
        (b'{"workflow":' + b"[" * 50_000 + b"]" * 50_000 + b"}", "too_deep", None, ["json_depth_max"]),
        (b'{"workflow_id": "caf\xe9s"}', "not_json", None, ["not UTF-8", "byte 20"]),
    ],
)
async def test_an_invalid_body_is_a_400_that_names_the_field(
    served: Served, body: bytes, code: str, path: str | None, values: list[str]
) -> None:
    status, problem = await post(served, "/v1/executions", body)
    assert (status, problem["code"]) == (400, code), problem
    assert problem["detail"] == transcribed(*values)
    assert problem["what_to_do"]
    if path is not None:
        assert problem["problems"][0]["path"] == path
    assert not served.execution_ids()


@pytest.mark.parametrize(
    ("escaped", "text"),
    [
        (rb"\ud800", "\ufffd"),
        (rb"a\uDC00b", "a\ufffdb"),
        (rb"\ud83d\ude00", "😀"),
        (rb"\ud83d\ude00\ud83d", "😀\ufffd"),
        (rb"\\ud800 \ud800", "\\ud800 \ufffd"),
    ],
)
async def test_half_a_surrogate_pair_becomes_the_replacement_character(
    served: Served, escaped: bytes, text: str
) -> None:
    body = (
        b'{"wait_s":60,"workflow":{"nodes":[{"id":"a","type":"text_input","data":{"text":"%b"}}]}}' % escaped
    )
    status, execution = await post(served, "/v1/executions", body)
    assert (status, execution["final_output"]) == (200, text)


async def test_a_byte_order_mark_before_the_body_is_accepted(served: Served) -> None:
    body = b"\xef\xbb\xbf" + json.dumps({"wait_s": 60, "workflow": NUMBER}).encode()
    assert (await post(served, "/v1/executions", body))[0] == 200


async def test_brackets_inside_strings_are_not_nesting(served: Served) -> None:
    text = '\\"[{' * 300
    body = (
        b'{"wait_s":60,"workflow":{"nodes":[{"id":"a","type":"text_input","data":{"text":"%b"}}]}}'
        % text.encode()
    )
    status, execution = await post(served, "/v1/executions", body)
    assert (status, execution["final_output"]) == (200, '"[{' * 300)


async def test_a_body_as_deep_as_the_limit_is_taken_and_one_level_more_is_not(served: Served) -> None:
    def nested(depth: int) -> bytes:
        inner = b"[" * (depth - 1) + b"]" * (depth - 1)
        return b'{"workflow_id":"missing","inputs":' + b'{"x":' + inner[1:-1] + b"}}"

    assert (await post(served, "/v1/executions", nested(104)))[1]["code"] == "not_found"
    assert (await post(served, "/v1/executions", nested(105)))[1]["code"] == "too_deep"


async def test_the_workflow_is_checked_by_the_engine_and_its_text_is_passed_on(served: Served) -> None:
    status, problem = await post(served, "/v1/executions", {"workflow": []})
    assert (status, problem["code"]) == (422, "workflow_invalid")
    assert problem["detail"].startswith("failed to parse payload:")
    assert problem["problems"]


@pytest.mark.parametrize(
    ("error", "status", "code", "retry_after"),
    [
        (Conflict("the key was used for another workflow"), 409, "conflict", None),
        (TooLarge("20,000 steps (limit: steps_max)"), 413, "too_large", None),
        (Overloaded("full", limit="live_executions_max", retry_after_s=7), 429, "overloaded", "7"),
        (StorageFull("the disk is full"), 507, "storage_full", None),
        (NotLeader("not the leader", leader_id="n2"), 503, "not_leader", "1"),
        (Unavailable("starting"), 503, "unavailable", "1"),
        (OutcomeUnknown("lost the majority"), 503, "outcome_unknown", "1"),
        (RuntimeError("a bug"), 500, "internal", None),
    ],
)
async def test_every_error_of_the_engine_has_its_status_and_stable_code(
    served: Served, error: Exception, status: int, code: str, retry_after: str | None
) -> None:
    served.engine.fail_with = error
    async with served.http.post("/v1/executions", json={"workflow": NUMBER}) as response:
        problem = await response.json(content_type="application/problem+json")
        assert (response.status, problem["code"]) == (status, code)
        assert problem["status"] == status
        assert response.headers.get("Retry-After") == retry_after
        assert problem["request_id"] == response.headers["X-Request-Id"]
        if isinstance(error, ThaiyyalError):
            assert problem["detail"] == error.message
        else:
            assert "a bug" not in json.dumps(problem)
    if isinstance(error, Overloaded):
        assert (problem["limit"], problem["retry_after_s"]) == ("live_executions_max", 7)


# --- batch ------------------------------------------------------------------------------------------------


async def test_a_batch_returns_one_result_per_start_in_order(served: Served) -> None:
    body = {"executions": [{"workflow": NUMBER}, {"workflow": []}, {}, {"workflow": HOLD}]}
    status, answer = await post(served, "/v1/executions:batch", body)
    assert status == 200
    first, second, third, fourth = answer["executions"]
    assert served.wait(first["id"])["final_output"] == 5
    assert second["problem"]["code"] == "workflow_invalid"
    assert third["problem"]["problems"][0]["path"] == "executions[2]"
    assert fourth["finished_at"] is None


async def test_a_batch_is_one_call_of_the_engine(served: Served) -> None:
    await post(served, "/v1/executions:batch", {"executions": [{"workflow": NUMBER}] * 100})
    assert served.engine.start_calls == 1


async def test_an_error_path_in_a_batch_includes_the_index(served: Served) -> None:
    body = {"executions": [{"workflow": NUMBER}, {"wokflow": {}}]}
    status, problem = await post(served, "/v1/executions:batch", body)
    assert (status, problem["problems"][0]["path"]) == (400, "executions[1].wokflow")


@pytest.mark.parametrize("count", [0, 1001])
async def test_a_batch_has_from_1_to_1000_starts(served: Served, count: int) -> None:
    body = {"executions": [{"workflow": {}}] * count}
    assert (await post(served, "/v1/executions:batch", body))[1]["code"] == "invalid_value"


async def test_the_key_of_a_batch_makes_one_key_per_start(served: Served) -> None:
    body = {"executions": [{"workflow": NUMBER}, {"workflow": NUMBER}]}
    for _ in range(2):
        await post(served, "/v1/executions:batch", body, headers={"Idempotency-Key": "b"})
    assert len(served.execution_ids()) == 2


# --- reading ----------------------------------------------------------------------------------------------


async def test_steps_are_shown_when_asked_for(served: Served) -> None:
    _, started = await post(served, "/v1/executions", {"wait_s": 60, "workflow": NUMBER})
    _, plain = await get(served, f"/v1/executions/{started['id']}")
    _, full = await get(served, f"/v1/executions/{started['id']}?steps=1")
    assert "steps" not in plain
    assert full["steps"][0]["id"] == "a"


@pytest.mark.parametrize("path", ["nope", "%2e%2e", "x" * 300, "%00", "%ff"])
@pytest.mark.parametrize("rest", ["", "/history", "/events"])
async def test_an_unknown_execution_is_a_404(served: Served, path: str, rest: str) -> None:
    status, problem = await get(served, f"/v1/executions/{path}{rest}")
    if (path, rest) == ("%2e%2e", "/events"):  # This resolves to `/v1/events`, which receives events.
        assert (status, problem["code"]) == (405, "method_not_allowed")
    else:
        assert (status, problem["code"]) in ((404, "not_found"), (404, "no_such_route"))


@pytest.mark.parametrize(
    "query",
    [
        "limit=0",
        "limit=501",
        "limit=x",
        "limit=1&limit=2",
        "statsu=failed",
        "status=done",
        "tag=x",
        "limit=",
        "since=2026-01-32T12:00:00",
    ],
)
async def test_a_wrong_query_is_a_400_that_names_the_parameter(served: Served, query: str) -> None:
    status, problem = await get(served, f"/v1/executions?{query}")
    assert (status, problem["code"]) == (400, "invalid_query")
    assert problem["problems"][0]["path"] == "?" + query.partition("=")[0]


async def test_a_list_is_filtered_and_paged(served: Served) -> None:
    for number in range(5):
        await post(
            served, "/v1/executions", {"wait_s": 60, "workflow": NUMBER, "tags": {"n": str(number % 2)}}
        )
        await asyncio.sleep(0.002)
    _, first = await get(served, "/v1/executions?limit=2&status=completed")
    _, second = await get(served, f"/v1/executions?limit=3&cursor={first['cursor']}")
    ids = [item["id"] for item in first["executions"] + second["executions"]]
    assert ids == sorted(served.execution_ids(), reverse=True)
    assert second["cursor"] is None
    _, tagged = await get(served, "/v1/executions?tag=n:1")
    assert len(tagged["executions"]) == 2


async def test_a_list_takes_every_form_of_a_time(served: Served) -> None:
    await post(served, "/v1/executions", {"workflow": NUMBER})
    for since, count in (
        ("2016-12-31T23:59:60Z", 1),
        ("2016-12-31t23:59:59z", 1),
        ("2016-12-31T12:00:00", 1),
        ("2999-01-01", 0),
        ("1h", 1),
        ("2999-01-01t00:00:00z", 0),
        ("2999-01-01T00:00:00+02:00", 0),  # A `+` is decoded as a space in a query string.
    ):
        _, page = await get(served, f"/v1/executions?since={since}")
        assert len(page["executions"]) == count, since


async def test_history_pages(served: Served) -> None:
    _, started = await post(served, "/v1/executions", {"wait_s": 60, "workflow": NUMBER})
    path = f"/v1/executions/{started['id']}/history"
    _, first = await get(served, f"{path}?limit=1")
    assert ([event["seq"] for event in first["events"]], first["next_after"]) == ([1], 1)
    _, second = await get(served, f"{path}?after=1")
    assert [(event["seq"], event["type"]) for event in second["events"]] == served.history(started["id"])[1:]
    assert (second["events"][-1]["type"], second["next_after"]) == ("execution_completed", None)


# --- cancelling -------------------------------------------------------------------------------------------


async def test_cancel_takes_an_empty_body_or_a_reason(served: Served) -> None:
    for options in ({}, {"json": {"reason": "enough"}}, {"data": b""}):
        execution_id = await start_waiting(served, HOLD)
        async with served.http.post(f"/v1/executions/{execution_id}/cancel", **options) as response:
            assert (response.status, (await response.json())["status"]) == (200, "cancelled")


async def test_cancelling_a_finished_execution_is_a_409(served: Served) -> None:
    _, started = await post(served, "/v1/executions", {"wait_s": 60, "workflow": NUMBER})
    status, problem = await post(served, f"/v1/executions/{started['id']}/cancel", {})
    assert (status, problem["code"]) == (409, "conflict")


def test_values_keep_their_types_on_the_way_to_json() -> None:
    from node.api.responses.render import value_json

    assert value_json(encode({"b": 1.0, "a": [1.5, True, None, "x", 2**53 * 2.0]})) == (
        b'{"a":[1.5,true,null,"x",18014398509481984],"b":1}'
    )
