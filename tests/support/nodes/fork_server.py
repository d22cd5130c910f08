"""Starts `thaiyyal-node` by forking a server process that has already imported its modules.

Imports are 90% of the cost of a start. The forked process is an ordinary child of the test, runs `cli.main.main()`, and
exits normally.

A command with a different program, working directory or environment is started from scratch, because modules may read
those at import time, and /proc shows the environment of the fork server.
"""

from __future__ import annotations

import atexit
import ctypes
import gc
import importlib
import io
import itertools
import json
import os
import runpy
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[3]
AS_MODULE: Final = (sys.executable, "-m", "cli.main")
AS_SCRIPT: Final = (str(Path(sys.executable).with_name("thaiyyal-node")),)
SERVER_COUNT: Final = 2
"""The number of fork servers. Nodes alternate between them, so that bugs that depend on the hash seed show up."""
_READ_LATE: Final = frozenset(
    {"COLUMNS", "LINES", "PYTEST_CURRENT_TEST", "TERM", "THAIYYAL_CONFIG", "THAIYYAL_NODE"}
)
_ENVIRONMENT: Final = {name: value for name, value in os.environ.items() if name not in _READ_LATE}
_PRELOADED: Final = (
    "cli.main",
    "cli.single_file.packages",
    "cryptography.hazmat.backends.openssl",
    "encodings.idna",
    "node.process.main",
    "node.telemetry.collector",
    "node.telemetry.logs",
    "node.worker.http_steps.clients_file",
    "rich.progress",
)
_MESSAGE_BYTES_MAX: Final = 128 << 10
_PR_SET_CHILD_SUBREAPER: Final = 36

_turns = itertools.cycle(range(SERVER_COUNT))
_one_at_a_time = threading.Lock()


def start(
    command: Sequence[str | Path], *, cwd: Path | None, env: Mapping[str, str], streams: Sequence[int]
) -> subprocess.Popen[bytes]:
    """Start a command like `subprocess.Popen`, forking it if that is equivalent.

    `streams` holds the descriptors for its standard input, output and error.
    """
    words = [str(word) for word in command]
    early = {name: value for name, value in env.items() if name not in _READ_LATE}
    if sys.platform == "linux" and cwd == ROOT and early == _ENVIRONMENT:
        for program, called, first_path in (
            (AS_MODULE, ROOT / "cli" / "main.py", ROOT),
            (AS_SCRIPT, AS_SCRIPT[0], Path(sys.executable).parent),
        ):
            if tuple(words[: len(program)]) == program:
                arguments = words[len(program) :]
                wish = json.dumps([[str(called), *arguments], str(first_path), dict(env), ""]).encode()
                if len(wish) <= _MESSAGE_BYTES_MAX:
                    return _ForkedProcess(words, _fork(wish, streams, is_node=arguments[:1] == ["start"]))
    stdin, stdout, stderr = streams
    return subprocess.Popen(words, cwd=cwd, env=env, stdin=stdin, stdout=stdout, stderr=stderr)


def prepare() -> None:
    """Start the fork servers. Call this before entering another network namespace, because forks inherit theirs."""
    for number in range(SERVER_COUNT):
        _server_socket(number)


def start_script(
    script: Path, arguments: Sequence[str], *, env: Mapping[str, str], streams: Sequence[int]
) -> subprocess.Popen[bytes]:
    """Fork a process that runs a script that starts a node. `env` must add no variable that is read at import time."""
    words = [str(script), *arguments]
    wish = json.dumps([words, str(script.parent), dict(env), str(script)]).encode()
    return _ForkedProcess(words, _fork(wish, streams, is_node=True))


def run(
    command: Sequence[str], *, env: Mapping[str, str] = os.environ, timeout_s: float = 60.0
) -> subprocess.CompletedProcess[str]:
    """Run a command in the checkout like `subprocess.run`, and capture both outputs as text."""
    with tempfile.TemporaryFile("w+") as stdout, tempfile.TemporaryFile("w+") as stderr:
        process = start(command, cwd=ROOT, env=env, streams=(0, stdout.fileno(), stderr.fileno()))
        try:
            status = process.wait(timeout_s)
        finally:
            process.kill()
            process.wait()
        stdout.seek(0)
        stderr.seek(0)
        return subprocess.CompletedProcess(command, status, stdout.read(), stderr.read())


