"""Runs the first workflow in README.md as a new user would, and checks the documented result."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest

from tests.unit.cli.conftest import Command, command  # noqa: F401 - a fixture

README = (Path(__file__).parents[3] / "README.md").read_text()
FIRST = README.partition("## A first workflow")[2].partition("\n## ")[0]
WORKFLOW, COMMANDS = re.findall(r"```[^\n]*\n(.*?)```", FIRST, re.DOTALL)[:2]


@pytest.fixture
def hello(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.chdir(tmp_path)
    Path("hello.json").write_text(WORKFLOW)
    return "hello.json"


async def test_the_commands_give_the_result_that_is_shown(command: Command, hello: str) -> None:  # noqa: F811
    typed = [shlex.split(line, comments=True)[1:] for line in COMMANDS.splitlines()]
    validate, run, _, local = typed
    assert (await command(*validate)).out == "hello.json: valid, 2 steps\n"
    assert local == [*run, "--local"]
    result = re.search(r'the result: (".*")', COMMANDS)
    assert result is not None
    assert (await command(*local)).out.endswith(f"result    {result[1]}\n")


async def test_a_missing_input_is_named_in_the_error(command: Command, hello: str) -> None:  # noqa: F811
    status, out, err = await command("run", hello, "--local")
    assert (status, out) == (1, "")
    assert "input 'quantity' is required" in err
