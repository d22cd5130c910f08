"""Restate: its server, and a service made with its TypeScript SDK."""

from __future__ import annotations

import json
import platform
import shutil
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path
from typing import Final

from benchmarks.harness.load_client import post
from benchmarks.peers.child_processes import ChildProcesses
from benchmarks.peers.installation import APPS, pinned_npm
from benchmarks.peers.systems import RunningSystem, System, calls_by_path
from node.process.bootstrap import free_port

ARCHITECTURES: Final = {"x86_64": "x64", "aarch64": "arm64"}


def _start(nodes: int) -> Callable[[Path, Path], AbstractAsyncContextManager[RunningSystem]]:
    @asynccontextmanager
    async def start(installed: Path, data: Path) -> AsyncIterator[RunningSystem]:
        fabric = [free_port("127.0.0.1") for _ in range(nodes)]
        ingress = [free_port("127.0.0.1") for _ in range(nodes)]
        admin = [free_port("127.0.0.1") for _ in range(nodes)]
        service_port = free_port("127.0.0.1")
        with ChildProcesses(data) as children:
            application = installed / "restate_app.mjs"  # next to node_modules, so that imports resolve
            shutil.copy(APPS / application.name, application)
            service = children.start(
                "service",
                *("node", application, str(service_port)),
                environment={"NODE_ENV": "production"},
            )
            await children.listening(service_port)
            servers = [
                children.start(
                    f"server{number}",
                    _program(installed),
                    environment={
                        "RESTATE_NODE_NAME": f"node{number}",
                        "RESTATE_BASE_DIR": str(data / f"node{number}"),
                        "RESTATE_LISTEN_MODE": "tcp",
                        "RESTATE_BIND_IP": "127.0.0.1",
                        "RESTATE_ADVERTISED_HOST": "127.0.0.1",
                        "RESTATE_BIND_PORT": str(fabric[number]),
                        "RESTATE_INGRESS__BIND_PORT": str(ingress[number]),
                        "RESTATE_ADMIN__BIND_PORT": str(admin[number]),
                        "RESTATE_DISABLE_TELEMETRY": "true",
                        "RESTATE_LOG_FILTER": "warn",
                        "RESTATE_AUTO_PROVISION": str(number == 0).lower(),
                        **_cluster(fabric),
                    },
                )
                for number in range(nodes)
            ]
            uri = json.dumps({"uri": f"http://127.0.0.1:{service_port}"}).encode()
            await children.answering(admin[0], post("/deployments", uri))
            await children.answering(ingress[0], post("/Flows/w1", b"1"))
            yield RunningSystem("127.0.0.1", ingress[0], {"server": servers, "service": [service]})
            children.check()

    return start


def _program(installed: Path) -> Path:
    package = f"restate-server-linux-{ARCHITECTURES[platform.machine()]}"
    return installed / "node_modules/@restatedev" / package / "bin/restate-server"


def _cluster(fabric: list[int]) -> Mapping[str, str]:
    """Return the settings from Restate's cluster guide, which store each record on two of three nodes."""
    if len(fabric) == 1:
        return {}
    return {
        "RESTATE_DEFAULT_REPLICATION": "2",
        "RESTATE_METADATA_CLIENT__ADDRESSES": json.dumps([f"http://127.0.0.1:{port}" for port in fabric]),
    }


def _system(
    name: str,
    title: str,
    calls: Mapping[str, str],
    *,
    nodes: int = 1,
    durability: str = "",
    processes: str = "",
) -> System:
    return System(
        name=name,
        title=title,
        version=pinned_npm("@restatedev/restate-server"),
        durability=durability or "fsync before each answer",
        processes=processes or "1 server, 1 service (Node.js)",
        calls=calls_by_path({workload: f"/Flows/{path}" for workload, path in calls.items()}),
        start=_start(nodes),
        nodes=nodes,
        warm_up_s=2.0,  # Node.js needs time to compile the service.
    )


IN_PROCESS: Final = {"w1": "w1", "w2": "w2", "w2p": "w2p", "w3": "w3", "w4": "w4/send"}
SYSTEMS = [
    _system("restate", "Restate", IN_PROCESS),
    _system("restate-sent", "Restate, steps sent", {"w1": "w1Sent", "w2": "w2Sent", "w3": "w3Sent"}),
    _system(
        "restate-3",
        "Restate",
        IN_PROCESS,
        nodes=3,
        durability="fsync on 2 of 3 nodes before each answer",
        processes="3 servers, 1 service (Node.js)",
    ),
]
