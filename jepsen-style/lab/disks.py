"""Disks with simulated power loss, each an ext4 image on a loop device.

Synced data survives a power loss, and unsynced data does not. This needs root, mkfs.ext4, and loop devices. The mounts
are visible only to this process and its children, and disappear however it exits.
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
    """Move this thread and its future children to a private mount namespace. This cannot be undone."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(CLONE_NEWNS) or libc.mount(b"none", b"/", None, MS_REC | MS_PRIVATE, None):
        raise LabRefused(f"mounts of our own: {os.strerror(ctypes.get_errno())}")


class Disk:
    """A file system that is stored in the file `image` and mounted at `place` until `close`."""

    def __init__(self, place: Path, image: Path) -> None:
        self._place = place
        self._image = image
        place.mkdir(parents=True, exist_ok=True)
        with image.open("wb") as file:
            file.truncate(SIZE)
        _run("mkfs.ext4", "-q", "-F", "-m", "0", str(image))
        self._mount()

    def lose_power(self) -> None:
        """Discard unsynced writes and remount. No process may have a file open on the disk."""
        descriptor = os.open(self._place, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, SHUTDOWN, struct.pack("I", WITHOUT_FLUSHING))
        finally:
            os.close(descriptor)
        self.close()
        self._mount()

    def close(self) -> None:
        """Unmount the disk, retrying while exiting processes still have files open."""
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
