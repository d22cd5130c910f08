"""Reports the DNS lookups, connections and failed writes of Python steps from a runner to its node.

These reports are only hints, and decide nothing (node/worker/broker/access_hints.py). They cover what the node cannot
see. Without a sandbox, connections do not pass through the node. In a sandbox, a port that no policy names has no
listener, a DNS query has no port, and a write to a read-only directory just fails.

The connecting functions are wrapped, so steps that do not call them pay nothing. A Python audit hook would run for
every `id()`, `open()` and import, and would miss uvloop, which resolves and connects in C. The wrappers may run on any
thread.
"""

from __future__ import annotations

import builtins
import errno
import io
import os
import socket
import threading
import weakref
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial, wraps
from typing import Any, Final, Literal

from node.system.event_loop import EventLoop
from node.worker.messages import access_hint_chars_max
from node.worker.python_steps.user_steps import current_attempt
from node.worker.runtime.attempts import RunningAttempt
from thaiyyal.contract.log_lines import printable

_REMEMBERED_MAX: Final = 4096  # addresses or ports; beyond that, the cache is cleared
_LOOPBACK: Final = frozenset({"localhost", "127.0.0.1", "::1", "0.0.0.0", "::", ""})  # noqa: S104 - nothing is bound
_SANDBOX_ERRNOS: Final = frozenset({errno.EROFS, errno.EACCES, errno.ENOENT})
_IGNORED_FOLDERS: Final = ("/proc/", "/sys/", "/dev/")  # No policy can make these writable.
_ATTEMPT_ATTRIBUTE: Final = "_thaiyyal_attempt"
"""The thread attribute that refers to its attempt, because threads do not inherit context variables."""

_names: Final[dict[tuple[str, str], str]] = {}
"""The host name that last resolved to each (tenant, address). Libraries cache addresses across attempts."""
_own_ports: Final[set[int]] = set()
"""The ports that steps have bound. Loopback connections to them stay inside the runner."""


def install_access_monitor(*, is_sandboxed: bool) -> None:
    """Install the wrappers. Call once, before user modules can import the original functions."""
    replaced: list[tuple[Any, str, Callable[[Any], Any]]] = [
        (socket, "getaddrinfo", _getaddrinfo),
        (socket, "gethostbyname", _gethostbyname),
        (socket.socket, "connect", _connect),
        (socket.socket, "connect_ex", _connect),
        (socket.socket, "bind", _bind),
        (threading.Thread, "start", _start),
        (ThreadPoolExecutor, "submit", _submit),
    ]
    if is_sandboxed:
        replaced += [(builtins, "open", _open), (io, "open", _open), (os, "mkdir", _mkdir)]
    for owner, name, watched in replaced:
        original = getattr(owner, name)
        setattr(owner, name, wraps(original)(watched(original)))


class MonitoredEventLoop(EventLoop):
    """An event loop that reports the lookups and connections of async steps."""

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        _on_lookup(host, port, options.get("type", 0), options.get("flags", 0))
        found = await super().getaddrinfo(host, port, **options)
        _remember_addresses(host, [entry[4][0] for entry in found])
        return found

    async def create_connection(self, protocol_factory: Any, *address: Any, **options: Any) -> Any:
        _on_connect((*address, *[options.get(name) for name in ("host", "port")[len(address) :]]))
        return await super().create_connection(protocol_factory, *address, **options)

    async def sock_connect(self, sock: socket.socket, address: Any) -> None:
        if sock.type == socket.SOCK_STREAM:
            _on_connect(address)
        await super().sock_connect(sock, address)


# ---- finding the attempt -----------------------------------------------------------------------------------


def find_current_attempt() -> RunningAttempt | None:
    """Return the attempt of the current context, or else the one that gave this thread its work."""
    attempt: object = current_attempt.get(None)
    if attempt is None:
        known = getattr(threading.current_thread(), _ATTEMPT_ATTRIBUTE, None)
        attempt = known() if known is not None else None
    return attempt if isinstance(attempt, RunningAttempt) else None


def _monitored_attempt() -> RunningAttempt | None:
    """Return the current attempt if it is in a Python step.

    An `http` step contacts the access broker directly, and is the last step of its task.
    """
    attempt = find_current_attempt()
    if attempt is not None and not attempt.calls and attempt.step in attempt.kind.python_steps:
        return attempt
    return None


def _start(start: Any) -> Any:
    def watched(thread: threading.Thread) -> None:
        if (attempt := _monitored_attempt()) is not None:
            setattr(thread, _ATTEMPT_ATTRIBUTE, weakref.ref(attempt))
        start(thread)

    return watched


def _submit(submit: Any) -> Any:
    def watched(pool: ThreadPoolExecutor, work: Any, /, *arguments: Any, **named: Any) -> Any:
        attempt = _monitored_attempt()
        return submit(pool, _work_for, attempt and weakref.ref(attempt), work, *arguments, **named)

    return watched


