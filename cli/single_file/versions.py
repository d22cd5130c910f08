"""Installs and removes unpacked versions of the single-file executable.

Each version is a folder named by its hash, in the cache or in an installation's `versions`. Adding or removing one
requires the `.lock` in the parent folder, which deploy/launcher.sh also takes. A process that runs a version holds a
shared lock on its `in-use` file (startup.py).
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import re
import shlex
import shutil
import subprocess
import time
from collections.abc import Collection
from pathlib import Path
from typing import Final

from cli.single_file import packages

UNUSED_S_MIN: Final = 3600
"""The minimum time since a version's last start before it is removed.

This protects a version that is starting and has no lock yet, and keeps two alternating versions unpacked.
"""
_METADATA_DIR: Final = "lib/thaiyyal-node"
_NAME: Final = re.compile(r"[0-9a-f]{32}")
_WORK_DIR: Final = ".unpacking"  # The lock holder clears it.
_INSTALLED: Final = ".installed"


def is_installation(folder: Path) -> bool:
    """Return whether `install` created this folder. Only `install` changes its versions and commands."""
    return os.path.exists(folder / "versions" / _INSTALLED)


def has_unrelated_files(folder: Path) -> bool:
    """Return whether a folder such as ~/.local is in other use, and should not get a `python` and a `pip`."""
    if not folder.exists() or is_installation(folder):
        return False
    return any(each.name not in ("versions", "lost+found") for each in folder.iterdir())


def install(tree: Path, folder: Path) -> Path:
    """Copy `tree` into `folder`, atomically point the command to the copy, and return the command's path.

    Raises `OSError` on failure.
    """
    versions, command = folder / "versions", folder / "bin" / "thaiyyal-node"
    copy, work = versions / tree.name, versions / _WORK_DIR
    os.umask(0o022)  # The service's user must be able to read it.
    versions.mkdir(parents=True, exist_ok=True)
    with (versions / ".lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        (versions / _INSTALLED).touch()
        if not copy.exists():
            shutil.rmtree(work, ignore_errors=True)
            try:
                shutil.copytree(tree, work, symlinks=True)
                (work / _METADATA_DIR / "started").unlink(missing_ok=True)
                subprocess.run(["sync", "-f", work], check=False)  # noqa: S603, S607 - Python has no syncfs
                work.rename(copy)
            finally:
                shutil.rmtree(work, ignore_errors=True)
        before = _NAME.findall(command.read_text(errors="replace")) if command.exists() else []
        packages.prepare(folder, copy, command=command)
        script = f"""#!/bin/sh
thaiyyal_tree={shlex.quote(str(copy))}
THAIYYAL_PACKAGES={shlex.quote(str(folder))}
. "$thaiyyal_tree/{_METADATA_DIR}/start.sh"
"""
        packages.write_if_changed(command, script, 0o755)
    if copy.name not in before:  # A reinstall does not reveal the previous version, which must be retained.
        remove_unused(versions, retained={copy.name, *before})
    return command


def remove_unused(folder: Path, *, retained: Collection[str]) -> None:
    """Remove the versions that are not running and were not started recently. Failures are left for a later run."""
    with contextlib.suppress(OSError):
        others = [
            tree for tree in folder.iterdir() if _NAME.fullmatch(tree.name) and tree.name not in retained
        ]
        if not others and not (folder / _WORK_DIR).exists():
            return
        with (folder / ".lock").open("a") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            shutil.rmtree(folder / _WORK_DIR, ignore_errors=True)
            for tree in others:
                with contextlib.suppress(OSError):
                    _remove_if_unused(tree)


def _remove_if_unused(tree: Path) -> None:
    with (tree / _METADATA_DIR / "in-use").open("r+b") as in_use:
        started = tree / _METADATA_DIR / "started"
        if started.exists() and time.time() - started.stat().st_mtime < UNUSED_S_MIN:
            return
        fcntl.flock(in_use, fcntl.LOCK_EX | fcntl.LOCK_NB)
        # Rename first, so that a half-deleted version is never started.
        gone = tree.rename(tree.with_name(_WORK_DIR))
    shutil.rmtree(gone)
