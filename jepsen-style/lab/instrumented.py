"""A node as the lab starts it: what users run, and some things more.

    python jepsen-style/lab/instrumented.py none|BROKEN start …       BROKEN: a name of ../broken.py

- Its log is cut after 80 entries, in regions 300 (LAB_LOG_ENTRIES), so that snapshots are made, sent and installed, and
  segments dropped, many times in a minute and under every fault. 0: as users have it.
- With LAB_STABLE_S a node that has caught up votes after so many seconds, not after ten.
- With LAB_HOST, a network namespace, it goes there first.
- SIGUSR1: the next write to the log or to a snapshot ends in its middle, by kill -9.
- SIGUSR2: the names of its asyncio tasks are in the file LAB_TASKS a moment later.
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
CHUNK_BYTES: Final = (
    64 << 10
)  # a snapshot of the lab's small state is sent in several pieces; not between regions


def _name_of(task: asyncio.Task[Any]) -> str:
    """For one without a name: what it runs."""
    name = task.get_name()
    return getattr(task.get_coro(), "__qualname__", name) if name.startswith("Task-") else name


def dump_tasks(*_: object) -> None:
    """How many tasks there are of each name, without the ids and numbers in it."""
    names = Counter(re.sub(r"[0-9a-f]{6,}|[0-9]+", "#", _name_of(task)) for task in asyncio.all_tasks())
    path = Path(os.environ["LAB_TASKS"])
    path.with_suffix(".new").write_text(json.dumps(names))
    path.with_suffix(".new").rename(path)


def die_in_next_write(*_: object) -> None:
    """Half of it is written."""
    from raft.files import LocalFiles

    def write_at(self: Any, descriptor: int, parts: Sequence[bytes], offset: int) -> None:
        content = b"".join(parts)
        os.pwrite(descriptor, content[: len(content) // 2], offset)
        os.kill(os.getpid(), signal.SIGKILL)

    LocalFiles.write_at = write_at  # type: ignore[method-assign]


def snapshot_often(entries: int) -> None:
    """By the settings of Raft, which no option of the command sets."""
    import node.process.main

    original = node.process.main.run_peer

    def run_peer(settings: Any, **options: Any) -> None:
        chunk_bytes = settings.raft.snapshot_chunk_bytes if "--region" in sys.argv else CHUNK_BYTES
        raft = replace(settings.raft, snapshot_log_entries=entries, snapshot_chunk_bytes=chunk_bytes)
        original(replace(settings, raft=raft), **options)

    node.process.main.run_peer = run_peer


def vote_soon(stable_s: float) -> None:
    """By the defaults of the autopilot, which no option of the command sets."""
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
