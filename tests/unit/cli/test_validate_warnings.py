"""Tests that `validate` shows warnings without treating the workflow as invalid."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from cli.main import main
from tests.transcripts import Transcribed, transcribed

LATE = """{"language": 1, "nodes": [
  {"id": "a", "type": "expression", "data": {"expression": "node.b"}},
  {"id": "b", "type": "number", "data": {"value": 1}}],
 "edges": [{"source": "a", "target": "b"}]}"""


@pytest.fixture
def late(tmp_path: Path) -> str:
    file = tmp_path / "late.json"
    file.write_text(LATE)
    return str(file)


def test_a_warning_has_its_line_and_the_exit_status_is_0(
    late: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as ended:
        main(["validate", late])
    assert ended.value.code == 0
    out, shown = (text.replace("\n", "") for text in capsys.readouterr())
    assert "valid, 2 steps" in out
    assert "late.json:2:" in shown
    assert "warning: nodes[0].data: 'a' reads node.b" in shown


def test_warnings_are_in_the_json_too(late: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        main(["validate", "--json", late])
    report = json.loads(capsys.readouterr().out)
    assert report["valid"] is True
    assert report["warnings"][0]["line"] == 2


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (
            '{"bank": {"base_url": "http://h/bank"}}',
            transcribed("--http-clients"),
        ),
        ('{"basket": "rice"}', transcribed("`nodes`")),
        ('{"nodes": []}', transcribed("valid", "0 steps")),
        ('{"nodes": [{"id": "a", "type": "number", "data": {"value": 1}}]}', transcribed("valid", "1 step")),
    ],
)
def test_a_file_that_is_not_a_workflow_is_not_reported_as_valid(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], content: str, said: Transcribed
) -> None:
    file = tmp_path / "f.json"
    file.write_text(content)
    with pytest.raises(SystemExit) as ended:
        main(["validate", str(file)])
    [line] = [each for each in "".join(capsys.readouterr()).splitlines() if each.startswith(f"{file}:")]
    assert (ended.value.code, line) == (0 if "nodes" in content else 1, said)


def test_an_invalid_json_file_does_not_hide_other_files(
    tmp_path: Path, late: str, capsys: pytest.CaptureFixture[str]
) -> None:
    broken, array = tmp_path / "broken.json", tmp_path / "array.json"
    broken.write_text('{"nodes": [\n,]}')
    array.write_text("[]")
    files = [str(broken), str(array), late]
    with pytest.raises(SystemExit) as ended:
        main(["validate", *files])
    out, err = capsys.readouterr()
    assert ended.value.code == 1
    assert f"{broken}:2:1: not JSON" in out
    assert f"{late}: valid" in out
    assert "2 problems in 2 of 3 files" in err
    with pytest.raises(SystemExit):
        main(["validate", "--json", *files])
    reports = json.loads(capsys.readouterr().out)
    assert [report["valid"] for report in reports] == [False, False, True]
    assert reports[0]["problems"][0]["line"] == 2
