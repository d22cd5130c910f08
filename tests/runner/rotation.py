"""Chooses the shards that one CI run has time for."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator, Sequence
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from tests.runner.suites import Suite

RECENT_S: Final = 4 * 3600
INSTALL_S: Final = 15
"""The time that is allowed for installing one program."""
MARGIN: Final = 1.2


def choose(
    shards: Sequence[Suite], *, changed: Sequence[str], commit_count: int, seconds_left: Callable[[], float]
) -> Iterator[Suite]:
    """Yield the shards to run: first those whose code changed, then the others, each only if it still fits.

    The commit count decides where the rotation starts. Time is reserved for the shard at that position, so that
    frequent changes to the same code cannot starve the other shards.
    """
    start = commit_count % len(shards)
    rotated = [*shards[start:], *shards[:start]]
    reserved_s = expected_s(rotated[0])
    if reserved_s > seconds_left():
        reserved_s = 0
    for shard in sorted(rotated, key=lambda shard: not _is_affected(shard, changed)):
        if shard is rotated[0]:
            reserved_s = 0
        if expected_s(shard) + reserved_s <= seconds_left():
            yield shard


def expected_s(shard: Suite) -> float:
    """Return the time that a shard may need on a new machine, including its installs."""
    return shard.seconds * MARGIN + INSTALL_S * len(shard.needs)


def changed_files(root: Path) -> list[str]:
    """Return the files that differ from `origin/main`.

    On main itself, git does not say which commits arrived together, so the files of the commits from the last four
    hours before the newest one are returned.
    """
    if on_branch := _git(root, "diff", "--name-only", "origin/main...HEAD"):
        return on_branch
    [newest] = _git(root, "log", "-1", "--format=%ct") or ["0"]
    return sorted(set(_git(root, "log", f"--max-age={int(newest) - RECENT_S}", "--name-only", "--format=")))


def commit_count(root: Path) -> int:
    """Return the number of commits in the history, or 0 outside a git checkout."""
    [count] = _git(root, "rev-list", "--count", "HEAD") or ["0"]
    return int(count)


def _is_affected(shard: Suite, changed: Sequence[str]) -> bool:
    return any(fnmatchcase(file, pattern) for file in changed for pattern in shard.watches) or not set(
        changed
    ).isdisjoint(shard.files)


def _git(root: Path, *arguments: str) -> list[str]:
    return subprocess.run(
        ["git", *arguments], cwd=root, capture_output=True, text=True, check=False
    ).stdout.splitlines()