class _ForkedProcess(subprocess.Popen[bytes]):
    """A `Popen` for a child process that is already running."""

    def __init__(self, command: Sequence[str], pid: int) -> None:
        self._adopted = pid
        super().__init__(command)

    def _execute_child(self, *unused: object) -> None:
        self.pid, self._child_created = self._adopted, True


def _fork(wish: bytes, streams: Sequence[int], *, is_node: bool) -> int:
    """Request a fork, and return its pid. Its parent exits at once, and this process adopts it as a subreaper."""
    with _one_at_a_time:
        line = _server_socket(next(_turns) if is_node else 0)
        _set_subreaper(True)
        try:
            socket.send_fds(line, [wish], streams)
            return int(line.recv(32))
        finally:
            _set_subreaper(False)


def _set_subreaper(wanted: bool) -> None:
    arguments = map(ctypes.c_ulong, (wanted, 0, 0, 0))
    if ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_CHILD_SUBREAPER, *arguments):
        raise OSError(ctypes.get_errno(), "this process cannot take orphans")


@cache
def _server_socket(number: int) -> socket.socket:
    """Start a fork server, and return the socket to it. The server exits when the socket is closed."""
    line, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-m", __name__, str(theirs.fileno())],
            cwd=ROOT,
            env=_ENVIRONMENT,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            pass_fds=[theirs.fileno()],
        )
    atexit.register(process.wait)
    atexit.register(line.close)
    assert line.recv(32) == b"ready", "the modules of a node cannot be imported: see standard error"
    return line


def _import_all() -> None:
    """Import and build in advance the things that each node or command would otherwise load on first use."""
    gc.disable()
    import msgspec

    import thaiyyal
    from cli.command_registry import load_command
    from cli.ui import wait_notices
    from node import features
    from node.cluster.rpc.queries import group_by_method, response_type_of
    from node.features.analytics import query_executor
    from node.language.v2 import formats
    from node.system.build import build
    from node.values.fields import mapper_of
    from tests.waiting import ANALYTICS_WAIT_S

    query_executor.CATCH_UP_S = ANALYTICS_WAIT_S
    wait_notices.DELAY_S = 3600.0  # tests/conftest.py gives the reason.
    for command in ("start", "status", "run", "executions", "executions list"):
        load_command(command)
    for name in _PRELOADED:
        importlib.import_module(name)
    client = thaiyyal.Client()
    for name in dir(client):
        getattr(client, name)
    build()
    formats.preload()
    features.load()
    features.metrics()
    for kind in features.leader_request_types():
        mapper_of(kind)
        mapper_of(response_type_of(kind))
    for kinds in group_by_method(features.leader_request_types()).values():
        msgspec.msgpack.Decoder(kinds)
    gc.freeze()
    gc.enable()
    assert threading.active_count() == 1, "a copy would lack the other threads"


def _serve(line: socket.socket) -> str:
    """Serve fork requests, and return only in a forked process.

    By then, that process has its arguments, environment and streams. The result is the script to run, or "".
    """
    line.send(b"ready")
    while True:
        wish, streams, _, _ = socket.recv_fds(line, _MESSAGE_BYTES_MAX, 3)
        if not wish:
            os._exit(0)
        told, tell = os.pipe()
        between = os.fork()
        if between == 0:
            if copy := os.fork():
                os.write(tell, b"%d" % copy)
                os._exit(0)
            break
        os.close(tell)
        os.waitpid(between, 0)
        line.send(os.read(told, 32))
        for descriptor in (told, *streams):
            os.close(descriptor)
    line.close()
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
    for descriptor in (told, tell, *streams):
        os.close(descriptor)
    sys.argv[:], sys.path[0], environment, script = json.loads(wish)
    os.environ.update(environment)
    if sys.stdout.isatty() and isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)  # Python's default on a terminal.
    return str(script)


if __name__ == "__main__":
    _import_all()
    if script := _serve(socket.socket(fileno=int(sys.argv[1]))):
        runpy.run_path(script, run_name="__main__")
    else:
        sys.modules["cli.main"].main()
