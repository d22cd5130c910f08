"""Tests the report of an import, and files that are not workflows."""

from __future__ import annotations

import json
import zipfile

import pytest

from tests.browser.conftest import WAIT_MS, Scene
from tests.browser.support.editor_actions import panel, press, step_on
from tests.browser.support.login_link import log_in

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
Page = playwright.Page
expect = playwright.expect
pytestmark = pytest.mark.timeout(180)

NIGHTLY = {
    "name": "Nightly",
    "nodes": [
        {
            "name": "Start",
            "type": "n8n-nodes-base.scheduleTrigger",
            "parameters": {"rule": {"interval": [{"field": "cronExpression", "expression": "0 3 1 1 *"}]}},
        },
        {"name": "Post", "type": "n8n-nodes-base.mastodon", "parameters": {"text": "sold out"}},
    ],
    "connections": {"Start": {"main": [[{"node": "Post", "type": "main", "index": 0}]]}},
}
YAML = "language: 2\r\nnodes:\r\n  - id: {}\r\n    type: number\r\n    data: {{value: 1}}\r\n"


def open_file(page: Page, name: str, content: bytes) -> None:
    file = {"name": name, "mimeType": "application/octet-stream", "buffer": content}
    page.get_by_label("A workflow as JSON or YAML").set_input_files(file)


def test_the_report_stays_with_the_draft_and_follows_the_edits(
    editor: Page, browser: playwright.Browser, studio: Scene, author: str
) -> None:
    page, report = editor, editor.get_by_role("region", name="Import report")
    open_file(page, "nightly.json", json.dumps(NIGHTLY).encode("utf-8-sig"))
    expect(page.get_by_text("Draft synced")).to_be_visible()
    page.reload()
    expect(report.get_by_role("status")).to_contain_text("1 not carried over")
    expect(page.locator(".verdict")).to_contain_text("1 placeholder to replace")
    with page.expect_download() as download:
        press(report, "Download all")
    with zipfile.ZipFile(download.value.path()) as archive:
        schedule = json.loads(archive.read("nightly.schedule.json"))

    with browser.new_context(base_url=studio.address) as context:
        context.set_default_timeout(WAIT_MS)
        elsewhere = context.new_page()
        log_in(elsewhere, f"/#/login?token={author}", page.url.partition("#/")[2])
        expect(elsewhere.get_by_role("region", name="Import report")).to_contain_text("1 not carried over")

    press(report, "Post")
    press(panel(page), "Delete post")
    expect(report.get_by_role("status")).to_contain_text("1 resolved")
    expect(report.get_by_role("status")).not_to_contain_text("not carried over")
    expect(page.locator(".verdict")).not_to_contain_text("placeholder")

    expect(report.get_by_role("row").filter(has_text="schedule").first).to_contain_text("needs setup")
    with studio.cluster.client() as client:
        client.register_workflow(
            {"language": 2, "nodes": [{"id": "a", "type": "number", "data": {"value": 1}}]},
            workflow_id="nightly",
        )
    saved = page.request.put(
        "/v1/schedules/nightly", data=schedule, headers={"Authorization": f"Bearer {author}"}
    )
    assert saved.ok, saved.text()
    expect(report.get_by_role("cell", name="set up", exact=True)).to_be_visible()

    press(report, "Close report")
    press(page.get_by_role("dialog"), "Discard report")
    expect(report).to_have_count(0)
    page.reload()
    expect(page.get_by_text("Unsaved changes")).to_be_visible()
    expect(report).to_have_count(0)


def test_a_file_that_is_no_workflow_gets_an_error_about_the_file(editor: Page) -> None:
    page = editor
    for number, (content, reason) in enumerate(
        [
            (b"", "the file is empty"),
            (b"\xef\xbb\xbf", "the file is empty"),
            (b" \r\n\t", "the file is empty"),
            (b"\x89PNG\r\n\x1a\n\0", "it is not UTF-8 text"),
            (b'{"nodes": [', "it is not valid JSON"),
            (b"null", "not a workflow"),
            (b"[]", "not a workflow"),
            (YAML.format("wide").encode("utf-16"), "UTF-16"),
            (b"[1, null]", "not a workflow"),
            (b"# only a comment", "not a workflow"),
        ]
    ):
        open_file(page, f"{number}.json", content)
        expect(page.get_by_text(f"Could not open {number}.json")).to_contain_text(reason)
    expect(page.get_by_text("No steps yet")).to_be_visible()
    open_file(page, "windows.yaml", YAML.format("bom").encode("utf-8-sig"))
    expect(step_on(page, "bom")).to_be_visible()
