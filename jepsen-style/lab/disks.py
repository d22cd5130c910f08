"""A disk for each node that can lose its power: an ext4 file system in a file, behind a loop device.

What was synced is there afterwards, what was only written is not. Needs root, mkfs.ext4 and loop devices. The disks
are mounted for this process and those that it starts, nobody else sees them; they go with it, however it ends.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import struct
import subprocess
import time
from pathlib import Path
from typing import Final

from lab.network import LabRefused

SIZE: Final = 2 << 30  # sparse; a node preallocates its log
SHUTDOWN: Final = 0x8004587D  # EXT4_IOC_SHUTDOWN
WITHOUT_FLUSHING: Final = 2  # EXT4_GOING_FLAGS_NOLOGFLUSH
CLONE_NEWNS: Final = 0x00020000
MS_REC: Final = 0x4000
MS_PRIVATE: Final = 1 << 18
BUSY_S: Final = 10.0


def enter_private_mount_namespace() -> None:
    """From now on this thread, and what it starts, mounts for itself alone. There is no way back."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(CLONE_NEWNS) or libc.mount(b"none", b"/", None, MS_REC | MS_PRIVATE, None):
        raise LabRefused(f"mounts of our own: {os.strerror(ctypes.get_errno())}")


class Disk:
    """Mounted at `place` until `close`; its content is in the file `image`."""

    def __init__(self, place: Path, image: Path) -> None:
        self._place = place
        self._image = image
        place.mkdir(parents=True, exist_ok=True)
        with image.open("wb") as file:
            file.truncate(SIZE)
        _run("mkfs.ext4", "-q", "-F", "-m", "0", str(image))
        self._mount()

    def lose_power(self) -> None:
        """Nothing more reaches the disk, then it is mounted again. No process may have a file open on it."""
        descriptor = os.open(self._place, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, SHUTDOWN, struct.pack("I", WITHOUT_FLUSHING))
        finally:
            os.close(descriptor)
        self.close()
        self._mount()

    def close(self) -> None:
        """Unmount it; what ends just now may have files open for a moment."""
        until = time.monotonic() + BUSY_S
        while True:
            try:
                return _run("umount", str(self._place))
            except LabRefused:
                if time.monotonic() > until:
                    raise
            time.sleep(0.05)

    def _mount(self) -> None:
        _run("mount", "-o", "loop,noatime,commit=60", str(self._image), str(self._place))


def _run(*command: str) -> None:
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        raise LabRefused(f"the command `{command[0]}` is missing") from None
    if done.returncode != 0:
        raise LabRefused(f"{' '.join(command)}: {done.stderr.strip()}")
