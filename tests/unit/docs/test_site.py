"""Tests the documentation site: navigation, links, rendering, search, and the absence of external resources."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from tests.browser.conftest import launch_browser, playwright
from tools.docs.openapi import kind, page

pytestmark = pytest.mark.shard("packaging")

ROOT: Final = Path(__file__).parents[3]
_LOADED: Final = re.compile(
    r"<(?:script|img|iframe|source|link)\b[^>]*\b(?:src|srcset|href)=\"?((?:https?:)?//[^\" >]+)"
)


@pytest.fixture
def browser():
    yield from launch_browser()


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("site")
    built = subprocess.run(
        [sys.executable, "-m", "mkdocs", "build", "--strict", "--site-dir", str(folder)],
        cwd=ROOT, env={**os.environ, "NO_MKDOCS_2_WARNING": "1"}, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert built.returncode == 0, built.stderr
    return folder


def test_the_site_loads_nothing_from_other_hosts(site: Path) -> None:
    pages = list(site.rglob("*.html"))
    assert len(pages) > 40
    assert {found for path in pages for found in _LOADED.findall(path.read_text())} == set()


def test_pages_render_as_on_github(site: Path) -> None:
    """This covers lists and tables without a preceding blank line, nested lists, anchors, and links out of docs/."""
    pages = sorted((site / "reference" / "language").glob("*.html"))
    language = "\n".join(path.read_text() for path in pages)
    assert '<h3 id="version-1-step-types' not in language
    assert '<h2 id="version-1-step-types"' in language
    assert not re.search(r"<p>[^<]*\n(?:- |\| )", language)
    assert "<!-- runs" not in language
    assert "an array of {when, output_path, is_default}" in language
    assert 'href="reference/changelog.html"' in (site / "index.html").read_text()


def test_the_search_finds_the_page_for_a_question(site: Path, browser) -> None:
    """The site is opened from its folder, as `make docs` suggests."""
    titles = {
        "How do I set up SSO with Okta?": "SSO",
        "Can I do a canary release?": "canary release",
        "How do I start a workflow from a Kafka topic?": "Kafka",
        "Why is my workflow stuck?": "is stuck",
        "runbo": "runbooks",
    }
    with browser.new_page() as tab:
        tab.goto((site / "index.html").as_uri())
        for question, title in titles.items():
            search = tab.get_by_role("textbox", name="Search")
            search.fill(question)
            search.press("End")  # The theme searches when a key is released.
            first = tab.locator(".md-search-result__item h1").first
            playwright.expect(first).to_contain_text(title, ignore_case=True, timeout=60_000)


def test_sequence_diagrams_contain_no_semicolons() -> None:
    """Mermaid treats a semicolon as a line end, and then fails to draw the diagram."""
    texts = [path.read_text() for path in (ROOT / "docs").rglob("*.md")]
    diagrams = [
        found
        for text in texts
        for found in re.findall(r"```mermaid\nsequenceDiagram\n.*?```", text, re.DOTALL)
    ]
    assert len(diagrams) > 2
    assert [line for diagram in diagrams for line in diagram.splitlines() if ";" in line] == []


def test_routes_are_documented_with_parameters_bodies_and_responses() -> None:
    operation = {
        "tags": ["things"],
        "summary": "Make one.",
        "parameters": [{"name": "x", "in": "query", "schema": {"type": "integer"}, "description": "a | b"}],
        "requestBody": {
            "required": True,
            "content": {"a/b": {"schema": {"$ref": "#/components/schemas/Thing"}}},
        },
        "responses": {
            "200": {"content": {"a/b": {"schema": {"type": "string"}}}},
            "204": {"description": "done"},
        },
    }
    schemas = {"Thing": {"properties": {"id": {"type": "string"}, "at": {}}, "required": ["id"]}}
    text = page({"paths": {"/things": {"post": operation}}, "components": {"schemas": schemas}})
    assert "### `POST /things`\n\nMake one." in text
    assert "| `x` | query | integer | a \\| b |" in text
    assert "Request body: [Thing](#thing-object) (`a/b`)." in text
    assert "Responses: 200 string; 204 no content." in text
    assert "| **`id`** | string |  |\n| `at` | any value |  |" in text


def test_schema_types_are_described_in_words() -> None:
    assert kind({"anyOf": [{"$ref": "#/components/schemas/A"}, {"type": "null"}]}) == "[A](#a-object) or null"
    assert kind({"type": "array", "items": {"enum": ["x", "y"]}}) == "array of `x` or `y`"
    assert kind({"type": ["string", "null"]}) == "string or null"
