"""Tests the editor's canvas with a mouse, with the keyboard only, and with touch on a phone."""

from __future__ import annotations

import json
import random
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


def downloaded(page: Page, kind: str = "JSON") -> str:
    with page.expect_download() as download:
        menu(page, f"Download {kind}")
    return Path(download.value.path()).read_text()


def edges(page: Page) -> list[str]:
    found = json.loads(downloaded(page))["edges"]
    return [" ".join(filter(None, (e["source"], e.get("sourceHandle"), e["target"]))) for e in found]


def pick(page: Page, kind: str) -> None:
    """Pick a step type from the open palette."""
    expect(page.get_by_role("dialog", name="Add step").get_by_label("Find a type of step")).to_be_focused()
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
    # "Fit view" takes effect in a later frame.
    edge.evaluate("async () => { for (let n = 0; n < 3; n++) await new Promise(requestAnimationFrame) }")
    found = edge.bounding_box()
    assert found
    return found["x"] + found["width"] / 2, found["y"] + found["height"] / 2


def expect_readable(page: Page, name: str) -> None:
    expect(step(page, name)).to_be_in_viewport(ratio=0.99)
    assert box(step(page, name))["width"] > 150


def expect_in_view(page: Page, *names: str) -> None:
    for name in names:
        expect(step(page, name)).to_be_in_viewport(ratio=0.99)


def faults_by_axe(page: Page) -> list[str]:
    found = axe.Axe().run(page).response["violations"]
    return [f"{one['id']}: {node['html'][:160]}" for one in found for node in one["nodes"]]


CROSSINGS = """() => {
    const labels = [...document.querySelectorAll(".step .port")].map((label) => ({
        name: `${label.closest(".react-flow__node").dataset.id}.${label.textContent}`,
        box: label.getBoundingClientRect(),
        port: label.parentElement.getBoundingClientRect(),
    }))
    const isIn = ({ x, y }, box) => x >= box.left && x <= box.right && y >= box.top && y <= box.bottom
    const crossings = [...document.querySelectorAll(".react-flow__edge-path")].flatMap((path) => {
        const [length, matrix] = [Math.ceil(path.getTotalLength()), path.getScreenCTM()]
        const points = Array.from({ length }, (_, at) => path.getPointAtLength(at).matrixTransform(matrix))
        return labels
            .filter(({ box, port }) => !isIn(points[0], port) && points.some((point) => isIn(point, box)))
            .map(({ name }) => `${path.closest(".react-flow__edge").ariaLabel} crosses ${name}`)
    })
    return crossings
}"""
CASES = ["gold", "silver", "WWW_MEMBERS", "a_very_long_name_of_a_case", "b", "c", "d", "default"]
BRANCHES = {"ask": ["approved", "rejected", "timeout", "error"], "check": ["true", "false"], "route": CASES}


def branching() -> dict[str, Any]:
    """Return a workflow in which every port of an approval, a condition and a switch has a step."""
    cases = [{"when": f"input == {n}", "output_path": name} for n, name in enumerate(CASES[:-1])]
    nodes: list[dict[str, Any]] = [
        {"id": "ask", "type": "approval", "data": {"title": "Refund?", "timeout": "1d"}},
        {"id": "check", "type": "condition", "data": {"condition": "true"}},
        {"id": "route", "type": "switch", "data": {"cases": [*cases, {"is_default": True}]}},
    ]
    lines = [
        {"source": source, "sourceHandle": port, "target": f"on_{port}"}
        for source, ports in BRANCHES.items()
        for port in ports
    ]
    nodes += [{"id": line["target"], "type": "number", "data": {"value": 1}} for line in lines]
    lines += [{"source": "on_approved", "target": "check"}, {"source": "on_true", "target": "route"}]
    lines += [{"source": "ask", "sourceHandle": "rejected", "target": "on_b"}]
    return {"language": 2, "nodes": nodes, "edges": lines}


def expect_no_crossings(page: Page, workflow: dict[str, Any]) -> None:
    expect(page.locator(".react-flow__edge-path")).to_have_count(len(workflow["edges"]))
    expect(page.locator(".step .port:visible")).to_have_count(sum(map(len, BRANCHES.values())))
    assert page.evaluate(CROSSINGS) == []


def test_no_edge_crosses_the_label_of_another_port(editor: Page, studio: Scene) -> None:
    page = editor
    page.goto("/#/editor?example=refund")
    expect(page.locator(".react-flow__edge-path")).to_have_count(3)
    assert page.evaluate(CROSSINGS) == []

    workflow = branching()
    open_file(page, workflow)
    expect_no_crossings(page, workflow)
    for name, right, down in (("on_timeout", 0.5, -3), ("on_rejected", 0.5, 5), ("on_error", 1.5, -5)):
        ask = box(step(page, "ask"))
        drag(page, step(page, name), ask["x"] + right * ask["width"], ask["y"] + down * ask["height"])
        expect_no_crossings(page, workflow)

    cells = [{"x": 380 * column, "y": 210 * row} for column in range(5) for row in range(4)]
    for seed in range(4):
        if seed:  # the first round has the automatic layout
            for node, cell in zip(workflow["nodes"], random.Random(seed).sample(cells, 20), strict=False):
                node["position"] = cell
        with studio.cluster.client() as client:
            client.register_workflow(workflow, workflow_id=f"branches-{seed}")
        for route in ("workflows", "editor"):
            page.goto(f"/#/{route}/branches-{seed}")
            expect(page.locator(".page.editor" if route == "editor" else ".page.workflow")).to_be_visible()
            expect_no_crossings(page, workflow)


