"""Measures TLS peer connections between two processes on loopback: one-way frame rate and round-trip latency.

    python -m benchmarks.components.peer_connections [--seconds 3] [--plain] [--size 100]

The output has one line per measurement. The latency row sends one frame at a time. The loaded row does the same while
the connection carries 2,000 frames/s in bursts of ten. `added` is the one-way overhead compared with a plain asyncio
TCP echo on the same loop, computed as half the difference of the medians.
"""

from __future__ import annotations

import argparse
import asyncio
import multiprocessing
import resource
import ssl
import tempfile
import time
from collections.abc import Callable
from multiprocessing.connection import Connection
from pathlib import Path
from statistics import quantiles

import uvloop

from node.identity.authority import CertificateAuthority, make_key_and_csr
from node.identity.identity import NodeIdentity, bootstrap_cluster, load_ca_key
from node.identity.tls_contexts import client_context, server_context
from node.peers import Mesh, PeerRpc, TrafficClass

_WARM_UP = 500


def create_identities(node_ids: list[str]) -> dict[str, NodeIdentity]:
    """Identities of one cluster."""
    with tempfile.TemporaryDirectory() as directory:
        founder = bootstrap_cluster(Path(directory), node_id="founder")
        key = load_ca_key(Path(directory))
    assert key is not None
    authority = CertificateAuthority.from_pem(founder.ca_cert, key)
    identities = {}
    for node_id in node_ids:
        node_key, csr = make_key_and_csr(node_id)
        identities[node_id] = NodeIdentity(
            node_id=node_id,
            cluster_id=founder.cluster_id,
            ca_cert=founder.ca_cert,
            node_cert=authority.sign(csr, node_id, role="voter"),
            node_key=node_key,
            gossip_keys=founder.gossip_keys,
        )
    return identities


def make_mesh(identity: NodeIdentity, *, tls: bool) -> Mesh:
    contexts: tuple[ssl.SSLContext, ssl.SSLContext] | tuple[None, None] = (None, None)
    if tls:
        contexts = server_context(identity), client_context(identity)
    return Mesh(
        node_id=identity.node_id,
        cluster_id=identity.cluster_id,
        version="bench",
        server_tls=contexts[0],
        client_tls=contexts[1],
    )


def cpu_s() -> float:
    used = resource.getrusage(resource.RUSAGE_SELF)
    return used.ru_utime + used.ru_stime


def serve(pipe: Connection, identity: NodeIdentity, tls: bool) -> None:
    """Run the remote side, which counts task frames, echoes Raft frames, and responds to calls."""
    uvloop.run(_serve(pipe, identity, tls))


