"""The locations and versions of the software that install.sh installs."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Final

HERE: Final = Path(__file__).parent
APPS: Final = HERE / "apps"


def install(directory: Path) -> None:
    """Install the peers, unless the pinned versions are present. Raises `CalledProcessError`."""
    subprocess.run([HERE / "install.sh", directory, sys.executable], check=True)


def pinned(package: str) -> str:
    """Return the pinned version of a PyPI package."""
    found = re.search(
        rf"^{re.escape(package)}(?:\[.*\])?==(\S+)$", (HERE / "requirements.txt").read_text(), re.M
    )
    assert found is not None, package
    return found[1]


def pinned_npm(package: str) -> str:
    """Return the pinned version of an npm package."""
    return str(json.loads((HERE / "package.json").read_text())["dependencies"][package])


def library_path(installed: Path) -> dict[str, str]:
    """Environment in which a program from an unpacked Debian package finds its libraries."""
    unpacked = [str(folder) for folder in (installed / "system/usr/lib").glob("*-linux-gnu")]
    return {"LD_LIBRARY_PATH": os.pathsep.join(unpacked)} if unpacked else {}
