"""Runs a five-node etcd on the lab's hosts, for `benchmarks.features.regions`."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final
from urllib.request import ProxyHandler, Request, build_opener

from benchmarks.harness.load_client import post
from tests.support.rigs.regions_rig import Network

PEER_PORT: Final = 2380
SETTLE_S: Final = 60.0
_open: Final = build_opener(ProxyHandler({})).open


class Etcd:
    """The `regions_measurements.System` adapter for etcd."""

    port = 2379

    def __init__(self, binary: str, net: Network, hosts: Sequence[int]) -> None:
        output = subprocess.run([binary, "--version"], capture_output=True, text=True, check=True).stdout
        self.name = "etcd " + output.partition("\n")[0].rpartition(" ")[2]
        self._net = net
        self._hosts = hosts

    def write(self) -> bytes:
        value = base64.b64encode(b"x" * 100).decode()
        return post(
            "/v3/kv/put", json.dumps({"key": base64.b64encode(b"k").decode(), "value": value}).encode()
        )

    def lead_from(self, host: int) -> None:
        deadline, last_state = time.monotonic() + SETTLE_S, "no answer"
        while time.monotonic() < deadline:
            try:
                statuses = {each: self._ask(each, "status", {}) for each in self._hosts}
                ids = {status["header"]["member_id"]: each for each, status in statuses.items()}
                views = {(s.get("leader"), s["raftTerm"], s["raftIndex"]) for s in statuses.values()}
                last_state = f"(leader, term, index): {sorted(views, key=str)}"
                leader = ids.get(statuses[host].get("leader")) if len(views) == 1 else None
                if leader == host:
                    return
                if leader is not None:
                    self._ask(
                        leader, "transfer-leadership", {"targetID": statuses[host]["header"]["member_id"]}
                    )
            except OSError as error:  # not listening yet, or between two leaders
                last_state = str(error)
            time.sleep(0.2)
        raise RuntimeError(f"{self.name} did not come together within {SETTLE_S:g} s: {last_state}")

    def _ask(self, host: int, what: str, body: Any) -> Any:
        url = f"http://{self._net.address(host)}:{self.port}/v3/maintenance/{what}"
        with _open(Request(url, json.dumps(body).encode()), timeout=5) as answer:
            return json.load(answer)


@contextlib.contextmanager
def etcd(binary: str, net: Network, hosts: Sequence[int], directory: Path) -> Iterator[Etcd]:
    """Run etcd with default settings, and stop all its processes on exit."""
    directory.mkdir()
    peers = {host: f"http://{net.address(host)}:{PEER_PORT}" for host in hosts}
    own = {name: value for name, value in os.environ.items() if not name.startswith("ETCD_")}
    processes: list[subprocess.Popen[bytes]] = []
    try:
        for host, peer in peers.items():
            client = f"http://{net.address(host)}:{Etcd.port}"
            command = [
                *net.entering(host), binary, "--name", f"e{host}", "--data-dir", str(directory / f"e{host}"),
                "--logger", "zap", "--log-level", "error",
                "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
                "--listen-client-urls", client, "--advertise-client-urls", client,
                "--initial-cluster", ",".join(f"e{each}={url}" for each, url in peers.items()),
            ]  # fmt: skip
            with (directory / f"e{host}.log").open("wb") as log:
                processes.append(subprocess.Popen(command, env=own, stdout=log, stderr=log))
        yield Etcd(binary, net, hosts)
    finally:
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()
