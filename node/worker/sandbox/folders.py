"""Opens the directories that sandboxed steps may write to.

A policy must name the directory, and the node's operator must have offered it. Steps may have changed anything inside
it, so its path is walked without following symbolic links, and bubblewrap gets a descriptor instead of a name.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Sequence
from typing import Final

from node.worker.sandbox.view import FilesystemView, is_within
from node.worker.supervision.runner_user import RunnerUser

TENANT: Final = "{tenant}"
"""The placeholder for the tenant's name in an offered path."""
folders_max: Final = 200
"""The maximum number of writable directories per runner."""

_NEVER: Final = ("/proc", "/sys", "/dev", "/run", "/var/run", "/etc", "/boot")


class FolderRefused(Exception):
    """A directory cannot be made writable. The message says why, and what the operator can do."""


def fixed_part(offer: str) -> str:
    """Return the directory above the first `{tenant}`. The operator controls it, so it may contain symlinks."""
    return os.path.dirname(offer.partition(TENANT)[0]) if TENANT in offer else offer


class WritableFolders:
    """The directories that one node offers for writing."""

    def __init__(
        self, offers: Sequence[str], code: FilesystemView, import_path: Sequence[str], user: RunnerUser | None
    ) -> None:
        """Store the offers. `code` has the paths that the node runs code from, and those that it hides."""
        self._offers = offers
        self._code = code
        self._import_path = [os.path.realpath(folder) for folder in import_path]
        self._user = user

    def open(self, folder: str, tenant: str) -> int:
        """Return a descriptor of the directory, creating it if necessary. Raises `FolderRefused`."""
        for offer in self._offers if folder == os.path.normpath(folder) and "\0" not in folder else ():
            if is_within(folder, offer.replace(TENANT, tenant)):
                root = os.path.realpath(fixed_part(offer))
                below = os.path.relpath(folder, fixed_part(offer))
                self._check(root, os.path.normpath(os.path.join(root, below)), folder)
                return self._walk(root, [] if below == "." else below.split("/"))
        raise FolderRefused(
            "the folder is not writable on this node; the operator can allow it with --sandbox-write"
        )

    def _check(self, root: str, real: str, folder: str) -> None:
        def touches(paths: Sequence[str] | set[str]) -> bool:
            return any(
                is_within(each, path) or is_within(path, each) for path in paths for each in (real, folder)
            )

        if touches(self._code.hidden):
            raise FolderRefused(
                "the folder contains the node's own files, or is inside them; use another folder"
            )
        if folder == "/tmp" or touches(_NEVER):  # noqa: S108 - the runner's own
            raise FolderRefused("the folder is a system folder; use another folder")
        # With write access on the import path, a tenant could create a package of any name.
        if touches([*self._code.bound, *(each for each in self._import_path if is_within(each, root))]):
            raise FolderRefused("the node runs programs from that folder; use another folder")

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
                "the path to the folder contains a symbolic link or a file; use the folder's real path"
            ) from None
        except OSError as error:
            raise FolderRefused(f"the folder cannot be opened on this node: {error.strerror}") from None
        return here

    def _make(self, name: str, above: int) -> None:
        with contextlib.suppress(FileExistsError):
            os.mkdir(name, dir_fd=above)
            if self._user is not None:
                os.chown(name, self._user.uid, self._user.gid, dir_fd=above, follow_symlinks=False)
