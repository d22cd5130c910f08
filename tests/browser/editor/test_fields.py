"""Tests the fields of a step: expressions with value previews, and forms that need no JSON."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from itertools import pairwise
from typing import Any

import pytest

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="axe is not installed")
Page = playwright.Page
Locator = playwright.Locator
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)

ORDER = {"customer": {"first name": "Ann", "age": 30}, "lines": [{"price": 4}, {"price": 9}]}


def open_chain(page: Page, *steps: dict[str, Any], **rest: Any) -> None:
    """Open a workflow in which each step leads to the next."""
    ids = [step["id"] for step in steps]
    edges = [{"source": source, "target": target} for source, target in pairwise(ids)]
    content = json.dumps({"language": 2, "nodes": steps, "edges": edges} | rest).encode()
    page.get_by_label("A workflow as JSON or YAML").set_input_files(
        {"name": "drawn.json", "mimeType": "application/json", "buffer": content}
    )


def choose(page: Page, step: str) -> None:
    page.locator(f'.react-flow__node[data-id="{step}"]').dispatch_event("click")
    expect(page.get_by_label("ID", exact=True)).to_have_value(step)


def field(page: Page, label: str) -> Locator:
    return page.get_by_label(label, exact=True)


def input_value(page: Page, path: str) -> Locator:
    """Locate a value in the tree of the step's inputs."""
    return page.get_by_role("tree").get_by_title(path, exact=True)


def drag(page: Page, path: str, box: Locator) -> None:
    """Drag a value into a field. Scroll first, because scrolling with the button down drags the wrong element."""
    expect(input_value(page, path)).to_be_visible()
    page.get_by_role("tree").evaluate("(tree) => tree.scrollIntoView()")
    input_value(page, path).drag_to(box)


def shows(box: Locator, value: str) -> None:
    expect(box).to_have_accessible_description(re.compile(f"^= {re.escape(value)}( |$)"))


def saved(page: Page, name: str) -> dict[str, Any]:
    """Save with Ctrl+S, and return the steps that were sent, by id."""
    expect(page.locator(".verdict")).to_contain_text("No validation errors")
    page.keyboard.press("Control+s")
    page.get_by_role("dialog").get_by_label("Workflow ID").fill(name)
    with page.expect_request("**/v1/workflows") as request:
        page.get_by_role("button", name="Save", exact=True).click()
    return {node["id"]: node for node in request.value.post_data_json["workflow"]["nodes"]}


def assert_accessible(page: Page) -> None:
    page.emulate_media(reduced_motion="reduce")
    for theme in ("dark", "light"):
        page.evaluate("(theme) => { document.documentElement.dataset.theme = theme }", theme)
        found = axe.Axe().run(page, context="aside.panel").response["violations"]
        assert [(one["id"], one["nodes"][0]["html"]) for one in found] == []


