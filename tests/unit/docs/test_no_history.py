"""Checks that documentation pages describe the current product and leave its history to git.

Examples and architecture decision records (docs/internals/adr) may contain dates.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

import pytest

DOCS: Final = Path(__file__).parents[3] / "docs"
PAGES: Final = sorted(str(page.relative_to(DOCS)) for page in DOCS.rglob("*.md") if page.parent.name != "adr")
_EXAMPLES: Final = re.compile(r"<!--.*?-->|^ *```.*?^ *```|`[^`\n]*`", re.DOTALL | re.MULTILINE)
_MONTHS: Final = (
    "January|February|March|April|June|July|August|September|October|November|December"
    r"|(?:\d{1,2}|in|of|since|until) May\b|May (?:20)?\d\d"
)
_HISTORY_PHRASES: Final = re.compile(
    rf"\b(?:{_MONTHS}|20\d\d-\d\d-\d\d|[Ss]ince then|(?:is|are|was|were|been) fixed"
    r"|(?:is|are|has|have) now|now (?:is|are|has|have))\b"
)


def find_history_phrases(text: str) -> list[str]:
    """Return the dates and phrases in a page's prose that refer to the product's past."""
    return _HISTORY_PHRASES.findall(_EXAMPLES.sub("", text))


@pytest.mark.parametrize("name", PAGES)
def test_a_page_contains_no_history(name: str) -> None:
    assert find_history_phrases((DOCS / name).read_text()) == []


def test_dates_are_found_in_prose_and_not_in_examples() -> None:
    text = (
        "Measured 17 December.\n```\n3 May 2026\n```\nIt may wait until `2026-05-03`.\n<!-- runs: June -->\n"
    )
    assert find_history_phrases(text) == ["December"]
    assert find_history_phrases("Found in May. Since then it is fixed; it is now quick.") == [
        *("in May", "Since then", "is fixed", "is now")
    ]
