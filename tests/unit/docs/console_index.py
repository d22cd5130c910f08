"""Generates the index of manual pages that the console's command palette searches.

Run `python -m tests.unit.docs.console_index` and rebuild the console to update it. The index is a snapshot, so
editing a page does not require a rebuild.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[3]
DOCS: Final = ROOT / "docs"
INDEX: Final = ROOT / "web/src/components/palette/manualIndex.json"
_FOLDERS: Final = ("guides", "get-started", "concepts", "security", "operations", "reference")
"""The folders for users. Among equally good matches, the palette lists the pages in this order."""

_KEYWORDS: Final = re.compile(r"^<!-- keywords: (.*) -->$", re.MULTILINE)
_LINK: Final = re.compile(r"\[([^\]]*)\]\([^)]*\)")


def _summary(markdown: str) -> str:
    """Return the first sentence below the title, or "" if the page does not start with a paragraph."""
    blocks = re.sub(r"<!--.*?-->", "", markdown.partition("\n")[2], flags=re.DOTALL).strip().split("\n\n")
    if blocks[0].startswith(("#", "|", "```", "- ", "!", "<")):
        return ""
    text = _LINK.sub(r"\1", " ".join(blocks[0].partition("\n```")[0].split())).replace("*", "")
    return re.split(r"(?<=\.) ", text)[0].rstrip(":.") + "."


def entry(path: str, markdown: str) -> dict[str, str] | None:
    """Return the index entry of a page, or None if the page has no search keywords."""
    keywords = _KEYWORDS.search(markdown)
    if keywords is None:
        return None
    title = markdown.partition("\n")[0].removeprefix("# ").replace("`", "")
    return {"path": path, "title": title, "summary": _summary(markdown), "keywords": keywords[1]}


if __name__ == "__main__":
    pages = [page for folder in _FOLDERS for page in sorted((DOCS / folder).rglob("*.md"))]
    entries = [entry(page.relative_to(DOCS).as_posix(), page.read_text()) for page in pages]
    INDEX.write_text(json.dumps([one for one in entries if one], indent=2, ensure_ascii=False) + "\n")
