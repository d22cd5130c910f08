"""Unpacked versions, each in a folder that is named by its hash: in the cache, or in `versions` of an installation.

Whoever adds or removes one holds `.lock` of the folder around them, as deploy/launcher.sh does. Whoever runs from one
holds its `in-use`, shared (startup.py).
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
"""Since its last start: one that is just starting has no lock yet, and two that take turns stay unpacked."""
_METADATA_DIR: Final = "lib/thaiyyal-node"
_NAME: Final = re.compile(r"[0-9a-f]{32}")
_WORK_DIR: Final = ".unpacking"  # whoever has the lock clears it
_INSTALLED: Final = ".installed"


def is_installation(folder: Path) -> bool:
    """Made by `install`, which alone changes the versions and commands in it."""
    return os.path.exists(folder / "versions" / _INSTALLED)


def has_unrelated_files(folder: Path) -> bool:
    """As ~/.local has: its `bin` would get a `python` and a `pip` that nobody has asked for."""
    if not folder.exists() or is_installation(folder):
        return False
    return any(each.name not in ("versions", "lost+found") for each in folder.iterdir())


def install(tree: Path, folder: Path) -> Path:
    """Copy `tree` into `folder`, and turn its command to the copy, at once. Returns the command. Raises OSError."""
    versions, command = folder / "versions", folder / "bin" / "thaiyyal-node"
    copy, work = versions / tree.name, versions / _WORK_DIR
    os.umask(0o022)  # for the user of the service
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
    if copy.name not in before:  # else it is no update, and the version before is not known
        remove_unused(versions, kept={copy.name, *before})
    return command


def remove_unused(folder: Path, *, kept: Collection[str]) -> None:
    """Those from which nothing runs, and which were not started lately. What cannot be done is left for later."""
    with contextlib.suppress(OSError):
        others = [tree for tree in folder.iterdir() if _NAME.fullmatch(tree.name) and tree.name not in kept]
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
        gone = tree.rename(tree.with_name(_WORK_DIR))  # so that no half of it is ever started
    shutil.rmtree(gone)
