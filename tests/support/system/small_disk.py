"""A small file system of its own, for tests that fill one.

Not in pytest's directories: what a run that was killed leaves mounted cannot be removed there, and then no other run
begins.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.waiting import eventually


@contextlib.contextmanager
def mounted(size: str) -> Iterator[Path]:
    """A tmpfs of this size, such as 192m. Skips the test where none can be mounted, and says why."""
    if os.geteuid() != 0 or shutil.which("mount") is None:
        pytest.skip("LEFT OUT: a real full disk needs root, to mount a small tmpfs")
    disk = Path(tempfile.mkdtemp(prefix="thaiyyal-disk-"))
    try:
        command = ["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", str(disk)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            pytest.skip(f"LEFT OUT: a small tmpfs cannot be mounted here: {done.stderr.strip()}")
        try:
            yield disk
        finally:
            # The children of a killed node may still have files open for a moment.
            eventually(lambda: subprocess.call(["umount", str(disk)]) == 0, what="the disk to be unmounted")
    finally:
        disk.rmdir()


def fill(disk: Path) -> Path:
    """Take all the room that is left; the file to remove when there is to be some again."""
    ballast = disk / "ballast"
    with ballast.open("wb", buffering=0) as file, contextlib.suppress(OSError):
        while True:
            file.write(bytes(65536))
    return ballast
