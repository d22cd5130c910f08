"""Node processes that a command starts on this machine: they end with it, and their logs are read when they fail."""

from __future__ import annotations

import ctypes
import json
import os
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

START_NODE: Final = (sys.executable, "-P", "-m", "cli.main", "start")
"""The command that starts a node. `-P` prevents imports from the working directory. Use `node_environment` with it."""
_LOG_TAIL_LINES: Final = 15
_PR_SET_PDEATHSIG: Final = 1


def parent_death_hook() -> Callable[[], None] | None:
    """For a child between fork and exec: the system ends it in order (SIGTERM) when this process is gone, killed too.
    None where that cannot be had: Linux has it."""
    if sys.platform != "linux":
        return None
    libc, parent = ctypes.CDLL(None), os.getpid()

    def arm() -> None:
        libc.prctl(_PR_SET_PDEATHSIG, int(signal.SIGTERM), 0, 0, 0)
        if os.getppid() != parent:  # it died before the signal was armed
            os._exit(1)

    return arm


def node_environment(token: str | None) -> dict[str, str]:
    """For `start` as a child: what the user has set for the node of this machine is not for this one. The token stands
    here and not on the command line, which `ps` shows to everybody."""
    from cli.server.settings import CONFIG_VARIABLE, NO_FILE
    from cli.server.start_options import start_settings

    settings = {str(option.envvar) for option in start_settings.settings().values()}
    environment = {name: value for name, value in os.environ.items() if name not in settings}
    environment[CONFIG_VARIABLE] = NO_FILE
    root = str(Path(__file__).parents[2])
    if sys.path[0] == root:  # This is `python -m cli.main` in a source tree, which may not be installed.
        environment["PYTHONPATH"] = os.pathsep.join(filter(None, [root, environment.get("PYTHONPATH")]))
    if token is not None:
        environment["THAIYYAL_TOKEN"] = token
    return environment


def log_tail(log: Path) -> str:
    try:
        lines = log.read_bytes().splitlines()[-_LOG_TAIL_LINES:]
    except OSError:
        return "(no log)"
    return "\n".join(f"  {log_line(line)}" for line in lines)


def log_line(line: bytes) -> str:
    """A line of JSON as people read it."""
    text = line.decode("utf-8", "replace")
    try:
        fields = json.loads(text)
    except ValueError:
        return text
    if not isinstance(fields, dict):
        return text
    usual = ("time", "level", "msg", "event")
    rest = "  ".join(f"{name}={value}" for name, value in fields.items() if name not in usual)
    return "  ".join(part for part in (*(str(fields.get(name, "")) for name in usual[:3]), rest) if part)
