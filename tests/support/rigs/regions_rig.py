"""Five real nodes in three regions, 2-2-1 at 80, 150 and 200 ms, each on a host of its own (jepsen-style/lab/rig.py).

    with regions(tmp_path) as rig, rig.client(rig.node("us-east")) as client:
        rig.lose("eu-west")
        assert client.run(WORKFLOW).status == "completed"
        rig.heal()
        assert "survives" in rig.command(rig.node("eu-west"), "regions").stdout

Inside of the block nothing but these nodes can be reached: run commands by `rig.command`, not by `run_cli`.
Benchmarks take `rig`, which raises LabRefused where `regions` skips; `network` and `Layout` give hosts without nodes.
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
from lab.nodes import Node, NodeTrouble
from lab.rig import Rig, rig
from lab.switch import enter

__all__ = [
    "LabRefused",
    "Layout",
    "Network",
    "Node",
    "NodeTrouble",
    "Rig",
    "enter",
    "network",
    "regions",
    "rig",
]


@contextlib.contextmanager
def regions(directory: Path, **how: Any) -> Iterator[Rig]:
    """See `rig`. Skips the test where the machine does not allow it, and says why."""
    import pytest

    with contextlib.ExitStack() as stack:
        try:
            made = stack.enter_context(rig(directory, **how))
        except LabRefused as error:
            pytest.skip(f"regions on hosts of their own are not possible here: {error}")
        yield made
