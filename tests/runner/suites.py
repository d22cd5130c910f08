"""Reads `tests/suites.toml`, and assigns each test file to its tier or shard."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from tests.runner import budget

ROOT: Final = Path(__file__).resolve().parents[2]
TRACED_CPU_S_MAX: Final = 1
"""Coverage leaves out files that cost more than this, so that it fits into one shard. Its figures are lower bounds."""
_SOAK_SWITCH: Final = re.compile(r"SOAK\b|mark\.slow\b|seeds import .*\b(some|examples)\b|seeds\.some\(")


@dataclass(frozen=True)
class Suite:
    """A group of tests that run together. The comment at the top of `tests/suites.toml` explains the fields."""

    name: str
    kind: str
    about: str
    files: Sequence[str] = ()
    extends: Sequence[str] = ()
    repeats: Sequence[str] = ()
    commands: Sequence[str] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    needs: Sequence[str] = ()
    watches: Sequence[str] = ()
    workers: int = 2
    distribution: str = "loadfile"
    coverage_of: Sequence[str] = ()
    cpu_budget_s: float = 0
    seconds: float = 0
    parts: int = 1
    part: int = 1
    selection: Sequence[str] = ()
    """The files and test ids that the patterns above select, as arguments for pytest."""


def load(root: Path = ROOT) -> dict[str, Suite]:
    """Return all suites by name. A file goes to the first shard that names it, or else to the first such tier."""
    declared = [
        Suite(name, kind, **fields)
        for kind, table in tomllib.loads((root / "tests/suites.toml").read_text()).items()
        for name, fields in table.items()
    ]
    selected = {suite.name: [f"tests/{test}" for test in suite.repeats] for suite in declared}
    if len(selected) < len(declared):
        raise ValueError("Two suites in tests/suites.toml have the same name. Rename one of them.")
    shards_first = sorted(declared, key=lambda suite: suite.kind == "tier")
    with_slow_tests = [suite for suite in declared if suite.kind == "shard" and not suite.coverage_of]
    for file in all_test_files(root):
        path = file.removeprefix("tests/")
        owner = next((suite for suite in shards_first if matches(path, suite.files)), None)
        if owner is None:
            raise ValueError(f"No suite runs {file}. Add it to `files` of a suite in tests/suites.toml.")
        selected[owner.name].append(file)
        is_repeated = any(path in suite.repeats for suite in with_slow_tests)
        if owner.kind == "tier" and not is_repeated and _SOAK_SWITCH.search((root / file).read_text()):
            shard = next((suite for suite in declared if matches(path, suite.extends)), None)
            if shard is None:
                raise ValueError(
                    f"No shard runs the slow tests of {file}. Add it to `extends` in tests/suites.toml."
                )
            selected[shard.name].append(file)
    for suite in declared:
        for tier in suite.coverage_of:
            cpu_s = budget.recorded().get(tier, {})
            selected[suite.name] += [
                file for file in selected[tier] if cpu_s.get(file, 0) <= TRACED_CPU_S_MAX
            ]
    parts = (
        replace(
            suite,
            name=f"{suite.name}-{part}" if suite.parts > 1 else suite.name,
            part=part,
            selection=in_folder_order(selected[suite.name]),
        )
        for suite in declared
        for part in range(1, suite.parts + 1)
    )
    return {suite.name: suite for suite in parts}


def all_test_files(root: Path = ROOT) -> list[str]:
    """Return the path of every test file, relative to the checkout."""
    return sorted(str(path.relative_to(root)) for path in root.glob("tests/**/test_*.py"))


def in_folder_order(tests: Iterable[str]) -> list[str]:
    """Sort test ids by folder and file, so that pytest collects each folder once."""
    return sorted(tests, key=lambda test: test.partition("::")[0].rpartition("/"))


def matches(path: str, patterns: Iterable[str]) -> bool:
    """Return whether the path matches one of the shell patterns, in which `*` also matches `/`."""
    return any(fnmatchcase(path, pattern) for pattern in patterns)
