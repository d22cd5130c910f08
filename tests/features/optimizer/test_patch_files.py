"""Tests that Git applies the patch of a suggestion, and leaves the rest of the file unchanged."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

from cli.common import exits
from cli.optimizer.patch_files import patch_for
from node.language.loading.source import decode_text, read_source
from node.language.versions.layout import as_json, parse_tree
from node.language.versions.yaml_editor import edit_yaml_to_match
from tests.transcripts import Transcribed, transcribed

YAML = """\
# what a shop does
language_level: 2
nodes:
  - id: quote   # asks for a price
    type: http
    data: {url: "https://example.com/größe"}
    policy:
      timeout_s: 30  # a guess
  # and then
  - id: notify
    type: http
    data:
      url: https://example.com
edges:
  - {source: quote, target: notify}
"""
BEFORE = read_source(YAML, "yaml").value
JSON = json.dumps(BEFORE, indent=4, ensure_ascii=False)


def tree(value: Any) -> Any:
    return parse_tree(json.dumps(value))


def after() -> Any:
    changed = json.loads(JSON)
    changed["nodes"][0]["policy"]["timeout_s"] = 4
    return changed


def applied(file: str | None, to: Path) -> bytes:
    patch = patch_for("order", tree(BEFORE), tree(after()), file)
    subprocess.run(["git", "apply"], input=patch.content, cwd=patch.folder, check=True, capture_output=True)
    return to.read_bytes()


@pytest.fixture(autouse=True)
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("name", "text", "encoding"),
    [
        ("order.yaml", YAML, "utf-8"),
        ("order.yml", YAML.replace("\n", "\r\n"), "utf-8-sig"),
        ("order.yaml", YAML.replace("\n", "\r\n", 5).rstrip(), "utf-8"),
        ("order.json", JSON, "utf-8-sig"),
        ("order.json", JSON.replace("    ", "\t") + "\n", "utf-8"),
        ('my "größe".json', json.dumps(BEFORE), "utf-8"),
    ],
    ids=["yaml", "of Windows", "mixed ends", "byte-order mark", "tabs", "one line and an odd name"],
)
def test_only_the_number_changes_however_the_file_was_saved(name: str, text: str, encoding: str) -> None:
    Path(name).write_bytes(text.encode(encoding))
    assert applied(name, Path(name)) == text.replace(": 30", ": 4").encode(encoding)


def test_the_file_is_found_below_the_folder_and_named_from_the_top_of_the_repository(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    subprocess.run(["git", "init", "-q"], check=True)
    file = Path("shop/workflows/order.yaml").resolve()
    file.parent.mkdir(parents=True)
    Path("other").mkdir()
    for folder, name in (("shop", None), ("../other", "../shop/workflows/order.yaml")):
        file.write_text(YAML)
        monkeypatch.chdir(folder)
        assert b"timeout_s: 4  # a guess" in applied(name, file)


def test_without_a_file_the_patch_applies_to_the_exported_definition() -> None:
    patch = patch_for("order", tree(BEFORE), tree(after()), None)
    Path("order.json").write_text(as_json(tree(BEFORE), "  ") + "\n")
    subprocess.run(["git", "apply"], input=patch.content, check=True)
    assert patch.file is None
    assert json.loads(Path("order.json").read_text()) == after()


def test_an_edited_file_keeps_its_own_changes() -> None:
    Path("order.yaml").write_text(YAML.replace("example.com\n", "example.org\n"))
    text = decode_text(applied(None, Path("order.yaml")))
    assert "example.org\n" in text
    assert "timeout_s: 4 " in text


@pytest.mark.parametrize(
    ("files", "said"),
    [
        ({"order.yaml": YAML.replace(": 30", ": 9")}, transcribed("(quote, policy.timeout_s)")),
        ({"order.yaml": YAML.replace(": 30", ": 4")}, transcribed()),
        ({"order.yaml": YAML, "order.json": JSON}, transcribed("--patch")),
        ({"order.json": "[1]"}, transcribed()),
        ({"order.json": "{"}, transcribed()),
    ],
)
def test_a_file_that_the_change_does_not_fit_is_refused_with_the_reason(
    files: dict[str, str], said: Transcribed
) -> None:
    for name, text in files.items():
        Path(name).write_text(text)
    with pytest.raises(exits.Stop, check=said):
        patch_for("order", tree(BEFORE), tree(after()), None)


@pytest.mark.parametrize(
    ("model", "wanted"),
    [
        ("a:  # one\n  b: 1  # two\nc: 2\n", "a:  # one\n  b: 1  # two\n  d:\n    e: 3\nc: 2\n"),
        ("a: {b: 1, c: 2}  # one\n", 'a: {c: 2, d: [x, "4"]}  # one\n'),
        ("a:\n- b: 1\n  # two\n  c: 2\n- b: 3\n", "a:\n- # two\n  c: 2\n- b: 3\n- b: 4\n"),
        ("a:\n  - {source: x}  # one\n  - {source: y}\n", "a:\n  - {source: x}  # one\n  - {source: z}\n"),
        ("a:\n- x\nb:\nc: 1  # one\n", "a: []\nb: 2\nc: 1  # one\n"),
        ("a: |\n  text\n\n# one\nb: 1\n", "a: |\n  text\n\n# one\nb: 2\n"),
        ("a: &std {t: 30}\nb: *std\n", "a: &std {t: 30}\nb: {t: 4}\n"),
        ("a: &std\n  t: 30  # one\nb: *std\n", "a: &std\n  t: 4  # one\nb: {t: 30}\n"),
        ("a: &std {t: 30}\nb:\n  <<: *std\n", "a: &std {t: 30}\nb:\n  <<: *std\n  t: 4\n"),
    ],
)
def test_yaml_keeps_its_comments_and_its_style_and_an_alias_its_meaning(model: str, wanted: str) -> None:
    assert edit_yaml_to_match(parse_tree(read_source(wanted, "yaml").json), model) == wanted
