"""Builds the wheels of the bundled integrations, or regenerates their descriptions. The default is all of them.

python packages/build.py FOLDER [NAME …]        writes the wheels to FOLDER
python packages/build.py --describe [NAME …]    writes NAME/description.json
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

from hatchling.builders.wheel import WheelBuilder

HERE = Path(__file__).resolve().parent
DESCRIBE = """
import json, sys
sys.path.append(sys.argv[1])
from importlib.metadata import distributions
from thaiyyal.contract.introspection import describe_all
(entry,) = (e for d in distributions(path=[sys.argv[1]]) for e in d.entry_points.select(group="thaiyyal.steps"))
entry.load()
print(json.dumps(describe_all(), indent=1))
"""
"""A program that prints the description of the package that is unpacked in the folder given as its argument."""


def names() -> list[str]:
    return sorted(path.parent.name for path in HERE.glob("*/pyproject.toml"))


def build(name: str, folder: Path) -> Path:
    """Build the wheel of one package, and return its path. The build is reproducible."""
    (wheel,) = WheelBuilder(str(HERE / name)).build(directory=str(folder.resolve()), versions=["standard"])
    return Path(wheel)


def describe(name: str) -> Path:
    """Write the description.json of one package, which `validate` reads. This imports the package's dependencies."""
    with tempfile.TemporaryDirectory() as folder:
        with zipfile.ZipFile(build(name, Path(folder))) as wheel:
            wheel.extractall(folder)
        text = subprocess.check_output([sys.executable, "-c", DESCRIBE, folder])  # noqa: S603
    file = HERE / name / "description.json"
    file.write_bytes(text)
    return file


if __name__ == "__main__":
    if len(sys.argv) < 2 or set(sys.argv[2:]) - set(names()):
        sys.exit(f"{__doc__}\nPackages: {', '.join(names())}")
    for each in sys.argv[2:] or names():
        print(describe(each) if sys.argv[1] == "--describe" else build(each, Path(sys.argv[1])))
