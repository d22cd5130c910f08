"""Runs one mesh in its own process, for `test_peer_connections.py`.

The process reads commands and writes events, both as JSON lines. The commands are:

    {"peer": ID, "address": A}    (connects to the peer)
    {"send": ID, "count": N, "size": BYTES}
    {"flood": ID}
    {"status": 1}
"""

from __future__ import annotations

import asyncio
import json
import resource
import sys
from typing import Any

import uvloop

from node.peers import Mesh, PeerRpc, TrafficClass
from tests.unit.peers.rig import contexts_of, identity_from_json, quick


def emit_event(**event: object) -> None:
    print(json.dumps(event), flush=True)


async def main() -> None:
    setup = json.loads(await asyncio.to_thread(sys.stdin.readline))
    server, client = contexts_of(identity_from_json(setup["identity"]))
    mesh = Mesh(
        node_id=setup["identity"]["node_id"],
        cluster_id="cluster",
        version="1.0",
        server_tls=server,
        client_tls=client,
        settings=quick(),
    )
    received: dict[str, int] = {}
    ordered = True

    def on_frames(peer: str, frames: list[bytes]) -> None:
        nonlocal ordered
        for frame in frames:
            number = int.from_bytes(frame[:4], "big")
            ordered = ordered and number == received.get(peer, 0)
            received[peer] = received.get(peer, 0) + 1

    mesh.handle(
        TrafficClass.TASK,
        on_frames=on_frames,
        on_up=lambda peer: emit_event(up=peer),
        on_down=lambda peer, reason: emit_event(down=peer, reason=reason),
    )
    calls = PeerRpc(mesh)

    async def hang(caller: str, payload: bytes) -> bytes:
        emit_event(serving=caller)
        await asyncio.Event().wait()
        return b""

    calls.serve("engine.get", hang)
    emit_event(listening=await mesh.listen("127.0.0.1", 0))
    while line := await asyncio.to_thread(sys.stdin.readline):
        command: dict[str, Any] = json.loads(line)
        match command:
            case {"peer": peer, "address": address}:
                mesh.set_address(peer, address)
                mesh.want(peer, TrafficClass.TASK)
            case {"send": peer, "count": count, "size": size}:
                sent = 0
                while sent < count:
                    taken = mesh.send(peer, TrafficClass.TASK, sent.to_bytes(4, "big") + bytes(size))
                    sent += taken
                    if not taken or sent % 100 == 0:
                        await asyncio.sleep(0)
                emit_event(sent=sent)
            case {"flood": peer}:
                taken = refused = 0
                while refused < 1000:
                    if mesh.send(peer, TrafficClass.TASK, bytes(100_000)):
                        taken += 1
                    else:
                        refused += 1
                    await asyncio.sleep(0)
                rss_kb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
                emit_event(taken=taken, refused=refused, rss_kb=rss_kb)
            case {"status": _}:
                emit_event(received=received, ordered=ordered, failed=mesh.stats().handler_errors)
    await calls.close()
    await mesh.close()


if __name__ == "__main__":
    uvloop.run(main())
