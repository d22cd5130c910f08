"""What this node does for triggers, as its leader says."""

from __future__ import annotations

import asyncio
import contextvars
from typing import Any, Final

import msgspec

from node.coordinator.state.tables import encode
from node.errors import Unavailable
from node.features.schedules.triggers.duty import STOP_S, Lister, Means, OnDuty
from node.features.schedules.triggers.reader import Reader
from node.features.schedules.triggers.wire import Duty, Held, Hold, Report

_UNHEARD_S: Final = 15.0
"""Without a word of a leader it lets go: a broker gives nobody else what it has delivered here."""
_decode_hold: Final = msgspec.msgpack.Decoder(Hold).decode


class Holder:
    """Owner of the duties of this node, each a task."""

    def __init__(self, means: Means) -> None:
        self._means = means
        self._group: asyncio.TaskGroup | None = None
        self._heard = (0, 0)  # term and version
        self._duties: dict[Duty, tuple[OnDuty, asyncio.Task[None]]] = {}
        self._ending: dict[Duty, asyncio.Task[None]] = {}
        self._reported: dict[Duty, Report] = {}
        self._lease: asyncio.TimerHandle | None = None

    async def run(self) -> None:
        """Until cancelled."""
        async with asyncio.TaskGroup() as self._group:
            try:
                await asyncio.Event().wait()
            finally:
                self._group = None
                self._keep_for_a_while()

    async def hold(self, caller: str, payload: bytes) -> bytes:
        """Answers `Hold`, once what it is not to do any more has ended."""
        hold = _decode_hold(payload)
        if self._group is None:
            raise Unavailable("the node starts or stops")
        said = hold.term, hold.version
        if said < self._heard or (hold.duties is None and (said != self._heard or not self._duties)):
            return encode(Held(0, []))
        self._means.wall_offset = hold.now - asyncio.get_running_loop().time()
        if hold.duties is not None:
            self._heard, self._reported = said, {}
            self._do(dict(hold.duties))
        self._keep_for_a_while()
        if hold.duties is not None and self._ending:
            await asyncio.wait(self._ending.values(), timeout=STOP_S)
        before, self._reported = (
            self._reported,
            {duty: each.report() for duty, (each, _) in self._duties.items()},
        )
        return encode(
            Held(hold.version, [each for each in self._reported.items() if before.get(each[0]) != each[1]])
        )

    def _keep_for_a_while(self) -> None:
        if self._lease is not None:
            self._lease.cancel()
        if self._duties and self._group is not None:
            self._lease = asyncio.get_running_loop().call_later(_UNHEARD_S, lambda: self._do({}))

    def _do(self, stamps: dict[Duty, int]) -> None:
        self._ending = {duty: task for duty, task in self._ending.items() if not task.done()}
        for duty, (each, task) in list(self._duties.items()):
            if stamps.get(duty) != each.stamp:
                each.stop()
                self._ending[duty] = task
                del self._duties[duty]
        for duty, stamp in stamps.items():
            if duty not in self._duties and self._group is not None:
                each = (Lister if duty[2] is None else Reader)(self._means, duty, stamp)
                work = _after(self._ending.get(duty), each)
                task = self._group.create_task(work, name="triggers.duty", context=contextvars.Context())
                self._duties[duty] = each, task

    async def let_go(self) -> None:
        """See Part."""
        self._group = None
        self._do({})
        if self._ending:
            await asyncio.wait(self._ending.values(), timeout=STOP_S)

    def figures(self) -> dict[str, Any]:
        """Of this node."""
        counts = self._means.counts
        totals = {f"{name}_total": counts[name] for name in ("messages", "refused", "repeated", "failures")}
        return {"partitions": sum(duty[2] is not None for duty in self._duties), **totals}


async def _after(earlier: asyncio.Task[None] | None, duty: OnDuty) -> None:
    if earlier is not None:
        await asyncio.wait([earlier])
    await duty.run()
