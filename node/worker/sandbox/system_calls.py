"""Builds the seccomp filters for the system calls that namespaces do not isolate. This module does no I/O.

The sandbox filter allows everything except:
- Socket families other than Unix, IPv4 and netlink. For example, vsock escapes every network namespace.
- io_uring, which can create sockets without calling `socket`.
- The kernel's keyrings and log.
- Control of other processes, because the sandbox's first process must exit when it is told to.
- Setting the setuid or setgid bit, which would also apply outside the sandbox.
- `bpf`, `perf_event_open` and `userfaultfd`, large parts of the kernel that no step needs.

A replay process has a different filter, which blocks all connections and new processes.
"""

from __future__ import annotations

import errno
import socket
import struct
from typing import Final

MACHINES: Final = ("x86_64", "aarch64")
_ARCHITECTURES: Final = (0xC000003E, 0xC00000B7)

# System call numbers for each of `MACHINES`. None means that the architecture lacks the call.
_SOCKET: Final = (41, 198)
_REFUSED: Final = {
    "add_key": (248, 217),
    "request_key": (249, 218),
    "keyctl": (250, 219),
    "syslog": (103, 116),
    "ptrace": (101, 117),
    "process_vm_readv": (310, 270),
    "process_vm_writev": (311, 271),
    "pidfd_getfd": (438, 438),
    "bpf": (321, 280),
    "perf_event_open": (298, 241),
    "userfaultfd": (323, 282),
}
_UNINSPECTABLE: Final = {"io_uring_setup": (425, 425), "openat2": (437, 437)}
"""Calls whose arguments a filter cannot inspect. They fail with ENOSYS, so callers use the older calls."""
_WITH_MODE: Final = {  # (numbers, index of the mode argument)
    "chmod": ((90, None), 1),
    "fchmod": ((91, 52), 1),
    "fchmodat": ((268, 53), 2),
    "fchmodat2": ((452, 452), 2),
    "creat": ((85, None), 1),
    "open": ((2, None), 2),
    "openat": ((257, 56), 3),
    "mknod": ((133, None), 1),
    "mknodat": ((259, 33), 2),
}

_LOAD, _IF_EQUAL, _IF_AT_LEAST, _IF_ANY_BIT, _RETURN = 0x20, 0x15, 0x35, 0x45, 0x06
_NUMBER, _ARCHITECTURE, _ARGUMENTS = 0, 4, 16  # offsets in seccomp_data
_X32: Final = 0x40000000
_SET_ID: Final = 0o6000

_CONNECT, _SENDTO, _CLONE, _CLONE3 = (42, 203), (44, 206), (56, 220), (435, 435)
_PROCESS_CREATION: Final = {
    "fork": (57, None),
    "vfork": (58, None),
    "execve": (59, 221),
    "execveat": (322, 281),
}
_CLONE_THREAD: Final = 0x10000
_INTERNET_ADDRESS_BYTES: Final = (16, 28, 128)  # IPv4, IPv6, either
_ALLOW, _TRAP = 0x7FFF0000, 0x00030000


def filter_for(machine: str) -> bytes:
    """Return the sandbox filter as classic BPF for `bwrap --seccomp`. `machine` is one of `MACHINES`."""
    at = MACHINES.index(machine)
    allow = _instruction(_RETURN, _ALLOW)
    program = _prologue(at)

    def on(number: int | None, *body: bytes) -> None:
        program.extend(_on(number, *body))

    for numbers, index in _WITH_MODE.values():
        mode = _instruction(_LOAD, _ARGUMENTS + 8 * index)
        on(numbers[at], mode, _instruction(_IF_ANY_BIT, _SET_ID, otherwise=1), _fail(errno.EPERM), allow)
    families = (socket.AF_UNIX, socket.AF_INET, socket.AF_NETLINK)
    tests = [
        _instruction(_IF_EQUAL, family, then=len(families) - index) for index, family in enumerate(families)
    ]
    on(_SOCKET[at], _instruction(_LOAD, _ARGUMENTS), *tests, _fail(errno.EAFNOSUPPORT), allow)
    for calls, code in ((_REFUSED, errno.EPERM), (_UNINSPECTABLE, errno.ENOSYS)):
        for each in calls.values():
            on(each[at], _fail(code))
    return b"".join([*program, allow])


def filter_without_network(machine: str) -> bytes:
    """Return a filter that blocks connections, addressed datagrams and new processes.

    An IP connection raises SIGSYS. Other connections only fail, because the C library tries Unix sockets on its own,
    for example to look up a user name.
    """
    at = MACHINES.index(machine)
    allow, refuse = _instruction(_RETURN, _ALLOW), _fail(errno.EPERM)
    sizes = _INTERNET_ADDRESS_BYTES
    tests = [_instruction(_IF_EQUAL, size, then=len(sizes) - index) for index, size in enumerate(sizes)]
    program = _prologue(at)
    program += _on(
        _CONNECT[at], _instruction(_LOAD, _ARGUMENTS + 8 * 2), *tests, refuse, _instruction(_RETURN, _TRAP)
    )
    program += _on(
        _SENDTO[at],
        _instruction(_LOAD, _ARGUMENTS + 8 * 5),
        _instruction(_IF_EQUAL, 0, then=1),
        refuse,
        allow,
    )
    program += _on(
        _CLONE[at],
        _instruction(_LOAD, _ARGUMENTS),
        _instruction(_IF_ANY_BIT, _CLONE_THREAD, then=1),
        refuse,
        allow,
    )
    for numbers in _PROCESS_CREATION.values():
        program += _on(numbers[at], refuse)
    for unknown in (_CLONE3, _UNINSPECTABLE["io_uring_setup"]):
        program += _on(unknown[at], _fail(errno.ENOSYS))
    return b"".join([*program, allow])


def _prologue(at: int) -> list[bytes]:
    """Return the instructions that refuse other architectures and load the system call number."""
    program = [
        _instruction(_LOAD, _ARCHITECTURE),
        _instruction(_IF_EQUAL, _ARCHITECTURES[at], then=1),
        _fail(errno.ENOSYS),
    ]
    return [
        *program,
        _instruction(_LOAD, _NUMBER),
        _instruction(_IF_AT_LEAST, _X32, otherwise=1),
        _fail(errno.ENOSYS),
    ]


def _on(number: int | None, *body: bytes) -> list[bytes]:
    return [] if number is None else [_instruction(_IF_EQUAL, number, otherwise=len(body)), *body]


def _instruction(code: int, value: int, *, then: int = 0, otherwise: int = 0) -> bytes:
    """Encode one BPF instruction. A conditional jump skips `then` or `otherwise` instructions."""
    return struct.pack("HBBI", code, then, otherwise, value)


def _fail(code: int) -> bytes:
    return _instruction(_RETURN, 0x00050000 | code)
