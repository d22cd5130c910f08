"""Helpers for starting server processes.

OpenSSH and Dovecot are only unpacked into `DEBIAN`, because installing them would add users and services to the
machine.
"""

from __future__ import annotations

import os
import pwd
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from tests.waiting import wait_for_process

TOOLS = Path(__file__).parents[3] / "build" / "tools"
DEBIAN = TOOLS / "debian"
ACCOUNT = pwd.getpwnam("nobody") if os.geteuid() == 0 else pwd.getpwuid(os.geteuid())


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [
            stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)
        ]


def chown_to_account(folder: Path) -> dict[str, Any]:
    """Make `ACCOUNT` the owner of the folder, and return the `Popen` arguments to run as that user."""
    if os.geteuid() != 0:
        return {}
    for path in (folder, *folder.rglob("*")):
        os.lchown(path, ACCOUNT.pw_uid, ACCOUNT.pw_gid)
    return {"user": ACCOUNT.pw_uid, "group": ACCOUNT.pw_gid, "extra_groups": []}


@contextmanager
def daemon(command: Sequence[Any], ports: Sequence[int], *, ready: bytes = b"", **how: Any) -> Iterator[None]:
    """Run a server. Yield once it listens on all ports and has printed `ready`."""
    with tempfile.NamedTemporaryFile() as file:
        log = Path(file.name)
        process = subprocess.Popen([*map(str, command)], stdout=file, stderr=file, process_group=0, **how)
        try:
            wait_for_process(
                process,
                lambda: ready in log.read_bytes() and all(map(_listens, ports)),
                log=lambda: log.read_text(errors="replace")[-3000:],
            )
            yield
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
