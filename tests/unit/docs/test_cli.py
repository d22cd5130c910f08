"""Checks that help texts fit a terminal."""

from __future__ import annotations

import click
import pytest
from click.testing import CliRunner

from cli.main import commands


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
