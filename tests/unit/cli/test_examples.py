"""Tests that `examples` lists the bundled examples and writes them with all the files that they need."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path

import pytest

from tests.support.nodes.node_process import ROOT
from tests.transcripts import transcribed
from tests.unit.cli.conftest import Command

NAMES = sorted(path.stem for path in (ROOT / "examples").glob("*.json") if path.stem != "clients")


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


async def test_every_example_is_listed_with_a_description(command: Command) -> None:
    lines = [line.split("\t") for line in (await command("workflows", "examples", "list")).out.splitlines()]
    assert [name for name, _ in lines] == NAMES
    assert all(len(about) > 20 for _, about in lines)
    assert [
        found["name"] for found in json.loads((await command("workflows", "examples", "list", "--json")).out)
    ] == NAMES


@pytest.mark.parametrize("name", NAMES)
async def test_a_written_example_is_complete_and_its_commands_name_existing_files(
    command: Command, name: str
) -> None:
    status, out, err = await command("workflows", "examples", "write", name)
    assert status == 0
    assert {f"examples/{name}.json", f"examples/inputs/{name}.json"} <= set(out.split())
    commands = [line for line in err.splitlines() if line.startswith("  ")]
    assert commands[-1] == f"  thaiyyal-node run examples/{name}.json -i @examples/inputs/{name}.json"
    named = re.findall(r"examples/[\w/.]+", " ".join(commands))
    assert all(Path(file).is_file() for file in named)
    for module in re.findall(r"--load (examples\.\w+)", err):
        assert Path(module.replace(".", "/") + ".py").is_file()


async def test_the_first_example_runs_with_the_printed_command(command: Command) -> None:
    _, _, err = await command("workflows", "examples", "write", "order")
    typed = next(line for line in err.splitlines() if "thaiyyal-node run" in line)
    ran = await command(*shlex.split(typed)[1:], "--local", "--json")
    expected = json.loads((ROOT / "examples" / "expected" / "order.json").read_text())
    assert json.loads(ran.out)["final_output"] == expected


async def test_a_modified_copy_is_overwritten_only_with_force(command: Command) -> None:
    await command("workflows", "examples", "write", "order")
    assert (await command("workflows", "examples", "write", "order")).status == 0
    Path("examples/order.json").write_text("mine")
    status, _, err = await command("workflows", "examples", "write", "all")
    assert (status, err) == (2, transcribed("examples/order.json"))
    assert Path("examples/order.json").read_text() == "mine"
    assert (await command("workflows", "examples", "write", "all", "--force")).status == 0
    assert Path("examples/order.json").read_text() != "mine"


async def test_an_unknown_name_gets_the_known_ones(command: Command) -> None:
    status, _, err = await command("workflows", "examples", "write", "ordr")
    assert (status, "the examples are crawl, digest, etl" in err) == (2, True)


async def test_write_lists_its_files_as_json(
    command: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    _, out, _ = await command("workflows", "examples", "write", "order", "--json")
    written = {str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file()}
    assert set(json.loads(out)["files"]) == written >= {"examples/order.json"}
