"""Measures the leader's CPU time per record for audit log streams, compared with the cost of W1.

    python -m benchmarks.features.audit_streams [--records 50000] [--rounds 30] [--burst 20000]

As the baseline, W1 fills a real node's audit log with one record per execution. Each kind of stream then reads the
whole log and sends it over TLS to a receiver in this process.

With `--rounds`, two nodes get simultaneous bursts of W1. One of them has two streams, an archive, and timestamps. A
burst is measured until its records are finalized and sent.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import ssl
import subprocess
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from statistics import median
from typing import Any, Final, NamedTuple

import uvloop
from aiohttp import web

from benchmarks.cost import WARM_UP, Variant, cpu_us
from benchmarks.harness.engine_run import register
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.report import machine, print_table
from benchmarks.harness.workloads import one_task
from tests.support.servers.timestamp_authority import TimeAuthority
from thaiyyal.client import Client

KINDS: Final[dict[str, tuple[str, dict[str, Any]]]] = {
    "https": ("https", {}),
    "syslog": ("syslog+tls", {}),
    "otlp": ("otlp", {}),
    "https, as OCSF": ("https", {"form": "ocsf"}),
    "https, a filter that none passes": ("https", {"only": "refused"}),
}
SENT_S: Final = 2.5
"""Enough time for one store flush and one poll by the streams."""
PARTS: Final = ("the loop", "the node's process", "with the process that packs")
W1: Final = one_task(2)


class Sinks(NamedTuple):
    """Receivers that discard their input."""

    ca: str
    syslog_port: int
    web_port: int

    async def put(self, client: Client, name: str, scheme: str, **more: Any) -> None:
        """Create a stream to the receiver for `scheme`."""
        port = self.syslog_port if scheme == "syslog+tls" else self.web_port
        await client.audit.streams.put(name, f"{scheme}://127.0.0.1:{port}", ca=self.ca, **more)


@contextlib.asynccontextmanager
async def _sinks() -> AsyncIterator[Sinks]:
    async def drop(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while await reader.read(1 << 20):
                pass

    async def take(request: web.BaseRequest) -> web.Response:
        await request.release()
        return web.Response()

    ca, context = _self_signed_certificate()
    async with (
        await asyncio.start_server(drop, "127.0.0.1", ssl=context) as syslog,
        await asyncio.get_running_loop().create_server(web.Server(take), "127.0.0.1", ssl=context) as posts,
    ):
        yield Sinks(ca, syslog.sockets[0].getsockname()[1], posts.sockets[0].getsockname()[1])


def _self_signed_certificate() -> tuple[str, ssl.SSLContext]:
    command = (
        "openssl req -x509 -nodes -keyout key -out crt -subj /CN=sink -addext subjectAltName=IP:127.0.0.1"
    )
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(f"{folder}/crt", f"{folder}/key")
        return Path(folder, "crt").read_text(), context


@contextlib.asynccontextmanager
async def _node(*options: str) -> AsyncIterator[tuple[Node, Client]]:
    async with (
        running_nodes(nodes=1, data_parent=None, slots="1", options=options) as node,
        Client(f"{node.host}:{node.port}") as client,
    ):
        await register(node, W1)
        await Variant(Path.cwd()).burst(node, W1, WARM_UP)
        yield node, client


async def each_kind(sinks: Sinks, records: int) -> dict[str, str]:
    """Measure each kind of stream, best of three. The figures include the node's idle CPU time."""
    async with _node() as (node, client):
        baseline = Variant(Path.cwd())
        await baseline.burst(node, W1, records)
        await asyncio.sleep(SENT_S)
        [[execution_us]] = baseline.costs
        found = {"W1, without a stream": f"{execution_us:.1f} µs an execution"}
        for kind, (scheme, more) in KINDS.items():
            costs = []
            for _ in range(3):
                before = cpu_us(node.pids[0])
                await sinks.put(client, "s", scheme, since=0.0, backlog_per_s=50_000, **more)
                while (stream := await client.audit.streams.get("s"))["owed"]:
                    assert not stream["problem"], stream["problem"]
                    await asyncio.sleep(0.5)
                costs.append((cpu_us(node.pids[0]) - before) / stream["up_to"])
                await client.audit.streams.delete("s")
            found[kind] = f"{min(costs):.2f} µs a record, {100 * min(costs) / execution_us:.2f} % of W1"
        return found


async def side_by_side(sinks: Sinks, rounds: int, burst: int) -> dict[str, str]:
    """Compare W1 with and without two streams, an archive, and timestamps.

    Each burst becomes one segment, so small bursts cost more per record.
    """
    without, with_all = ({part: Variant(Path.cwd()) for part in PARTS} for _ in range(2))
    with tempfile.TemporaryDirectory() as folder, TimeAuthority(Path(folder, "tsa")) as authority:
        options = ("--audit-archive", f"{folder}/archive", "--audit-tsa", authority.url)
        async with _node() as (plain, _), _node(*options) as (sending, client):
            await sinks.put(client, "siem", "syslog+tls")
            await sinks.put(client, "lake", "https")
            await client.audit.finalize()
            for _ in range(rounds):
                both = _until_sent(plain, burst), _until_sent(sending, burst, client)
                for variants, costs in zip((without, with_all), await asyncio.gather(*both), strict=True):
                    for part, cost in zip(PARTS, costs, strict=True):
                        variants[part].costs.append([cost])
            behind = median(each["behind_records"] for each in await client.audit.streams.list())
            behind += (await client.audit.status())["archive"]["behind"]
    return {
        "side by side, without": str(without[PARTS[-1]]),
        "side by side, with all": f"{with_all[PARTS[-1]]}, {behind:.0f} records behind at the end",
        **{f"with / without, {part}": with_all[part].ratio_to(without[part]) for part in PARTS},
    }


async def _until_sent(node: Node, burst: int, sealing: Client | None = None) -> list[float]:
    """Return the CPU microseconds per execution for each of `PARTS`."""
    before = _spent_us(node.pids[0])
    await Variant(Path.cwd()).burst(node, W1, burst)
    if sealing is not None:
        await sealing.audit.finalize()
    await asyncio.sleep(SENT_S)
    return [(now - then) / burst for then, now in zip(before, _spent_us(node.pids[0]), strict=True)]


def _spent_us(pid: int) -> tuple[float, float, float]:
    loop = int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1000
    ended = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]  # cutime, cstime
    return loop, cpu_us(pid), cpu_us(pid) + sum(map(int, ended)) * 1e6 / os.sysconf("SC_CLK_TCK")


async def _measure(chosen: argparse.Namespace) -> dict[str, Any]:
    async with _sinks() as sinks:
        kinds = await each_kind(sinks, chosen.records) if chosen.records else {}
        turns = await side_by_side(sinks, chosen.rounds, chosen.burst) if chosen.rounds else {}
    return {**kinds, **turns, "machine": machine()}


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--records", type=int, default=50_000)
    parser.add_argument("--rounds", type=int, default=30)
    parser.add_argument(
        "--burst", type=int, default=20_000, help="executions of a round; all of them below a million"
    )
    print_table("streams of the audit log", list(uvloop.run(_measure(parser.parse_args())).items()))
