"""Tests files in the console: upload in forms, display among values, and byte-exact download."""

from __future__ import annotations

import os
import re
import struct
import zlib
from pathlib import Path
from typing import Any

import pytest

from tests.browser.conftest import WAIT_MS, Scene, login
from tests.browser.support.file_server import file_server
from tests.browser.support.login_link import log_in
from thaiyyal.files import File

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
Page = playwright.Page
expect = playwright.expect
pytestmark = pytest.mark.timeout(300)


def png(width: int = 160, height: int = 90) -> bytes:
    """Return a PNG of random noise, in which any corruption shows."""

    def chunk(kind: bytes, data: bytes) -> bytes:
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    rows = b"".join(b"\0" + os.urandom(width * 3) for _ in range(height))
    head = struct.pack(">IIBBBBB", width, height, 8, 2, 0, 0, 0)
    return (
        b"\x89PNG\r\n\x1a\n"
        + chunk(b"IHDR", head)
        + chunk(b"IDAT", zlib.compress(rows))
        + chunk(b"IEND", b"")
    )


def saved(page: Page, name: str, *, within: playwright.Locator | None = None) -> bytes:
    """Click a file's name and return the downloaded bytes."""
    with page.expect_download() as download:
        (within or page).get_by_role("button", name=f"Download {name}").first.click()
    assert download.value.suggested_filename == name
    return Path(download.value.path()).read_bytes()


def assert_rendered(page: Page, picture: playwright.Locator) -> None:
    """Check that the image was decoded. Browsers silently render a blocked or broken <img> as nothing."""
    expect(picture).to_be_visible()
    assert picture.evaluate("(img) => img.decode().then(() => img.naturalWidth)") > 0


def test_a_picture_is_fetched_sent_on_stored_and_saved_from_the_console_byte_for_byte(
    page: Page, scene: Scene
) -> None:
    picture = png()
    with file_server(**{"logo.png": picture}) as (address, stored), scene.cluster.client() as client:
        workflow = {
            "language": 2,
            "nodes": [
                {"id": "logo", "type": "http", "data": {"url": f"{address}/logo.png"}},
                {
                    "id": "upload",
                    "type": "http",
                    "data": {"method": "PUT", "url": f"{address}/copy.png", "body": "{{ input }}"},
                },
                {"id": "both", "type": "set", "data": {"values": {"logo": "{{ node.logo }}"}}},
            ],
            "edges": [{"source": "logo", "target": "upload"}, {"source": "upload", "target": "both"}],
        }
        done = client.wait(client.start(workflow=workflow).id, timeout_s=WAIT_MS / 1000)
        assert done.status == "completed", done.error
        assert stored["copy.png"] == picture
        page.goto(f"/#/executions/{done.id}?step=logo&tab=data")
        output, result = (page.get_by_label(name, exact=True) for name in ("output", "result"))
        for place in output, result:
            assert_rendered(page, place.get_by_role("img", name="logo.png"))
            assert saved(page, "logo.png", within=place) == picture

        other = client.wait(client.start(workflow=workflow).id, timeout_s=WAIT_MS / 1000)
        page.goto(f"/#/executions/{done.id}?tab=compare&with={other.id}")
        page.get_by_label("Show all steps").check()
        row = page.get_by_role("row", name=re.compile("^logo"))
        expect(row.get_by_role("img", name="logo.png")).to_have_count(2)
        assert saved(page, "logo.png", within=row) == picture


GALLERY: dict[str, Any] = {
    "language": 2,
    "inputs": {
        "picture": {"type": "bytes", "required": True, "description": "of the product"},
        "film": {"type": "bytes"},
        "more": {"type": "any"},
        "note": {"type": "string"},
    },
    "nodes": [{"id": "echo", "type": "set", "data": {"values": {"all": "{{ inputs }}"}}}],
    "edges": [],
}


DROP_PDF = """(field) => {
    const files = new DataTransfer()
    files.items.add(new File(["%PDF-1.4"], "small.pdf", { type: "application/pdf" }))
    field.dispatchEvent(new DragEvent("drop", { dataTransfer: files, bubbles: true, cancelable: true }))
}"""


def start(page: Page) -> None:
    page.get_by_role("button", name="Start", exact=True).click()
    expect(page.locator("header.top .status")).to_have_text("completed")


