"""Identifies the commit that this code was built from.

Wheels and sdists contain it in a file, and a checkout gets it from git. This module uses only the standard library,
because `hatch_build.py` runs it before anything is installed.
"""

from __future__ import annotations

import json
import subprocess
from functools import cache
from pathlib import Path
from typing import Final

BUILD_FILE: Final = "build.json"
_GIT_TIMEOUT_S: Final = 5.0


@cache
def build() -> dict[str, str]:
    """Return the `commit` and its `date`, or {} if unknown. The suffix `-dirty` means uncommitted changes."""
    here = Path(__file__)
    try:
        found: dict[str, str] = json.loads(here.with_name(BUILD_FILE).read_text())
    except OSError, ValueError:
        return ask_git(here.parents[2])
    return found


def ask_git(root: Path) -> dict[str, str]:
    """Return the `commit` and `date` of the checkout at `root`, or {} if it is not a checkout."""
    if not (root / ".git").exists():  # git would also accept an enclosing repository
        return {}
    try:
        commit = _git(root, "describe", "--always", "--dirty", "--abbrev=40", "--exclude=*")
        return {"commit": commit, "date": _git(root, "log", "-1", "--format=%cI")}
    except OSError, subprocess.SubprocessError:
        return {}


def _git(root: Path, *arguments: str) -> str:
    done = subprocess.run(  # noqa: S603  # fixed arguments
        ["git", "-C", str(root), *arguments],  # noqa: S607
        capture_output=True,
        text=True,
        check=True,
        timeout=_GIT_TIMEOUT_S,
    )
    return done.stdout.strip()
