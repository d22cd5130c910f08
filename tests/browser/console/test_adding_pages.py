"""Tests that adding a console page takes only one source folder and a build."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from node.features.console.sources import WEB

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
expect = playwright.expect
TOOLS = WEB / "node_modules"
pytestmark = [
    pytest.mark.timeout(300),
    pytest.mark.skipif(not TOOLS.is_dir(), reason="nothing to build the console with: cd web && npm ci"),
]

NOTES = """
import { StickyNote } from "lucide-react"
import type { Page } from ".."

export const page: Page = {
  place: 32, section: "Insights", title: "Notes", key: "n", icon: StickyNote, may: "cluster:read",
}

export default ({ id }: { id?: string }) => <h1>Nothing is noted {id}</h1>
"""


def build(web: Path) -> Path:
    built = web / "built"
    for command in (["tsc", "--noEmit"], ["vite", "build", "--outDir", str(built)]):
        subprocess.run([TOOLS / ".bin" / command[0], *command[1:]], cwd=web, check=True)
    return built


def test_the_consoles_own_tests_pass() -> None:
    done = subprocess.run([TOOLS / ".bin" / "vitest", "run"], cwd=WEB, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_page_is_one_folder(page: playwright.Page, tmp_path: Path) -> None:
    web = tmp_path / "web"
    shutil.copytree(WEB, web, ignore=shutil.ignore_patterns("node_modules"))
    (web / "node_modules").symlink_to(TOOLS)
    notes = web / "src/pages/notes/Page.tsx"
    notes.parent.mkdir()
    notes.write_text(NOTES)
    built = build(web)
    page.route(page.url.partition("#")[0], lambda route: route.fulfill(path=built / "index.html"))
    page.route(  # Built files have a hash in their name. The node serves the manual.
        "**/assets/*-*", lambda route: route.fulfill(path=built / "assets" / Path(route.request.url).name)
    )
    page.reload()

    places = page.get_by_role("group", name="Insights").get_by_role("link")
    expect(places).to_have_text(["Analytics", "Cost", "Notes"])
    places.get_by_text("Notes").click()
    expect(page.get_by_role("heading", name="Nothing is noted")).to_be_visible()
    page.keyboard.press("g")
    page.keyboard.press("c")
    expect(page.get_by_role("heading", name="Cluster")).to_be_visible()
    page.keyboard.press("g")
    page.keyboard.press("n")
    expect(page.get_by_role("heading", name="Nothing is noted")).to_be_visible()
    page.goto("/#/notes/today")
    expect(page.get_by_role("heading", name="Nothing is noted today")).to_be_visible()
    page.keyboard.press("Control+k")
    page.get_by_role("combobox", name="Go to").fill("notes")
    expect(page.get_by_role("option").filter(has_not_text="Manual")).to_have_text(["Notesg n"])
