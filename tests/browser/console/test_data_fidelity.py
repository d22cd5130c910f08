"""Tests that the console preserves every digit of large numbers, and opens all supported workflow file formats."""

from __future__ import annotations

import json
import re
from typing import Any

import pytest

from tests.browser.conftest import WAIT_MS, Scene
from tests.browser.support.file_server import file_server

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
Page = playwright.Page
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)

ID = "3544790567247868102"  # not representable as a double, so plain `JSON.parse` would round it
TYPED: dict[str, Any] = {
    "language": 2,
    "nodes": [{"id": "a", "type": "set", "data": {"values": {"id": "{{ inputs.id }}"}}}],
}


def open_file(page: Page, name: str, content: bytes) -> None:
    file = {"name": name, "mimeType": "application/octet-stream", "buffer": content}
    page.get_by_label("A workflow as JSON or YAML").set_input_files(file)  # type: ignore[arg-type]


def test_an_id_that_was_typed_is_run_shown_copied_and_forked_with_all_its_digits(page: Page) -> None:
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    page.goto("/#/editor")
    open_file(page, "id-typed.json", json.dumps(TYPED).encode())
    page.get_by_role("button", name="Run", exact=True).click()
    page.get_by_role("dialog").get_by_label("Inputs", exact=True).fill(
        f'{{"id": {ID}, "round": 1{"0" * 21}}}'
    )
    page.get_by_role("dialog").get_by_role("button", name="Run", exact=True).click()
    page.get_by_label("Last run").get_by_role("link").click()
    expect(page.locator("header.top .status")).to_have_text("completed")
    first = page.url
    page.get_by_role("tab", name="Input and result").click()
    expect(page.get_by_label("result", exact=True)).to_contain_text(ID)
    page.get_by_role("button", name="Copy inputs as JSON").click()
    expect(page.get_by_text("Copied")).to_be_visible()
    assert json.loads(page.evaluate("navigator.clipboard.readText()")) == {"id": int(ID), "round": 10**21}

    page.get_by_role("button", name="Fork…").click()
    field = page.get_by_label("Inputs", exact=True).last
    field.fill(field.input_value().replace("round", "more"))
    page.get_by_role("button", name="Fork", exact=True).click()
    expect(page.get_by_text("Forked from")).to_be_visible()
    expect(page.locator("header.top .status")).to_have_text("completed")
    page.locator(".step", has_text="set").click()
    expect(page.get_by_label("output", exact=True)).to_contain_text(ID)
    page.get_by_role("tab", name="Compare").click()
    page.get_by_label("Compare with", exact=True).fill(re.sub("[?].*", "", first).rpartition("/")[2])
    page.get_by_role("button", name="Compare", exact=True).click()
    expect(page.get_by_text("All steps have the same status and result")).to_be_visible()
    page.get_by_label("Show all steps").check()
    expect(page.get_by_role("cell", name=f'{{"id":{ID}}}')).to_have_count(2)


def test_an_id_in_a_response_is_passed_on_and_shown_with_all_its_digits(page: Page, scene: Scene) -> None:
    order = f'{{"id": {ID}, "total": 10.5}}'.encode()
    with file_server(**{"order.json": order}) as (address, stored), scene.cluster.client() as client:
        body = {"order": "{{ input.id }}", "text": "order {{ input.id }}"}
        workflow = {
            "language": 2,
            "nodes": [
                {"id": "order", "type": "http", "data": {"url": f"{address}/order.json"}},
                {
                    "id": "confirm",
                    "type": "http",
                    "data": {"method": "PUT", "url": f"{address}/confirmed.json", "body": body},
                },
            ],
            "edges": [{"source": "order", "target": "confirm"}],
        }
        done = client.wait(client.start(workflow=workflow).id, timeout_s=WAIT_MS / 1000)
        assert done.status == "completed", done.error
    assert json.loads(stored["confirmed.json"]) == {"order": int(ID), "text": f"order {ID}"}
    page.goto(f"/#/executions/{done.id}?step=confirm")
    expect(page.get_by_label("input from order", exact=True)).to_contain_text(ID)


def test_numbers_of_a_definition_are_edited_copied_and_saved_as_they_are(page: Page, scene: Scene) -> None:
    node = {"id": "call", "type": "set", "data": {"values": {"order": int(ID)}}}
    number = {"id": "n", "type": "number", "data": {"value": int(ID)}}
    with scene.cluster.client() as client:
        client.register_workflow(TYPED | {"nodes": [node, number]}, workflow_id="exact")
    page.goto("/#/editor/exact")
    page.locator('.react-flow__node[data-id="n"]').click()
    expect(page.get_by_label("Value *")).to_have_text(ID)
    page.locator('.react-flow__node[data-id="call"]').click()
    expect(page.get_by_label("Value of order")).to_have_text(ID)
    page.keyboard.press("Control+c")
    page.keyboard.press("Control+v")
    expect(page.locator(".react-flow__node")).to_have_count(3)
    page.get_by_label("ID", exact=True).fill("renamed")
    page.keyboard.press("Tab")
    page.get_by_role("button", name="Save…").click()
    with page.expect_request("**/v1/workflows") as saved:
        page.get_by_role("button", name="Save", exact=True).click()
    sent = saved.value.post_data or ""
    assert '"id":"renamed"' in sent
    assert sent.count(f'"order":{ID}') == 2
    assert f'"value":{ID}' in sent


def test_language_version_1_warns_about_a_number_that_would_be_rounded(page: Page, scene: Scene) -> None:
    with scene.cluster.client() as client:
        client.register_workflow(
            {"nodes": [{"id": "a", "type": "number", "data": {"value": 1}}]}, workflow_id="first"
        )
    page.goto("/#/workflows/first")
    page.get_by_role("button", name="Start…").click()
    page.get_by_label("Inputs").fill(f'{{"id": {ID}}}')
    expect(
        page.get_by_text(f"{ID} has too many digits, and will be rounded to {int(float(ID))}.")
    ).to_be_visible()


FILES = {
    "no-edges.json": '{"language": 2, "nodes": [{"id": "a", "type": "expression", "data": {"expression": "1 + 1"}}]}',
    "by-hand.yaml": "language: 2\nnodes:\n  - {id: a, type: expression, data: {expression: 1 + 1}}\n",
}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("name", FILES)
def test_the_editor_opens_every_file_that_validate_accepts(page: Page, name: str, encoding: str) -> None:
    page.goto("/#/editor")
    open_file(page, name, FILES[name].replace("\n", "\r\n").encode(encoding))
    page.locator(".react-flow__node").click()
    expect(page.get_by_label("Expression *")).to_have_text("1 + 1")
    expect(page.locator(".verdict")).to_have_text("No validation errors")