@pytest.mark.smoke
def test_files_are_chosen_in_the_start_form_and_arrive_with_name_and_type(page: Page, scene: Scene) -> None:
    picture, film = png(), os.urandom(9 * 2**20)  # too large to be inlined in a response
    with scene.cluster.client() as client:
        client.register_workflow(GALLERY, workflow_id="gallery")
        page.goto("/#/workflows/gallery")
        page.get_by_role("button", name="Start…").click()
        page.get_by_role("button", name="Start", exact=True).click()
        expect(page.get_by_label("picture")).to_be_focused()  # it is required
        for name in "wrong.png", "größe.png":
            file = {"name": name, "mimeType": "image/png", "buffer": picture if name != "wrong.png" else b"x"}
            page.get_by_label("picture").set_input_files(file)  # type: ignore[arg-type]
            expect(page.get_by_text(f"{name}, ")).to_be_visible()
            if name == "wrong.png":
                page.get_by_role("button", name="Remove wrong.png").click()
        page.get_by_label("film").evaluate(
            """(field) => {
                const files = new DataTransfer()
                files.items.add(new File([new Uint8Array(70 * 2 ** 20)], "long.mp4"))
                field.dispatchEvent(new DragEvent("drop", { dataTransfer: files, bubbles: true, cancelable: true }))
            }"""
        )
        expect(
            page.get_by_text(
                "Could not load long.mp4: its size is 70.0 MiB, and the limit for a value is 64.0 MiB."
            )
        ).to_be_visible()
        page.get_by_label("film").set_input_files(
            {"name": "a film.mp4", "mimeType": "video/mp4", "buffer": film}
        )
        expect(page.get_by_text("a film.mp4, 9.0 MiB")).to_be_visible()
        page.get_by_role("textbox", name="more").evaluate(DROP_PDF)
        expect(page.get_by_text("small.pdf, 8 B")).to_be_visible()
        start(page)
        execution = client.get(page.url.rpartition("/")[2])
        got = client.fetch(execution.node_results["echo"])["all"]
    assert got == {"picture": picture, "film": film, "more": b"%PDF-1.4"}
    assert [(file.name, file.type) for _, file in sorted(got.items())] == [
        ("a film.mp4", "video/mp4"),
        ("small.pdf", "application/pdf"),
        ("größe.png", "image/png"),
    ]
    page.get_by_role("tab", name="Input and result").click()
    inputs = page.get_by_label("inputs", exact=True)
    assert saved(page, "größe.png", within=inputs) == picture
    assert saved(page, "a film.mp4", within=inputs) == film


def test_a_signal_can_be_a_file(page: Page, scene: Scene) -> None:
    wait = {"id": "wait", "type": "wait_signal", "data": {"name": "report"}}
    with scene.cluster.client() as client:
        asked = client.start(workflow={"language": 2, "nodes": [wait]})
        page.goto(f"/#/executions/{asked.id}")
        page.get_by_role("button", name="Send signal…").click()
        page.get_by_label("Payload").evaluate(DROP_PDF)
        expect(page.get_by_text("small.pdf, 8 B")).to_be_visible()
        page.get_by_role("button", name="Send", exact=True).click()
        expect(page.locator("header.top .status")).to_have_text("completed")
        got = client.get(asked.id).node_results["wait"]["payload"]
    assert (got, got.name, got.type) == (b"%PDF-1.4", "small.pdf", "application/pdf")


GONE = """(address) => new Promise((end) => {
    const picture = new Image()
    picture.onload = () => end(false)
    picture.onerror = () => end(true)
    picture.src = address
})"""


def test_an_svg_is_shown_but_cannot_be_opened_where_its_script_would_run(
    stranger: Page, scene: Scene
) -> None:
    svg = b"""<svg xmlns="http://www.w3.org/2000/svg" width="60" height="40" onload="parent.ran = 1">
        <script>parent.ran = 1</script><rect width="60" height="40" fill="teal"/></svg>"""
    with scene.cluster.client() as client:
        inputs = {"picture": File(svg, "image/svg+xml", "drawing.svg")}
        done = client.wait(client.start(workflow=GALLERY, inputs=inputs).id, timeout_s=WAIT_MS / 1000)
    log_in(stranger, login(scene.address))
    stranger.goto(f"/#/executions/{done.id}?tab=data")
    shown = stranger.get_by_label("result", exact=True).get_by_role("img", name="drawing.svg")
    expect(shown).to_be_visible()
    assert shown.evaluate("(img) => img.naturalWidth") == 60
    assert stranger.evaluate("window.ran") is None
    assert stranger.evaluate(GONE, shown.get_attribute("src"))
    assert saved(stranger, "drawing.svg") == svg


def test_a_file_stays_intact_when_other_inputs_are_edited(page: Page, scene: Scene) -> None:
    picture = png(900, 700)  # 1.8 MiB: more than a request should carry
    with scene.cluster.client() as client:
        client.register_workflow(GALLERY, workflow_id="gallery")
        inputs = {"picture": File(picture, "image/png", "big.png"), "note": "old"}
        done = client.wait(client.start(workflow_id="gallery", inputs=inputs).id, timeout_s=WAIT_MS / 1000)
        page.goto(f"/#/executions/{done.id}")
        page.get_by_role("button", name="Fork…").click()
        field = page.get_by_label("Inputs")
        text = field.input_value()
        assert len(text) < 1000
        field.fill(text.replace("old", "new"))
        page.get_by_role("button", name="Fork", exact=True).click()
        expect(page.get_by_text("Forked from")).to_be_visible()
        expect(page.locator("header.top .status")).to_have_text("completed")
        forked = client.get(re.search("executions/([0-9a-f]+)", page.url)[1])  # type: ignore[index]
        got = client.fetch(forked.node_results["echo"])["all"]
    assert got == {"picture": picture, "note": "new"}
    assert got["picture"].name == "big.png"
