"""Big results on their way from runners to the payload store: a file each, named by the payload's hash.

A runner writes the file and then tells its result. That result holds the file until a majority of the voters has the
value, however long there is none. A file that no result holds was left by a runner that died, or by a task that was
given up.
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
    """Owner of the directory, and of who needs what is in it. Of one event loop."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._references: Counter[bytes] = Counter()  # payload -> results that wait for it to be stored

    def path(self, name: bytes) -> Path:
        """Where the value of this payload lies, if it is here."""
        return outbox_path(self.directory, name)

    @contextlib.contextmanager
    def holding(self, names: Sequence[bytes]) -> Iterator[None]:
        """While a result that names these payloads is being stored: their files stay. Stored or given up, they go then,
        but for those that another result holds."""
        self._references.update(names)
        try:
            yield
        finally:
            for name in names:
                self._references[name] -= 1
                if not self._references[name]:
                    del self._references[name]
                    with contextlib.suppress(OSError):  # it goes with a sweep: the result must be told
                        self.path(name).unlink()

    def sweep(self, age_s: float) -> None:
        """Remove what no result holds and what is older."""
        remove_files(self.directory, age_s=age_s, but={self.path(name) for name in self._references})


def remove_files(directory: Path, *, age_s: float = -math.inf, but: Container[Path] = ()) -> None:
    """Those that were written longer ago; by default all. What cannot be removed stays: steps can write to the outbox,
    and may have put anything there."""
    horizon = time.time() - age_s
    for path in directory.iterdir():
        with contextlib.suppress(OSError):
            if path not in but and path.lstat().st_mtime < horizon:
                path.unlink()
