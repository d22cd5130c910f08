"""Tests that conflicts between features are detected. `test_feature_discovery.py` tests what a folder provides."""

from __future__ import annotations

import ast
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

import node.features
from node.features.api import Api
from tests.transcripts import Transcribed, transcribed

AddFolder = Callable[..., None]
NOTES = Path(__file__).parent / "example_feature" / "notes"


@pytest.fixture
def add_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[AddFolder]:
    """Return a function that adds `node/features/notes/`, optionally replacing `old` with `new` in its files."""

    def add(old: str = "", new: str = "") -> None:
        folder = tmp_path / "features" / "notes"
        folder.mkdir(parents=True)
        for file in NOTES.glob("*.py"):
            text = file.read_text()
            (folder / file.name).write_text(text.replace(old, new) if old else text)
        monkeypatch.setattr(node.features, "__path__", [*node.features.__path__, str(folder.parent)])

    node.features.features.cache_clear()
    node.features.schema.cache_clear()
    yield add
    node.features.features.cache_clear()
    node.features.schema.cache_clear()
    for module in [name for name in sys.modules if name.startswith("node.features.notes")]:
        del sys.modules[module]


@pytest.mark.parametrize(
    ("old", "new", "refusal"),
    [
        ("/v1/notes/{name}", "/v1/kv/{name}", transcribed("kv", "notes", "GET /v1/kv/{…}")),
        ("getNote", "getValue", transcribed("kv", "notes", "getValue")),
        ('"Note"', '"Value"', transcribed("kv", "notes", "Value")),
        ("NoteBody", "KvBody", transcribed("kv", "notes", "KvBody")),
        ("Permission.READ", "None", transcribed("notes", "GET /v1/notes/{name}")),
    ],
)
def test_conflicting_features_prevent_a_node_from_starting(
    add_folder: AddFolder, old: str, new: str, refusal: Transcribed
) -> None:
    add_folder(old, new)
    with pytest.raises(ValueError, check=refusal):
        Api(Mock(facts=lambda: {"version": ""}))


@pytest.mark.parametrize(
    ("old", "new", "refusal"),
    [
        ("tag=1000", "tag=90", transcribed("kv", "notes", "90")),
        ("tag=1000", "tag=1", transcribed("coordinator", "notes", "1")),
        ('"notes", "tenant', '"kv", "tenant', transcribed("kv", "notes")),
    ],
)
def test_two_features_cannot_share_a_table_or_tag(
    add_folder: AddFolder, old: str, new: str, refusal: Transcribed
) -> None:
    add_folder(old, new)
    with pytest.raises(ValueError, check=refusal):
        node.features.schema()


def test_importing_a_cluster_table_does_not_register_it_twice(
    add_folder: AddFolder,
) -> None:
    add_folder(
        "import Rows, Table", "import Rows, Table\nfrom node.coordinator.state.auth.access import QUOTAS"
    )
    names = [table.name for table in node.features.schema().tables]
    assert "notes" in names
    assert len(set(names)) == len(names)


def test_the_list_has_a_line_for_each_feature() -> None:
    listed = subprocess.run(
        [sys.executable, "-m", "node.features"], check=True, capture_output=True, text=True
    )
    lines = {line.split()[0]: line for line in listed.stdout.splitlines()}
    assert lines.keys() == {feature.name for feature in node.features.features()}
    assert lines["kv"] == transcribed()
    assert lines["kv"].split()[-3:] == ["/v1/kv", "thaiyyal-node", "kv"]


def test_no_feature_name_shadows_a_definition_in_the_features_package() -> None:
    """Importing such a feature would replace the definition with the module."""
    tree = ast.parse(Path(node.features.__file__).read_text("utf-8"))
    own = {each.name for each in tree.body if isinstance(each, ast.FunctionDef | ast.ClassDef)}
    assert own.isdisjoint(feature.name for feature in node.features.features())
