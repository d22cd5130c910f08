"""W2p: throughput of a chain of 10 pure steps. The workflow is in `harness/workloads.py`."""

from __future__ import annotations

from typing import Any

from benchmarks.harness.engine_run import Options, options_of, run, throughput
from benchmarks.harness.node_under_test import Node
from benchmarks.harness.workloads import pure_chain

TITLE = "W2p chain of 10 pure steps"


async def measure(options: Options, node: Node) -> dict[str, Any]:
    return await throughput(pure_chain(options.language), options, node)


if __name__ == "__main__":
    run(options_of(TITLE), measure, TITLE)
