"""Detects resource leaks by comparing a node's open files, memory, and asyncio tasks before and after the load."""

from __future__ import annotations

import json
import signal
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from benchmarks.harness.report import descendants_of
from lab.nodes import CLUSTER_PORT, Node

FILES_MORE_MAX: Final = 24  # a leader has more peer connections, and SQLite opens readers on demand
FILES_PER_RUNNER: Final = 6  # four channels, a process descriptor and a shared page
TASKS_MORE_MAX: Final = 12
MEMORY_MAX: Final = 320 << 20  # a new node uses 80 MiB, and must stay below this under any load
SERVING: Final = ("RequestHandler.start", "RequestHandler._handle_request")
CALM_S: Final = 15.0
ANSWER_S: Final = 5.0


@dataclass(frozen=True, slots=True)
class Health:
    """The resource use of one node process, excluding its runners."""

    files: int
    memory_bytes: int
    tasks: Counter[str]  # by name, without numbers


def read_health(node: Node) -> Health:
    """Read the node's resource use. Raises `OSError` if its process has exited."""
    assert node.process is not None
    node.tasks_path.unlink(missing_ok=True)
    node.signal(signal.SIGUSR2)
    process = Path("/proc", str(node.process.pid))
    pages = int((process / "statm").read_text().split()[1])
    until = time.monotonic() + ANSWER_S
    while not node.tasks_path.exists() and time.monotonic() < until:
        time.sleep(0.01)
    tasks = Counter(json.loads(node.tasks_path.read_text()))
    # Which of two peers accepts their connection is random, so ignore its handler tasks. Leaked connections still show
    # up as open files.
    tasks -= Counter(dict.fromkeys(SERVING, _inbound_connections(process)))
    # Runners start on demand and stay for a while. The descriptors of one that has exited still count.
    runners = sum(b"node.worker" in _command_line(pid) for pid in descendants_of(node.process.pid))
    return Health(len(list((process / "fd").iterdir())) - runners * FILES_PER_RUNNER, pages * 4096, tasks)


def _command_line(pid: int) -> bytes:
    try:
        return Path("/proc", str(pid), "cmdline").read_bytes()
    except OSError:  # The process has just exited.
        return b""


def _inbound_connections(process: Path) -> int:
    """Count the established connections on the node's cluster port."""
    rows = [line.split() for line in (process / "net" / "tcp").read_text().splitlines()[1:]]
    return sum(row[1].endswith(f":{CLUSTER_PORT:04X}") and row[3] == "01" for row in rows)


def find_leaks(nodes: Sequence[Node], before: Sequence[Health], partitions: int = 1) -> list[str]:
    """Return a message for each node that still exceeds a limit, or far exceeds the earlier maximum, after a quiet
    period. The allowances for files and tasks apply to each partition, which starts its runners on demand.
    """
    files = max(health.files for health in before) + FILES_MORE_MAX * partitions
    most: Counter[str] = Counter()
    for health in before:
        most |= health.tasks
    until = time.monotonic() + CALM_S
    while True:
        wrong = []
        for node in nodes:
            now = read_health(node)
            more = now.tasks - most
            if now.files > files:
                wrong.append(f"node {node.host} has {now.files} open files; {files} is the bound")
            if now.memory_bytes > MEMORY_MAX:
                wrong.append(
                    f"node {node.host} has {now.memory_bytes >> 20} MiB; {MEMORY_MAX >> 20} is the bound"
                )
            if more.total() > TASKS_MORE_MAX * partitions:
                wrong.append(f"node {node.host} has {more.total()} tasks more: {dict(more.most_common(5))}")
        if not wrong or time.monotonic() > until:
            return wrong
        time.sleep(0.5)
