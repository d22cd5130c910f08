"""The restrictions that a runner or helper process applies to itself before it loads any user code."""

from __future__ import annotations

import contextlib
import ctypes
import os
import resource
import signal
import socket
from collections.abc import Collection, Sequence
from typing import Final

RESOLVER: Final = ("127.0.0.1", 53)
EVERY_ADDRESS: Final = "0.0.0.0"  # noqa: S104 - the sandbox has only a loopback interface

_LIBC: Final = ctypes.CDLL(None, use_errno=True)
_QUEUED_MAX: Final = 1024  # the listen backlog of each port
_PR_SET_PDEATHSIG: Final = 1
_PR_SET_DUMPABLE: Final = 4
_PR_SET_NO_NEW_PRIVS: Final = 38


def confine(
    *,
    parent_pid: int,
    address_space_bytes_max: int,
    open_files_max: int,
    user: tuple[int, int, str] | None = None,
    reserves_addresses: bool = False,
) -> None:
    """Permanently restrict this process and its children.

    `user` is the uid, gid and home directory to switch to. With `reserves_addresses`, the memory limit counts only
    private writable mappings instead of the whole address space.

    Raises `OSError` if the system rejects a limit. If the parent has already exited, the process kills itself silently.
    """
    if user is not None:  # comes first, because changing the user clears the parent-death signal
        uid, gid, home = user
        os.setgroups([])
        os.setresgid(gid, gid, gid)
        os.setresuid(uid, uid, uid)
        os.environ["HOME"] = home
    die_with_parent(parent_pid)
    _prctl(_PR_SET_NO_NEW_PRIVS, 1)
    for kind, wanted in (
        (resource.RLIMIT_DATA if reserves_addresses else resource.RLIMIT_AS, address_space_bytes_max),
        (resource.RLIMIT_NOFILE, open_files_max),
        (resource.RLIMIT_CORE, 0),
    ):
        limit = min(wanted, resource.getrlimit(kind)[1])
        resource.setrlimit(kind, (limit, limit))


def die_with_parent(parent_pid: int) -> None:
    """Have the kernel kill this process when its parent exits. Raises `OSError`."""
    _prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL))
    if os.getppid() != parent_pid:  # the parent died before the signal was armed
        os.kill(os.getpid(), signal.SIGKILL)


def keep_memory_private() -> None:
    """Let only root read this process's memory and initial environment, and disable core dumps.

    Raises `OSError`.
    """
    _prctl(_PR_SET_DUMPABLE, 0)


def close_all_but(descriptors: Collection[int]) -> None:
    """Close all other descriptors except stdio. An inherited directory would be a way out of the sandbox."""
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        if descriptor > 2 and descriptor not in descriptors:
            with contextlib.suppress(OSError):  # the descriptor of the listing is already closed
                os.close(descriptor)


def hand_out_sockets(handoff_fd: int, ports: Sequence[int]) -> None:
    """Bind the sandbox's DNS and TCP sockets, pass them to the node, and close them here. Raises `OSError`."""
    with contextlib.ExitStack() as stack:
        out = stack.enter_context(socket.socket(fileno=handoff_fd))
        bound = [stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))]
        bound[0].bind(RESOLVER)
        for port in ports:
            bound.append(
                stack.enter_context(socket.create_server((EVERY_ADDRESS, port), backlog=_QUEUED_MAX))
            )
        socket.send_fds(out, [b"."], [each.fileno() for each in bound])


def _prctl(option: int, value: int) -> None:
    if _LIBC.prctl(option, value, 0, 0, 0) != 0:
        code = ctypes.get_errno()
        raise OSError(code, f"prctl({option}): {os.strerror(code)}")
