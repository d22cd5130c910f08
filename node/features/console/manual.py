"""Loads the manual's Markdown pages into memory once, and derives the index that the command palette searches."""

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
    """Return the index as `manual.json`, and each page under a name such as `manual.guides.webhooks.md`."""
    pages = {file.relative_to(docs).as_posix(): file.read_bytes() for file in sorted(docs.rglob("*.md"))}
    index = [
        entry
        for folder in _INDEXED_FOLDERS
        for path, content in pages.items()
        if path.startswith(f"{folder}/") and (entry := _index_entry(path, content.decode()))
    ]
    files = {PREFIX + path.replace("/", "."): static_file(content, ".md") for path, content in pages.items()}
    return files | {f"{PREFIX}json": static_file(json.dumps(index).encode(), ".json")}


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
