"""Tests the editor's canvas with a mouse, with the keyboard only, and with touch on a phone."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

from tests.browser.conftest import WAIT_MS, Scene
from tests.browser.editor.test_editing import choose, menu
from tests.browser.support.login_link import log_in

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
axe = pytest.importorskip(
    "axe_playwright_python.sync_playwright", reason="axe-playwright-python is not installed"
)
Page = playwright.Page
Locator = playwright.Locator
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)

LOOP: dict[str, Any] = {
    "language": 2,
    "nodes": [
        {"id": "each", "type": "for_each", "data": {"items": [1, 2]}},
        {"id": "twice", "type": "expression", "data": {"expression": "item * 2"}},
        {"id": "total", "type": "expression", "data": {"expression": "sum(input.results)"}},
    ],
    "edges": [
        {"source": "each", "target": "twice", "sourceHandle": "item"},
        {"source": "each", "target": "total", "sourceHandle": "done"},
    ],
}


def step(page: Page, name: str) -> Locator:
    return page.locator(f'.react-flow__node[data-id="{name}"]')


def open_file(page: Page, workflow: dict[str, Any]) -> None:
    file = {"name": "drawn.json", "mimeType": "application/json", "buffer": json.dumps(workflow).encode()}
    page.get_by_label("A workflow as JSON or YAML").set_input_files(file)  # type: ignore[arg-type]


def downloaded(page: Page, kind: str = "file") -> str:
    with page.expect_download() as download:
        menu(page, f"Download as a {kind}")
    return Path(download.value.path()).read_text()


def edges(page: Page) -> list[str]:
    found = json.loads(downloaded(page))["edges"]
    return [" ".join(filter(None, (e["source"], e.get("sourceHandle"), e["target"]))) for e in found]


def pick(page: Page, kind: str) -> None:
    """Pick a step type from the open palette."""
    expect(page.get_by_role("dialog", name="Add a step").get_by_label("Find a type of step")).to_be_focused()
    page.keyboard.type(kind)
    page.keyboard.press("Enter")


def drag(page: Page, what: Locator, x: float, y: float) -> None:
    what.hover()
    page.mouse.down()
    page.mouse.move(x, y, steps=4)
    page.mouse.up()


def box(what: Locator) -> dict[str, float]:
    what.hover(trial=True)  # waits until the element stops moving
    return dict(what.bounding_box() or {})


def middle(edge: Locator) -> tuple[float, float]:
    found = edge.bounding_box()
    assert found
    return found["x"] + found["width"] / 2, found["y"] + found["height"] / 2


def expect_readable(page: Page, name: str) -> None:
    expect(step(page, name)).to_be_in_viewport(ratio=0.99)
    assert box(step(page, name))["width"] > 150


def faults_by_axe(page: Page) -> list[str]:
    found = axe.Axe().run(page).response["violations"]
    return [f"{one['id']}: {node['html'][:160]}" for one in found for node in one["nodes"]]


def test_new_steps_are_connected_visible_and_focused(editor: Page) -> None:
    page = editor
    palette = page.get_by_role("complementary", name="Types of steps")
    for kind in ("number", "expression", "condition", "log"):
        palette.get_by_role("button", name=kind, exact=True).click()
        expect_readable(page, kind)
    expect(page.get_by_label("message *")).to_be_focused()
    page.get_by_role("region", name="Leads to").get_by_role("button", name="condition", exact=True).click()
    palette.get_by_role("button", name="set", exact=True).click()
    expect_readable(page, "set")
    expect(step(page, "condition").locator(".port:visible")).to_have_text(["true", "false"])

    canvas = box(page.locator(".react-flow__pane"))
    drag(page, step(page, "set").locator(".of-error"), canvas["x"] + 300, canvas["y"] + canvas["height"] - 90)
    pick(page, "fail")
    expect_readable(page, "fail")

    page.get_by_role("button", name="Fit view").click()
    x, y = middle(page.get_by_label("Edge from number to expression"))
    drag(page, palette.get_by_role("button", name="delay", exact=True), x, y)
    expect_readable(page, "delay")
    page.get_by_role("button", name="Fit view").click()
    drag(page, palette.get_by_role("button", name="map", exact=True), canvas["x"] + 300, canvas["y"] + 90)
    expect_readable(page, "map")
    page.get_by_role("button", name="Fit view").click()
    drag(page, step(page, "map"), *middle(page.get_by_label("Edge from condition to log")))
    assert edges(page) == [
        "number delay",
        "delay expression",
        "expression condition",
        "condition true map",
        "map log",
        "condition false set",
        "set error fail",
    ]
    page.keyboard.press("Control+z")  # the move and the insertion are one undo step
    expect(page.get_by_label("Edge from condition to log")).to_be_attached()


def test_steps_are_collapsed_duplicated_aligned_annotated_and_exported_as_an_image(editor: Page) -> None:
    page = editor
    open_file(page, LOOP)
    page.get_by_role("button", name="Run", exact=True).click()
    expect(step(page, "total").locator(".given")).to_have_text("6")
    expect(page.locator(".react-flow__edge.taken")).to_have_count(2)
    before = downloaded(page)
    choose(page, "each")
    page.get_by_role("button", name="Fold: the body of each").click()
    expect(step(page, "twice")).to_have_count(0)
    assert downloaded(page) == before
    page.get_by_role("button", name="1 step folded").click()

    choose(page, "total")
    page.keyboard.press("Control+d")
    expect_readable(page, "total_2")
    choose(page, "each", "total_2")
    page.get_by_role("button", name="Align in a row").click()
    assert box(step(page, "each"))["y"] == box(step(page, "total_2"))["y"]

    text = "<b>Ask</b> Ann & Bob"
    menu(page, "Add a note")
    expect(page.get_by_label("Text", exact=True)).to_be_focused()
    page.keyboard.type(text)
    note = page.locator(".react-flow__node-note")
    expect(note).to_have_text(text)
    at = box(note)
    drag(page, note.locator(".handle"), at["x"] + at["width"] + 60, at["y"] + at["height"] + 30)
    drag(page, note, at["x"], at["y"] + 200)
    [written] = json.loads(downloaded(page))["_notes"]
    assert written["text"] == text
    assert written["width"] > 250
    assert box(note)["y"] > at["y"] + 50
    assert not faults_by_axe(page)
    picture = ElementTree.fromstring(downloaded(page, "picture"))
    assert {text, "each", "item", "total_2"} <= {one.text for one in picture.iter()}
    page.keyboard.press("Delete")
    expect(note).to_have_count(0)
    page.keyboard.press("Control+z")
    expect(note).to_have_text(text)


def test_steps_are_added_selected_connected_moved_and_removed_by_keyboard(editor: Page) -> None:
    page, keys = editor, editor.keyboard
    expect(page.locator(".editor .palette").get_by_role("button", name="number", exact=True)).to_be_attached()
    for kind, field in (("number", "value *"), ("expression", "expression *")):
        keys.press("+")
        pick(page, kind)
        expect(page.get_by_label(field)).to_be_focused()
        keys.press("Escape")
        expect(step(page, kind)).to_be_focused()
    keys.press("ArrowLeft")
    expect(step(page, "number")).to_be_focused()
    keys.press("+")
    pick(page, "log")
    expect(page.get_by_label("message *")).to_be_focused()
    join = page.get_by_role("button", name="Join log to a step")
    for _ in range(40):
        if join.evaluate("(one) => one === document.activeElement"):
            break
        keys.press("Tab")
    keys.press("Enter")
    expect(page.get_by_role("dialog").get_by_role("button")).to_have_text(["expression"])
    keys.press("Enter")
    expect(join).to_be_focused()
    keys.press("Escape")
    expect(step(page, "log")).to_be_focused()
    before = box(step(page, "log"))
    keys.press("Control+ArrowDown")
    assert box(step(page, "log"))["y"] > before["y"]
    keys.press("Shift+ArrowRight")
    expect(page.get_by_role("heading", name="2 steps")).to_be_visible()
    keys.press("Delete")
    expect(page.locator(".react-flow__node")).to_have_count(1)
    expect(step(page, "number")).to_be_focused()
    keys.press("Control+z")
    assert edges(page) == ["number expression", "number log", "log expression"]


def test_touch_editing_works_on_a_phone_and_run_stays_reachable(
    browser: playwright.Browser, studio: Scene, author: str
) -> None:
    size = {"width": 390, "height": 780}
    with browser.new_context(base_url=studio.address, viewport=size, has_touch=True, is_mobile=True) as phone:
        phone.set_default_timeout(WAIT_MS)
        page = phone.new_page()
        log_in(page, f"/#/login?token={author}")
        page.get_by_role("heading", name="Executions").wait_for()
        page.goto("/#/editor")
        for kind, button in (("number", "Add a step"), ("expression", "Add a step behind number")):
            page.get_by_role("button", name=button, exact=True).tap()
            page.get_by_role("dialog").get_by_role("button", name=kind, exact=True).tap()
            expect_readable(page, kind)
        page.get_by_label("expression *").fill("6 * 7")
        run = page.get_by_role("button", name="Run", exact=True)
        expect(run).to_be_in_viewport(ratio=1)
        run.tap()
        expect(step(page, "expression").locator(".given")).to_have_text("42")
        assert not faults_by_axe(page)
        assert page.evaluate("document.querySelector('main').scrollWidth") <= size["width"]
        menu(page, "Choose several")
        page.get_by_role("button", name="Fit view").tap()
        step(page, "number").tap()
        expect(page.get_by_role("heading", name="2 steps")).to_be_visible()


def test_two_thousand_steps_open_and_a_new_step_is_visible(editor: Page) -> None:
    nodes = [{"id": f"s{n}", "type": "expression", "data": {"expression": f"{n}"}} for n in range(2000)]
    lines = [{"source": f"s{n // 2}", "target": f"s{n}"} for n in range(1, 2000)]
    open_file(editor, {"language": 2, "nodes": nodes, "edges": lines})
    expect(editor.locator(".react-flow__node")).to_have_count(2000)
    editor.keyboard.press("+")
    pick(editor, "log")
    expect_readable(editor, "log")
