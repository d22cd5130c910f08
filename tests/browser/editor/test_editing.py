"""Tests that renaming, copying, and pasting steps keeps the references to them consistent."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.browser.conftest import Scene, login
from tests.browser.support.login_link import log_in

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
Page = playwright.Page
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)

READERS: dict[str, Any] = {
    "language": 2,
    "nodes": [
        {"id": "order", "type": "set", "data": {"values": {"total": 5}}},
        {"id": "order_2", "type": "set", "data": {"values": {"total": 7}}},
        {
            "id": "both",
            "type": "set",
            "data": {"values": {"a": ["{{ node.order.total + node.order_2.total }} of node.order"]}},
        },
        {"id": "big", "type": "condition", "data": {"condition": "node['order'].total > 1"}},
    ],
    "edges": [{"source": "order", "target": "both"}, {"source": "order_2", "target": "big"}],
}


def saved(page: Page) -> dict[str, Any]:
    """Save the workflow and return the definition that was sent, without positions."""
    page.get_by_role("button", name="Save…").click()
    with page.expect_request("**/v1/workflows") as request:
        page.get_by_role("button", name="Save", exact=True).click()
    workflow = json.loads(request.value.post_data or "")["workflow"]
    for node in workflow["nodes"]:
        del node["position"]
    return dict(workflow)


@pytest.mark.smoke
def test_renaming_a_step_updates_all_references_and_can_be_undone(editor: Page, studio: Scene) -> None:
    page = editor
    with studio.cluster.client() as client:
        client.register_workflow(READERS, workflow_id="readers")
    page.goto("/#/editor/readers")
    page.locator(".react-flow__node", has_text="order").first.click()
    name = page.get_by_label("ID", exact=True)
    name.fill("order_2")
    expect(page.get_by_text("Another step has this ID.")).to_be_visible()
    name.press("Enter")
    expect(page.get_by_text("Cannot rename order: another step has the ID order_2.")).to_be_visible()
    expect(name).to_have_value("order")
    name.fill("the order")
    name.press("Enter")
    expect(page.get_by_role("heading", name="the order")).to_be_visible()
    expect(page.locator(".verdict")).to_have_text("No validation errors")
    page.get_by_role("button", name="Undo").click()
    expect(page.get_by_role("heading", name="the order")).to_have_count(0)
    page.get_by_role("button", name="Redo").click()
    expect(page.get_by_role("heading", name="the order")).to_be_visible()
    found = saved(page)
    assert found["edges"] == [{"source": "the order", "target": "both"}, READERS["edges"][1]]
    assert [node["id"] for node in found["nodes"]] == ["the order", "order_2", "both", "big"]
    assert found["nodes"][2]["data"]["values"] == {
        "a": ['{{ node["the order"].total + node.order_2.total }} of node.order']
    }
    assert found["nodes"][3]["data"] == {"condition": "node['the order'].total > 1"}


def test_an_unparsable_expression_is_reported_when_a_step_is_renamed(editor: Page, studio: Scene) -> None:
    page = editor
    with studio.cluster.client() as client:
        client.register_workflow(READERS, workflow_id="unread")
    page.goto("/#/editor/unread")
    page.locator(".react-flow__node", has_text="big").click()
    page.get_by_label("Condition *").fill("node.order >")
    page.locator(".react-flow__node", has_text="order").first.click()
    page.get_by_label("ID", exact=True).fill("first")
    page.locator(".react-flow__node", has_text="both").click()  # leaving the field is enough
    expect(page.locator(".verdict")).to_contain_text(
        "big condition: may still contain an old ID, because it cannot be parsed"
    )


def step_ids(page: Page) -> list[str]:
    """The ids of the steps on the canvas."""
    return sorted(page.locator(".react-flow__node").evaluate_all("(all) => all.map((one) => one.dataset.id)"))


def menu(page: Page, item: str) -> None:
    page.get_by_role("button", name="More", exact=True).click()
    page.get_by_role("menu").get_by_text(item).click()


def choose(page: Page, *steps: str) -> None:
    for place, step in enumerate(steps):
        page.locator(f'.react-flow__node[data-id="{step}"]').click(modifiers=["Control"] if place else [])


def test_steps_are_copied_cut_and_pasted_with_their_edges_and_references(editor: Page, studio: Scene) -> None:
    page = editor
    nodes = [
        *READERS["nodes"],
        {"id": "last", "type": "expression", "data": {"expression": "node.both.a[0]"}},
    ]
    edges = [*READERS["edges"], {"source": "both", "target": "last"}]
    with studio.cluster.client() as client:
        client.register_workflow(READERS | {"nodes": nodes, "edges": edges}, workflow_id="copied")
    page.goto("/#/editor/copied")
    expect(page.locator(".react-flow__node")).to_have_count(5)
    before = step_ids(page)
    choose(page, "both", "last")
    expect(page.get_by_role("heading", name="2 steps")).to_be_visible()
    page.keyboard.press("Control+c")
    expect(page.get_by_text("2 steps copied")).to_be_visible()
    page.keyboard.press("Control+v")
    expect(page.locator(".react-flow__node")).to_have_count(len(before) + 2)
    assert step_ids(page) == sorted([*before, "both_2", "last_2"])

    page.keyboard.press("Control+x")  # the pasted steps are selected
    expect(page.locator(".react-flow__node")).to_have_count(len(before))
    page.keyboard.press("Control+v")  # their ids are free again
    expect(page.locator(".react-flow__node")).to_have_count(len(before) + 2)
    page.get_by_role("button", name="Undo").click()
    expect(page.locator(".react-flow__node")).to_have_count(len(before))
    page.get_by_role("button", name="Redo").click()
    found = saved(page)
    assert found["nodes"][5:] == [
        {"id": "both_2", "type": "set", "data": nodes[2]["data"]},  # refers to steps that were not copied
        {"id": "last_2", "type": "expression", "data": {"expression": "node.both_2.a[0]"}},
    ]
    assert found["edges"] == [*edges, {"source": "both_2", "target": "last_2"}]


def test_steps_paste_across_windows_and_from_files_and_text_paste_works_in_fields(
    editor: Page, studio: Scene
) -> None:
    page = editor
    with studio.cluster.client() as client:
        client.register_workflow(READERS, workflow_id="windows")
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    page.goto("/#/editor/windows")
    choose(page, "big")
    menu(page, "Copy")
    expect(page.get_by_text("1 step copied")).to_be_visible()
    text = page.evaluate("navigator.clipboard.readText()")
    assert [node["id"] for node in json.loads(text)["nodes"]] == ["big"]

    other = page.context.new_page()
    log_in(other, login(studio.address))
    other.goto("/#/editor")
    menu(other, "Paste")
    expect(other.locator(".react-flow__node")).to_have_count(1)
    expect(other.locator(".verdict")).to_contain_text("there is no step with this id")

    field = other.get_by_label("Condition *")
    field.fill("1 > 0")
    field.press("Control+a")
    field.press("Control+c")
    field.press("End")
    field.press("Control+v")
    expect(field).to_have_text("1 > 01 > 0")
    other.locator(".react-flow__pane").click(position={"x": 5, "y": 5})
    other.keyboard.press("Control+v")  # the text of that field
    expect(other.get_by_text("The clipboard contains no steps")).to_be_visible()

    other.evaluate("(text) => navigator.clipboard.writeText(text)", BY_HAND)
    other.keyboard.press("Control+v")
    expect(other.locator(".react-flow__node")).to_have_count(3)
    assert step_ids(other) == ["big", "big_2", "small"]
    other.locator('.react-flow__node[data-id="small"]').click()
    expect(other.get_by_label("Expression *")).to_have_text("node.big_2.a")


BY_HAND = """\
language: 2
nodes:
  - {id: big, type: set, data: {values: {a: 1}}}
  - {id: small, type: expression, data: {expression: node.big.a}}
"""
