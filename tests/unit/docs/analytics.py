"""The columns in docs/analytics.md, made from the schema: `python -m tests.unit.docs.analytics`."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from node.features.analytics.schema import TABLES

DOCUMENT: Final = Path(__file__).parents[3] / "docs" / "analytics.md"
_REGION: Final = re.compile(r"(<!-- columns -->\n).*?(<!-- end of columns -->)", re.DOTALL)


def renewed(text: str) -> str:
    """The document with the tables as they are today."""
    lines = []
    for table in TABLES:
        lines += [f"### {table.name}", table.about, "", "| column | type | is |", "| --- | --- | --- |"]
        lines += [f"| `{name}` | {kind} | {about} |" for name, kind, about in table.columns]
        lines.append("")
    return _REGION.sub(lambda found: found[1] + "\n".join(lines) + found[2], text)


if __name__ == "__main__":
    DOCUMENT.write_text(renewed(DOCUMENT.read_text()))
