"""Checks that the help in docs/reference/cli.md is current, and that help texts fit a terminal."""

from __future__ import annotations

import click
import pytest
from click.testing import CliRunner

from cli.main import commands
from tests.unit.docs.overview import DOCUMENT, OLD_NAMES, renewed, with_current_aliases


def test_the_help_is_current_and_complete() -> None:
    text = DOCUMENT.read_text()
    assert renewed(text) == text, "run: python -m tests.unit.docs.overview"
    assert "..." not in renewed("```\nUsage: thaiyyal-node [OPTIONS] COMMAND\n```\n").replace("[ARGS]...", "")


def test_the_page_of_old_names_lists_every_alias() -> None:
    text = OLD_NAMES.read_text()
    assert with_current_aliases(text) == text, "run: python -m tests.unit.docs.overview"


@pytest.mark.parametrize("name", list(commands.list_commands(click.Context(commands))))
def test_no_help_sentence_is_truncated(name: str) -> None:
    shown = CliRunner().invoke(commands, [name, "--help"], terminal_width=80).output
    assert [line for line in shown.splitlines()[1:] if line.endswith("...")] == []
    assert [line for line in shown.splitlines() if line.count("`") % 2] == [], (
        "a command goes on in the next line"
    )


def test_the_top_level_help_fits_a_terminal() -> None:
    shown = CliRunner().invoke(commands, ["--help"], prog_name="thaiyyal-node", terminal_width=80).output
    assert [line for line in shown.splitlines() if len(line) > 80] == []
