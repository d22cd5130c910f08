"""Injects clock and disk faults into one node through a preloaded library (shim.c). Needs a C compiler."""

from __future__ import annotations

import errno
import mmap
import shutil
import struct
import subprocess
import time
from pathlib import Path
from typing import Final

_CONTROL: Final = struct.Struct("dddiiii")  # must match `struct control` in shim.c


def build(directory: Path) -> Path | None:
    """Compile the library and return its path, or None if there is no compiler."""
    compiler = shutil.which("cc") or shutil.which("gcc") or shutil.which("clang")
    if compiler is None:
        return None
    library = directory / "shim.so"
    source = Path(__file__).with_name("shim.c")
    subprocess.run([compiler, "-shared", "-fPIC", "-O2", "-o", library, source, "-ldl"], check=True)
    return library


class Shim:
    """Controls the library in one node. No fault is active initially or after `heal`."""

    def __init__(self, library: Path, path: Path) -> None:
        path.write_bytes(bytes(mmap.PAGESIZE))
        with path.open("r+b") as file:
            self._map = mmap.mmap(file.fileno(), mmap.PAGESIZE)
        self.env = {"LD_PRELOAD": str(library), "LAB_SHIM": str(path)}
        self.clocks: list[tuple[float, float, float]] = []  # (monotonic start time, offset, drift)

    def clock(self, *, offset_s: float = 0.0, drift: float = 0.0) -> None:
        """Shift the wall clock by `offset_s`, and make it run fast by `drift` (0.1 is 10 %)."""
        self._set(offset_s=offset_s, drift=drift)

    def slow_sync(self, milliseconds: int) -> None:
        """Delay every sync by `milliseconds`."""
        self._set(sync_ms=milliseconds)

    def stall(self) -> None:
        """Block every sync and every positioned write until `heal`."""
        self._set(stalled=True)

    def failing_sync(self) -> None:
        """Make every sync fail, as on a dying disk."""
        self._set(sync_errno=errno.EIO)

    def full_disk(self) -> None:
        """Make every attempt to grow a file fail."""
        self._set(space_errno=errno.ENOSPC)

    def heal(self) -> None:
        """Remove all faults."""
        self._set()

    def _set(
        self,
        *,
        offset_s: float = 0.0,
        drift: float = 0.0,
        sync_ms: int = 0,
        sync_errno: int = 0,
        space_errno: int = 0,
        stalled: bool = False,
    ) -> None:
        self.clocks.append((time.monotonic(), offset_s, drift))
        _CONTROL.pack_into(
            self._map, 0, offset_s, drift, time.time(), sync_ms, sync_errno, space_errno, stalled
        )
