"""Was this Python compiled for speed, and has it come with the single file?

CPython's own default is without profiles and link-time optimisation, and pyenv takes it: such a Python needs half as
much processor time again for all that a node does. What distributions, conda, uv and the official images ship is fast.

Stands alone: the Makefile has each Python of the machine run it, to find the best one.
"""

from __future__ import annotations

import json
import os
import platform
import sys
import sysconfig
from collections.abc import Sequence
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

_ABOUT: Final = "lib/thaiyyal-node/about.json"


def is_fast(configured: str, prefix: str, *, debug: bool) -> bool:
    """From the arguments of `configure` and where it was installed to. Distributions optimise by means that leave no
    trace in the arguments, as Debian does, and nobody else installs to /usr."""
    return not debug and ("--enable-optimizations" in configured or prefix == "/usr")


@cache
def single_file() -> Path | None:
    """Where the single file is unpacked whose Python runs this; None for any other Python."""
    tree = Path(sys.base_prefix)
    return tree if (tree / _ABOUT).exists() else None


def keep_path_from_other_pythons(import_path: Sequence[str]) -> None:
    """A runner is started with its node's path, and programs that steps call would inherit it. The single file's has a
    standard library that no Python of the machine can read; its own children find the path under another name."""
    if single_file() is not None and os.environ.get("PYTHONPATH") == os.pathsep.join(import_path):
        os.environ["THAIYYAL_PYTHONPATH"] = os.environ.pop("PYTHONPATH")


def bundled() -> list[dict[str, Any]]:
    """Python and its libraries, as components of CycloneDX, if the single file has brought them."""
    tree = single_file()
    return [] if tree is None else list(json.loads((tree / _ABOUT).read_bytes())["components"])


@cache
def interpreter_facts() -> dict[str, str | bool]:
    """Of the one that runs this: `version`, `fast`, `single_file`."""
    configured = str(sysconfig.get_config_var("CONFIG_ARGS") or "")
    debug = bool(sysconfig.get_config_var("Py_DEBUG"))
    return {
        "version": platform.python_version(),
        "fast": is_fast(configured, sys.base_prefix, debug=debug),
        "single_file": single_file() is not None,
    }


if __name__ == "__main__" and sys.version_info >= (3, 11):
    # The less the better; without ensurepip there is no venv (Debian: python3-venv).
    rank = 2 if find_spec("ensurepip") is None else 0 if interpreter_facts()["fast"] else 1
    print(rank, sys.executable)
