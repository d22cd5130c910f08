"""Tests the conventions of all packages. Each is imported from its wheel with only its declared dependencies."""

from __future__ import annotations

import json
import subprocess
import sys
import zipfile
from importlib.metadata import distribution

import pytest

from packages.build import DESCRIBE, build, names
from tests.packages import PACKAGES
from tests.packages.wheel_folders import libraries_of


@pytest.mark.parametrize("name", names())
def test_a_wheel_is_complete_and_fully_documented(name, tmp_path):
    with zipfile.ZipFile(build(name, tmp_path)) as wheel:
        wheel.extractall(tmp_path)
    (tmp_path / "thaiyyal").symlink_to(PACKAGES.parent / "thaiyyal")
    for library in map(distribution, libraries_of(name)):
        for top in {file.parts[0] for file in library.files}:
            if not (tmp_path / top).exists():
                (tmp_path / top).symlink_to(library.locate_file(top))
    done = subprocess.run(
        [sys.executable, "-ISc", DESCRIBE, tmp_path], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout == (PACKAGES / name / "description.json").read_text(), (
        f"regenerate it: python packages/build.py --describe {name}"
    )
    manual = (PACKAGES / name / "README.md").read_text()
    for kind in json.loads(done.stdout).values():
        for title, described in kind.items():
            assert title in manual
            fields = described["schema"]["properties"]
            assert {field for field in fields if not fields[field].get("description")} <= {"connection"}, (
                title
            )
    assert (PACKAGES / "README.md").read_text().count(f"| [{name}]({name}/README.md)") == 1
