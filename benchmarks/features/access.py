"""Measures the CPU cost of API TLS, payload encryption, and authentication on one node.

    python -m benchmarks.features.access [--rounds 10] [--seconds 3]
    python -m benchmarks.features.access --requests      server CPU time of one small request

The metric is the node process's CPU time per W1 execution, because that limits throughput. Each variant is under load
at the same time as the baseline node, so that background noise affects both equally. The median ratios are reported.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import socket
import ssl
import tempfile
import time
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median, quantiles
from typing import Final

import uvloop

from benchmarks.harness.engine_run import WAIT_S, WARM_UP_S, register
from benchmarks.harness.load_client import Load, post
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.report import machine, print_table, process_use
from benchmarks.harness.workloads import one_task, start_body
from node.api.auth.authentication import Authenticator
from node.api.auth.settings import AccessSettings
from node.api.tls import ApiTls
from node.features.queues.queries import ListBreakers
from node.identity.master_keys import new_key_text
from tests.features.access.tokens.test_api import Tokens
from tests.support.nodes.api_server import serve
from tests.support.nodes.embedded_node import Tenant, embedded_node
from tests.unit.api.test_tls import Node as NodeWithIdentity

PLAIN: Final = "login"
VARIANTS: Final = {
    PLAIN: (),
    "login and TLS": ("--api-tls",),
    "login and sealed payloads": ("--encrypt-payloads",),
}
IN_FLIGHT: Final = 32
REQUESTS: Final = 6000


Use = tuple[float, float]
"""CPU microseconds per execution, as (node, runners)."""


async def executions(rounds: int, seconds: float) -> dict[str, list[tuple[Use, Use]]]:
    """Return pairs of (baseline, variant) CPU usage for each variant, measured under simultaneous load."""
    os.environ["THAIYYAL_MASTER_KEY"] = new_key_text(os.urandom(32))
    found: dict[str, list[tuple[Use, Use]]] = {way: [] for way in VARIANTS if way != PLAIN}
    async with AsyncExitStack() as stack:
        nodes: dict[str, Node] = {}
        for way, options in VARIANTS.items():
            nodes[way] = await stack.enter_async_context(
                running_nodes(nodes=1, data_parent=None, slots="1", options=options)
            )
            await register(nodes[way], one_task(2))
            await _load(nodes[way], WARM_UP_S)
        for _ in range(rounds):
            for way, pairs in found.items():
                plain, other = await asyncio.gather(_load(nodes[PLAIN], seconds), _load(nodes[way], seconds))
                pairs.append((plain, other))
    return found


async def _load(node: Node, seconds: float) -> Use:
    workload = one_task(2)
    request = post("/v1/executions", start_body(workload, wait_s=WAIT_S))
    load = Load(request, statuses=(200,), must_hold=workload.holds)
    groups = node.groups()
    before = [_cpu_s(groups[part]) for part in ("node", "runners")]
    await load.run(node.host, node.port, in_flight=IN_FLIGHT, seconds=seconds)
    spent = [_cpu_s(groups[part]) - used for part, used in zip(("node", "runners"), before, strict=True)]
    of_node, of_runners = (each / len(load.latencies) * 1e6 for each in spent)
    return of_node, of_runners


def _cpu_s(pids: list[int]) -> float:
    return sum(process_use(pid).cpu_s for pid in pids)


async def requests(tenant: Tenant, rounds: int) -> dict[str, list[float]]:
    """Return the server's CPU microseconds per small request on a keep-alive connection."""
    node, tokens = NodeWithIdentity(), Tokens()
    tls = ApiTls(AccessSettings(tls=True), lambda: node.identity).context
    trusting = ssl.create_default_context(cadata=node.authority.ca_cert.decode())
    token = tokens.text_of("admin", "*")
    found: dict[str, list[float]] = {way: [] for way in ("no login", "login", "login and TLS")}
    for _ in range(rounds):
        found["no login"].append(await _one_by_one(tenant, Authenticator(open_to_all=True), "", None, None))
        found["login"].append(await _one_by_one(tenant, Authenticator(tokens=tokens), token, None, None))
        found["login and TLS"].append(
            await _one_by_one(tenant, Authenticator(tokens=tokens), token, tls, trusting)
        )
    return found


async def _one_by_one(
    tenant: Tenant,
    authenticator: Authenticator,
    token: str,
    tls: ssl.SSLContext | None,
    trusting: ssl.SSLContext | None,
) -> float:
    login = f"Authorization: Bearer {token}\r\n" if token else ""
    request = f"GET /v1/breakers HTTP/1.1\r\nHost: bench\r\n{login}\r\n".encode()
    async with serve(tenant, authenticator=authenticator, tls=tls, policies=None) as served:
        served.engine.responses[ListBreakers] = lambda _: []  # Only the server is measured.
        port = int(served.address.rsplit(":", 1)[1])
        await asyncio.to_thread(_send_requests, port, request, trusting, REQUESTS // 10)
        began: float = tenant.node.call(time.thread_time)
        await asyncio.to_thread(_send_requests, port, request, trusting, REQUESTS)
        ended: float = tenant.node.call(time.thread_time)
        return (ended - began) / REQUESTS * 1e6


def _send_requests(port: int, request: bytes, trusting: ssl.SSLContext | None, times: int) -> None:
    """Send the requests. This runs in its own thread, so that its CPU time is not counted as the server's."""
    with socket.create_connection(("127.0.0.1", port)) as plain:
        connection = trusting.wrap_socket(plain, server_hostname="127.0.0.1") if trusting else plain
        for _ in range(times):
            connection.sendall(request)
            answer = connection.recv(65536)
            assert answer.startswith(b"HTTP/1.1 200"), answer


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--seconds", type=float, default=3.0, help="of load on each node in each round")
    parser.add_argument("--requests", action="store_true", help="CPU time of one small request")
    arguments = parser.parse_args()
    if arguments.requests:
        with tempfile.TemporaryDirectory() as folder, embedded_node(Path(folder) / "data") as node:
            by_way = uvloop.run(requests(node.new_tenant(), arguments.rounds))
        rows = [(way, f"{median(each):.0f} µs of CPU a request") for way, each in by_way.items()]
    else:
        found = uvloop.run(executions(arguments.rounds, arguments.seconds))
        rows = [(way, _compared(each)) for way, each in found.items()]
    print_table("Who is let in, and how", [*rows, ("machine", machine())])


def _compared(pairs: list[tuple[Use, Use]]) -> str:
    more = [other[0] / plain[0] - 1 for plain, other in pairs]
    low, middle, high = quantiles(more, n=4) if len(more) > 1 else more * 3
    before = median(plain[0] for plain, _ in pairs)
    after, runners = (median(part) for part in zip(*(other for _, other in pairs), strict=True))
    return (
        f"{middle:+.1%} (quartiles {low:+.1%}, {high:+.1%}): node {after:.0f} µs instead of {before:.0f}, "
        f"runners {runners:.0f}"
    )


if __name__ == "__main__":
    main()