def test_a_value_is_dragged_into_a_field_previewed_while_typing_and_matches_the_run(editor: Page) -> None:
    page = editor
    ask = {"id": "ask", "type": "cache", "data": {"cache_op": "get", "cache_key": "k"}}  # no value until run
    order = {"id": "order", "type": "set", "data": {"values": ORDER | {"seen": "{{ input.found }}"}}}
    open_chain(page, ask, order, {"id": "letter", "type": "set", "data": {"values": {"text": "Dear "}}})
    choose(page, "letter")
    expect(page.get_by_text(re.compile("No data yet from .*order"))).to_be_visible()
    text = field(page, "Value of text")
    text.press("Control+Enter")
    result = page.get_by_role("region", name="output of letter", exact=True)
    expect(result).to_contain_text('text: "Dear "')

    drag(page, 'input.customer["first name"]', text)
    expect(text).to_have_text('Dear {{ input.customer["first name"] }}')
    shows(text, '"Dear Ann"')

    page.keyboard.type(" 😀 {{ input.customer.a")
    expect(page.get_by_role("listbox").get_by_role("option").first).to_have_text(re.compile("age ?30"))
    page.keyboard.press("Enter")
    shows(text, '"Dear Ann 😀 30"')
    page.keyboard.type(" # 2 }}")
    expect(text.locator(".is-fault")).to_have_text("#")
    expect(text).to_have_attribute("aria-invalid", "true")
    for _ in "# 2 }}":
        page.keyboard.press("Backspace")
    page.keyboard.type("+ 1 }}")
    shows(text, '"Dear Ann 😀 31"')

    page.get_by_role("group", name="Input format").get_by_role("button", name="JSON").click()
    page.get_by_role("button", name="Add to Values").click()
    page.keyboard.type("price")
    field(page, "Value of price").focus()
    page.keyboard.press("Alt+ArrowUp")  # without a mouse
    for key in ("End", "Home", "ArrowDown", "ArrowLeft", "ArrowDown", "ArrowDown", "ArrowDown", "Enter"):
        page.keyboard.press(key)
    expect(field(page, "Value of price")).to_be_focused()
    expect(field(page, "Value of price")).to_have_text("{{ input.lines[0].price }}")
    shows(field(page, "Value of price"), "4")
    assert_accessible(page)

    page.keyboard.press("Control+Enter")
    expect(result).to_contain_text('text: "Dear Ann 😀 31"')
    expect(result).to_contain_text("price: 4")


def test_expressions_of_an_array_step_refer_to_its_element(editor: Page) -> None:
    page = editor
    lines = {"id": "lines", "type": "expression", "data": {"expression": "[]"}}
    dear = {"id": "dear", "type": "filter", "data": {"condition": ""}}
    open_chain(page, lines, dear, _samples={"results": {"lines": ORDER["lines"]}})
    choose(page, "dear")
    condition = field(page, "Condition *")
    page.get_by_role("group", name="Input format").get_by_role("button", name="JSON").click()
    drag(page, "input[0].price", condition)
    expect(condition).to_have_text("item.price")
    expect(condition).to_have_accessible_description(re.compile("true or false, this gives number"))
    page.keyboard.insert_text(" > 5")
    shows(condition, "false")

    page.keyboard.press("Control+z")  # the field's own undo; the canvas's undo would also revert the drop
    expect(condition).to_have_text("item.price")
    page.keyboard.press("Tab")
    expect(condition).not_to_be_focused()
    page.get_by_role("button", name="Undo").click()
    expect(condition).to_have_text("")


