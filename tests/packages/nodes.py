"""Runs a real cluster that has our packages installed and may connect to the test servers."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from node.identity.master_keys import new_key_text
from tests.packages.wheel_folders import wheels_of
from tests.support.nodes.cluster_process import Cluster, running_cluster

ECHO = {
    "language": 2,
    "nodes": [{"id": "echo", "type": "expression", "data": {"expression": "inputs.n"}}],
    "edges": [],
}


@contextmanager
def nodes_with(folder: Path, *packages: str, voters: int = 3) -> Iterator[Cluster]:
    key = folder / "master.key"
    key.touch(0o600)
    key.write_text(new_key_text(os.urandom(32)))
    options = ("--slots", "1", "--allow-localhost", "--master-key-file", str(key))
    with running_cluster(folder, voters=voters, options=options) as cluster:
        with cluster.client() as client:
            for name in packages:
                client.packages.add(sorted(wheels_of(name, folder / "wheels").iterdir()))
        yield cluster
