"""Measures large values on three real nodes: the time of each stage, and the leader's memory.

    python -m benchmarks.features.payloads --megabytes 50 --rounds 3

- upload: PUT of a text through a follower, until a majority has synced it
- steps: an execution that shifts the text twice and measures it, storing two results of the same size
- download: GET of the result

It also reports the p50 latency of an execution with one input and two results, for sizes below and above 32 KiB. From
that size, a value is stored outside the Raft log.

The leader's RSS is sampled every 5 ms. `growth` is its peak minus its value before the round.
"""

from __future__ import annotations

import argparse
import itertools
import statistics
import time
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.harness.report import machine
from tests.process.single_node.test_payloads import MIB, OPTIONS, Peak, get, put, run, text_of
from tests.support.nodes.cluster_process import Cluster, running_cluster


def measure_large_value(cluster: Cluster, size: int, rounds: int) -> None:
    """Time the upload, the steps, and the download."""
    leader = cluster.leader()
    via = next(node for node in cluster.alive() if node is not leader)
    run(via, ["shift", "measure"], {"value": text_of(200_000, 1)})
    print(
        f"{'round':>5} {'upload s':>9} {'steps s':>9} {'download s':>11} {'leader RSS MiB':>15} {'growth MiB':>11}"
    )
    for number in range(rounds):
        body = text_of(size, 100 + number).encode()
        with Peak(leader) as peak:
            times = [time.perf_counter()]
            name = put(via, body, "text/plain")["payload"]
            times.append(time.perf_counter())
            view = run(via, ["shift", "shift", "measure"], {"value": {"$payload": name}}, 120.0)
            times.append(time.perf_counter())
            assert len(get(via, view["node_results"]["s1"]["$payload"], "?format=text")) == size
            times.append(time.perf_counter())
        legs = [later - earlier for earlier, later in itertools.pairwise(times)]
        print(
            f"{number:>5} {legs[0]:>9.2f} {legs[1]:>9.2f} {legs[2]:>11.2f} {peak.before / MIB:>15.1f} "
            f"{peak.growth / MIB:>11.1f}"
        )


def measure_latency(cluster: Cluster, size: int) -> None:
    """Print the p50 latency of an execution with one input and two results of `size` bytes."""
    node = cluster.leader()
    took = []
    for number in range(30):
        text = text_of(size, 1000 * size + number)
        began = time.perf_counter()
        run(node, ["shift"], {"value": text})
        took.append(time.perf_counter() - began)
    print(f"{size:>9} bytes: p50 {statistics.median(took) * 1000:6.1f} ms, max {max(took) * 1000:6.1f} ms")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--megabytes", type=float, default=50.0)
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    print(machine())
    with (
        TemporaryDirectory() as directory,
        running_cluster(Path(directory), voters=3, workers=0, options=OPTIONS) as cluster,
    ):
        measure_large_value(cluster, int(arguments.megabytes * 1_000_000), arguments.rounds)
        for size in (1_000, 30_000, 40_000, 300_000, 2_000_000):
            measure_latency(cluster, size)


if __name__ == "__main__":
    main()
