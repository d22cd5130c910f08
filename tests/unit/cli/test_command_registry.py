"""Tests that each file in a `commands` folder of `cli/` is a command, without being listed anywhere."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from cli.executions.commands.why import SECTION
from tests.transcripts import transcribed

ROOT = Path(__file__).parents[3]
NOTES = '''"""Notes on executions. They are for people."""

import click

SECTION = <section>


@click.command()
def command():
    click.echo("noted")
'''
PROGRAM = """
import atexit, sys
atexit.register(lambda: print(*(name for name in sys.modules if ".commands." in name), file=sys.stderr))
from cli.main import main
main()
"""


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    shutil.copytree(ROOT / "cli", tmp_path / "cli", ignore=shutil.ignore_patterns("__pycache__"))
    return tmp_path


def run(place: Path, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run the copy of the CLI in `place`. It prints the command modules that it loaded to standard error."""
    environment = {**os.environ, "PYTHONPATH": str(place), **variables}
    command = [sys.executable, "-c", PROGRAM, *arguments]
    return subprocess.run(command, cwd=place.parent, env=environment, capture_output=True, text=True)


@pytest.mark.parametrize("packed", [False, True], ids=["folder", "zip"])
def test_a_file_that_is_added_is_a_command(copy: Path, packed: bool) -> None:
    (copy / "cli/kv/commands/release_notes.py").write_text(NOTES.replace("<section>", repr(SECTION)))
    place = Path(shutil.make_archive(str(copy / "packed"), "zip", copy, "cli")) if packed else copy
    [section] = [each for each in run(place, "--help").stdout.split("\n\n") if "\n  release-notes " in each]
    assert section.splitlines()[0] == f"{SECTION}:"
    assert section.splitlines()[-1].split(maxsplit=1) == ["release-notes", "Notes on executions."]
    assert run(place, "release-notes").stdout == "noted\n"
    assert "They are for people." in run(place, "release-notes", "--help").stdout


def test_a_file_with_a_parent_is_a_command_of_that_group(copy: Path) -> None:
    (copy / "cli/kv/commands/notes.py").write_text(NOTES.replace("SECTION = <section>", 'PARENT = "cluster"'))
    assert "Notes on executions." in run(copy, "cluster", "--help").stdout
    assert run(copy, "cluster", "notes").stdout == "noted\n"
    assert run(copy, "notes").returncode == 2


def test_a_deleted_command_leaves_no_trace(copy: Path) -> None:
    (copy / "cli/kv/commands/kv.py").unlink()
    shown = run(copy, "--help")
    assert (shown.returncode, "  kv " in shown.stdout, "  secrets " in shown.stdout) == (0, False, True)
    assert run(copy, "kv").returncode == 2


@pytest.mark.parametrize(
    ("text", "argument", "lacks"),
    [
        ("", "--help", "docstring"),
        ('"""Notes."""\nSECTION = "Others"', "--help", "SECTION"),
        ('"""Notes."""', "notes", "`command`"),
    ],
)
def test_an_incomplete_command_module_is_named_in_the_error(
    copy: Path, text: str, argument: str, lacks: str
) -> None:
    (copy / "cli/kv/commands/notes.py").write_text(text)
    refused = run(copy, argument)
    assert refused.returncode == 1
    assert refused.stderr == transcribed("cli/kv/commands/notes.py", lacks)


def test_help_and_completion_load_no_command() -> None:
    shown = run(ROOT, "--help")
    assert ("dead-letters" in shown.stdout, shown.stderr) == (True, "\n")
    words = {"COMP_WORDS": "thaiyyal-node d", "COMP_CWORD": "1", "_THAIYYAL_NODE_COMPLETE": "bash_complete"}
    completed = run(ROOT, **words)
    assert ("plain,decisions" in completed.stdout, "plain,dead-letters" in completed.stdout) == (False, True)
    assert completed.stderr == "\n"
    assert run(ROOT, "cluster", "--help").stderr == "cli.cluster.commands.cluster\n"
    assert run(ROOT, "kv", "--help").stderr == "cli.kv.commands.kv\n"


def test_validating_a_file_loads_neither_the_client_nor_the_engine(tmp_path: Path) -> None:
    file = tmp_path / "small.json"
    file.write_text('{"language": 2, "nodes": [{"id": "a", "type": "set", "data": {"values": {"a": 1}}}]}')
    program = PROGRAM.replace(' if ".commands." in name', "")
    command = [sys.executable, "-c", program, "validate", str(file)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
    assert "node.language.plan" in (modules := set(done.stderr.split()))
    assert not modules & {"aiohttp", "asyncio", "rich", "thaiyyal.client", "node.coordinator.state"}
    unused = ("expressions", "v2.expressions.functions", "v2.formats.formatting", "analysis.version_1_checks")
    assert not modules & {
        "ssl",
        "thaiyyal.contract.conversion",
        *(f"node.language.{each}" for each in unused),
    }


def test_a_local_run_without_http_steps_does_not_load_aiohttp(tmp_path: Path) -> None:
    file = tmp_path / "small.json"
    file.write_text('{"language": 2, "nodes": [{"id": "a", "type": "set", "data": {"values": {"a": 1}}}]}')
    program = PROGRAM.replace(' if ".commands." in name', "")
    command = [sys.executable, "-c", program, "run", "--local", str(file)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
    assert "node.coordinator.inprocess" in (modules := set(done.stderr.split()))
    assert "aiohttp" not in modules


def test_the_version_is_printed_without_loading_the_client_or_rich() -> None:
    command = [sys.executable, "-c", PROGRAM.replace(' if ".commands." in name', ""), "--version"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
    assert "cli.about.commands.version" in (modules := set(done.stderr.split()))
    assert not modules & {"aiohttp", "rich"}


def test_finishing_the_lazy_imports_also_finishes_those_of_the_modules_that_it_loads() -> None:
    program = """if True:
        import sys
        import node.language.v2.formats.lint
        from node.system.startup import finish_lazy_imports

        assert "node.language.v2.formats.xml_values" not in sys.modules
        finish_lazy_imports()
        assert "xml.sax.saxutils" in sys.modules
    """
    subprocess.run([sys.executable, "-c", program], cwd=ROOT, check=True)
