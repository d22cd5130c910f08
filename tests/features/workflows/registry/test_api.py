"""/v1/workflows: register, versions by content, read, delete, check."""

from __future__ import annotations

import json
from typing import Any, cast

import pytest

from tests.features.executions.lifecycle.test_api import get, post
from tests.support.nodes.api_server import Served
from tests.transcripts import transcribed

ONE = {"workflow_id": "orders", "nodes": [{"id": "a", "type": "number", "data": {"value": 1}}]}
TWO = {"workflow_id": "orders", "nodes": [{"id": "a", "type": "number", "data": {"value": 2}}]}


async def test_new_content_is_a_new_version_and_the_same_content_is_not(served: Served) -> None:
    assert await _register(served, ONE) == (201, 1)
    assert await _register(served, TWO) == (201, 2)
    assert await _register(served, ONE) == (200, 1)


async def _register(served: Served, workflow: object) -> tuple[int, int]:
    status, view = await post(served, "/v1/workflows", {"id": "orders", "workflow": workflow})
    return status, view["version"]


async def test_the_id_comes_from_the_id_the_name_or_the_payload(served: Served) -> None:
    bodies = (
        ({"id": "x.1", "workflow": ONE}, "x.1"),
        ({"name": "Big Orders (EU)", "workflow": ONE | {"workflow_id": "big-orders-eu"}}, "big-orders-eu"),
        ({"workflow": ONE}, "orders"),
    )
    for body, expected in bodies:
        assert (await post(served, "/v1/workflows", body))[1]["id"] == expected
    status, problem = await post(served, "/v1/workflows", {"workflow": {"nodes": []}})
    assert (status, problem["problems"][0]["path"]) == (400, "id")


async def test_an_id_cannot_break_out_of_its_header(served: Served) -> None:
    for text in ("a\n", "a\r", "a\r\nX-Evil: 1", "a/b", "\n", "ก"):
        status, problem = await post(served, "/v1/workflows", {"id": text, "workflow": ONE})
        assert (status, problem["problems"][0]["path"]) == (400, "id")


async def test_a_workflow_is_read_as_it_was_sent_in_any_version(served: Served) -> None:
    await _register(served, ONE)
    await _register(served, TWO)
    assert (await get(served, "/v1/workflows/orders"))[1]["workflow"] == TWO
    assert (await get(served, "/v1/workflows/orders?version=1"))[1]["workflow"] == ONE
    assert (await get(served, "/v1/workflows/orders?version=3"))[0] == 404
    _, listed = await get(served, "/v1/workflows")
    assert [(item["id"], item["version"]) for item in listed["workflows"]] == [("orders", 2)]
    assert "workflow" not in listed["workflows"][0]


async def test_versions_are_listed_newest_first_in_pages(served: Served) -> None:
    for value in range(5):
        await _register(served, {"nodes": [{"id": "a", "type": "number", "data": {"value": value}}]})
    _, first = await get(served, "/v1/workflows/orders/versions?limit=2")
    assert [item["version"] for item in first["versions"]] == [5, 4]
    _, rest = await get(served, f"/v1/workflows/orders/versions?before={first['next_before']}")
    assert [item["version"] for item in rest["versions"]] == [3, 2, 1]
    assert rest["next_before"] is None


async def test_a_deleted_workflow_is_gone(served: Served) -> None:
    await _register(served, ONE)
    async with served.http.delete("/v1/workflows/orders") as response:
        assert (response.status, await response.read()) == (204, b"")
    assert (await get(served, "/v1/workflows/orders"))[0] == 404
    async with served.http.delete("/v1/workflows/orders") as response:
        assert response.status == 404


async def test_a_registered_workflow_runs_by_its_id_and_version(served: Served) -> None:
    await _register(served, ONE)
    await _register(served, TWO)
    _, newest = await post(served, "/v1/executions", {"workflow_id": "orders", "wait_s": 60})
    _, first = await post(served, "/v1/executions", {"workflow_id": "orders", "version": 1, "wait_s": 60})
    assert (newest["final_output"], first["final_output"]) == (2, 1)
    assert (await post(served, "/v1/executions", {"workflow_id": "none"}))[0] == 404


async def test_validate_reports_every_problem_with_its_path_and_stores_nothing(served: Served) -> None:
    broken = {**ONE, "edges": [{"source": "a", "target": "x"}, {"source": "a", "target": "y"}]}
    status, report = await post(served, "/v1/workflows:validate", {"workflow": broken})
    assert (status, report["valid"]) == (200, False)
    assert [problem["path"] for problem in report["problems"]] == ["edges[0].target", "edges[1].target"]
    assert (await post(served, "/v1/workflows:validate", {"workflow": ONE}))[1] == {
        "valid": True,
        "error": None,
        "problems": [],
        "warnings": [],
        "steps_total": 1,
    }
    assert (await get(served, "/v1/workflows"))[1]["workflows"] == []


