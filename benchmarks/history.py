"""Extracts the code of earlier versions from git history, for benchmarks and upgrade tests."""

from __future__ import annotations

import io
import re
import subprocess
import tempfile
import tomllib
import zipfile
from pathlib import Path
from typing import Final, NamedTuple
from unittest import SkipTest

ROOT: Final = Path(__file__).resolve().parent.parent
LAST_RELEASE: Final = "3215f3c"
PACKAGES: Final = ("cli", "node", "raft", "gossip", "thaiyyal")
_PRODUCT: Final = frozenset({*PACKAGES, "workflow", "examples", "templates", "packages", "pyproject.toml"})
"""The paths to extract. Only versions up to 0.22.0 have the package `workflow`."""


class ShallowClone(SkipTest):
    """The clone lacks a commit because its history is truncated. Pytest reports this as a skipped test."""


class Version(NamedTuple):
    """A version number and the commit that has it."""

    number: str
    commit: str


def versions() -> dict[int, Version]:
    """Return the version that represents each feature level."""
    table = (ROOT / "tests/data/releases/README.md").read_text("utf-8")
    rows = re.findall(r"^\| (\d+) \| ([\d.]+) \| `(\w+)` \|", table, re.MULTILINE)
    return {int(level): Version(number, commit) for level, number, commit in rows}


def source_of(version: str) -> Path:
    """Return a cached folder with the product code of a commit hash, or of a number from `versions`."""
    commit = dict(versions().values()).get(version, version)
    if not re.fullmatch("[0-9a-f]{7,40}", commit):
        raise ValueError(f"{version} is neither a commit hash nor a version in tests/data/releases/README.md")
    folder = ROOT / "build" / "history" / commit
    if not folder.exists():
        folder.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder.parent) as temporary:
            code = Path(temporary, "code")
            _extract(commit, code)
            try:
                code.rename(folder)
            except OSError:
                if not folder.exists():  # Another process may have extracted the same commit.
                    raise
    return folder


def _extract(commit: str, folder: Path) -> None:
    try:
        names = _git("ls-tree", "--name-only", commit).decode().splitlines()
    except subprocess.CalledProcessError:
        if _git("rev-parse", "--is-shallow-repository").strip() == b"true":
            raise ShallowClone(f"This shallow clone lacks {commit}. Run `git fetch --unshallow`.") from None
        raise
    content = _git("archive", "--format=zip", "-0", commit, *_PRODUCT.intersection(names))
    with zipfile.ZipFile(io.BytesIO(content)) as archive:
        archive.extractall(folder)
    # Without its own metadata, the old code would report the version that is installed.
    number = tomllib.loads((folder / "pyproject.toml").read_text("utf-8"))["project"]["version"]
    metadata = folder / f"thaiyyal_node-{number}.dist-info" / "METADATA"
    metadata.parent.mkdir()
    metadata.write_text(f"Metadata-Version: 2.1\nName: thaiyyal-node\nVersion: {number}\n")


def _git(*arguments: str) -> bytes:
    return subprocess.check_output(["git", "-C", str(ROOT), *arguments])
