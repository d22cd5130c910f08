"""Compares five nodes in three regions with a five-node etcd, run in turn on the same hosts and delays.

    python -m benchmarks.features.regions [--quick] [--losses 9] [--json FILE] [--dir DIR] [--install]

The layout is 2-2-1 with round trips of 80, 150, and 200 ms, in network namespaces (needs root). The client has no added
delay to any node.

Commit latency is the median of sequential 100-byte writes at the leader. The target is at most 1.1 times etcd's.

For the failover pause, the leader's region is cut off without closing any connection. The two nodes of the second
region get a new write every 20 ms. The pause lasts until the first response to a write that started after the cut. The
target is a median no longer than etcd's. This is the worst of the three region losses, because the remaining regions
are 200 ms apart and all their voters are needed.

etcd uses its defaults: heartbeats every 100 ms, an election timeout of 1 to 2 s, and no TLS. Its tuning guide
recommends ten round trips (2 to 4 s), which would lengthen its pause. Our nodes use TLS between them.

The exit status is 0 if both targets are met, 1 if one is missed, and 2 if the measurement could not run.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import os
import shutil
import signal
import statistics
import sys
import tempfile
import time
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final

from rich.console import Console
from rich.table import Table

from benchmarks.components.raft import install_etcd
from benchmarks.features import regions_measurements as measures
from benchmarks.features.regions_etcd import SETTLE_S, etcd
from benchmarks.features.regions_measurements import System
from benchmarks.harness.load_client import UnexpectedResponse, post
from benchmarks.harness.project import file_of
from benchmarks.harness.report import machine
from benchmarks.harness.workloads import Workload, effectful_chain, one_task, registration, start_body
from tests.support.rigs.regions_rig import LabRefused, Layout, Network, NodeTrouble, Rig, rig

LAYOUT: Final = Layout((2, 2, 1), (80.0, 150.0, 200.0))
HOSTS: Final = (1, 2, 3, 4, 5)
LEADER: Final = 1
COMMIT_RATIO_MAX: Final = 1.1
PAUSE_RATIO_MAX: Final = 1.0
STEADY_PER_S: Final = 100
WAITING: Final = 900
"""The number of concurrent clients for throughput. At 80 ms per write, they can reach 11,000 writes per second."""


@dataclass
class Figures:
    """The results for one system, in seconds and counts per second. `near` is measured without network delays."""

    name: str
    commit_s: float = 0.0
    steady_commit_s: float = 0.0
    pauses_s: list[float] = field(default_factory=list)
    far: dict[str, float] = field(default_factory=dict)
    near: dict[str, float] = field(default_factory=dict)


class ThaiyyalSystem:
    """The `System` adapter for Thaiyyal Node."""

    name = "thaiyyal-node"

    def __init__(self, cluster: Rig) -> None:
        self._rig = cluster
        self.port = int(cluster.nodes.all[0].api.rpartition(":")[2])

    def write(self) -> bytes:
        request = self.request("/v1/kv/k", json.dumps({"value": "x" * 100}).encode())
        return b"PUT" + request.removeprefix(b"POST")

    def request(self, path: str, body: bytes) -> bytes:
        line = b"\r\nAuthorization: Bearer %b\r\n" % self._rig.token.encode()
        return post(path, body).replace(b"\r\n", line, 1)

    def lead_from(self, host: int) -> None:
        wanted, deadline = self._rig.nodes.at(host), time.monotonic() + SETTLE_S
        while time.monotonic() < deadline:
            with contextlib.suppress(OSError):  # no leader at the moment, or the transfer target still lags
                logs = [node.ask("GET", "/v1/status")["raft"] for node in self._rig.nodes.all]
                view = wanted.ask("GET", "/v1/cluster")
                is_whole = view["voters_live"] == view["members_up"] == len(HOSTS)
                if is_whole and len({(log["leader_id"], log["commit_index"]) for log in logs}) == 1:
                    if view["leader_id"] == wanted.id:
                        return
                    wanted.ask("POST", "/v1/cluster/leadership", {"to": wanted.id})
            time.sleep(0.2)
        raise RuntimeError(f"the nodes did not come together within {SETTLE_S:g} s:\n{wanted.log_end()}")

    def executions(self, workload: Workload, *, in_flight: int, seconds: float) -> tuple[float, float]:
        """Return (median start-to-result seconds, executions per second)."""
        self._rig.nodes.at(LEADER).ask("POST", "/v1/workflows", json.loads(registration(workload)))
        request = self.request("/v1/executions", start_body(workload, wait_s=30))
        load = measures.RetryingLoad(request, statuses=(200,), must_hold=workload.holds)
        address = self._rig.network.address(LEADER)
        took_s = asyncio.run(load.run(address, self.port, in_flight=in_flight, seconds=seconds))
        return statistics.median(load.latencies), len(load.latencies) / took_s


def set_delays(net: Network, *, on: bool) -> None:
    net.spread(net.regions, LAYOUT.round_trips() if on else {})


def measure(system: System, net: Network, options: argparse.Namespace) -> Figures:
    """Measure one system. The figures that have targets come first, while the cluster is still fresh."""
    figures, leader, seconds = Figures(system.name), net.address(LEADER), options.seconds
    home, second = LAYOUT.names[:2]
    system.lead_from(LEADER)
    figures.commit_s, _ = asyncio.run(measures.writes(system, leader, in_flight=1, seconds=2 * seconds))
    figures.steady_commit_s = asyncio.run(
        measures.steady_writes(system, leader, per_s=STEADY_PER_S, seconds=seconds)
    )
    others = [net.address(host) for host in net.hosts_in(second)]
    for _ in range(options.losses):
        figures.pauses_s.append(asyncio.run(measures.pause(system, others, lambda: net.cut_region(home))))
        print(f"{system.name}: a pause of {figures.pauses_s[-1]:.2f} s", file=sys.stderr)
        net.heal()
        system.lead_from(LEADER)
    for found in (figures.far, figures.near):
        if found is figures.near:
            set_delays(net, on=False)
            time.sleep(2 * seconds)  # let the nodes measure the shorter round trips
            system.lead_from(LEADER)
        if isinstance(system, ThaiyyalSystem):
            found["chain_s"], _ = system.executions(effectful_chain(2), in_flight=1, seconds=seconds)
            _, found["executions_per_s"] = system.executions(one_task(2), in_flight=WAITING, seconds=seconds)
        _, found["writes_per_s"] = asyncio.run(
            measures.writes(system, leader, in_flight=WAITING, seconds=seconds)
        )
    set_delays(net, on=True)
    return figures


def measure_both(binary: str, directory: Path, options: argparse.Namespace) -> tuple[Figures, Figures]:
    steps = ("--slots", "2")
    with rig(
        directory / "ours", voters=LAYOUT.voters, round_trips_ms=LAYOUT.round_trips_ms, step_options=steps
    ) as cluster:
        cluster.leader().apply([file_of("benchmarks.steps")])
        ours = measure(ThaiyyalSystem(cluster), cluster.network, options)
        cluster.nodes.close()
        with etcd(binary, cluster.network, HOSTS, directory / "etcd") as reference:
            return ours, measure(reference, cluster.network, options)


def verdict(ours: Figures, reference: Figures) -> tuple[bool, str]:
    """Return whether both targets are met, and a summary line."""
    commit = ours.commit_s / reference.commit_s
    pause = statistics.median(ours.pauses_s) / statistics.median(reference.pauses_s)
    holds = commit <= COMMIT_RATIO_MAX and pause <= PAUSE_RATIO_MAX
    return holds, (
        f"{'holds' if holds else 'FAILS'}: a commit takes {commit:.2f} times as long as etcd's (at most "
        f"{COMMIT_RATIO_MAX:g}), the pause after a loss {pause:.2f} times (at most {PAUSE_RATIO_MAX:g})"
    )


def show(*systems: Figures) -> None:
    table = Table("", *(each.name for each in systems), title=LAYOUT.words())
    table.add_row("a commit, one at a time", *(f"{each.commit_s * 1e3:.1f} ms" for each in systems))
    table.add_row(
        f"a commit, {STEADY_PER_S} a second", *(f"{each.steady_commit_s * 1e3:.1f} ms" for each in systems)
    )
    table.add_row(
        f"pause after a loss: median of {len(systems[0].pauses_s)} (least to most)",
        *(
            f"{statistics.median(p):.2f} s ({min(p):.2f} to {max(p):.2f})"
            for p in (s.pauses_s for s in systems)
        ),
    )
    for key, what, form in (
        ("writes_per_s", f"writes a second, {WAITING} waiting", "{:,.0f}"),
        ("executions_per_s", f"executions of one step a second, {WAITING} waiting", "{:,.0f}"),
        ("chain_s", "a chain of ten steps that write", "{:.3f} s"),
    ):
        cells = (
            f"{form.format(each.far[key])}; {form.format(each.near[key])}" if key in each.far else ""
            for each in systems
        )
        table.add_row(f"{what}: with delays; without", *cells)
    Console(width=140).print(table)
    print(
        "All nodes, the switch between them and the client share this machine's cores, which bound the throughputs."
    )


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.features.regions", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--quick", action="store_true", help="three losses, and shorter loads")
    parser.add_argument("--losses", type=int, help="of the leader's region, for each system (default: 9)")
    parser.add_argument("--json", type=Path)
    parser.add_argument(
        "--dir", help="where the data directories go (default: the system's temporary directory)"
    )
    parser.add_argument(
        "--install", action="store_true", help="install Debian's etcd-server if etcd is absent"
    )
    options = parser.parse_args()
    options.seconds = 2.0 if options.quick else 5.0
    if options.losses is None:
        options.losses = 3 if options.quick else 9
    if options.losses < 1:
        parser.error("--losses is at least 1")
    if options.install and shutil.which("etcd") is None:
        install_etcd()
    binary = shutil.which("etcd")
    if binary is None:
        print(
            "not measured: etcd is not installed. As root on Debian, --install installs it; or put it on PATH"
        )
        return 2
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # also stops child processes
    before = machine()
    try:
        with tempfile.TemporaryDirectory(prefix="regions-benchmark-", dir=options.dir) as directory:
            ours, reference = measure_both(binary, Path(directory), options)
    except (LabRefused, NodeTrouble, UnexpectedResponse, RuntimeError, OSError, KeyboardInterrupt) as error:
        print(f"not measured: {str(error) or 'it was stopped'}")
        return 2
    show(ours, reference)
    if options.json:
        report = {
            "machine": before,
            "load_after": os.getloadavg()[0],
            "systems": [asdict(ours), asdict(reference)],
        }
        options.json.write_text(json.dumps(report, indent=1))
    holds, line = verdict(ours, reference)
    print(line)
    return 0 if holds else 1


if __name__ == "__main__":
    sys.exit(main())
