"""The first program of a sandbox: `python -I -S launch.py PARENT UID GID PROCESSES PACKAGE COMMAND…`.

It creates a network namespace with only a loopback interface, and then executes COMMAND, which is bubblewrap.
bubblewrap enters another user namespace, so nothing in the sandbox ever has capabilities over this network. bubblewrap
could create a network too, but not one in which every address is local and every port may be bound.

- PARENT is the parent's process ID, or 0 under a limit supervisor, which cleans up its own descendants.
- PROCESSES is the process limit, or 0 for none.
- PACKAGE, unless empty, is a directory that is mounted at `STAGE`, even if the user cannot traverse its path.

Every sandbox waits for this script to start. It is therefore run by path, imports little of the standard library, and
imports nothing from this project.
"""

import _socket
import ctypes
import fcntl
import os
import resource
import struct
import sys

STAGE = "/dev/shm"  # noqa: S108 - never part of the readable paths

_CLONE_NEWNS, _CLONE_NEWUSER, _CLONE_NEWNET = 0x20000, 0x10000000, 0x40000000
_PR_SET_PDEATHSIG, _PR_SET_DUMPABLE, _SIGKILL = 1, 4, 9
_MS_RDONLY, _MS_REMOUNT, _MS_BIND = 1, 32, 4096
_SIOCSIFFLAGS, _SIOCSIFADDR, _IFF_UP = 0x8914, 0x8916, 1
_RTM_NEWROUTE, _REQUEST_ACK_CREATE = 24, 0x405
_TABLE_LOCAL, _PROTOCOL_BOOT, _SCOPE_HOST, _TYPE_LOCAL, _RTA_OIF = 255, 3, 254, 2, 4
_DEVICES = ("null", "zero", "full", "random", "urandom", "tty")
_OOM_SCORE = "/proc/self/oom_score_adj"

_libc = ctypes.CDLL(None, use_errno=True)


def main() -> None:
    """Set up the namespaces and execute COMMAND. On failure, print why and exit with status 1."""
    parent, uid, gid, processes_max = map(int, sys.argv[1:5])
    package, *command = sys.argv[5:]
    phase = "package"
    try:
        if package:
            os.chdir(package)
        phase = "another user"
        if uid != os.geteuid():
            os.setgroups([])
            os.setresgid(gid, gid, gid)
            os.setresuid(uid, uid, uid)
            _checked(_libc.prctl(_PR_SET_DUMPABLE, 1, 0, 0, 0))  # else /proc/self stays root's
            _drop_inaccessible_binds(command)
        phase = "namespaces"
        _enter_namespaces(uid, gid, mounts=uid == 0 or bool(package))
        if package:
            _checked(_libc.mount(b".", STAGE.encode(), None, ctypes.c_ulong(_MS_BIND), None))
            os.chdir("/")
        _checked(_libc.prctl(_PR_SET_PDEATHSIG, _SIGKILL, 0, 0, 0))
        if parent and os.getppid() != parent:
            sys.exit(1)
        _limit_processes(processes_max)
        if uid == 0:
            phase = "devices"
            _protect_devices()
        phase = "network"
        _make_network()
        phase = "bubblewrap"
        os.execv(command[0], command)  # noqa: S606 - the node's own command
    except OSError as error:
        sys.exit(f"{phase}: {error}")


def _drop_inaccessible_binds(command: list[str]) -> None:
    """Remove the mounts that root listed but this user cannot reach. bubblewrap skips only missing ones."""
    for at in reversed(range(len(command))):
        if command[at] == "--ro-bind-try" and not os.path.exists(command[at + 1]):
            del command[at : at + 3]


def _enter_namespaces(uid: int, gid: int, *, mounts: bool) -> None:
    _checked(_libc.unshare(_CLONE_NEWUSER | _CLONE_NEWNET | (_CLONE_NEWNS if mounts else 0)))
    _write("/proc/self/setgroups", "deny")
    _write("/proc/self/uid_map", f"{uid} {uid} 1")
    _write("/proc/self/gid_map", f"{gid} {gid} 1")


def _limit_processes(processes_max: int) -> None:
    """Limit the number of processes, and make them the first targets of the OOM killer.

    Call this in the new user namespace, so that only this sandbox's processes count. The kernel does not apply the
    limit to root.
    """
    hard = resource.getrlimit(resource.RLIMIT_NPROC)[1]
    if processes_max and hard > processes_max:
        resource.setrlimit(resource.RLIMIT_NPROC, (processes_max, processes_max))
    if os.access(_OOM_SCORE, os.W_OK):
        _write(_OOM_SCORE, "1000")  # so that the node survives


def _protect_devices() -> None:
    """Remount the device nodes read-only, which still allows writing to the devices.

    Root owns the machine's /dev/null, and could otherwise change its mode without any capability.
    """
    for name in _DEVICES:
        path = f"/dev/{name}".encode()
        preserved_flags = os.statvfs(path).f_flag & (os.ST_NOSUID | os.ST_NOEXEC)
        for flags in (_MS_BIND, _MS_BIND | _MS_REMOUNT | _MS_RDONLY | preserved_flags):
            _checked(_libc.mount(path, path, None, ctypes.c_ulong(flags), None))


def _make_network() -> None:
    control = _socket.socket(_socket.AF_INET, _socket.SOCK_DGRAM)
    fcntl.ioctl(control, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _IFF_UP))
    # With only 127.0.0.1, lookups with AI_ADDRCONFIG would conclude that IPv4 is unavailable.
    second = struct.pack("16sH2x4B16x", b"lo:1", _socket.AF_INET, 127, 0, 0, 2)
    fcntl.ioctl(control, _SIOCSIFADDR, second)
    # ip route add local 0.0.0.0/0 dev lo
    route = struct.pack(
        "8BI", _socket.AF_INET, 0, 0, 0, _TABLE_LOCAL, _PROTOCOL_BOOT, _SCOPE_HOST, _TYPE_LOCAL, 0
    )
    route += struct.pack("HHI", 8, _RTA_OIF, _socket.if_nametoindex("lo"))
    kernel = _socket.socket(_socket.AF_NETLINK, _socket.SOCK_RAW)
    kernel.send(struct.pack("IHHII", 16 + len(route), _RTM_NEWROUTE, _REQUEST_ACK_CREATE, 1, 0) + route)
    if code := -struct.unpack_from("i", kernel.recv(4096), 16)[0]:
        raise OSError(code, os.strerror(code))
    _write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0")


def _write(path: str, text: str) -> None:
    with open(path, "wb", buffering=0) as file:
        file.write(text.encode())


def _checked(result: int) -> None:
    if result != 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))


if __name__ == "__main__":
    main()
