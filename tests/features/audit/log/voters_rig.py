"""Voters that run audit log maintenance in one process. One of them leads, and the test controls the time."""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from node.authorization.caller import Caller
from node.cluster.partitions.directory import DEFAULT
from node.coordinator.coordinator import Coordinator
from node.coordinator.run import commands as c
from node.coordinator.settings import Settings
from node.coordinator.state.audit.audit_records import ReportedCall
from node.errors import Unavailable
from node.features import schema
from node.features.audit.log.maintenance import AuditMaintenance
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.record_filter import AuditRecordFilter
from node.identity.chain_signatures import signer_of
from node.identity.identity import NodeIdentity
from node.identity.manager import IdentityManager
from tests.unit.coordinator.rig import MemoryLog, Plans

NEWEST = 1 << 62
HOUR_S = 3600


class MovedClock:
    """A clock whose cluster time starts `ago_s` in the past. Signatures and timestamps use the real time."""

    def __init__(self, ago_s: float) -> None:
        self.begin = (time.time() - ago_s) // HOUR_S * HOUR_S + 1
        self.passed = 0.0
        self.is_real = False

    def monotonic(self) -> float:
        return self.passed

    def wall(self) -> float:
        return time.time() if self.is_real else self.begin


class Voters:
    """A group of named voters. `a` is the first leader."""

    def __init__(self, directory: Path, identity: NodeIdentity, ago_s: float) -> None:
        self.directory = directory
        self.keeper = IdentityManager(directory, identity, tls=False)
        self.clock = MovedClock(ago_s)
        self.log = MemoryLog()
        self.all: dict[str, AuditMaintenance] = {}
        self.away: set[str] = set()
        self.pieces = 0  # Transfers requested from other voters.
        self._serving: dict[str, Any] = {}
        self.leader: Coordinator

    def add(self, name: str, **settings: Any) -> AuditMaintenance:
        self.clock.is_real = False
        coordinator = Coordinator(
            self.directory / name,
            compile_payload=Plans(),
            schema=schema(),
            settings=Settings(**settings),
            clock=self.clock,
        )
        coordinator.signer = lambda: signer_of(self.keeper.identity)
        calls = SimpleNamespace(
            serve_stream=lambda _, serve: self._serving.update({name: serve}),
            stream=self._stream,
            serve=lambda method, serve: None,
        )
        node = SimpleNamespace(
            node_id=name,
            audit_id=self.keeper.identity.cluster_id,
            partition=DEFAULT,
            identity_manager=self.keeper,
            calls=calls,
            voters=lambda: frozenset(self.all),
        )
        self.all[name] = AuditMaintenance(node, coordinator)
        return self.all[name]

    async def _stream(self, peer: str, method: str, payload: bytes) -> AsyncIterator[bytes]:
        if peer in self.away:
            raise Unavailable("no link")
        self.pieces += 1
        async for chunk in self._serving[peer]("", payload):
            yield chunk

    async def lead(self, name: str) -> None:
        if self.log.coordinator is not None:
            self.leader.leader.follow()
        self.clock.is_real = False
        self.leader = self.all[name].coordinator
        self.log.open(self.leader)
        await self.leader.wait_leading()
        self.clock.is_real = True
        if self.leader.state.level < schema().level:
            await self.leader.commands.propose(c.RaiseLevel(schema().level))

    async def stop(self, name: str) -> None:
        custody = self.all.pop(name)
        custody.close()
        await custody.coordinator.close()

    async def tell(self, calls: Sequence[ReportedCall]) -> None:
        await self.leader.commands.propose(
            c.ReportCalls("a", list(calls)), caller=Caller("node:a", "", "", "node")
        )

    async def write(self, count: int, who: str = "local:ann") -> None:
        first = self.leader.state.audit.number + 1
        caller = Caller(who, "default", "admin", "local")
        await self.tell([ReportedCall(caller, "putValue", f"k{first + at}", "done") for at in range(count)])

    def follow(self) -> None:
        for name, custody in self.all.items():
            replica = custody.coordinator.replica
            for index, (term, commands) in enumerate(self.log.entries, start=1):
                if name not in self.away and index > replica.applied_index:
                    replica.apply(index, term, commands)

    async def work(self, seconds: float = 0.0, *, but: Sequence[str] = ()) -> None:
        """Advance the clock by `seconds`, then run the maintenance jobs until all have finished or failed."""
        self.clock.passed += seconds
        self.clock.is_real = True
        for _ in range(4):
            for name, custody in self.all.items():
                for chore_name, chore in custody.jobs.items():
                    self.follow()
                    may = name not in self.away and (
                        custody.coordinator is self.leader or not chore.is_leader_only
                    )
                    if may and chore_name not in but and (chore.problem or chore.is_due()):
                        await custody._run_job(chore_name, chore)

    async def found(
        self, wanted: AuditRecordFilter | None = None, *, limit: int = 500
    ) -> list[dict[str, Any]]:
        """Search the whole log page by page, and return the matching records oldest first."""
        await self.leader.singleton(AuditLog).head()
        texts, below = [], NEWEST
        while below is not None:
            page, below = await self.leader.singleton(AuditLog).newest(
                wanted or AuditRecordFilter(), below=below, limit=limit
            )
            assert len(page) <= limit
            texts += page
        return [json.loads(text) for text in reversed(texts)]

    async def numbers(self) -> list[int]:
        return [record["number"] for record in await self.found()]

    def on_disk(self, name: str) -> list[int]:
        return sorted(int(path.name[:10]) for path in (self.directory / name / "audit").glob("*.jsonl.gz"))


@contextlib.asynccontextmanager
async def voters(
    directory: Path, identity: NodeIdentity, names: str = "a", *, ago_s: float = 20 * HOUR_S, **settings: Any
) -> AsyncIterator[Voters]:
    rig = Voters(directory, identity, ago_s)
    try:
        for name in names:
            rig.add(name, **settings)
        await rig.lead("a")
        yield rig
    finally:
        for name in list(rig.all):
            await rig.stop(name)
