"""Extracts the code of earlier versions from git history, for benchmarks and upgrade tests."""

from __future__ import annotations

import fcntl
import io
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
import zipfile
from pathlib import Path
from typing import Final, NamedTuple
from unittest import SkipTest

ROOT: Final = Path(__file__).resolve().parent.parent
LAST_RELEASE: Final = "3215f3c"
RELEASED_PYTHON: Final = "3.11"
"""The oldest Python that the releases up to `LAST_RELEASE` support."""
PACKAGES: Final = ("cli", "node", "raft", "gossip", "thaiyyal")
_PRODUCT: Final = frozenset(
    {*PACKAGES, "workflow", "examples", "templates", "packages", "tools", "pyproject.toml"}
)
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


def released_python() -> Path:
    """Return an interpreter of `RELEASED_PYTHON`. Without one, raise `SkipTest`."""
    folder = ROOT / "build" / "tools" / f"python-{RELEASED_PYTHON}" / "bin"
    if found := shutil.which(f"python{RELEASED_PYTHON}", path=folder):
        return Path(found)
    raise SkipTest(f"needs Python {RELEASED_PYTHON}: tests/runner/install.sh python-{RELEASED_PYTHON}")


def python_of(commit: str) -> Path:
    """Return the Python of a cached environment as users had it: `RELEASED_PYTHON` with the commit's locked libraries.

    The product itself is not installed there. Put `source_of(commit)` on the import path.
    """
    source, base = source_of(commit), released_python()
    folder = source.with_name(f"{commit}-python")
    python, pins = folder / "bin" / "python", folder / "requirements.lock"
    with folder.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (python.exists() and (folder / "ready").exists()):
            subprocess.run([base, "-m", "venv", "--clear", "--without-pip", folder], check=True)
            pins.write_bytes(_git("show", f"{commit}:requirements.lock"))
            install = [sys.executable, "-m", "uv", "pip", "install", "--quiet", "--python", str(python)]
            subprocess.run([*install, "-c", pins, "-r", source / "pyproject.toml", "uv"], check=True)
            (folder / "ready").touch()
    return python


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
    generate_client(folder)
    # Without its own metadata, the old code would report the version that is installed.
    number = tomllib.loads((folder / "pyproject.toml").read_text("utf-8"))["project"]["version"]
    metadata = folder / f"thaiyyal_node-{number}.dist-info" / "METADATA"
    metadata.parent.mkdir()
    metadata.write_text(f"Metadata-Version: 2.1\nName: thaiyyal-node\nVersion: {number}\n")


def generate_client(source: Path) -> None:
    """Generate the client's modules in a copy of a commit. Releases up to 0.23.0 have them committed."""
    if (source / "tools" / "client").exists():
        subprocess.run([sys.executable, "-m", "tools.client"], cwd=source, check=True)


def _git(*arguments: str) -> bytes:
    return subprocess.check_output(["git", "-C", str(ROOT), *arguments])
