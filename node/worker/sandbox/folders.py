"""Folders that steps may write to: a rule names them, and the operator of the node must have offered them.

Steps may have made anything of what is in such a folder. So the way to one is gone without following a link, and
bubblewrap is given what was found, not its name.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Sequence
from typing import Final

from node.worker.sandbox.view import FilesystemView, is_within
from node.worker.supervision.runner_user import RunnerUser

TENANT: Final = "{tenant}"
"""In an offer it stands for the name of the tenant that asks."""

_NEVER: Final = ("/proc", "/sys", "/dev", "/run", "/var/run", "/etc", "/boot")


class FolderRefused(Exception):
    """The text says why, and what the operator can do."""


def fixed_part(offer: str) -> str:
    """The folder above the first `{tenant}`: all of the way there is the operator's, and may have links."""
    return os.path.dirname(offer.partition(TENANT)[0]) if TENANT in offer else offer


class WritableFolders:
    """The offers of one node."""

    def __init__(
        self, offers: Sequence[str], code: FilesystemView, import_path: Sequence[str], user: RunnerUser | None
    ) -> None:
        """`code`: what the node runs, and what it hides."""
        self._offers = offers
        self._code = code
        self._import_path = [os.path.realpath(folder) for folder in import_path]
        self._user = user

    def open(self, folder: str, tenant: str) -> int:
        """A descriptor of it; it is made if it is missing. Raises FolderRefused."""
        for offer in self._offers if folder == os.path.normpath(folder) and "\0" not in folder else ():
            if is_within(folder, offer.replace(TENANT, tenant)):
                root = os.path.realpath(fixed_part(offer))
                below = os.path.relpath(folder, fixed_part(offer))
                self._check(root, os.path.normpath(os.path.join(root, below)), folder)
                return self._walk(root, [] if below == "." else below.split("/"))
        raise FolderRefused("the folder is not offered here; the operator can offer it with --wall-write")

    def _check(self, root: str, real: str, folder: str) -> None:
        def touches(paths: Sequence[str] | set[str]) -> bool:
            return any(
                is_within(each, path) or is_within(path, each) for path in paths for each in (real, folder)
            )

        if touches(self._code.hidden):
            raise FolderRefused("the folder holds the node's own files, or is among them; name another one")
        if folder == "/tmp" or touches(_NEVER):  # noqa: S108 - the runner's own
            raise FolderRefused("the folder belongs to the system; name another one")
        # In a folder of the import path a tenant would choose the name of a package.
        if touches([*self._code.bound, *(each for each in self._import_path if is_within(each, root))]):
            raise FolderRefused("the node runs programs from that folder; name another one")

    def _walk(self, root: str, names: list[str]) -> int:
        flags = os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW
        try:
            here = os.open(root, flags)
            for name in names:
                above = here
                try:
                    self._make(name, above)
                    here = os.open(name, flags, dir_fd=above)
                finally:
                    os.close(above)
        except NotADirectoryError:
            raise FolderRefused(
                "a link or a file is on the way to the folder; name it by its real path"
            ) from None
        except OSError as error:
            raise FolderRefused(f"the folder cannot be opened on this node: {error.strerror}") from None
        return here

    def _make(self, name: str, above: int) -> None:
        with contextlib.suppress(FileExistsError):
            os.mkdir(name, dir_fd=above)
            if self._user is not None:
                os.chown(name, self._user.uid, self._user.gid, dir_fd=above, follow_symlinks=False)
