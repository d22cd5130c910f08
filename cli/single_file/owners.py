"""Checks that no other user can modify a path or its parents, and so run code as this user.

The launcher applies the same rule.
"""

from __future__ import annotations

import grp
import os
import pwd
import stat
from pathlib import Path


def ownership_problem(path: Path, *, may_be_in_tmp: bool = True) -> str:
    """Describe how another user could modify the existing part of a resolved path, or return "" if none can.

    Parent folders may be writable by the user's private group. With `may_be_in_tmp`, they may also be sticky, like
    /tmp, where anyone can recreate the path after it is deleted.
    """
    trusted = {os.geteuid(), 0, os.stat("/").st_uid}  # Root has a different uid in a user namespace.
    for each in (path, *path.parents):
        if not each.exists():
            continue
        status, others = each.stat(), stat.S_IWGRP | stat.S_IWOTH
        if status.st_uid not in trusted:
            return f"{each} belongs to another user"
        if each != path and may_be_in_tmp and status.st_mode & stat.S_ISVTX:
            continue
        if each != path and _has_private_group(status):
            others = stat.S_IWOTH
        if status.st_mode & others:
            return f"other users can write to {each}"
    return ""


def _has_private_group(status: os.stat_result) -> bool:
    """Return whether the file's group has the same name as its owner."""
    try:
        return pwd.getpwuid(status.st_uid).pw_name == grp.getgrgid(status.st_gid).gr_name
    except KeyError:
        return False
