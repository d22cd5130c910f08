"""W3: throughput of a fan-out to 100 tasks and a join. The workflow is in `harness/workloads.py`."""

from __future__ import annotations

from typing import Any

from benchmarks.harness.engine_run import Options, options_of, run, throughput
from benchmarks.harness.node_under_test import Node
from benchmarks.harness.workloads import fan_out

TITLE = "W3 fan-out to 100 tasks and join"


async def measure(options: Options, node: Node) -> dict[str, Any]:
    return await throughput(fan_out(options.language), options, node)


if __name__ == "__main__":
    run(options_of(TITLE), measure, TITLE)
