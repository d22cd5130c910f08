"""What a runner or a host takes from itself before it loads a line of a user's code."""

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
EVERY_ADDRESS: Final = "0.0.0.0"  # noqa: S104 - of a network that has nothing but a loopback

_QUEUED_MAX: Final = 1024  # connections to one port that the node has not taken yet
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
    """Set the limits of this process for good; its children inherit them. `user`: uid, gid and home of whom it becomes.

    With `reserves_addresses` only those count that it can write to and does not share.

    Raises OSError when the system refuses one. If the parent is already gone, it ends without a word.
    """
    if user is not None:  # first: the signal at the parent's death is forgotten with the old user
        uid, gid, home = user
        os.setgroups([])
        os.setresgid(gid, gid, gid)
        os.setresuid(uid, uid, uid)
        os.environ["HOME"] = home
    _prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL))
    _prctl(_PR_SET_NO_NEW_PRIVS, 1)
    if os.getppid() != parent_pid:  # it died before the signal was armed
        os.kill(os.getpid(), signal.SIGKILL)
    for kind, wanted in (
        (resource.RLIMIT_DATA if reserves_addresses else resource.RLIMIT_AS, address_space_bytes_max),
        (resource.RLIMIT_NOFILE, open_files_max),
        (resource.RLIMIT_CORE, 0),
    ):
        _lower_limit(kind, wanted)


def keep_memory_private() -> None:
    """Nobody but root reads the memory or the first environment of this process, its own user included, and it leaves
    no core. Raises OSError."""
    _prctl(_PR_SET_DUMPABLE, 0)


def close_all_but(descriptors: Collection[int]) -> None:
    """Whatever else came through the wall: the descriptor of a folder would lead to all that is above it."""
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        if descriptor > 2 and descriptor not in descriptors:
            with contextlib.suppress(OSError):  # that of the listing
                os.close(descriptor)


def hand_out_sockets(handoff_fd: int, ports: Sequence[int]) -> None:
    """Bind them, give them to the node, and keep none. Raises OSError."""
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
    if ctypes.CDLL(None, use_errno=True).prctl(option, value, 0, 0, 0) != 0:
        code = ctypes.get_errno()
        raise OSError(code, f"prctl({option}): {os.strerror(code)}")


def _lower_limit(kind: int, wanted: int) -> None:
    hard = resource.getrlimit(kind)[1]
    if hard != resource.RLIM_INFINITY:
        wanted = hard if wanted == resource.RLIM_INFINITY else min(wanted, hard)
    resource.setrlimit(kind, (wanted, wanted))
