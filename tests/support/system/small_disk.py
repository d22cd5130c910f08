"""A small private file system for tests that fill a disk.

It is mounted outside pytest's directories. A mount that a killed run left there could not be removed, and would stop
later runs from starting.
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
    """Mount a tmpfs of the given size, such as `192m`. Skip the test with the reason if that is not possible."""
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
    """Fill all free disk space with one file, and return its path. Remove the file to free the space."""
    ballast = disk / "ballast"
    with ballast.open("wb", buffering=0) as file, contextlib.suppress(OSError):
        while True:
            file.write(bytes(65536))
    return ballast
