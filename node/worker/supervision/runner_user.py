"""Another user for runners, where the node was started as root: what steps can read and kill is then that user's."""

from __future__ import annotations

import os
import pwd
from pathlib import Path

from msgspec import Struct


class RunnerUserInvalid(Exception):
    """Runners cannot be this user; the text says why."""


class RunnerUser(Struct, frozen=True):
    """Whom runners become before they load a line of a user's code."""

    name: str
    uid: int
    gid: int
    home: str

    @property
    def credentials(self) -> tuple[int, int, str]:
        """For `confine`."""
        return self.uid, self.gid, self.home


def find_runner_user(name: str) -> RunnerUser:
    """By name. Raises RunnerUserInvalid."""
    if os.geteuid() != 0:
        raise RunnerUserInvalid("only a node that was started as root can give its runners another user")
    try:
        found = pwd.getpwnam(name)
    except KeyError:
        raise RunnerUserInvalid(f"there is no user {name!r} on this machine") from None
    if found.pw_uid == 0:
        raise RunnerUserInvalid(f"{name} is root: name a user without rights of its own, such as `nobody`")
    return RunnerUser(name, found.pw_uid, found.pw_gid, found.pw_dir)


def first_inaccessible_folder(user: RunnerUser, folder: Path) -> Path | None:
    """The first folder on the way to this one that a runner of this user cannot enter, by its mode."""
    for each in [*reversed(folder.parents), folder]:
        status = each.stat()
        bit = 0o100 if status.st_uid == user.uid else 0o010 if status.st_gid == user.gid else 0o001
        if not status.st_mode & bit:
            return each
    return None
