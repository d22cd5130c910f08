"""Tests the index of manual pages in the console's command palette."""

from __future__ import annotations

import json

from tests.unit.docs.console_index import DOCS, INDEX, entry


def test_every_indexed_page_exists() -> None:
    paths = [page["path"] for page in json.loads(INDEX.read_text())]
    missing = [path for path in paths if not (DOCS / path).is_file()]
    assert "guides/webhooks.md" in paths
    assert not missing, "run `python -m tests.unit.docs.console_index`, and rebuild the console"


def test_an_entry_has_the_title_the_first_sentence_and_the_keywords() -> None:
    page = (
        "# The `wait` step\n\nIt *pauses* an\n[execution](a.md). More.\n\n<!-- keywords: sleep, delay -->\n"
    )
    assert entry("wait.md", page) == {
        "path": "wait.md",
        "title": "The wait step",
        "summary": "It pauses an execution.",
        "keywords": "sleep, delay",
    }
