"""Generates the settings table in docs/reference/configuration.md: `python -m tools.docs.configuration`."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from cli.server.config_examples import reference

DOCUMENT: Final = Path(__file__).parents[2] / "docs/reference/configuration.md"
_REGION: Final = re.compile(r"(<!-- settings -->\n).*(<!-- end of settings -->)", re.DOTALL)


def table() -> str:
    """Return a table with one row for each option of `start`, grouped as in its help."""
    lines = ["| setting | takes | default | |", "| --- | --- | --- | --- |"]
    for title, rows in reference().items():
        lines.append(f"| **{title}** | | | |")
        for row in rows:
            # A switch keeps its whole description, which warns about turning off a protection.
            about = row.about if row.default == "false" else row.about.partition(". ")[0].rstrip(".") + "."
            cells = (f"`{row.key}`", row.takes, f"`{row.default}`" if row.default else "", about)
            lines.append(f"| {' | '.join(cell.replace('|', ', ') for cell in cells)} |")
    return "\n".join(lines) + "\n"


def renewed(text: str) -> str:
    """Return the page with its table regenerated."""
    return _REGION.sub(lambda region: region[1] + table() + region[2], text)


if __name__ == "__main__":
    DOCUMENT.write_text(renewed(DOCUMENT.read_text()))
