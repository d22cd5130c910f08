"""Tells the commands that run inside a project where its development node listens.

`dev` writes the node's address to a file, and locks that file for as long as it runs. An unlocked file is stale, and
its port may belong to another node by now.
"""

from __future__ import annotations

import fcntl
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import IO, Any, Final, NoReturn

from cli.common import exits
from cli.project.layout import Project
from thaiyyal._transport.addresses import normalize_address
from thaiyyal.errors import Unreachable

_LOCK_FILE: Final = "dev.lock"
_LOCK_ATTEMPTS: Final = 10


class _NoAddresses(Sequence[str]):
    """Raises `Unreachable` on first use, so that commands which need no node, such as `run --local`, still work."""

    def __init__(self, project: Project) -> None:
        self._project = project

    def __len__(self) -> int:
        return 1

    def __getitem__(self, index: Any) -> NoReturn:
        raise Unreachable(f"the development node of the project {self._project.root} is not running")


def dev_addresses(project: Project) -> Sequence[str]:
    """Return the URLs of the project's running development nodes. The result never names any other node."""
    try:
        with (project.state / _LOCK_FILE).open() as file:
            if not _try_lock(file, fcntl.LOCK_SH) and (addresses := file.read().split()):
                return list(map(normalize_address, addresses))
    except OSError:
        pass
    return _NoAddresses(project)


@contextmanager
def dev_lock(project: Project) -> Iterator[IO[str]]:
    """Lock the project for one `dev`, and yield the file for its nodes' URLs. Raises `exits.Stop` if it is locked."""
    with (project.state / _LOCK_FILE).open("a+", buffering=1) as file:
        for _ in range(_LOCK_ATTEMPTS):  # `dev_addresses` holds the lock for a moment.
            if _try_lock(file, fcntl.LOCK_EX):
                break
            time.sleep(0.02)
        else:
            raise exits.Stop(
                "`dev` is already running for this project. `thaiyyal-node console` prints the link to its console",
                exits.CANNOT_START,
            )
        file.truncate(0)
        yield file


def _try_lock(file: IO[str], mode: int) -> bool:
    try:
        fcntl.flock(file, mode | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