class _EchoProtocol(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self._transport.write(data)  # type: ignore[attr-defined]


async def _serve(pipe: Connection, identity: NodeIdentity, tls: bool) -> None:
    mesh = make_mesh(identity, tls=tls)
    counted = 0

    def count(peer: str, frames: list[bytes]) -> None:
        nonlocal counted
        counted += len(frames)
        if frames[-1] == b"report":
            mesh.send(peer, TrafficClass.TASK, repr((counted - 1, cpu_s())).encode())
            counted = 0

    def echo(peer: str, frames: list[bytes]) -> None:
        for frame in frames:
            if frame[0] != 0:
                mesh.send(peer, TrafficClass.RAFT, frame)

    async def answer(caller: str, payload: bytes) -> bytes:
        return payload

    mesh.handle(TrafficClass.TASK, on_frames=count)
    mesh.handle(TrafficClass.RAFT, on_frames=echo)
    calls = PeerRpc(mesh)
    calls.serve("echo", answer)
    bare = await asyncio.get_running_loop().create_server(_EchoProtocol, "127.0.0.1", 0)
    pipe.send((await mesh.listen("127.0.0.1", 0), bare.sockets[0].getsockname()[1]))
    await asyncio.to_thread(pipe.recv)
    bare.close()
    await calls.close()
    await mesh.close()


class Client:
    """The measuring side."""

    def __init__(self, mesh: Mesh) -> None:
        self.mesh = mesh
        self.calls = PeerRpc(mesh)
        self._reply: asyncio.Future[bytes] | None = None
        mesh.handle(TrafficClass.TASK, on_frames=self._take)
        mesh.handle(TrafficClass.RAFT, on_frames=self._take)

    def _take(self, peer: str, frames: list[bytes]) -> None:
        if self._reply is not None and not self._reply.done():
            self._reply.set_result(frames[-1])

    async def round_trip(self, cls: TrafficClass, frame: bytes) -> bytes:
        self._reply = asyncio.get_running_loop().create_future()
        while not self.mesh.send("b", cls, frame):
            await asyncio.sleep(0.001)
        return await self._reply

    async def one_way(self, size: int, seconds: float, burst: int) -> str:
        """Send frames as fast as the connection accepts them, `burst` per event loop iteration."""
        loop = asyncio.get_running_loop()
        frame = b"\x00" * size
        await self.round_trip(TrafficClass.TASK, b"report")
        before = cpu_s()
        remote_before = eval_tuple(await self.round_trip(TrafficClass.TASK, b"report"))[1]
        started = loop.time()
        while loop.time() - started < seconds:
            for _ in range(burst):
                if not self.mesh.send("b", TrafficClass.TASK, frame):
                    break
            await asyncio.sleep(0)
        counted, remote_cpu = eval_tuple(await self.round_trip(TrafficClass.TASK, b"report"))
        took = loop.time() - started
        return (
            f"{counted / took:12,.0f} frames/s  {counted * size / took / 1e6:8.1f} MB/s  "
            f"cpu sender {(cpu_s() - before) / took:.2f} receiver {(remote_cpu - remote_before) / took:.2f}"
        )

    async def latency(self, size: int, seconds: float, *, background: int = 0) -> list[float]:
        loop = asyncio.get_running_loop()
        frame, noise = b"\x01" * size, b"\x00" * size
        stopped = False

        async def load() -> None:
            while not stopped:
                for _ in range(10):
                    self.mesh.send("b", TrafficClass.RAFT, noise)
                await asyncio.sleep(10 / background)

        loading = asyncio.create_task(load()) if background else None
        times = await measure(lambda: self.round_trip(TrafficClass.RAFT, frame), seconds, loop.time)
        stopped = True
        if loading is not None:
            await loading
        return times


def eval_tuple(text: bytes) -> tuple[int, float]:
    count, cpu = text.decode().strip("()").split(",")
    return int(count), float(cpu)


async def measure(round_trip: Callable[[], object], seconds: float, now: Callable[[], float]) -> list[float]:
    for _ in range(_WARM_UP):
        await round_trip()  # type: ignore[misc]
    times: list[float] = []
    end = now() + seconds
    while now() < end:
        began = time.perf_counter()
        await round_trip()  # type: ignore[misc]
        times.append(time.perf_counter() - began)
    return times


def format_latencies(times: list[float]) -> str:
    cuts = quantiles(times, n=100)
    return f"there and back p50 {cuts[49] * 1e3:.3f} ms  p95 {cuts[94] * 1e3:.3f} ms  p99 {cuts[98] * 1e3:.3f} ms"


async def run(arguments: argparse.Namespace, identity: NodeIdentity, ports: tuple[int, int]) -> None:
    mesh = make_mesh(identity, tls=not arguments.plain)
    client = Client(mesh)
    mesh.set_address("b", f"127.0.0.1:{ports[0]}")
    for cls in TrafficClass:
        mesh.want("b", cls)
        await mesh.wait_up("b", cls, timeout_s=5)
    seconds, size = arguments.seconds, arguments.size
    reader, writer = await asyncio.open_connection("127.0.0.1", ports[1])

    async def bare() -> None:
        writer.write(b"\x01" * size)
        await reader.readexactly(size)

    plain = await measure(bare, seconds, asyncio.get_running_loop().time)
    writer.close()
    linked = await client.latency(size, seconds)
    added = (quantiles(linked, n=2)[0] - quantiles(plain, n=2)[0]) / 2
    print(f"bare TCP echo             {format_latencies(plain)}")
    print(f"link                      {format_latencies(linked)}  added one way {added * 1e3:.3f} ms")
    print(
        f"link, 2,000 frames/s      {format_latencies(await client.latency(size, seconds, background=2000))}"
    )
    echo = await measure(
        lambda: client.calls.call("b", "echo", b"\x01" * size, timeout_s=5),
        seconds,
        asyncio.get_running_loop().time,
    )
    print(f"call                      {format_latencies(echo)}")
    print(f"calls, 64 in flight       {await call_rate(client.calls, size, seconds)}")
    for burst in (1, 10, 100):
        print(f"one way, {burst:3d} a turn       {await client.one_way(size, seconds, burst)}")
    print(f"one way, 256 KiB frames   {await client.one_way(256 * 1024, seconds, 1)}")
    print(f"one way, 8 MiB frames     {await client.one_way(8 << 20, seconds, 1)}")
    await client.calls.close()
    await mesh.close()


async def call_rate(calls: PeerRpc, size: int, seconds: float) -> str:
    loop = asyncio.get_running_loop()
    end, done = loop.time() + seconds, 0

    async def ask() -> None:
        nonlocal done
        while loop.time() < end:
            await calls.call("b", "echo", b"\x01" * size, timeout_s=5)
            done += 1

    before = cpu_s()
    await asyncio.gather(*(ask() for _ in range(64)))
    return f"{done / seconds:12,.0f} calls/s  cpu caller {(cpu_s() - before) / seconds:.2f}"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=3.0, help="per measurement")
    parser.add_argument("--size", type=int, default=100, help="bytes of a frame")
    parser.add_argument("--plain", action="store_true", help="without TLS")
    arguments = parser.parse_args()
    identities = create_identities(["a", "b"])
    context = multiprocessing.get_context("spawn")
    here, there = context.Pipe()
    server = context.Process(target=serve, args=(there, identities["b"], not arguments.plain))
    server.start()
    try:
        uvloop.run(run(arguments, identities["a"], here.recv()))
    finally:
        here.send("stop")
        server.join(10)


if __name__ == "__main__":
    main()
