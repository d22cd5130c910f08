"""Runs programs of another language in subprocesses, so that endless loops and memory use cannot harm the host.

`process.py` is the subprocess. It runs one program at a time, and exits with its host.
"""

from __future__ import annotations

import atexit
import contextlib
import json
import math
import re
import signal
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any, Final

from thaiyyal import StepFailed
from thaiyyal_kit.bounds import invalid, result_bytes_max
from thaiyyal_kit.values import json_text

processes_max: Final = 4
"""The number of programs that can run at once. Further programs wait."""
memory_bytes_max: Final = 1 << 30
time_limit_s_max: Final = 300

_NAME: Final = re.compile(r"(?!__)[A-Za-z_][A-Za-z0-9_]*")
_SERVING: Final = str(Path(__file__).with_name("process.py"))


class Language:
    """Manages the pool of processes for one language.

    `script` defines `evaluate(**request) -> str`, which returns JSON and raises SyntaxError for an invalid program. It
    imports only the standard library and the language's library.
    """

    def __init__(self, name: str, script: Path) -> None:
        self._name, self._script = name, script
        self._turns = threading.Semaphore(processes_max)
        self._idle: list[subprocess.Popen[bytes]] = []
        atexit.register(self.close)

    def evaluate(self, time_limit_s: float, *, variables: dict[str, Any], **request: Any) -> Any:
        """Run a program, and block until its result is available. Raises StepFailed."""
        if not 0 < time_limit_s <= time_limit_s_max:
            raise invalid(f"time_limit is {time_limit_s:g}: give seconds above 0, up to {time_limit_s_max}")
        for name in variables:
            if not _NAME.fullmatch(name):
                raise invalid(
                    f"variables: {name[:80]!r} is not a valid name: use letters, digits and _, without the $"
                )
        asked = json_text([time_limit_s, {**request, "variables": variables}]).encode() + b"\n"
        with self._turns:
            process = self._process()
            kind, _, text = _answer(process, asked).partition(b" ")
            if kind in (b"", b"memory"):
                raise self._overran(_end(process), time_limit_s)
            self._idle.append(process)
        if kind == b"value":
            return json.loads(text, parse_float=_number)
        raise StepFailed(f"{self._name}: {json.loads(text)}", code=kind.decode(), retryable=False)

    def close(self) -> None:
        while self._idle:
            _end(self._idle.pop())

    def _process(self) -> subprocess.Popen[bytes]:
        with contextlib.suppress(IndexError):
            while (process := self._idle.pop()).poll() is not None:
                _end(process)
            return process
        setup = json.dumps([str(self._script), sys.path, memory_bytes_max, result_bytes_max])
        return subprocess.Popen(  # noqa: S603 - our own script
            [sys.executable, "-I", "-S", _SERVING, setup],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            env={"TZ": "UTC0"},
        )

    def _overran(self, status: int, time_limit_s: float) -> StepFailed:
        if status == -signal.SIGPROF:
            text = f"did not finish within {time_limit_s:g} s of CPU time: check that it ends, or raise time_limit"
        else:
            text = (
                f"has ended without a result; a program may use up to {memory_bytes_max >> 20} MiB of memory"
            )
        return StepFailed(f"{self._name} {text}", code="limit_exceeded", retryable=False)


def _answer(process: subprocess.Popen[bytes], asked: bytes) -> bytes:
    """Send a request, and return the response line, or empty bytes if the process has exited."""
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        process.stdin.write(asked)
        process.stdin.flush()
    except BrokenPipeError:
        return b""
    line = process.stdout.readline()
    return line if line.endswith(b"\n") else b""


def _end(process: subprocess.Popen[bytes]) -> int:
    process.kill()
    process.communicate()
    return process.returncode


def _number(text: str) -> int | float:
    value = float(text)
    if not math.isfinite(value):
        raise StepFailed(
            f"the result has the number {text[:40]}, which is too big", code="expression", retryable=False
        )
    return int(value) if value.is_integer() and abs(value) <= 2**53 else value
