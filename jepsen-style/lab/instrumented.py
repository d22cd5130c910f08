"""Starts a normal node with extra instrumentation for the lab.

    python jepsen-style/lab/instrumented.py none|BROKEN start …       BROKEN: a bug from ../broken.py

- LAB_LOG_ENTRIES compacts the log after that many entries: 80, or 300 with regions. Snapshots are then created, sent,
  and installed, and segments dropped, many times a minute under every fault. 0 keeps the default.
- LAB_STABLE_S is the time after which a caught-up node becomes a voter, instead of ten seconds.
- LAB_HOST is a network namespace to enter first.
- SIGUSR1 makes the node kill itself halfway through its next log or snapshot write.
- SIGUSR2 makes it write the names of its asyncio tasks to the file LAB_TASKS.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

LAB: Final = Path(__file__).resolve().parent
# splits even the lab's small snapshots into chunks; not used with regions
CHUNK_BYTES: Final = 64 << 10


def _name_of(task: asyncio.Task[Any]) -> str:
    """Return the task's name, or its coroutine's name if it has none."""
    name = task.get_name()
    return getattr(task.get_coro(), "__qualname__", name) if name.startswith("Task-") else name


def dump_tasks(*_: object) -> None:
    """Write the number of tasks per name to LAB_TASKS, with ids and numbers removed from the names."""
    names = Counter(re.sub(r"[0-9a-f]{6,}|[0-9]+", "#", _name_of(task)) for task in asyncio.all_tasks())
    path = Path(os.environ["LAB_TASKS"])
    path.with_suffix(".new").write_text(json.dumps(names))
    path.with_suffix(".new").rename(path)


def die_in_next_write(*_: object) -> None:
    """Make the next Raft file write stop halfway and kill the process."""
    from raft.files import LocalFiles

    def write_at(self: Any, descriptor: int, parts: Sequence[bytes], offset: int) -> None:
        content = b"".join(parts)
        os.pwrite(descriptor, content[: len(content) // 2], offset)
        os.kill(os.getpid(), signal.SIGKILL)

    LocalFiles.write_at = write_at  # type: ignore[method-assign]


def snapshot_often(entries: int) -> None:
    """Patch the Raft snapshot settings, which have no command-line option."""
    import node.process.main

    original = node.process.main.run_peer

    def run_peer(settings: Any, **options: Any) -> None:
        chunk_bytes = settings.raft.snapshot_chunk_bytes if "--region" in sys.argv else CHUNK_BYTES
        raft = replace(settings.raft, snapshot_log_entries=entries, snapshot_chunk_bytes=chunk_bytes)
        original(replace(settings, raft=raft), **options)

    node.process.main.run_peer = run_peer


def vote_soon(stable_s: float) -> None:
    """Patch the autopilot's stabilization time, which has no command-line option."""
    from node.cluster.membership.autopilot import AutopilotSettings

    AutopilotSettings.__init__.__kwdefaults__.update(stable_s=stable_s, first_stable_s=stable_s)


if __name__ == "__main__":
    sys.path[:1] = str(LAB.parent), str(LAB.parent.parent)
    if host := os.environ.pop("LAB_HOST", ""):
        from lab.switch import enter

        enter(os.open(host, os.O_RDONLY))
    signal.signal(signal.SIGUSR1, die_in_next_write)
    signal.signal(signal.SIGUSR2, dump_tasks)
    if sys.argv[1] != "none":
        from broken import BREAKS

        BREAKS[sys.argv[1]]()
    if entries := int(os.environ["LAB_LOG_ENTRIES"]):
        snapshot_often(entries)
    if stable_s := os.environ.get("LAB_STABLE_S"):
        vote_soon(float(stable_s))
    from cli.main import main

    main(sys.argv[2:])
