"""Checks that every file named in a package docstring exists."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
FOLDERS = sorted(
    path.parent.relative_to(ROOT)
    for package in ("cli", "node", "raft", "gossip", "thaiyyal")
    for path in (ROOT / package).rglob("__init__.py")
)


@pytest.mark.parametrize("folder", FOLDERS, ids=str)
def test_every_file_that_a_folder_names_exists(folder: Path) -> None:
    text = ast.get_docstring(ast.parse((ROOT / folder / "__init__.py").read_text())) or ""
    named = re.findall(r"[\w/.-]+\.py\b", text)
    missing = [name for name in named if not ((ROOT / folder / name).exists() or (ROOT / name).exists())]
    assert not missing, f"{folder}/__init__.py names {missing}"


def test_every_package_has_a_docstring_and_at_most_30_modules():
    for folder in FOLDERS:
        assert ast.get_docstring(ast.parse((ROOT / folder / "__init__.py").read_text())), folder
        written = [
            file for file in (ROOT / folder).glob("*.py") if not file.read_text().startswith("# Generated")
        ]
        assert len(written) <= 30, f"Group the modules of {folder} by job."