async def _validate_yaml(served: Served, text: bytes, kind: str = "application/yaml") -> dict[str, Any]:
    headers = {"Content-Type": kind}
    async with served.http.post("/v1/workflows:validate", data=text, headers=headers) as response:
        assert response.status == 200
        return cast(dict[str, Any], json.loads(await response.read()))


async def test_a_workflow_in_yaml_is_validated_and_comes_back_as_json(served: Served) -> None:
    text = b"nodes:\n  - {id: a, type: number, data: {value: 1}}\n"
    report = await _validate_yaml(served, b"language: 1\n" + text, "text/yaml; charset=utf-8")
    assert report["valid"]
    assert report["workflow"] == {
        "language": 1,
        "nodes": [{"id": "a", "type": "number", "data": {"value": 1}}],
    }
    report = await _validate_yaml(served, text)
    assert (report["valid"], report["workflow"], "`language: 2`" in report["error"]) == (False, None, True)


async def test_an_invalid_yaml_workflow_is_also_returned_as_json(served: Served) -> None:
    text = (
        "nodes: [{id: a, type: number, data: {value: 1}}]\nedges:\n  - source: a\n    target: x\nlanguage: 1"
    )
    report = await _validate_yaml(served, text.encode("utf-8-sig"))
    assert not report["valid"]
    (problem,) = report["problems"]
    assert (problem["path"], problem["line"], problem["column"]) == ("edges[0].target", 4, 13)
    assert report["workflow"]["edges"] == [{"source": "a", "target": "x"}]


async def test_malformed_yaml_is_reported_with_its_line(served: Served) -> None:
    report = await _validate_yaml(served, b"nodes:\n\t- id: a\n")
    assert (report["valid"], report["workflow"]) == (False, None)
    (problem,) = report["problems"]
    assert (problem["path"], problem["line"], problem["column"]) == ("", 2, 1)
    assert problem["message"] == transcribed()


async def test_steps_are_renamed_and_all_else_is_as_it_was_written(served: Served) -> None:
    workflow = (
        '{"language": 2, "nodes": [{"id": "a", "type": "set", "data": {"values": {"n": 12345678901234567890123,'
        ' "x": 1.50, "y": 1e400, "bad": "\\ud800", "t": "{{ node.b }}"}}}, {"id": "b"}], "other": [0.10]}'
    )
    body = f'{{"workflow": {workflow}, "steps": {{"b": "c-d"}}}}'
    headers = {"Content-Type": "application/json"}
    async with served.http.post("/v1/workflows:rename-steps", data=body, headers=headers) as response:
        text = await response.text()
    assert response.status == 200
    for part in (
        "12345678901234567890123",
        "1.50",
        "1E+400",
        "\ufffd",
        "0.10",
        '{{ node[\\"c-d\\"] }}',
        '{"id":"c-d"}',
    ):
        assert part in text, part
    assert json.loads(text)["left"] == []


@pytest.mark.parametrize(
    ("workflow", "steps", "values"),
    [
        (
            {"nodes": [{"id": "a"}, {"id": "b"}]},
            {"a": "b"},
            [],
        ),
        ({"nodes": [{"id": "a"}, {"id": "b"}]}, {"a": "c", "b": "c"}, []),
        ([], {"a": "b"}, []),
        ({"nodes": []}, {"a": ""}, []),
    ],
)
async def test_an_invalid_new_id_is_rejected_with_the_reason(
    served: Served, workflow: Any, steps: dict[str, str], values: list[str]
) -> None:
    status, problem = await post(served, "/v1/workflows:rename-steps", {"workflow": workflow, "steps": steps})
    assert status == 400
    assert problem["detail"] == transcribed(*values)


async def test_an_unrepresentable_number_is_rejected(served: Served) -> None:
    body = '{"workflow": {"nodes": [], "n": 1e99999999999999999999}, "steps": {"b": "c"}}'
    headers = {"Content-Type": "application/json"}
    async with served.http.post("/v1/workflows:rename-steps", data=body, headers=headers) as response:
        problem = await response.json(content_type=None)
    assert response.status == 400
    assert problem["detail"] == transcribed("18")


@pytest.mark.parametrize(
    "workflow",
    [
        {},
        {"nodes": None, "edges": {}},
        {"nodes": [1, {"id": 5}, {"id": [1]}, {"id": {}}, {"id": "a", "data": []}]},
    ],
)
async def test_steps_of_a_malformed_workflow_are_renamed_where_possible(
    served: Served, workflow: Any
) -> None:
    status, answer = await post(
        served, "/v1/workflows:rename-steps", {"workflow": workflow, "steps": {"a": "b"}}
    )
    assert status == 200
    assert answer["workflow"].keys() == workflow.keys()
