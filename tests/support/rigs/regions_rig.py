"""Runs five real nodes in three regions, each on its own virtual host (jepsen-style/lab/rig.py).

The regions have 2, 2 and 1 nodes, and are 80, 150 and 200 ms apart.

    with regions(tmp_path) as rig, rig.client(rig.node("us-east")) as client:
        rig.lose("eu-west")
        assert client.run(WORKFLOW).status == "completed"
        rig.heal()
        assert "survives" in rig.command(rig.node("eu-west"), "regions").stdout

Only these nodes are reachable inside the block, so run commands with `rig.command` instead of `run_cli`. Benchmarks use
`rig`, which raises `LabRefused` where `regions` skips the test. `network` and `Layout` provide hosts without nodes.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[3] / "jepsen-style"))

from lab.layout import Layout
from lab.network import LabRefused, Network, network
from lab.nodes import Node, Nodes, NodeTrouble, wait_until
from lab.rig import Rig, rig
from lab.switch import enter

__all__ = [
    "LabRefused",
    "Layout",
    "Network",
    "Node",
    "NodeTrouble",
    "Nodes",
    "Rig",
    "enter",
    "network",
    "regions",
    "rig",
    "wait_until",
]


@contextlib.contextmanager
def regions(directory: Path, **how: Any) -> Iterator[Rig]:
    """Enter `rig`, or skip the test with the reason if this machine does not support it."""
    import pytest

    with contextlib.ExitStack() as stack:
        try:
            made = stack.enter_context(rig(directory, **how))
        except LabRefused as error:
            pytest.skip(f"regions on hosts of their own are not possible here: {error}")
        yield made