def test_forms_are_filled_without_json_and_preserve_unknown_keys(editor: Page) -> None:
    page = editor
    kept = {"zip": "10115", "deep": {"list": [1, None]}}
    open_chain(
        page,
        {"id": "made", "type": "set", "data": {"values": kept, "_own": {"a": 1}}},
        {"id": "each", "type": "for_each", "data": {}},
        {"id": "way", "type": "switch", "data": {"cases": [{"is_default": True}]}},
        {"id": "call", "type": "http", "data": {"url": "https://shop.example/"}},
        {"id": "boss", "type": "approval", "data": {"url": "of another type"}},
        edges=[
            {"source": "each", "sourceHandle": "item", "target": "way"},
            {"source": "way", "sourceHandle": "default", "target": "call"},
        ],
    )
    choose(page, "made")
    field(page, "Value of zip").press_sequentially("0")
    for name, typed in (("n", "1.50"), ("ok", "true"), ("zip2", "[1] see {{ 1 }}"), ("pair", "[1, 2]")):
        page.get_by_role("button", name="Add to Values").click()
        page.keyboard.type(name)
        field(page, f"Value of {name}").press_sequentially(typed)
        expect(field(page, f"Value of {name}")).to_have_text(typed)
    field(page, "Name 3 in Values").fill("zip")
    expect(page.get_by_text("Another row has this name.")).to_be_visible()
    field(page, "Name 3 in Values").fill("n")
    field(page, "Value of list 1").fill("{{ 1 + }}")
    expect(field(page, "Value of list 1")).to_have_attribute("aria-invalid", "true")
    field(page, "Value of list 1").fill("7")

    choose(page, "each")
    field(page, "Items").press_sequentially("{{ [{a: 1}] }}")

    choose(page, "way")
    page.get_by_role("button", name="Add case").click()
    page.keyboard.type("item.a > 0")
    field(page, "Port of case 1").fill("")
    expect(field(page, "Port of case 1")).to_have_attribute("aria-invalid", "true")
    field(page, "Port of case 1").fill("some")
    field(page, "Port of the default case").press_sequentially("something")  # the edge must follow the rename

    choose(page, "boss")
    page.get_by_role("button", name="Remove url").click()
    field(page, "Choices").fill("refund\nnothing")
    page.get_by_role("button", name="Add field").click()

    choose(page, "call")
    page.locator(".field", has=field(page, "Method")).get_by_role("button", name="Use template").click()
    page.keyboard.type('{{ "GET" }}')
    page.get_by_role("button", name="Add to Headers").click()
    page.keyboard.type("X-Shop")
    field(page, "Value of X-Shop").fill("7")
    page.get_by_text("Retries, limits and queue").click()
    page.get_by_label("Retry on failure").check()
    field(page, "Maximum attempts").fill("0")
    expect(field(page, "Maximum attempts")).to_have_attribute("aria-invalid", "true")
    assert_accessible(page)
    field(page, "Maximum attempts").fill("5")

    field(page, "URL *").focus()
    steps = saved(page, "by-forms")
    values = {"zip": "101150", "deep": {"list": [7, None]}, "n": 1.5, "ok": True}
    values |= {"zip2": "[1] see {{ 1 }}", "pair": [1, 2]}
    assert steps["made"]["data"] == {"values": values, "_own": {"a": 1}}
    assert steps["each"]["data"] == {"items": "{{ [{a: 1}] }}"}
    assert steps["way"]["data"]["cases"] == [
        {"when": "item.a > 0", "output_path": "some"},
        {"is_default": True, "output_path": "something"},
    ]
    assert steps["boss"]["data"] == {
        "choices": ["refund", "nothing"],
        "form": {"field_1": {"type": "string"}},
    }
    assert steps["call"]["data"]["method"] == '{{ "GET" }}'
    assert steps["call"]["data"]["headers"] == {"X-Shop": "7"}
    assert steps["call"]["policy"] == {"retry": {"max_attempts": 5}}


def stall_requests(page: Page, address: str) -> Callable[[], None]:
    """Stall requests to `address` until the returned function is called."""
    waiting, gone = [], []
    page.route(address, lambda route: route.continue_() if gone else waiting.append(route))

    def let_go() -> None:
        gone.append(True)
        for route in waiting:
            route.continue_()

    return let_go


def test_late_responses_do_not_push_the_focused_field_out_of_view(editor: Page) -> None:
    editor.set_viewport_size({"width": 390, "height": 780})
    let_look = stall_requests(editor, "**/v1/trials:look")
    let_check = stall_requests(editor, "**/v1/workflows:validate")
    open_chain(
        editor,
        {"id": "order", "type": "set", "data": {"values": {}}},
        {"id": "total", "type": "expression", "data": {"expression": "1"}},
        _samples={"results": {"order": dict.fromkeys("abcdefg", 1)}},
    )
    choose(editor, "total")
    written = field(editor, "Expression *")
    written.focus()
    let_look()
    expect(input_value(editor, "input.g")).to_be_attached()
    expect(written).to_be_in_viewport(ratio=0.9)
    let_check()
    expect(editor.locator(".verdict")).to_have_attribute("aria-busy", "false")
    expect(written).to_be_in_viewport(ratio=0.9)

    editor.get_by_role("complementary", name="Properties").evaluate("(panel) => panel.scrollTo(0, 0)")
    editor.evaluate("() => new Promise((done) => requestAnimationFrame(() => setTimeout(done, 50)))")
    expect(written).not_to_be_in_viewport()  # the user's own scrolling is not undone
