"""Loads the manual's Markdown pages into memory once, and derives the indexes that the console searches."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Final

from node.features.console.files import StaticFile, static_file

PREFIX: Final = "manual."

# The pages are next to this module in a wheel (see hatch_build.py), and at the top level in a checkout.
_BUNDLED: Final = Path(__file__).parent / "docs"
_DOCS: Final = _BUNDLED if _BUNDLED.is_dir() else Path(__file__).parents[3] / "docs"
# Among equally good matches, the palette lists the pages in the order of these folders.
_INDEXED_FOLDERS: Final = ("guides", "get-started", "concepts", "security", "operations", "reference")

_KEYWORDS: Final = re.compile(r"^<!-- keywords: (.*) -->$", re.MULTILINE)
_LINK: Final = re.compile(r"\[([^\]]*)\]\([^)]*\)")


@cache
def read_manual(docs: Path = _DOCS) -> Mapping[str, StaticFile]:
    """Return each page under a name such as `manual.guides.webhooks.md`, and two indexes.

    `manual.json` has the titles and keywords. `manual.text.json` has the Markdown by path, for the full-text search.
    """
    pages = {file.relative_to(docs).as_posix(): file.read_bytes() for file in sorted(docs.rglob("*.md"))}
    texts = {
        path: content.decode()
        for folder in _INDEXED_FOLDERS
        for path, content in pages.items()
        if path.startswith(f"{folder}/")
    }
    index = [entry for path, text in texts.items() if (entry := _index_entry(path, text))]
    files = {PREFIX + path.replace("/", "."): static_file(content, ".md") for path, content in pages.items()}
    return files | {
        f"{PREFIX}json": static_file(json.dumps(index).encode(), ".json"),
        f"{PREFIX}text.json": static_file(json.dumps(texts).encode(), ".json"),
    }


def _index_entry(path: str, markdown: str) -> dict[str, str] | None:
    """Return the index entry of a page, or None if the page has no search keywords."""
    keywords = _KEYWORDS.search(markdown)
    if keywords is None:
        return None
    heading, _, body = markdown.partition("\n")
    title = heading.removeprefix("# ").replace("`", "")
    return {"path": path, "title": title, "summary": _first_sentence(body), "keywords": keywords[1]}


def _first_sentence(body: str) -> str:
    """Return the first sentence as plain text, or "" if the text does not start with a paragraph."""
    block = re.sub(r"<!--.*?-->", "", body, flags=re.DOTALL).strip().partition("\n\n")[0]
    if not block or block.startswith(("#", "|", "```", "- ", "!", "<")):
        return ""
    text = re.sub(r"[*`]", "", _LINK.sub(r"\1", " ".join(block.partition("\n```")[0].split())))
    return re.split(r"(?<=\.) ", text)[0].rstrip(":.") + "."
