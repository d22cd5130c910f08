"""Tests the diff and merge commands, directly and as Git drivers configured as in docs/guides/git.md."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.nodes.node_process import ROOT
from tests.transcripts import transcribed
from tests.unit.cli.conftest import Command, command

__all__ = ["command"]  # a fixture

MANUAL = (ROOT / "docs/guides/git.md").read_text()
ORDER = (ROOT / "examples/order.json").read_text()
FILE = Path("workflows/order.json")


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def git(line: str, status: int = 0) -> str:
    env = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    env |= {"GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}
    env["PATH"] = f"{Path(sys.executable).parent}{os.pathsep}{env['PATH']}"
    words = ["git", "-c", "user.name=Ann", "-c", "user.email=ann@example.com", *shlex.split(line)]
    done = subprocess.run(words, env=env, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == status, done
    return done.stdout + done.stderr


def branches(main: str, other: str) -> None:
    git("init -b main")
    for line in re.findall(r"^git (config .*)", MANUAL, re.MULTILINE):
        git(line)
    Path(".gitattributes").write_text(re.findall(r".* merge=thaiyyal\n", MANUAL)[0])
    FILE.parent.mkdir()
    for text, then in ((ORDER, "checkout -b other"), (other, "checkout main"), (main, "status")):
        FILE.write_text(text)
        git("add .")
        git("commit -m change")
        git(then)


@pytest.mark.parametrize("verb", ["merge --no-edit", "rebase"])
def test_git_merges_changes_to_different_steps_on_adjacent_lines(verb: str) -> None:
    main = ORDER.replace("600ms", "2s")
    branches(main, ORDER.replace('"first"', '"any"'))
    git(f"{verb} other")
    assert FILE.read_text() == main.replace('"first"', '"any"')


@pytest.mark.parametrize(("verb", "kept"), [("merge", "2s"), ("rebase", "5s")])
def test_git_reports_a_conflict_in_one_field_and_the_file_stays_valid(verb: str, kept: str) -> None:
    branches(ORDER.replace("600ms", "2s"), ORDER.replace("600ms", "5s").replace("400ms", "1s"))
    [conflict] = [line for line in git(f"{verb} other", 1).splitlines() if "take_payment" in line]
    assert conflict == transcribed(FILE, "data.duration")
    assert git("status --short") == f"UU {FILE}\n"
    assert FILE.read_text() == ORDER.replace("600ms", kept).replace("400ms", "1s")


def test_git_diff_shows_steps_for_renamed_workflows_and_lines_for_other_files() -> None:
    branches(ORDER.replace("600ms", "2s"), "{}")
    FILE.rename("workflows/sale.json")
    Path("workflows/README.md").write_text("hello\n")
    git("add .")
    said = git("diff --cached HEAD~")
    assert (
        '+++ b/workflows/sale.json\n~ step take_payment, data.duration\n    - "600ms"\n    + "2s"\n' in said
    )
    assert "+hello" in said


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
async def test_a_merge_keeps_encoding_and_line_ends(command: Command, encoding: str) -> None:
    ours = ORDER.replace("rice", "ข้าว").replace("\n", "\r\n").replace("  ", "\t")
    Path("base").write_text(ORDER)
    Path("ours").write_bytes(ours.encode(encoding))
    Path("theirs").write_text(ORDER.replace("0.1}", "0.250}"))
    assert (await command("workflows", "merge", "base", "ours", "theirs")).status == 0
    assert Path("ours").read_bytes() == ours.replace("0.1}", "0.250}").encode(encoding)


async def test_unparsable_files_are_merged_by_line(command: Command) -> None:
    for name in ("base", "ours", "theirs"):
        Path(name).write_text(f"{{{name}\n")
    result = await command("workflows", "merge", "base", "ours", "theirs")
    assert (result.status, result.err) == (1, transcribed())
    assert "<<<<<<< ours" in Path("ours").read_text()


async def test_two_files_are_compared_without_a_node_and_control_characters_are_removed(
    command: Command,
) -> None:
    Path("a.yaml").write_text("language: 2\nnodes: []\ninputs: {old: {type: number}}\n")
    new = {"language": 2, "nodes": [{"id": "\x1b[2J\n\ud800"}], "inputs": {"n": {"required": True}}}
    Path("b.json").write_text(json.dumps(new))
    result = await command("workflows", "diff", "a.yaml", "b.json", "--check")
    assert (result.status, "+ step  [2J \\ud800" in result.out) == (1, True)
    fit = json.loads((await command("workflows", "diff", "a.yaml", "b.json", "--json")).out)["compatibility"]
    assert (fit["required"], fit["gone"]) == (["n"], ["old"])
    assert (await command("workflows", "diff", "b.json", "b.json", "--check")).status == 0
