"""/v1/kv over the real table."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.support.nodes.api_server import Served
from thaiyyal.client import ApiError, Client


async def send_request(served: Served, method: str, path: str, **options: Any) -> tuple[int, Any]:
    async with served.http.request(method, path, **options) as response:
        body = await response.read()
        return response.status, json.loads(body) if body else None


async def test_a_value_is_stored_updated_by_revision_and_deleted(served: Served) -> None:
    path = "/v1/kv/flags%2Fdark-mode"
    status, first = await send_request(
        served, "PUT", path, json={"value": {"on": [1, None]}, "if_revision": 0}
    )
    assert (status, first["key"], first["value"]) == (200, "flags/dark-mode", {"on": [1, None]})
    assert await send_request(served, "GET", path) == (200, first)
    status, second = await send_request(
        served, "PUT", path, json={"value": 2, "if_revision": first["revision"]}
    )
    assert (status, second["value"]) == (200, 2)
    status, problem = await send_request(
        served, "PUT", path, json={"value": 3, "if_revision": first["revision"]}
    )
    assert (status, problem["code"]) == (409, "conflict")
    assert str(second["revision"]) in problem["detail"]
    assert (await send_request(served, "DELETE", f"{path}?if_revision={first['revision']}"))[0] == 409
    assert await send_request(served, "DELETE", path) == (204, None)
    assert (await send_request(served, "GET", path))[0] == 404
    assert (await send_request(served, "DELETE", path))[0] == 404


async def test_an_idempotency_key_applies_to_one_change_only(served: Served) -> None:
    once = {"Idempotency-Key": "k1"}
    _, first = await send_request(served, "PUT", "/v1/kv/a", json={"value": 1}, headers=once)
    await send_request(served, "PUT", "/v1/kv/a", json={"value": 2})
    assert await send_request(served, "PUT", "/v1/kv/a", json={"value": 1}, headers=once) == (200, first)
    assert (await send_request(served, "GET", "/v1/kv/a"))[1]["value"] == 2, "the old value came back"
    for path, value in (("/v1/kv/b", 1), ("/v1/kv/a", 3)):
        await send_request(served, "PUT", path, json={"value": value}, headers=once)
        assert (await send_request(served, "GET", path))[1]["value"] == value, "answered, and not written"
    assert (await send_request(served, "DELETE", "/v1/kv/a", headers=once))[0] == 204
    assert (await send_request(served, "GET", "/v1/kv/a"))[0] == 404, "answered, and not deleted"


async def test_lists_are_sorted_by_key_and_paged(served: Served) -> None:
    for key in ("b", "a%2F2", "a%2F1", "a%2F3", "c"):
        await send_request(served, "PUT", f"/v1/kv/{key}", json={"value": key})
    _, page = await send_request(served, "GET", "/v1/kv?prefix=a/&limit=2")
    assert [item["key"] for item in page["items"]] == ["a/1", "a/2"]
    _, rest = await send_request(served, "GET", f"/v1/kv?prefix=a/&limit=2&cursor={page['cursor']}")
    assert ([item["key"] for item in rest["items"]], rest["cursor"]) == (["a/3"], None)


async def test_the_client_stores_values(served: Served) -> None:
    async with Client(served.address) as client:
        first = await client.kv.put("a/b c", {"n": 1}, if_revision=0)
        assert await client.kv.get("a/b c") == first
        assert await client.kv.list(prefix="a/") == ((first,), None)
        await client.kv.delete("a/b c", if_revision=first.revision)
        with pytest.raises(ApiError, match="not_found"):
            await client.kv.get("a/b c")


@pytest.mark.parametrize(
    ("body", "status"),
    [
        ({}, 400),
        ({"value": 1, "if_revision": -1}, 400),
        ({"value": 1, "if_version": 2}, 400),
        ({"value": "x" * 40_000}, 413),
    ],
)
async def test_an_invalid_body_is_rejected(served: Served, body: Any, status: int) -> None:
    found, problem = await send_request(served, "PUT", "/v1/kv/a", json=body)
    assert found == status, problem
    assert (await send_request(served, "GET", "/v1/kv/a"))[0] == 404


async def test_empty_and_overlong_keys_are_rejected(served: Served) -> None:
    for key, status in (("", 400), ("k" * 501, 413)):
        async with served.http.put(f"/v1/kv/{key}", json={"value": 1}) as response:
            assert response.status == status


async def test_invalid_utf_8_is_rejected_with_its_path(served: Served) -> None:
    head = {"Content-Type": "application/json"}
    status, problem = await send_request(served, "PUT", "/v1/kv/a", data=b'{"value":"\xff"}', headers=head)
    assert (status, problem["code"], problem["problems"][0]["path"]) == (400, "invalid_value", "value")