def _work_for(attempt: object, work: Any, /, *arguments: Any, **named: Any) -> Any:
    setattr(threading.current_thread(), _ATTEMPT_ATTRIBUTE, attempt)
    return work(*arguments, **named)


def _report_hint(
    attempt: RunningAttempt, action: Literal["connect", "write"], thing: str, port: int = 0
) -> None:
    if len(thing) <= access_hint_chars_max:
        attempt.report_seen(action, printable(thing), port)


# ---- connections -------------------------------------------------------------------------------------------------


def _getaddrinfo(getaddrinfo: Any) -> Any:
    def watched(host: Any, port: Any, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0) -> Any:
        _on_lookup(host, port, type, flags)
        found = getaddrinfo(host, port, family, type, proto, flags)
        _remember_addresses(host, [entry[4][0] for entry in found])
        return found

    return watched


def _gethostbyname(gethostbyname: Any) -> Any:
    def watched(host: Any, /) -> Any:
        found = gethostbyname(host)
        _remember_addresses(host, [found])
        return found

    return watched


def _connect(connect: Any) -> Any:
    def watched(sock: socket.socket, address: Any, /) -> Any:
        if sock.type == socket.SOCK_STREAM:
            _on_connect(address)
        return connect(sock, address)

    return watched


def _bind(bind: Any) -> Any:
    def watched(sock: socket.socket, address: Any, /) -> None:
        bind(sock, address)
        if sock.family in (socket.AF_INET, socket.AF_INET6) and _monitored_attempt() is not None:
            if len(_own_ports) >= _REMEMBERED_MAX:
                _own_ports.clear()
            _own_ports.add(sock.getsockname()[1])

    return watched


def _on_lookup(host: object, port: object, kind: int, flags: int) -> None:
    """Report a lookup with a port as a connection, because psycopg resolves in Python but connects in C."""
    if kind in (0, socket.SOCK_STREAM) and isinstance(flags, int) and not flags & socket.AI_PASSIVE:
        _on_connect((host, port), is_looked_up=True)


def _remember_addresses(host: object, addresses: Iterable[object]) -> None:
    attempt, name = _monitored_attempt(), _text(host)
    if attempt is None or not name:
        return
    if len(_names) >= _REMEMBERED_MAX:
        _names.clear()
    for address in addresses:
        _names[attempt.access.tenant, str(address)] = name


def _on_connect(address: object, *, is_looked_up: bool = False) -> None:
    attempt = _monitored_attempt()
    if attempt is None or not isinstance(address, tuple) or len(address) < 2:
        return
    host, port = _text(address[0]), _port(address[1])
    if host and port and not (host in _LOOPBACK and port in _own_ports):
        name = host if is_looked_up else _names.get((attempt.access.tenant, host), host)
        _report_hint(attempt, "connect", name, port)


def _text(given: object) -> str:
    return (
        given.decode(errors="replace")
        if isinstance(given, bytes)
        else given
        if isinstance(given, str)
        else ""
    )


def _port(given: object) -> int:
    """Return the port for a number or service name, or 0 if it is invalid."""
    if isinstance(given, int):
        return int(given) if 0 < given < 65536 else 0
    text = _text(given)
    try:
        return _port(int(text)) if text.isdecimal() else socket.getservbyname(text, "tcp") if text else 0
    except OSError, ValueError:
        return 0


# ---- writes (`partial` keeps a wrapper from binding as a method, just like a built-in) ---------------------


def _open(original: Any) -> Any:
    def watched(file: Any, mode: Any = "r", *arguments: Any, **named: Any) -> Any:
        try:
            return original(file, mode, *arguments, **named)
        except OSError as error:
            if set(mode) & set("wax+") and named.get("opener") is None:
                _failed_to_write(error, file, os.path.dirname)
            raise

    return partial(watched)


def _mkdir(original: Any) -> Any:
    def watched(path: Any, *arguments: Any, **named: Any) -> None:
        try:
            original(path, *arguments, **named)
        except OSError as error:
            if named.get("dir_fd") is None:
                _failed_to_write(error, path, str)
            raise

    found = partial(watched)
    os.supports_dir_fd.add(found)
    return found


def _failed_to_write(error: OSError, path: Any, folder_of: Callable[[str], str]) -> None:
    attempt = _monitored_attempt()
    if attempt is None or error.errno not in _SANDBOX_ERRNOS or isinstance(path, int):
        return
    folder = existing = folder_of(os.path.abspath(os.fsdecode(path)))
    if f"{folder}/".startswith(_IGNORED_FOLDERS):
        return
    while not os.path.exists(existing) and existing.strip("/"):
        existing = os.path.dirname(existing)
    # Otherwise it is an ordinary error, such as a missing directory.
    if os.statvfs(existing).f_flag & os.ST_RDONLY:
        _report_hint(attempt, "write", folder)
