"""Finds the node from inside a step."""

import os
from pathlib import Path


def node_pid() -> int:
    """Return the PID of the node that runs this step. A forked runner's parent is its template, not the node."""
    pid = os.getppid()
    while b"node.worker." in Path(f"/proc/{pid}/cmdline").read_bytes():
        pid = int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])
    return pid
