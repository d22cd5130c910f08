"""Generates the `--help` block of cli.md and the alias tables of old-names.md: `python -m tests.unit.docs.overview`."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from click.testing import CliRunner

from cli.aliases import COMMAND_ALIASES, DEFAULT_VERBS, OPTION_ALIASES
from cli.main import commands

DOCUMENT: Final = Path(__file__).parents[3] / "docs/reference/cli.md"
OLD_NAMES: Final = DOCUMENT.with_name("old-names.md")
_BLOCK: Final = re.compile(r"```\nUsage: thaiyyal-node \[OPTIONS\] COMMAND.*?```\n", re.DOTALL)


def renewed(text: str) -> str:
    """Return the page with the current help text."""
    shown = CliRunner().invoke(commands, ["--help"], prog_name="thaiyyal-node", terminal_width=110).output
    return _BLOCK.sub(lambda _: f"```\n{shown}```\n", text)


def with_current_aliases(text: str) -> str:
    """Return the page of old names with the current tables of commands and options."""
    options = [(path, *alias) for path, aliases in sorted(OPTION_ALIASES.items()) for alias in aliases]
    tables = {
        "| Old command | Current command |": sorted(COMMAND_ALIASES.items()),
        "| Group | Default verb |": sorted(DEFAULT_VERBS.items()),
        "| Command | Old option | Current option |": options,
    }
    for heading, rows in tables.items():
        lines = "".join("| " + " | ".join(f"`{cell}`" for cell in row) + " |\n" for row in rows)
        before, found, rest = re.split(rf"({re.escape(heading)}\n.*\n)(?:\|.*\n)*", text)
        text = before + found + lines + rest
    return text


if __name__ == "__main__":
    OLD_NAMES.write_text(with_current_aliases(OLD_NAMES.read_text()))
    DOCUMENT.write_text(renewed(DOCUMENT.read_text()))
