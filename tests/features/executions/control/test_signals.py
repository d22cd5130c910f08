"""/v1/executions/{id}/signals/{name} on a real engine."""

from __future__ import annotations

import json
from typing import Any

import pytest

from node.api.shared.queries import SendSignal
from node.errors import Overloaded
from node.language.codec import decode
from tests.support.nodes.api_server import HOLD, Served
from tests.waiting import until

NUMBER = {"nodes": [{"id": "a", "type": "number", "data": {"value": 5}}], "edges": []}


def then_signal(workflow: dict[str, Any], name: str) -> dict[str, Any]:
    """Append a step that waits for a signal. A node accepts only the signals that a workflow names."""
    step = {"id": "last", "type": "wait_signal", "data": {"name": name}}
    edge = {"source": workflow["nodes"][-1]["id"], "target": "last"}
    return {**workflow, "nodes": [*workflow["nodes"], step], "edges": [*workflow["edges"], edge]}


async def post(served: Served, path: str, **options: Any) -> tuple[int, dict[str, Any]]:
    async with served.http.post(path, **options) as response:
        return response.status, json.loads(await response.read())


async def started(served: Served, workflow: Any) -> str:
    _, execution = await post(served, "/v1/executions", json={"workflow": workflow})
    path = f"/v1/executions/{execution['id']}"
    await until(lambda: served.tenant.request("GET", path)["status"] in ("waiting", "completed", "failed"))
    return str(execution["id"])


async def test_a_signal_reaches_the_engine_with_its_value_and_key(served: Served) -> None:
    execution_id = await started(served, then_signal(HOLD, "approval:boss"))
    path = f"/v1/executions/{execution_id}/signals/approval%3Aboss"
    status, answer = await post(served, path, json={"payload": {"n": [1, "x"]}, "key": "k1"})
    assert (status, answer["id"]) == (202, execution_id)
    assert answer["signal"] == {"taken": False, "waits": ["go"]}
    [signal] = served.engine.received(SendSignal)
    assert (signal.name, decode(signal.payload), signal.key) == ("approval:boss", {"n": [1.0, "x"]}, "k1")


async def test_a_signal_accepts_the_idempotency_key_header(served: Served) -> None:
    path = f"/v1/executions/{await started(served, HOLD)}/signals/go"
    for key in ("k1", '"k1"'):
        await post(served, path, headers={"Idempotency-Key": key})
    assert [each.key for each in served.engine.received(SendSignal)] == ["k1", "k1"]


async def test_a_signal_without_a_body_carries_null(served: Served) -> None:
    execution_id = await started(served, then_signal(HOLD, "other"))
    for options in ({}, {"data": b""}, {"json": {}}, {"json": {"payload": None}}):
        status, _ = await post(served, f"/v1/executions/{execution_id}/signals/other", **options)
        assert status == 202
    assert [decode(each.payload) for each in served.engine.received(SendSignal)] == [None] * 4


async def test_signals_to_unknown_and_finished_executions_get_404_and_409(served: Served) -> None:
    status, problem = await post(served, "/v1/executions/nobody/signals/go", json={})
    assert (status, problem["code"]) == (404, "not_found")
    execution_id = await started(served, NUMBER)
    status, problem = await post(served, f"/v1/executions/{execution_id}/signals/go", json={})
    assert (status, problem["code"]) == (409, "conflict")


async def test_a_full_buffer_is_429_with_the_limit(served: Served) -> None:
    execution_id = await started(served, HOLD)
    served.engine.fail_with = Overloaded("10000 unread signals", limit="signals_max")
    status, problem = await post(served, f"/v1/executions/{execution_id}/signals/go", json={})
    assert (status, problem["limit"]) == (429, "signals_max")


@pytest.mark.parametrize(
    ("path", "body"),
    [("go", {"paylod": 1}), ("go", {"key": 5}), ("go", {"key": ""}), ("go", [1]), ("x" * 201, {})],
)
async def test_an_invalid_signal_gets_400(served: Served, path: str, body: Any) -> None:
    execution_id = await started(served, HOLD)
    status, problem = await post(served, f"/v1/executions/{execution_id}/signals/{path}", json=body)
    assert status == 400
    assert problem["detail"]
    assert served.engine.received(SendSignal) == []
