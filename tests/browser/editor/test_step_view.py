"""Tests the step view: its layout, its tables, sample inputs, and loops over the rows of a query."""

from __future__ import annotations

import contextlib
import os
import re
import sqlite3
from collections.abc import Iterator
from typing import Any

import pytest
from playwright.sync_api import Browser, FloatRect, Locator, Page, expect

from node.identity.master_keys import new_key_text
from tests.browser.conftest import Scene
from tests.browser.editor.test_fields import assert_accessible, field, input_value, open_chain, shows
from tests.browser.support.editor_actions import choose, last_run, panel, press, result_of, step_on
from tests.browser.support.input_devices import Mouse
from tests.packages.wheel_folders import wheels_of
from tests.support.nodes.cluster_process import running_cluster

pytestmark = pytest.mark.timeout(300)

QUERY = {
    "id": "orders",
    "type": "sqlite.query",
    "data": {"connection": "shop", "sql": "select who, id from orders"},
}
LOOP = {"id": "each", "type": "for_each", "data": {}}


@pytest.fixture(scope="module")
def studio(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    """A node with a master key, the SQLite integration, and a connection to a database with two orders."""
    folder, data = tmp_path_factory.mktemp("step-view"), tmp_path_factory.mktemp("shop")
    with contextlib.closing(sqlite3.connect(data / "shop.db")) as database:
        database.executescript(
            "create table orders (id, who); insert into orders values (1, 'Ann'), (2, 'Bob')"
        )
    key = folder / "master.key"
    key.write_text(new_key_text(os.urandom(32)))
    with running_cluster(
        folder, voters=1, options=("--slots", "2", "--master-key-file", str(key))
    ) as cluster:
        with cluster.client() as client:
            client.packages.add(sorted(wheels_of("sqlite", folder).iterdir()))
            client.connections.set("shop", {"path": str(data / "shop.db")}, type="sqlite")
            client.connections.allow("shop", str(data))
        yield Scene(cluster)


def formula(id: str, expression: str) -> dict[str, Any]:
    return {"id": id, "type": "expression", "data": {"expression": expression}}


def pane(page: Page, name: str) -> Locator:
    return panel(page).get_by_role("region", name=name, exact=True)


def box(element: Locator) -> FloatRect:
    expect(element).to_be_visible()
    found = element.bounding_box()
    assert found
    return found


def connect(page: Page, source: str, target: str) -> None:
    step_on(page, source).locator(".react-flow__handle.source:not(.of-error, .of-undo)").drag_to(
        step_on(page, target)
    )
    expect(page.get_by_label(f"Edge from {source} to {target}", exact=True)).to_be_attached()


def test_the_status_bar_does_not_report_success_below_a_failed_run(editor: Page) -> None:
    open_chain(editor, {"id": "stop", "type": "fail", "data": {"message": "sold out"}})
    press(editor, "Run")
    expect(last_run(editor)).to_have_text("failed")
    expect(editor.locator(".verdict")).to_have_text("No validation errors")
    expect(editor.locator(".verdict .status")).to_have_count(0)


def test_the_view_opens_on_a_click_and_leaves_the_canvas_usable(editor: Page) -> None:
    open_chain(editor, formula("one", "1"), formula("two", "input + 1"), edges=[])
    start = box(step_on(editor, "two"))
    editor.mouse.move(start["x"] + 50, start["y"] + 20)
    editor.mouse.down()
    editor.mouse.move(start["x"] + 110, start["y"] + 120, steps=20)
    editor.mouse.up()
    assert box(step_on(editor, "two"))["y"] - start["y"] == pytest.approx(100, abs=12)
    expect(pane(editor, "Settings")).to_have_count(0)

    step_on(editor, "two").dblclick()
    expect(field(editor, "Expression *")).to_be_focused()
    left, middle, right = (box(pane(editor, name)) for name in ("Input", "Settings", "Output"))
    assert left["y"] == middle["y"] == right["y"]
    assert left["x"] < middle["x"] < right["x"]
    connect(editor, "one", "two")
    press(editor, "Test step")
    expect(result_of(editor, "two")).to_have_text("2")

    press(editor, "Mock output…")
    editor.keyboard.press("Escape")  # closes only the dialog
    expect(editor.get_by_role("dialog")).to_have_count(0)
    field(editor, "ID").fill("sum")
    editor.keyboard.press("Escape")
    expect(panel(editor)).to_have_count(0)
    step_on(editor, "sum").press("Enter")
    press(editor, "Close step")
    expect(panel(editor)).to_have_count(0)
    expect(step_on(editor, "sum")).to_be_focused()

    editor.set_viewport_size({"width": 390, "height": 780})
    choose(editor, "sum")
    top, middle, bottom = (box(pane(editor, name)) for name in ("Input", "Settings", "Output"))
    assert top["y"] < middle["y"] < bottom["y"]
    assert top["width"] == middle["width"] == bottom["width"] == 390


def test_rows_are_shown_as_a_bounded_table_or_as_json(editor: Page) -> None:
    rows = [
        {"author": f"<b>{row}</b>"} | {f"c{column}": column for column in range(24)} for row in range(150)
    ]
    samples = {"results": {"read": {"rows": rows, "count": 150}}}
    open_chain(editor, formula("read", "1"), formula("use", ""), _samples=samples)
    choose(editor, "read")
    output = pane(editor, "Output")
    expect(output).to_contain_text("first 100 of 150 rows, first 20 of 25 columns")
    expect(output.get_by_role("columnheader")).to_have_count(20)
    expect(output.locator("tbody tr")).to_have_count(100)
    expect(output.get_by_role("cell").first).to_have_text("<b>0</b>")
    expect(output).to_contain_text("count: 150")
    press(output, "JSON")
    expect(output.get_by_role("table")).to_have_count(0)
    expect(output).to_contain_text("150 items")

    choose(editor, "use")
    pane(editor, "Input").get_by_role("cell", name="<b>1</b>").drag_to(field(editor, "Expression *"))
    expect(field(editor, "Expression *")).to_have_text("input.rows[1].author")
    press(pane(editor, "Input"), "JSON")
    expect(input_value(editor, "input.rows")).to_be_visible()
    expect(pane(editor, "Input").get_by_role("table")).to_have_count(0)


def test_rows_with_personal_data_stay_masked_in_input_and_output(editor: Page) -> None:
    people = formula("people", '[{email: "xyzzy" + "@example.org"}]') | {"class": "personal"}
    rows = formula("rows", "[{id: 1, email: input[0].email}]")
    open_chain(editor, people, rows, formula("use", "1"))
    press(editor, "Run")
    expect(last_run(editor)).to_have_text("completed")
    for step, name in ("rows", "Output"), ("use", "Input"):
        choose(editor, step)
        expect(pane(editor, name).locator(".mask").first).to_have_text("[personal]")
        expect(panel(editor)).not_to_contain_text("xyzzy@")


def test_a_loop_added_after_a_query_iterates_over_its_rows(editor: Page) -> None:
    open_chain(editor, QUERY)
    choose(editor, "orders")
    expect(field(editor, "SQL *")).to_be_visible()
    hand = Mouse(editor)
    hand.add("loop", "for_each", "each")
    expect(field(editor, "Items")).to_have_text("{{ input.rows }}")
    hand.add("formula", "expression", "greet")
    hand.write("Expression *", '"Dear " + ')
    press(editor, "Run earlier steps")
    input_value(editor, "item.who").drag_to(field(editor, "Expression *"))
    shows(field(editor, "Expression *"), '"Dear Ann"')
    press(editor, "Run")
    expect(editor.get_by_role("region", name="Last run")).to_contain_text('["Dear Ann","Dear Bob"]')
    choose(editor, "orders")
    expect(result_of(editor, "orders").get_by_role("cell")).to_have_text(["Ann", "1", "Bob", "2"])
    assert_accessible(editor)


def test_an_edge_to_a_loop_sets_its_items_unless_it_has_some(editor: Page) -> None:
    own = {"id": "own", "type": "for_each", "data": {"items": "{{ input.columns }}"}}
    open_chain(editor, QUERY, LOOP, own, edges=[])
    choose(editor, "orders")
    expect(field(editor, "SQL *")).to_be_visible()
    for loop, items in ("own", "{{ input.columns }}"), ("each", "{{ input.rows }}"):
        connect(editor, "orders", loop)
        choose(editor, loop)
        expect(field(editor, "Items")).to_have_text(items)
    press(editor, "Undo")  # the edge and the items are one undo step
    expect(editor.get_by_label("Edge from orders to each", exact=True)).to_have_count(0)
    choose(editor, "each")
    expect(field(editor, "Items")).to_have_text("")


def test_a_loop_finds_the_list_in_the_last_output_of_any_step(editor: Page) -> None:
    fetch = formula("fetch", "{status: 200, body: {users: [{id: 7}]}}")
    open_chain(editor, fetch, LOOP)
    choose(editor, "each")
    press(editor, "Use this list")  # opening a file changes nothing, so the list is only suggested
    expect(field(editor, "Items")).to_have_text("{{ input.body.users }}")

    choose(editor, "fetch")
    press(editor, "Test step")
    expect(result_of(editor, "fetch").get_by_role("cell")).to_have_text("7")
    Mouse(editor).add("loop", "for_each", "again")
    expect(field(editor, "Items")).to_have_text("{{ input.body.users }}")


@pytest.mark.parametrize("declared", [{}, {"inputs": {"note": {"type": "string"}}}])
def test_undeclared_sample_inputs_can_be_dragged(editor: Page, declared: dict[str, Any]) -> None:
    request = {"method": "POST", "headers": {"host": "shop"}, "query": {}, "body": {"id": 4711}}
    open_chain(editor, formula("read", ""), _samples={"inputs": {"request": request}}, **declared)
    choose(editor, "read")
    input_value(editor, "inputs.request.body.id").drag_to(field(editor, "Expression *"))
    expect(field(editor, "Expression *")).to_have_accessible_description(re.compile("^= 4711"))
    press(editor, "Test step")
    expect(result_of(editor, "read")).to_have_text("4711")
