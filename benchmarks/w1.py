"""W1: throughput of one-task executions. The workflow is in `harness/workloads.py`."""

from __future__ import annotations

from typing import Any

from benchmarks.harness.engine_run import Options, options_of, run, throughput
from benchmarks.harness.node_under_test import Node
from benchmarks.harness.workloads import one_task

TITLE = "W1 one-task executions"


async def measure(options: Options, node: Node) -> dict[str, Any]:
    return await throughput(one_task(options.language), options, node)


if __name__ == "__main__":
    run(options_of(TITLE), measure, TITLE)
