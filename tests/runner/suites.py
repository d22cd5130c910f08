"""Reads `tests/suites.toml`, and assigns the test files to the suites by their folders and markers.

The markers are read from the text of the files, because importing all tests would take a minute for each suite.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]
_SMOKE: Final = re.compile(r"mark\.smoke\b|with_smoke\(")
_SOAK: Final = re.compile(r"SOAK\b|mark\.(slow|needs)\b|seeds import .*\b(some|examples)\b|seeds\.some\(")


@dataclass(frozen=True)
class Suite:
    """A group of tests that run together. The comment at the top of `tests/suites.toml` explains the fields."""

    name: str
    kind: str
    about: str
    folders: Sequence[str] = ()
    smoke: bool = False
    repeats: Sequence[str] = ()
    commands: Sequence[str] = ()
    options: Sequence[str] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    needs: Sequence[str] = ()
    watches: Sequence[str] = ()
    workers: int = 2
    distribution: str = "loadfile"
    seconds: float = 0
    stage: int = 0
    nice: int = 0
    parts: int = 1
    part: int = 1
    files: Sequence[str] = ()
    """The test files that `load` has assigned to the suite, relative to the checkout."""


@dataclass(frozen=True)
class _TestFile:
    path: str
    text: str

    def marked(self, marker: str) -> list[str]:
        """Return the arguments of all uses of a marker."""
        return re.findall(r'"(.+?)"', "".join(re.findall(rf"pytest\.mark\.{marker}\(([^)]*)\)", self.text)))

    def depth_in(self, folders: Iterable[str]) -> int:
        """Return the depth of the deepest of these folders that contains the file, or 0 if none does."""
        return max(
            (each.count("/") + 1 for each in folders if self.path.startswith(f"tests/{each}/")), default=0
        )


def load(root: Path = ROOT) -> dict[str, Suite]:
    """Return all suites by name, with their files."""
    declared = [
        Suite(name, kind, **fields)
        for kind, table in tomllib.loads((root / "tests/suites.toml").read_text()).items()
        for name, fields in table.items()
    ]
    files: dict[str, list[_TestFile]] = {suite.name: [] for suite in declared}
    if len(files) < len(declared):
        raise ValueError("Two suites in tests/suites.toml have the same name. Rename one of them.")
    # In this order, pytest collects each folder once.
    for path in sorted(root.glob("tests/**/test_*.py"), key=lambda path: (path.parent, path.name)):
        file = _TestFile(str(path.relative_to(root)), path.read_text())
        for name in _suites_of(file, declared):
            if name not in files:
                raise ValueError(f"{file.path} names the shard {name}, which is not in tests/suites.toml.")
            files[name].append(file)
    return {part.name: part for suite in declared for part in _parts(suite, files[suite.name])}


def _suites_of(file: _TestFile, declared: Sequence[Suite]) -> set[str]:
    """Return the names of the suites that run tests of the file."""
    shards = [suite for suite in declared if suite.kind == "shard"]
    around = [suite for suite in declared if file.depth_in(suite.folders)]
    names = {*file.marked("shard"), *file.marked("also_in")}
    tiers = {suite.name for suite in around if suite.kind == "tier" and not suite.smoke}
    if file.marked("shard"):
        tiers = set()
    elif not tiers or (_SOAK.search(file.text) and names.isdisjoint(shard.name for shard in shards)):
        candidates = [suite for suite in around if suite.kind == "shard"]
        if not candidates:
            raise ValueError(
                f"No shard runs {file.path}. Give it a `shard` marker, or move it to another folder."
            )
        names.add(max(candidates, key=lambda shard: file.depth_in(shard.folders)).name)
    if not tiers and _SMOKE.search(file.text):
        names |= {suite.name for suite in around if suite.smoke}
    return names | tiers | {suite.name for suite in declared if file.depth_in(suite.repeats)}


def _parts(suite: Suite, files: Sequence[_TestFile]) -> list[Suite]:
    """Return the suite with its files, divided into its parts. Its first folder runs first."""
    ordered = sorted(files, key=lambda file: [not file.depth_in([folder]) for folder in suite.folders])
    needs = set(suite.needs)
    if suite.kind in ("shard", "endurance"):
        needs.update(
            name for file in files if not file.depth_in(suite.repeats) for name in file.marked("needs")
        )
    suite = replace(suite, files=[file.path for file in ordered], needs=sorted(needs))
    if suite.parts == 1:
        return [suite]
    return [replace(suite, name=f"{suite.name}-{part}", part=part) for part in range(1, suite.parts + 1)]
