"""`file:` secret stores, as Kubernetes and systemd provide them. A file is a string, and a folder is an object."""

from __future__ import annotations

import asyncio
import errno
import os
import stat
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from node.authorization.step_evaluator import StepPrincipal
from node.cluster.vault_manager import SECRET_BYTES_MAX
from node.features.secrets.store import (
    FetchedSecret,
    SecretDenied,
    SecretMissing,
    SecretUnusable,
    StoreOutage,
    decode_secret,
    fields_max,
)
from node.system.daemon_threads import run_in_daemon_thread
from node.worker.broker.secret_stores import FileStore

_KUBERNETES_DATA_LINK: Final = "..data"
"""Kubernetes updates all files of a folder atomically, by repointing this symlink and deleting the old files."""
_TRIES: Final = 3


class FileStoreReader:
    """A `SecretStoreReader` that reads files."""

    decides_by_step = False
    wants_token = False

    def __init__(self, config: FileStore, node_paths: Sequence[str]) -> None:
        """Create a reader that never serves `node_paths`, the node's own files, even if they are in the
        store's folder.
        """
        self._config = config
        self._node_paths = node_paths
        self._hanging: set[asyncio.Future[str | dict[str, str]]] = set()

    async def read(self, who: StepPrincipal, path: str, token: str) -> FetchedSecret:
        limit_s = self._config.timeout_s
        if not self._hanging:  # threads cannot be killed, so they must not pile up on a dead mount
            work = asyncio.ensure_future(run_in_daemon_thread(lambda: self._read(who.tenant, path)))
            work.add_done_callback(self._on_read_done)
            await asyncio.wait([work], timeout=limit_s)
            if work.done():
                return FetchedSecret(work.result())
            self._hanging.add(work)
        raise StoreOutage(f"was not read within {limit_s:g} s", is_whole=True)

    def _on_read_done(self, work: asyncio.Future[str | dict[str, str]]) -> None:
        self._hanging.discard(work)
        if not work.cancelled():
            work.exception()  # mark it as retrieved, in case nobody is waiting

    def _read(self, tenant: str, path: str) -> str | dict[str, str]:
        for _ in range(_TRIES):
            try:
                root = Path(os.path.realpath(self._config.folder_of(tenant), strict=True))
                found = self._resolve_inside(root, root / path)
                return self._fields(root, found) if found.is_dir() else _read_text(found, "the file")
            except FileNotFoundError, NotADirectoryError:
                continue
            except PermissionError:
                raise SecretDenied("the node's user may not read it") from None
            except OSError as error:
                if error.errno in (errno.ELOOP, errno.ENAMETOOLONG, errno.ENXIO):
                    raise SecretUnusable(f"it cannot be read: {error.strerror}") from None
                raise StoreOutage(f"cannot be read: {error.strerror}", is_whole=False) from None
        if not os.path.isdir(self._config.base):
            raise StoreOutage("has no folder: it may not be mounted yet", is_whole=True)
        raise SecretMissing("there is no such file")

    def _resolve_inside(self, root: Path, path: Path) -> Path:
        """Resolve symlinks, and reject a path outside the store without revealing whether it exists."""
        real = Path(os.path.realpath(path))
        if not real.is_relative_to(root):
            raise SecretDenied("it is a symbolic link that points outside the store's folder")
        for own in (Path(os.path.realpath(each)) for each in self._node_paths):
            if real.is_relative_to(own) and (real == own or own.is_relative_to(root)):
                raise SecretDenied("it is one of the node's own files")
        return real

    def _fields(self, root: Path, folder: Path) -> dict[str, str]:
        if (folder / _KUBERNETES_DATA_LINK).is_symlink():  # read one consistent version
            folder = self._resolve_inside(root, folder / _KUBERNETES_DATA_LINK)
        found: dict[str, str] = {}
        with os.scandir(folder) as entries:
            for count, entry in enumerate(entries):
                if count >= fields_max:
                    raise SecretUnusable(f"the folder has too many files (limit: fields_max={fields_max})")
                if not entry.name.startswith("..") and not entry.is_dir():
                    found[entry.name] = _read_text(
                        self._resolve_inside(root, Path(entry)), f"the file {entry.name!r}"
                    )
        folder.stat()  # raises if the folder was deleted during the scan
        return dict(sorted(found.items()))


def _read_text(path: Path, what: str) -> str:
    with open(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            raise SecretUnusable(f"{what} is not a regular file")
        return decode_secret(file.read(SECRET_BYTES_MAX + 1), what)
