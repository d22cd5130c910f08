"""A step that attempts operations that should be forbidden, and reports the outcome of each."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

from thaiyyal import step_type


def _tried(what: Callable[[], Any]) -> str:
    try:
        what()
    except OSError as error:
        return os.strerror(error.errno or 0)
    return "allowed"


@step_type("pry", effect="read")
def pry(value: Any = None, *, node: int, data_dir: str, files: list[str]) -> dict[str, Any]:
    """`files`: below the data directory."""
    status = dict(
        line.split(":\t") for line in Path("/proc/self/status").read_text().splitlines() if ":\t" in line
    )
    return {
        "uid": float(os.getuid()),
        "no_new_privileges": status["NoNewPrivs"],
        "leads_its_group": os.getpgrp() == os.getpid(),
        "environment": sorted(os.environ),
        "list": _tried(lambda: os.listdir(data_dir)),
        "files": {name: _tried(Path(data_dir, name).read_bytes) for name in files},
        "memory": _tried(lambda: open(f"/proc/{node}/mem", "rb").close()),
        "first environment": _tried(Path(f"/proc/{node}/environ").read_bytes),
        "signal": _tried(lambda: os.kill(node, 0)),
        "payloads by their descriptor": _tried(
            lambda: [os.listdir(f"/proc/self/fd/{name}/..") for name in os.listdir("/proc/self/fd")]
        ),
        "value": value,
    }
