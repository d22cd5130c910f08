"""Holds large results between a runner and the payload store, as one file per payload hash.

A runner writes the file and then reports its result. The file is retained until a majority of the voters has the value,
however long that takes. A file that no result references was left by a crashed runner or an abandoned task.
"""

from __future__ import annotations

import contextlib
import math
import time
from collections import Counter
from collections.abc import Container, Iterator, Sequence
from pathlib import Path

from node.values.runner_payloads import outbox_path


class ResultOutbox:
    """Manages the outbox directory and counts the references to its files. Use it from a single event loop."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._references: Counter[bytes] = Counter()  # payload -> results that wait for it to be stored

    def path(self, name: bytes) -> Path:
        """Return the path of a payload's file, which may not exist."""
        return outbox_path(self.directory, name)

    @contextlib.contextmanager
    def holding(self, names: Sequence[bytes]) -> Iterator[None]:
        """Retain these payloads' files during the block, then delete those that no other result references."""
        self._references.update(names)
        try:
            yield
        finally:
            for name in names:
                self._references[name] -= 1
                if not self._references[name]:
                    del self._references[name]
                    # a sweep deletes it later; the result must be reported
                    with contextlib.suppress(OSError):
                        self.path(name).unlink()

    def sweep(self, age_s: float) -> None:
        """Delete unreferenced files that are older than `age_s`."""
        remove_files(self.directory, age_s=age_s, but={self.path(name) for name in self._references})


def remove_files(directory: Path, *, age_s: float = -math.inf, but: Container[Path] = ()) -> None:
    """Delete the files that are older than `age_s`, or all by default, except those in `but`.

    Failures are ignored, because steps can write to the outbox and may have put anything there.
    """
    horizon = time.time() - age_s
    for path in directory.iterdir():
        with contextlib.suppress(OSError):
            if path not in but and path.lstat().st_mtime < horizon:
                path.unlink()
