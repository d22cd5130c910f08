"""Tests how the CLI passes files to executions and saves the files in their results."""

from __future__ import annotations

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cli.common import exits
from cli.executions.result_files import has_references, print_save_hint, save_files
from tests.transcripts import transcribed
from tests.unit.cli.conftest import Command
from thaiyyal import File

PASSES = {
    "language": 2,
    "nodes": [
        {
            "id": "a",
            "type": "expression",
            "data": {"expression": "{file: inputs.logo, size: size(inputs.logo)}"},
        }
    ],
}


def test_files_are_written_under_their_own_names_and_no_other_is_lost(tmp_path: Path) -> None:
    result = {
        "bill": File(b"%PDF", "application/pdf", "../bill 7.pdf"),
        "pictures": [File(b"1", "image/png"), File(b"2", None, "..")],
        "n": 5,
    }
    save_files(result, f"{tmp_path}/new/")
    found = {path.name: path.read_bytes() for path in (tmp_path / "new").iterdir()}
    assert found == {"bill 7.pdf": b"%PDF", "pictures-0.png": b"1", "pictures-1.bin": b"2"}
    assert [path.name for path in tmp_path.iterdir()] == ["new"]
    with pytest.raises(exits.Stop, check=transcribed()):
        save_files(result, f"{tmp_path}/new")
    with pytest.raises(exits.Stop, check=transcribed("3")):
        save_files(result, f"{tmp_path}/one.pdf")
    with pytest.raises(exits.Stop, check=transcribed()):
        save_files({"n": 5}, f"{tmp_path}/one.pdf")
    save_files(result["bill"], f"{tmp_path}/one.pdf")
    save_files(result["bill"], f"{tmp_path}/one.pdf")
    assert (tmp_path / "one.pdf").read_bytes() == b"%PDF"


def test_files_with_the_same_name_are_all_written(tmp_path: Path) -> None:
    save_files({"pages": [File(b"1", None, "p.png"), File(b"2", None, "p.png")]}, f"{tmp_path}/new/")
    found = {path.name: path.read_bytes() for path in (tmp_path / "new").iterdir()}
    assert found == {"p.png": b"1", "pages-1-p.png": b"2"}
    with pytest.raises(exits.Stop, check=transcribed()):
        save_files([File(b"1")], f"{tmp_path}/new/p.png/")


async def test_a_file_goes_through_a_local_run(command: Command, tmp_path: Path) -> None:
    workflow, logo = tmp_path / "w.json", tmp_path / "logo.png"
    workflow.write_text(json.dumps(PASSES))
    logo.write_bytes(bytes(range(256)))
    run = ("run", str(workflow), "--local", "--json", "--file", f"logo={logo}")
    status, out, _ = await command(*run)
    assert status == 0
    file = json.loads(out)["final_output"]["file"]
    assert (file["type"], file["name"]) == ("image/png", "logo.png")
    assert json.loads(out)["final_output"]["size"] == 256
    workflow.write_text(json.dumps(PASSES | {"inputs": {"logo": {"type": "bytes", "required": True}}}))
    status, _, err = await command("run", str(workflow), "--local")
    assert (status, "Add --file logo=PATH" in err) == (1, True)
    status, _, err = await command(*run, "-i", "logo=5")
    assert (status, err) == (2, transcribed("--input", "--file"))
    status, _, err = await command("run", str(workflow), "--local", "--file", f"logo={tmp_path}/none.png")
    assert (status, "No such file" in err) == (2, True)
    status, _, err = await command("run", str(workflow), "--local", "--file", "logo")
    assert (status, err) == (2, transcribed())


def test_a_result_that_is_too_large_to_show_is_saved_as_json(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    shown = {"rows": [{"$payload": "ab" * 32, "bytes": 9_000_000}]}
    execution: Any = SimpleNamespace(id="e1", final_output=shown)
    print_save_hint(execution)
    assert "executions show e1 --output DIR" in " ".join(capsys.readouterr().err.split())
    save_files({"rows": [1, "é"]}, f"{tmp_path}/out/", is_large=has_references(shown))
    assert json.loads((tmp_path / "out" / "result.json").read_bytes()) == {"rows": [1, "é"]}
    assert not has_references({"rows": [{"bytes": 1}]})
