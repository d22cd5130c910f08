"""The cache of parsed workflow files gives the same results as parsing each file anew."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from cli.common import exits
from cli.workflows import parsed_files
from cli.workflows.folder_files import read_folder
from cli.workflows.parsed_files import parse_file
from node.language.loading.source import read_source


@pytest.fixture(autouse=True)
def parsed(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The texts that were parsed, starting with an empty cache."""
    texts: list[str] = []
    monkeypatch.setattr(parsed_files, "_CACHE", parsed_files._Cache())
    monkeypatch.setattr(
        parsed_files, "read_source", lambda text, form: texts.append(text) or read_source(text, form)
    )
    return texts


def test_only_a_changed_file_is_parsed_again(tmp_path: Path, parsed: list[str]) -> None:
    for number in range(20):
        (tmp_path / f"w{number}.yaml").write_text("language: 2\nnodes: []\n")
    first = read_folder(tmp_path, {})
    parsed.clear()
    (tmp_path / "w7.yaml").write_text(changed := "language: 1\nnodes: []\n")
    second = read_folder(tmp_path, {})
    assert parsed == [changed]
    assert [id for id, file in second.files.items() if file.definition is not first.files[id].definition] == [
        "w7"
    ]


def test_a_recent_file_is_read_again_although_its_timestamps_are_the_same(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (path := tmp_path / "a.json").write_text("1")
    status = path.stat()
    monkeypatch.setattr(Path, "stat", lambda self, **options: status)
    assert parse_file(path).source.value == 1
    path.write_text("2")
    assert parse_file(path).source.value == 2


def test_an_old_file_is_read_only_after_it_has_changed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    reads: list[str] = []
    monkeypatch.setattr(parsed_files, "TIMESTAMP_RESOLUTION_S", -60.0)
    monkeypatch.setattr(parsed_files, "read_text", lambda name: reads.append(name) or Path(name).read_text())
    (path := tmp_path / "a.json").write_text("1")
    assert [parse_file(path).source.value for _ in range(3)] == [1, 1, 1]
    assert len(reads) == 1
    path.write_text("{")
    os.utime(path, (1, 1))
    for _ in range(2):
        with pytest.raises(exits.Stop):
            parse_file(path)


def test_labels_and_errors_do_not_carry_over_to_the_next_read(tmp_path: Path) -> None:
    (tmp_path / "a.json").write_text(json.dumps({"language": 2, "nodes": []}))
    (tmp_path / "b.yaml").write_text("nodes: []\n")
    first = read_folder(tmp_path, {})
    assert "policy" in read_folder(tmp_path, {"zone": "eu"}).files["a"].tree
    last = read_folder(tmp_path, {})
    assert "policy" not in last.files["a"].tree
    assert (last.invalid, last.problems) == ({"b"}, first.problems)


def test_the_least_recently_used_files_are_dropped_at_the_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, parsed: list[str]
) -> None:
    monkeypatch.setattr(parsed_files, "cached_chars_max", 2)
    for name in "123":
        (tmp_path / f"{name}.json").write_text(name)
    for name in "121312":
        parse_file(tmp_path / f"{name}.json")
    assert parsed == list("1232")
