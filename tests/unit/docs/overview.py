"""Generates the `thaiyyal-node --help` block in docs/reference/cli.md: `python -m tests.unit.docs.overview`."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from click.testing import CliRunner

from cli.main import commands

DOCUMENT: Final = Path(__file__).parents[3] / "docs/reference/cli.md"
_BLOCK: Final = re.compile(r"```\nUsage: thaiyyal-node \[OPTIONS\] COMMAND.*?```\n", re.DOTALL)


def renewed(text: str) -> str:
    """Return the page with the current help text."""
    shown = CliRunner().invoke(commands, ["--help"], prog_name="thaiyyal-node", terminal_width=110).output
    return _BLOCK.sub(lambda _: f"```\n{shown}```\n", text)


if __name__ == "__main__":
    DOCUMENT.write_text(renewed(DOCUMENT.read_text()))
