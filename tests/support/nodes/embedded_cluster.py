"""Runs one voter and its workers inside the test process, for tests of requests that a worker forwards.

Tests of elections, leases and kill -9 need `tests/support/nodes/cluster_process.py`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from tests.support.nodes.cluster_process import Cluster
from tests.support.nodes.embedded_node import EmbeddedNode


class EmbeddedCluster(Cluster):
    """A cluster of in-process nodes, which all run until the cluster is closed."""

    node_type = EmbeddedNode

    def alive(self) -> list[EmbeddedNode]:
        return list(self.nodes.values())

    def close(self) -> None:
        with ExitStack() as stack:  # The nodes undo their patches, so they must stop in reverse order.
            for node in self.nodes.values():
                stack.callback(node.stop)


@contextmanager
def embedded_cluster(directory: Path, *, workers: int = 0, options: Sequence[str] = ()) -> Iterator[Cluster]:
    """Start the voter `v0` and the workers `w0`, `w1` and so on."""
    with closing(EmbeddedCluster(directory, options=options)) as cluster:
        cluster.add("v0")
        for number in range(workers):
            cluster.add(f"w{number}")
        cluster.wait_formed(voters=1, up=1 + workers)
        yield cluster
