"""Checks that help texts fit a terminal, and that the site's list of commands has all of them."""

from __future__ import annotations

import click
import pytest
from click.testing import CliRunner

from cli.main import commands
from tests.support.command_tree import tree
from tools.cli_reference import document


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


def test_the_generated_page_has_the_help_of_every_command() -> None:
    page = document()
    assert [path for path in tree() if f"# {path}\n\n```text\nUsage: thaiyyal-node {path} " not in page] == []
