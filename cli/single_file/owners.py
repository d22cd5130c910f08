"""Whoever can change a path, or a folder above it, could run code as this user. The launcher has the same rule."""

from __future__ import annotations

import grp
import os
import pwd
import stat
from pathlib import Path


def ownership_problem(path: Path, *, may_be_in_tmp: bool = True) -> str:
    """Who else can change this real path, as far as it exists; "" for nobody. Folders above it may be writable by the
    user's private group, and sticky as /tmp is: there anybody can make it anew once it is gone."""
    trusted = {os.geteuid(), 0, os.stat("/").st_uid}  # in a user namespace root has another number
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
    """Its group."""
    try:
        return pwd.getpwuid(status.st_uid).pw_name == grp.getgrgid(status.st_gid).gr_name
    except KeyError:
        return False
