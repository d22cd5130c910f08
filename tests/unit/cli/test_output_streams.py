"""Tests output in encodings other than UTF-8, to closed pipes, and to a full disk."""

from __future__ import annotations

import io
import json
import os
import sys
from pathlib import Path

import pytest

from cli.main import main
from tests.transcripts import transcribed

THAI = "สวัสดี"
WORKFLOW = {"nodes": [{"id": "→a", "type": "text_input", "data": {"text": f"{THAI} ü"}}]}


@pytest.fixture
def workflow(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.chdir(tmp_path)
    Path("w.json").write_text(json.dumps(WORKFLOW, ensure_ascii=False))
    return "w.json"


def printed(monkeypatch: pytest.MonkeyPatch, encoding: str, *arguments: str) -> str:
    """Run the command with standard output in `encoding`, and return its output."""
    out = io.BytesIO()
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(out, encoding=encoding, write_through=True))
    with pytest.raises(SystemExit) as ended:
        main(arguments)
    assert ended.value.code == 0
    # click treats an ASCII stream as a misconfiguration, and writes UTF-8 to it.
    return out.getvalue().decode("utf-8" if encoding == "ascii" else encoding)


@pytest.mark.parametrize("encoding", ["ascii", "latin-1", "cp1252", "cp874"])
def test_a_result_is_lossless_in_every_encoding(
    monkeypatch: pytest.MonkeyPatch, workflow: str, encoding: str
) -> None:
    shown = printed(monkeypatch, encoding, "run", workflow, "--local")
    assert json.loads(shown.partition("result")[2]) == f"{THAI} ü"
    document = json.loads(printed(monkeypatch, encoding, "run", workflow, "--local", "--json"))
    assert document["node_results"] == {"→a": f"{THAI} ü"}


def test_a_broken_pipe_is_not_an_error(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    file = tmp_path / "w.json"
    file.write_text(
        json.dumps({"nodes": [{"id": "a", "type": "text_input", "data": {"text": "x" * 200_000}}]})
    )
    read, write = os.pipe()
    os.close(read)
    with os.fdopen(write, "w") as out:
        monkeypatch.setattr(sys, "stdout", out)
        with pytest.raises(SystemExit) as ended:
            main(["run", str(file), "--local"])
    assert ended.value.code == 0


@pytest.mark.parametrize("arguments", [("self", "version"), ("--help",), ("workflows", "examples", "list")])
def test_output_to_a_full_disk_prints_a_one_line_error(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], arguments: tuple[str, ...]
) -> None:
    with open("/dev/full", "w") as out:
        monkeypatch.setattr(sys, "stdout", out)
        with pytest.raises(SystemExit) as ended:
            main(arguments)
        assert ended.value.code == 1
    assert capsys.readouterr().err == transcribed("device")


def test_a_command_that_was_started_with_its_output_closed_works(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdout", None)
    with pytest.raises(SystemExit) as ended:
        main(["self", "version"])
    sys.stdout.close()
    assert ended.value.code == 0
