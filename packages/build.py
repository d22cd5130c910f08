"""Builds the wheels of the step packages: `python packages/build.py FOLDER [NAME …]`. The default is all packages."""

from __future__ import annotations

import sys
from pathlib import Path

from hatchling.builders.wheel import WheelBuilder

HERE = Path(__file__).resolve().parent


def names() -> list[str]:
    return sorted(path.parent.name for path in HERE.glob("*/pyproject.toml"))


def build(name: str, folder: Path) -> Path:
    """Build the wheel of one package, and return its path. The build is reproducible."""
    (wheel,) = WheelBuilder(str(HERE / name)).build(directory=str(folder.resolve()), versions=["standard"])
    return Path(wheel)


if __name__ == "__main__":
    if len(sys.argv) < 2 or set(sys.argv[2:]) - set(names()):
        sys.exit(f"{__doc__}\nThere are: {', '.join(names())}")
    for each in sys.argv[2:] or names():
        print(build(each, Path(sys.argv[1])))