def test_an_error_port_does_not_look_like_a_failure(editor: Page) -> None:
    nodes = [{"id": name, "type": "number", "data": {"value": 1}} for name in ("first", "second", "handler")]
    lines = [
        {"source": "first", "target": "second"},
        {"source": "first", "sourceHandle": "error", "target": "handler"},
    ]
    open_file(editor, {"language": 2, "nodes": nodes, "edges": lines})
    editor.get_by_role("button", name="Run", exact=True).click()
    expect(step(editor, "second").locator(".is-completed")).to_be_visible()
    label = step(editor, "first").locator(".port")
    expect(label).to_have_text("on error")
    muted = step(editor, "handler").locator("small").evaluate("(one) => getComputedStyle(one).color")
    expect(label).to_have_css("color", muted)
    choose(editor, "second")
    expect(step(editor, "second")).not_to_contain_text("error")


def test_new_steps_never_push_earlier_ones_out_of_view(editor: Page) -> None:
    names = ["number", *(f"number_{n}" for n in range(2, 11))]
    expect(
        editor.locator(".editor .palette").get_by_role("button", name="number", exact=True)
    ).to_be_attached()
    for count in range(1, len(names) + 1):
        editor.keyboard.press("+")
        pick(editor, "number")
        expect(editor.locator(".panel :focus")).to_have_count(1)
        expect_in_view(editor, *reversed(names[:count]))
        editor.keyboard.press("Escape")
        expect(step(editor, names[count - 1])).to_be_focused()
    for width in (1180, 1400):
        editor.set_viewport_size({"width": width, "height": 900})
        expect_in_view(editor, *names)


def test_new_steps_are_connected_visible_and_focused(editor: Page) -> None:
    page = editor
    palette = page.get_by_role("complementary", name="Types of steps")
    for kind in ("number", "expression", "condition", "log"):
        palette.get_by_role("button", name=kind, exact=True).click()
        expect_in_view(page, kind)
    expect(page.get_by_label("Message *")).to_be_focused()
    page.get_by_role("region", name="Next steps").get_by_role("button", name="condition", exact=True).click()
    palette.get_by_role("button", name="set", exact=True).click()
    expect_in_view(page, "set")
    expect(step(page, "condition").locator(".port:visible")).to_have_text(["true", "false"])

    canvas = box(page.locator(".react-flow__pane"))
    drag(page, step(page, "set").locator(".of-error"), canvas["x"] + 300, canvas["y"] + canvas["height"] - 90)
    pick(page, "fail")
    expect_in_view(page, "fail")

    page.get_by_role("button", name="Fit view").click()
    x, y = middle(page.get_by_label("Edge from number to expression"))
    drag(page, palette.get_by_role("button", name="delay", exact=True), x, y)
    expect_in_view(page, "delay")
    page.get_by_role("button", name="Fit view").click()
    drag(page, palette.get_by_role("button", name="map", exact=True), canvas["x"] + 300, canvas["y"] + 90)
    expect_in_view(page, "map")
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
    page.get_by_role("button", name="Collapse loop each").click()
    expect(step(page, "twice")).to_have_count(0)
    assert downloaded(page) == before
    page.get_by_role("button", name="1 step hidden").click()

    choose(page, "total")
    page.keyboard.press("Control+d")
    expect_in_view(page, "total_2")
    choose(page, "each", "total_2")
    page.get_by_role("button", name="Align in a row").click()
    assert box(step(page, "each"))["y"] == box(step(page, "total_2"))["y"]

    text = "<b>Ask</b> Ann & Bob"
    menu(page, "Add note")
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
    picture = ElementTree.fromstring(downloaded(page, "SVG"))
    assert {text, "each", "item", "total_2"} <= {one.text for one in picture.iter()}
    page.keyboard.press("Delete")
    expect(note).to_have_count(0)
    page.keyboard.press("Control+z")
    expect(note).to_have_text(text)


def test_steps_are_added_selected_connected_moved_and_removed_by_keyboard(editor: Page) -> None:
    page, keys = editor, editor.keyboard
    expect(page.locator(".editor .palette").get_by_role("button", name="number", exact=True)).to_be_attached()
    for kind, field in (("number", "Value *"), ("expression", "Expression *")):
        keys.press("+")
        pick(page, kind)
        expect(page.get_by_label(field)).to_be_focused()
        keys.press("Escape")
        expect(step(page, kind)).to_be_focused()
    keys.press("ArrowLeft")
    expect(step(page, "number")).to_be_focused()
    keys.press("+")
    pick(page, "log")
    expect(page.get_by_label("Message *")).to_be_focused()
    join = page.get_by_role("button", name="Connect log to a step")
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
        for kind, button in (("number", "Add step"), ("expression", "Add step after number")):
            page.get_by_role("button", name=button, exact=True).tap()
            page.get_by_role("dialog").get_by_role("button", name=kind, exact=True).tap()
            expect_in_view(page, kind)
        page.get_by_label("Expression *").fill("6 * 7")
        run = page.get_by_role("button", name="Run", exact=True)
        expect(run).to_be_in_viewport(ratio=1)
        run.tap()
        expect(step(page, "expression").locator(".given")).to_have_text("42")
        assert not faults_by_axe(page)
        assert page.evaluate("document.querySelector('main').scrollWidth") <= size["width"]
        menu(page, "Select multiple")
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
