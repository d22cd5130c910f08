"""Runs a node in its own namespaces: as PID 1, like in a container, and with clocks that are far apart."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.nodes.node_process import NodeProcess
from tests.waiting import eventually

LEAVES = {"nodes": [{"id": "a", "type": "leaves_children"}], "edges": []}


@contextmanager
def node_in(tmp_path: Path, *namespace: str) -> Iterator[NodeProcess]:
    """Yield a ready node under unshare(1). Skip the test with the reason if this machine does not support it."""
    unshare = ["unshare", *namespace, "--fork", "--kill-child"]
    if shutil.which("unshare") is None:
        pytest.skip("unshare(1) is not installed")
    tried = subprocess.run([*unshare, "true"], capture_output=True, text=True)
    if tried.returncode != 0:
        pytest.skip(f"no namespaces here (root makes them): {tried.stderr.strip()}")
    node = NodeProcess(tmp_path / "data", "--slots", "1", "--load", "tests.process.orphan_process_steps")
    node.program = (*unshare, sys.executable, "-m", "cli.main")
    try:
        yield node.start()
    finally:
        if node.process is not None and node.process.poll() is None:
            node.kill()


def children_of(parent: int) -> list[int]:
    return [pid for pid, (_, of) in processes().items() if of == parent]


def processes() -> dict[int, tuple[str, int]]:
    """Map the pid of every process to its state and parent pid."""
    found = {}
    for name in os.listdir("/proc"):
        if name.isdigit():
            try:
                state, parent = Path("/proc", name, "stat").read_text().rpartition(")")[2].split()[:2]
            except OSError:
                continue
            found[int(name)] = (state, int(parent))
    return found


def below(ancestor: int) -> dict[int, str]:
    """Map the pid of each descendant to its state. In a PID namespace, orphans remain descendants of PID 1."""
    known, found = processes(), {}
    for pid in known:
        parent = pid
        while parent in known and parent != ancestor:
            parent = known[parent][1]
        if parent == ancestor and pid != ancestor:
            found[pid] = known[pid][0]
    return found


def test_a_container_has_no_zombie_after_steps_that_leave_children(tmp_path: Path) -> None:
    with node_in(tmp_path, "--pid", "--mount-proc") as node:
        [first] = children_of(node.pid)
        at_rest = len(below(first))
        os.kill(first, signal.SIGTSTP)  # The node must not stop, because nothing could resume it.
        with node.client() as client:
            for _ in range(3):
                assert client.run(LEAVES).status == "completed"
        eventually(lambda: len(below(first)) == at_rest, timeout_s=15, what="all that the steps left is gone")
        assert "Z" not in below(first).values()
        os.kill(first, signal.SIGTERM)
        assert node.wait() == 0, "process 1 passes the signal on, and ends as the node does"
        assert [event["event"] for event in node.events()][-1] == "node.stopped"


def test_writes_run_when_the_boot_time_and_monotonic_clocks_are_a_day_apart(
    tmp_path: Path,
) -> None:
    """The node and its runners must measure a lease with the same clock."""
    with node_in(tmp_path, "--time", "--monotonic", "86400") as node, node.client() as client:
        assert client.run(LEAVES, timeout_s=30).status == "completed"
