"""A real leader with audit streams, in this process and on an in-memory log. One-minute intervals take 0.3 s."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

from node.authorization.caller import Caller, LoggedCaller, acting_as
from node.coordinator.coordinator import Coordinator
from node.coordinator.run.commands.tenants import ReportCalls
from node.coordinator.settings import Settings
from node.coordinator.state.audit.audit_records import DONE, AuditRecord, ReportedCall, record_of
from node.features.audit.storage.reader import AuditLog
from node.features.audit.streams.background import AuditStreamManager
from node.features.audit.streams.feed import StreamTiming
from node.features.audit.streams.queries import GetAuditStream, PutAuditStreamRequest
from node.features.audit.streams.state import STREAMS, AuditStream, AuditStreamSpec
from node.features.audit.streams.views import StreamView
from node.schema.feature_levels import LEVEL_0_24
from node.worker.settings import WorkerSettings
from tests.unit.coordinator.rig import running
from tests.waiting import until

QUICK = StreamTiming(
    poll_s=0.02,
    mark_s=0.3,
    resend_s=0.3,
    settle_s=0.1,
    answer_s=10.0,
    retry_s=0.02,
    retry_s_max=0.05,
    down_after_s=0.15,
    commit_s=0.05,
    in_order_max=100,
)


class Leader:
    def __init__(self, engine: Coordinator, pace: StreamTiming, worker: WorkerSettings) -> None:
        self.engine = engine
        self.secrets: dict[str, str] = {}
        self.term = 1
        self.streamer = AuditStreamManager(
            engine, "c1", worker, lambda *_: self.secrets, lambda: self.term, pace
        )

    @property
    def head(self) -> int:
        return self.engine.state.audit.number

    @property
    def row(self) -> AuditStream:
        return STREAMS.of(self.engine.state)["", "siem"]

    async def put(self, to: str, since: float | None = None, **more: Any) -> None:
        spec = AuditStreamSpec(to=to, **({"by_operator": True} | more))
        with acting_as(Caller("ann", "default", "admin", "token", everywhere=True)):
            await PutAuditStreamRequest("", "siem", spec, since).execute(self.engine, False)

    async def make(self, count: int, target: str = "x", outcome: str = DONE, tenant: str = "shop") -> int:
        """Append `count` audit records and return the number of the last one."""
        call = ReportedCall(
            LoggedCaller("bob", tenant, "admin", "token", "10.0.0.7"), "putValue", target, outcome
        )
        for start in range(0, count, 1000):
            await self.engine.commands.propose(
                ReportCalls("n1", [call] * min(1000, count - start)), caller=Caller("n1", "", "", "")
            )
        return self.head

    async def view(self) -> StreamView:
        return await GetAuditStream("", "siem").execute(self.engine)

    async def until(self, condition: Callable[[StreamView], object]) -> StreamView:
        async def matching_view():
            return condition(view := await self.view()) and view

        return await until(matching_view, every_s=0.01)

    async def until_confirmed(self) -> StreamView:
        """Wait until the replicated state shows that all records are confirmed."""
        return await self.until(
            lambda view: (
                view.state == "up"
                and self.row.progress.complete_up_to == self.head
                and not self.row.down_since
            )
        )

    async def own_records(self) -> list[AuditRecord]:
        """Return the audit records about the streams themselves."""
        found, after, head = [], 0, await self.engine.singleton(AuditLog).head()
        while after < head.number:
            read = await self.engine.singleton(AuditLog).read(after, head.number)
            found += [record_of(text) for text in read.texts if b"uditStream" in text]
            after = read.end.number
        return found


@contextlib.asynccontextmanager
async def leading(folder: Path, worker: WorkerSettings | None = None, **pace: Any) -> AsyncIterator[Leader]:
    async with running(
        folder / "n", {}, settings=Settings(flush_interval_s=0.02), serve=True, level=LEVEL_0_24
    ) as rig:
        leader = Leader(rig.engine, replace(QUICK, **pace), worker or WorkerSettings())
        streaming = asyncio.create_task(leader.streamer.run())
        try:
            yield leader
        finally:
            streaming.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await streaming
