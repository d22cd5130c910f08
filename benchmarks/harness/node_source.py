"""Selects what benchmark nodes run from: this checkout on this Python, or the single-file executable.

    THAIYYAL_BENCH_FILE=dist/thaiyyal-node-x86_64 python -m benchmarks.w1

When a benchmark compares checkouts (`--against`), each runs its own code on the executable's Python.
"""

from __future__ import annotations

import atexit
import json
import os
import platform
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any, Final

from benchmarks.history import source_of
from node.system.build import ask_git
from node.system.interpreter import interpreter_facts

VARIABLE: Final = "THAIYYAL_BENCH_FILE"
ROOT: Final = Path(__file__).resolve().parents[2]


def chosen_file() -> Path | None:
    """Return the selected executable, or None to use the checkout."""
    named = os.environ.get(VARIABLE)
    return Path(named).absolute() if named else None


def program_and_folder(tree: Path | None = None) -> tuple[tuple[str, ...], Path | None]:
    """Return the `thaiyyal-node` command and its working directory. `tree` is a checkout whose code should run."""
    file = chosen_file()
    if file is None:
        return (sys.executable, "-m", "cli.main"), tree
    if tree is not None:
        return (str(file), "self", "python", "-m", "cli.main"), tree
    return (str(file),), _steps_only()


def python_of_nodes() -> str:
    """Describe the nodes' Python, e.g. `3.13.16 of the single file of 1a2b3c4d, built with optimisation`."""
    file, facts = chosen_file(), interpreter_facts()
    version, is_fast, of = (
        facts["version"],
        facts["fast"],
        " of the single file" if facts["single_file"] else "",
    )
    if file is not None:
        about = _about(file)
        version, is_fast, commit = about["python"], about["python_fast"], about["commit"] or "no commit"
        of = f" of the single file of {commit[:8]}{'-dirty' if commit.endswith('-dirty') else ''}"
    return f"{version}{of}, built {'with' if is_fast else 'without'} optimisation"


def built_file(folder: Path) -> Path:
    """Return this checkout's executable in `folder`, building it unless one exists for the same clean commit."""
    file = folder.absolute() / f"thaiyyal-node-{platform.machine()}"
    commit = ask_git(ROOT).get("commit", "-dirty")
    if commit.endswith("-dirty") or not file.exists() or _about(file)["commit"] != commit:
        print(f"building {file}", flush=True)
        subprocess.run(
            [sys.executable, ROOT / "deploy" / "dist.py", "--only-file", "--to", folder], check=True
        )
        _about.cache_clear()
    return file


@cache
def _about(file: Path) -> Any:
    return json.loads(
        subprocess.run([file, "self", "version", "--json"], stdout=subprocess.PIPE, check=True).stdout
    )


@cache
def _steps_only() -> Path:
    """Return a working directory that has the steps but not the engine, because runners import from it first.

    It is outside the checkout, because hatchling would follow its symlinks and omit the real examples from the source
    archive.
    """
    folder = Path(tempfile.mkdtemp(prefix="thaiyyal-steps-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    folder.chmod(0o755)  # for --runner-user
    for name in ("benchmarks", "examples", "tests"):
        (folder / name).symlink_to(ROOT / name)
    return folder


@contextmanager
def release_checkout(version: str) -> Iterator[Path]:
    """Provide the code of an earlier version or commit, with the steps of these benchmarks."""
    with tempfile.TemporaryDirectory() as folder:
        shutil.copytree(source_of(version), folder, dirs_exist_ok=True)
        (Path(folder) / "benchmarks").symlink_to(ROOT / "benchmarks")
        yield Path(folder)
