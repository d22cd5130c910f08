"""Runs commands on a pseudo-terminal, and extracts the text that a user would copy from it."""

from __future__ import annotations

import contextlib
import fcntl
import os
import pty
import re
import select
import struct
import termios
import threading
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from tests.support.nodes import fork_server

_CONTROL: Final = re.compile(r"\x1b(?:\[[0-9;?]*[A-Za-z]|\][^\x07]*\x07|[=>])")
_VARIABLE: Final = re.compile(r"[\w.-]*[\d…][\w.…-]*")


def open_terminal(columns: int, rows: int = 24) -> tuple[int, int]:
    """Open a pseudo-terminal, and return the descriptors of the test's end and the program's end."""
    ours, theirs = pty.openpty()
    fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
    return ours, theirs


def on_terminal(
    command: Sequence[str | Path],
    *,
    columns: int = 80,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
    timeout_s: float = 60.0,
) -> tuple[int, str]:
    """Run a command on a terminal, and return its exit status and all of its output."""
    ours, theirs = open_terminal(columns)
    environment = {name: value for name, value in os.environ.items() if name not in ("COLUMNS", "LINES")}
    environment |= {"TERM": "xterm-256color", **(env or {})}
    process = fork_server.start(command, cwd=cwd, env=environment, streams=[theirs] * 3)
    os.close(theirs)
    screen = b""
    deadline = time.monotonic() + timeout_s
    with contextlib.suppress(OSError):  # EIO: the other end is closed
        while time.monotonic() < deadline:
            if select.select([ours], [], [], 0.1)[0]:
                part = os.read(ours, 65536)
                if not part:
                    break
                screen += part
    os.close(ours)
    return process.wait(10), screen.decode(errors="replace")


class Screen:
    """Collects the output that programs write to a terminal, as it arrives."""

    def __init__(self, columns: int = 80) -> None:
        self._ours, self.theirs = open_terminal(columns)
        self._written = b""
        self._reading = threading.Thread(target=self._read, daemon=True)
        self._reading.start()

    def _read(self) -> None:
        with contextlib.suppress(OSError):  # EIO: the other end is closed
            while part := os.read(self._ours, 65536):
                self._written += part

    @property
    def echoes(self) -> bool:
        return bool(termios.tcgetattr(self.theirs)[3] & termios.ECHO)

    def type(self, keys: str) -> None:
        os.write(self._ours, keys.encode())

    def text(self) -> str:
        """Return all output as a user would copy it."""
        return "\n".join(copied(self._written.decode(errors="replace")))

    def close(self) -> None:
        """Close the terminal. Call this after the programs have exited."""
        os.close(self.theirs)
        self._reading.join(10)
        os.close(self._ours)


def copied(screen: str) -> list[str]:
    """Return the lines that a user would copy, without control sequences. Soft-wrapped rows form one line."""
    return [line.rstrip() for line in _CONTROL.sub("", screen).replace("\r", "").split("\n")]


def find_output(shown: str, text: str) -> int:
    """Return the position in `text` after all lines of `shown` in order, or -1.

    Numbers, IDs and spacing may differ, and `…` matches the rest of a word.
    """
    place = 0
    for line in shown.splitlines():
        words = (r"\S+".join(map(re.escape, _VARIABLE.split(word))) for word in line.split())
        found = re.compile(r"\s+".join(words)).search(text, place)
        if found is None:
            return -1
        place = found.end()
    return place
