"""Compares the latency of a tenant with data residency with that of a cluster without regions.

    python -m benchmarks.features.regions_residency [--quick] [--dir DIR]

Both clusters have six nodes in network namespaces (needs root), and run in turn. The first has no regions and no
delays. The second has 3, 2 and 1 nodes in regions that are 80 ms apart, and the tenant's partition stays in the region
with three nodes. The leader of `default` is moved to another region, so any step that needs it is visible.

Each figure is the mean latency of sequential requests with an API token, over the three nodes that vote for the
tenant's log. A mean also shows a rare request to another region. The target is at most 1.3 times the latency without
regions. The exit status is 0 if it is met, 1 if it is missed, and 2 if the measurement could not run.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import signal
import statistics
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final
from urllib.request import Request, urlopen

from rich.console import Console
from rich.table import Table

from benchmarks.harness.load_client import Load, UnexpectedResponse, post
from benchmarks.harness.project import file_of
from benchmarks.harness.workloads import effectful_chain, one_task, registration, start_body
from tests.support.rigs.regions_rig import LabRefused, Node, Nodes, NodeTrouble, Rig, network, rig, wait_until

RATIO_MAX: Final = 1.3
TENANT: Final = "shop"
_STEPS: Final = ("--slots", "2")
_SETTLE_S: Final = 120.0


def measure(nodes: list[Node], seconds: float) -> dict[str, float]:
    """Return the mean latency of each workload in seconds, over these nodes."""
    nodes[0].apply([file_of("benchmarks.steps")])
    access = {"name": "benchmark", "role": "admin", "tenant": TENANT}
    login = "Bearer " + nodes[0].ask("POST", "/v1/access/tokens", access)["text"]

    def request(path: str, body: bytes) -> bytes:
        return post(path, body).replace(b"\r\n", b"\r\nAuthorization: %b\r\n" % login.encode(), 1)

    write = request("/v1/kv/k", json.dumps({"value": "x" * 100}).encode())
    loads = {"a key-value write": (b"PUT" + write.removeprefix(b"POST"), b'"revision"')}
    for name, workload in (("one step", one_task(2)), ("ten steps in a chain", effectful_chain(2))):
        headers = {"Authorization": login, "Content-Type": "application/json"}
        urlopen(Request(nodes[0].api + "/v1/workflows", registration(workload), headers), timeout=30).close()
        loads[name] = request("/v1/executions", start_body(workload, wait_s=30)), workload.holds

    def mean_s(node: Node, sent: bytes, must_hold: bytes) -> float:
        host, _, port = node.api.removeprefix("http://").rpartition(":")
        for duration_s in (1.0, seconds):  # The first pass starts the runners.
            load = Load(sent, statuses=(200,), must_hold=must_hold)
            asyncio.run(load.run(host, int(port), in_flight=1, seconds=duration_s))
        return statistics.mean(load.latencies)

    return {name: statistics.mean(mean_s(node, *load) for node in nodes) for name, load in loads.items()}


def without_regions(directory: Path, seconds: float) -> dict[str, float]:
    with network(7, seed=1) as net:
        nodes = Nodes(net, directory, voters=3, workers=3, step_options=_STEPS)
        try:
            nodes.form()
            return measure(nodes.voters, seconds)
        finally:
            nodes.close()


def within_one_region(directory: Path, seconds: float) -> dict[str, float]:
    with rig(directory, round_trips_ms=(80.0, 80.0, 80.0), witness=False, step_options=_STEPS) as cluster:
        cluster.join("eu-west")
        _place_tenant(cluster)
        return measure(cluster.nodes.in_region("eu-west"), seconds)


def _place_tenant(cluster: Rig) -> None:
    node = cluster.node("eu-west")

    def until(what: str, method: str, path: str, body: Any, is_done: Callable[[Any], bool] = bool) -> None:
        wait_until(lambda: is_done(node.ask(method, path, body)), _SETTLE_S, what, node)

    def has_formed(found: Any) -> bool:
        return any(each["name"] == "eu" and each["survives"] == "node" for each in found["partitions"])

    until("no partition", "POST", "/v1/cluster/partitions", {"name": "eu", "within": ["eu-west"]})
    until("the partition does not form", "GET", "/v1/cluster/partitions", None, has_formed)
    node.ask("POST", f"/v1/tenants/{TENANT}/move", {"to": "eu"})
    until("the tenant does not move", "GET", f"/v1/tenants/{TENANT}", None, lambda it: it["move"]["ended_at"])
    until("the leader does not move", "POST", "/v1/cluster/leadership", {"to": cluster.node("us-east").id})


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.features.regions_residency", description=__doc__
    )
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--quick", action="store_true", help="shorter loads")
    parser.add_argument("--dir", help="where the data directories go (default: the temporary directory)")
    options = parser.parse_args()
    seconds = 1.0 if options.quick else 6.0  # longer than a node caches a token
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # also stops child processes
    try:
        with tempfile.TemporaryDirectory(prefix="residency-benchmark-", dir=options.dir) as directory:
            plain = without_regions(Path(directory, "plain"), seconds)
            within = within_one_region(Path(directory, "within"), seconds)
    except (LabRefused, NodeTrouble, UnexpectedResponse, RuntimeError, OSError, KeyboardInterrupt) as error:
        print(f"not measured: {str(error) or 'it was stopped'}")
        return 2
    table = Table("", "without regions", "--within, 80 ms between regions", "ratio")
    for name, took_s in plain.items():
        table.add_row(
            name, f"{took_s * 1e3:.1f} ms", f"{within[name] * 1e3:.1f} ms", f"{within[name] / took_s:.2f}"
        )
    Console(width=140).print(table)
    worst = max(within[name] / took_s for name, took_s in plain.items())
    print(
        f"{'holds' if worst <= RATIO_MAX else 'FAILS'}: the highest ratio is {worst:.2f} (at most {RATIO_MAX:g})"
    )
    return 0 if worst <= RATIO_MAX else 1


if __name__ == "__main__":
    sys.exit(main())
