"""An in-process cluster with real Raft logs, coordinators and payload services, and fake peer connections."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from node.cluster.leader_watch import LeaderWatch
from node.cluster.payloads.service import PayloadService, PayloadSettings
from node.cluster.rpc.leader_client import LeaderClient
from node.coordinator.compiler import language_compiler
from node.coordinator.coordinator import Coordinator
from node.features import schema
from node.values.references import CHUNK_BYTES
from raft import Raft, RoleChanged, Settings
from tests.support.rigs.cluster_rig import RAFT, Links, MemoryCalls
from tests.waiting import until

SETTINGS = PayloadSettings(
    tick_s=0.05,
    sweep_s=1000.0,
    orphan_age_s=100.0,
    pin_wait_s=2.0,
    leader_wait_s=5.0,
    call_timeout_s=3.0,
    disk_reserve_bytes=0,
    retry_s=0.02,
)


def value(chunks: float, salt: int = 0) -> bytes:
    """Return an encoded string that fills about `chunks` chunks, all of them different."""
    blocks = [f"{salt:03}:{number:03};".encode() * (CHUNK_BYTES // 8) for number in range(int(chunks) + 1)]
    text = b"".join(blocks)[: int(chunks * CHUNK_BYTES) - 5]
    return b"\xdb" + len(text).to_bytes(4, "big") + text


class PayloadNode:
    """One node of the cluster. A node without a Raft log is a worker."""

    def __init__(self, rig: PayloadRig, name: str) -> None:
        self.rig = rig
        self.name = name
        self.watch = LeaderWatch()
        self.coordinator: Coordinator | None = None
        self.raft: Raft | None = None
        self._background: list[asyncio.Task[Any]] = []

    @property
    def directory(self) -> Path:
        return self.rig.directory / self.name

    async def start(self, *, voters: list[str] | None, settings: PayloadSettings = SETTINGS) -> None:
        """Start the node. If `voters` is None, it is a worker."""
        calls = MemoryCalls(self.rig.links, self.name)
        self.calls = calls
        if voters is not None:
            self.coordinator = Coordinator(
                self.directory, compile_payload=language_compiler(), schema=schema()
            )
        self.payloads = PayloadService(
            node_id=self.name,
            directory=self.directory / "payloads",
            calls=calls,
            leader_client=LeaderClient(calls, self.watch),
            coordinator=self.coordinator,
            voters=lambda: frozenset(self.raft.status().voters) if self.raft is not None else frozenset(),
            settings=settings,
        )
        if self.coordinator is not None:
            coordinator = self.coordinator
            self.raft = await Raft.open(
                data_dir=self.directory,
                node_id=self.name,
                initial_voters=dict.fromkeys(voters or [], ""),
                state_machine=coordinator.replica,
                transport=self.rig.links.network.transport(),
                settings=self.rig.raft,
                listener=self._on_event,
            )
            coordinator.attach_log(self.raft)
            self._background.append(asyncio.create_task(coordinator.serve()))
        self._background.append(asyncio.create_task(self.payloads.run()))

    def _on_event(self, event: object) -> None:
        assert self.coordinator is not None
        self.coordinator.on_raft_event(event)
        if isinstance(event, RoleChanged):
            self.watch.set(event.leader_id, event.term)
            for other in self.rig.nodes.values():
                if other.raft is None and event.leader_id is not None:
                    other.watch.set(event.leader_id, event.term)

    @property
    def leads(self) -> bool:
        return self.raft is not None and self.raft.is_leader and self.coordinator is not None and (
            self.coordinator.is_leading
        )  # fmt: skip

    async def stop_copying(self) -> None:
        """Stop background replication. The node's disk then changes only when other nodes write to it."""
        copying = self._background.pop()
        copying.cancel()
        await asyncio.gather(copying, return_exceptions=True)
        await until(lambda: self.payloads.stats()["transfers"] == 0)

    async def stop(self) -> None:
        """Stop the node. To its peers, this looks like `kill -9`."""
        self.rig.links.dead.add(self.name)
        for task in self._background:
            task.cancel()
        await asyncio.gather(*self._background, return_exceptions=True)
        self._background = []
        await self.payloads.close()
        if self.raft is not None:
            await self.raft.close()
        if self.coordinator is not None:
            await self.coordinator.close()
        del self.rig.nodes[self.name]


class PayloadRig:
    """The nodes by name."""

    def __init__(self, directory: Path, raft: Settings = RAFT) -> None:
        self.directory = directory
        self.raft = raft
        self.links = Links()
        self.nodes: dict[str, PayloadNode] = {}

    async def start(
        self, name: str, *, voters: list[str] | None = None, settings: PayloadSettings = SETTINGS
    ) -> PayloadNode:
        self.links.dead.discard(name)
        node = self.nodes[name] = PayloadNode(self, name)
        await node.start(voters=voters, settings=settings)
        for other in self.nodes.values():
            if node.raft is None and other.watch.leader_id is not None:
                node.watch.set(other.watch.leader_id, other.watch.term)
        return node

    async def leader(self) -> PayloadNode:
        await until(lambda: sum(node.leads for node in self.nodes.values()) == 1)
        return next(node for node in self.nodes.values() if node.leads)

    async def followers(self) -> list[PayloadNode]:
        leader = await self.leader()
        return [node for node in self.nodes.values() if node is not leader and node.raft is not None]


@contextlib.asynccontextmanager
async def three_voters(directory: Path, settings: PayloadSettings = SETTINGS) -> AsyncIterator[PayloadRig]:
    """Start the voters n1, n2 and n3, and wait for a leader."""
    rig = PayloadRig(directory)
    try:
        for name in ("n1", "n2", "n3"):
            await rig.start(name, voters=["n1", "n2", "n3"], settings=settings)
        await rig.leader()
        yield rig
    finally:
        for node in list(rig.nodes.values()):
            await node.stop()
