"""Tests that the routes, client functions, commands and options of earlier releases still exist."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

from tests.support.nodes.node_process import ROOT

RELEASES = ROOT / "tests" / "data" / "releases"


def merge_trees(trees: list[dict]) -> dict:
    """Return the recursive union of the trees."""
    names = sorted({name for tree in trees for name in tree})
    return {name: merge_trees([tree[name] for tree in trees if name in tree]) for name in names}


def test_no_released_interface_has_been_removed(tmp_path: Path) -> None:
    surfaces = [json.loads(path.read_text()) for path in RELEASES.glob("surface-*.json")]
    assert surfaces
    released = tmp_path / "released.json"
    released.write_text(json.dumps(merge_trees(surfaces)))
    command = [sys.executable, RELEASES / "surface.py", "--against", released]
    environment = {**os.environ, "TMPDIR": str(tmp_path), "THAIYYAL_CONFIG": os.devnull}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr
