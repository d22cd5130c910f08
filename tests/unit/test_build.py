"""Tests how a node reports the commit that it was built from."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

from click.testing import CliRunner

from cli.main import commands
from node.system.build import ask_git

ROOT = Path(__file__).parents[2]


def test_a_checkout_reports_its_commit() -> None:
    shown = json.loads(CliRunner().invoke(commands, ["self", "version", "--json"]).output)
    head = subprocess.run(
        ["git", "-C", str(ROOT), "rev-parse", "HEAD"], capture_output=True, text=True, check=True
    )
    assert shown["commit"].removesuffix("-dirty") == head.stdout.strip()
    short = CliRunner().invoke(commands, ["--version"]).output
    assert short.startswith(f"thaiyyal-node {shown['version']} ({shown['commit'][:12]}")


def test_an_enclosing_git_repository_is_ignored(tmp_path: Path) -> None:
    subprocess.run(["git", "init", "-q", str(tmp_path)], check=True)
    (tmp_path / "unpacked").mkdir()
    assert ask_git(tmp_path / "unpacked") == {}
    assert ask_git(tmp_path) == {}, "without a commit there is nothing to tell"
