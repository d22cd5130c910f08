"""Tests that adding a folder registers a feature everywhere, and that a node still starts if one is removed."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from urllib.error import HTTPError

import pytest

from node.features import features
from tests.features.test_extensions import CHILD
from tests.seeds import some
from tests.support.nodes.cluster_process import Cluster
from tests.support.nodes.node_process import ROOT, NodeProcess

pytestmark = pytest.mark.shard("packaging")

EXAMPLE_FEATURE = Path(__file__).parent / "example_feature"
PACKAGES = ("cli", "node", "raft", "gossip", "thaiyyal", "examples")
DEPENDENTS = {
    "audit": ["access", "backup", "privacy"],
    "cost": ["optimizer"],
    "debugging": ["editor", "templates"],
    "editor": ["templates"],
    "importers": ["templates"],
    "partitions": ["backup"],
    "triggers": ["backup"],
    "workflows": ["optimizer"],
}
CHANGED = ("cli", "node", "node/features")


def copy_of_the_tree(to: Path) -> Path:
    """Mirror the source tree with symlinks, so that its compiled modules are reused.

    Only the folders that tests change are real directories.
    """
    for folder in (".", *CHANGED):
        (to / folder).mkdir()
        for name in PACKAGES if folder == "." else os.listdir(ROOT / folder):
            if Path(folder, name).as_posix() not in CHANGED:
                (to / folder / name).symlink_to(ROOT / folder / name)
    return to


def run(tree: Path, *arguments: str) -> str:
    """Run a Python module in `tree` and return its standard output."""
    done = subprocess.run(
        [sys.executable, "-m", *arguments],
        cwd=tree,
        env={**os.environ, "PYTHONPATH": str(tree), "COLUMNS": "160"},
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def add_the_documented_extension(tree: Path) -> None:
    """Follow the section "Extend the core" of the page on adding features."""
    page = (ROOT / "docs/internals/adding-features.md").read_text()
    [(path, code)] = re.findall(r'```python title="(.*?extension.py)"\n(.*?)```', page, re.S)
    (tree / path).write_text(code)
    listing = tree / "node/features/__init__.py"
    text = listing.read_text()
    listing.unlink()  # Both are links into the real tree.
    (listing.parent / "__pycache__").unlink(missing_ok=True)
    listing.write_text(f'{text}\nEXTENSION_ORDER += ("notes",)\n')


def test_a_folder_is_a_feature(tmp_path: Path):
    tree = copy_of_the_tree(tmp_path / "tree")
    shutil.copytree(EXAMPLE_FEATURE / "notes", tree / "node" / "features" / "notes")
    add_the_documented_extension(tree)
    commands = tree / "cli/notes/commands"
    commands.mkdir(parents=True)
    for package in (commands.parent, commands):
        (package / "__init__.py").touch()
    shutil.copy(EXAMPLE_FEATURE / "command.py", commands / "notes.py")

    assert "  notes " in run(tree, "cli.main", "--help")
    assert run(tree, "cli.main", "notes") == "a note\n"
    (line,) = [line for line in run(tree, "node.features").splitlines() if line.startswith("notes")]
    for part in ("Notes that people leave", "notes (tenant)", "/v1/notes", "thaiyyal-node notes"):
        assert part in line

    (tmp_path / "nodes").mkdir()
    with closing(Cluster(tmp_path / "nodes", env={"PYTHONPATH": str(tree)})) as cluster:
        nodes: list[NodeProcess] = []
        for name in ("v0", "v1"):
            node = cluster.add(name, start=False)
            node.cwd = tree
            node.start()
            cluster.note(name)
            nodes.append(node)
        first, second = nodes
        assert first.request("PUT", "/v1/notes/door", {"text": "it is open"})["text"] == "it is open"
        assert second.request("GET", "/v1/notes/door")["text"] == "it is open"
        document = second.request("GET", "/v1/openapi.json")
        assert document["paths"]["/v1/notes/{name}"]["put"]["operationId"] == "putNote"
        assert {"name": "notes", "description": "Notes that people leave for each other"} in document["tags"]
        (record,) = [
            each for each in first.request("GET", "/v1/audit")["records"] if each["action"] == "putNote"
        ]
        assert record["target"] == "door"
        first.request("POST", "/v1/workflows", {"id": "child", "workflow": CHILD})
        assert (
            second.request("POST", "/v1/executions", {"workflow_id": "child", "wait_s": 25})["status"]
            == "completed"
        )
        first.request("PUT", "/v1/notes/freeze-child", {"text": "stocktaking"})
        with pytest.raises(HTTPError) as refused:
            second.request("POST", "/v1/executions", {"workflow_id": "child"})
        assert (refused.value.code, b"child is frozen" in refused.value.read()) == (409, True)
        backup = tmp_path / "backup"
        run(tree, "cli.main", "cluster", "backup", str(backup), "--node", first.address)
        first.stop()
        second.stop()
    run(tree, "cli.main", "cluster", "restore", str(backup), "--data-dir", str(tmp_path / "restored"))
    again = NodeProcess(tmp_path / "restored", env={"PYTHONPATH": str(tree)})
    again.cwd = tree
    try:
        assert again.start().request("GET", "/v1/notes/door")["text"] == "it is open"
    finally:
        again.stop()


@pytest.mark.parametrize("name", some(sorted({feature.name.partition(".")[0] for feature in features()}), 4))
def test_a_node_starts_without_a_feature(name: str, tmp_path: Path):
    tree = copy_of_the_tree(tmp_path / "tree")
    for folder in (name, *DEPENDENTS.get(name, ())):
        (tree / "node" / "features" / folder).unlink()
    node = NodeProcess(tmp_path / "data", env={"PYTHONPATH": str(tree)})
    node.cwd = tree
    try:
        node.start()
    finally:
        if node.process is not None and node.process.poll() is None:
            node.stop()
