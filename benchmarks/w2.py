"""W2: throughput of a chain of 10 effectful tasks. The workflow is in `harness/workloads.py`."""

from __future__ import annotations

from typing import Any

from benchmarks.harness.engine_run import Options, options_of, run, throughput
from benchmarks.harness.node_under_test import Node
from benchmarks.harness.workloads import effectful_chain

TITLE = "W2 chain of 10 effectful tasks"


async def measure(options: Options, node: Node) -> dict[str, Any]:
    return await throughput(effectful_chain(options.language), options, node)


if __name__ == "__main__":
    run(options_of(TITLE), measure, TITLE)
