"""Detects whether this Python is an optimized build, and whether it is part of the single-file executable.

By default, and under pyenv, CPython is built without PGO and LTO. A node then needs about 50% more CPU time. The builds
of Linux distributions, conda, uv and the official images are optimized.

This module uses only the standard library, because the Makefile runs it with each installed Python to find the best
one.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Sequence
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final
lazy import platform
lazy import sysconfig

_ABOUT: Final = "lib/thaiyyal-node/about.json"


def is_fast(configured: str, prefix: str, *, debug: bool) -> bool:
    """Return whether a Python with these `configure` arguments and this install prefix is optimized.

    Distributions such as Debian optimize in ways that the arguments do not show, and only distributions install to
    /usr.
    """
    return not debug and ("--enable-optimizations" in configured or prefix == "/usr")


@cache
def single_file() -> Path | None:
    """Return the directory of the unpacked single-file executable, or None if this Python is not part of one."""
    tree = Path(sys.base_prefix)
    return tree if (tree / _ABOUT).exists() else None


def keep_path_from_other_pythons(import_path: Sequence[str]) -> None:
    """Hide the single-file executable's `PYTHONPATH` from programs that steps start.

    A runner gets its node's import path, and its children would inherit it. That path contains a standard library that
    other Pythons cannot read. The executable's own children read `THAIYYAL_PYTHONPATH` instead.
    """
    if single_file() is not None and os.environ.get("PYTHONPATH") == os.pathsep.join(import_path):
        os.environ["THAIYYAL_PYTHONPATH"] = os.environ.pop("PYTHONPATH")


def bundled() -> list[dict[str, Any]]:
    """Return the CycloneDX components for the Python and libraries in the single-file executable, if any."""
    tree = single_file()
    return [] if tree is None else list(json.loads((tree / _ABOUT).read_bytes())["components"])


@cache
def interpreter_facts() -> dict[str, str | bool]:
    """Return `version`, `fast` and `single_file` for the running interpreter."""
    configured = str(sysconfig.get_config_var("CONFIG_ARGS") or "")
    debug = bool(sysconfig.get_config_var("Py_DEBUG"))
    return {
        "version": platform.python_version(),
        "fast": is_fast(configured, sys.base_prefix, debug=debug),
        "single_file": single_file() is not None,
    }


if __name__ == "__main__" and sys.version_info >= (3, 15):
    # A lower rank is better. Without ensurepip, no venv can be created (Debian: python3-venv).
    rank = 2 if find_spec("ensurepip") is None else 0 if interpreter_facts()["fast"] else 1
    print(rank, sys.executable)
