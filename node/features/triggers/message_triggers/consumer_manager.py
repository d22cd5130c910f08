"""Runs the trigger assignments that the leader gives to this node."""

from __future__ import annotations

import asyncio
from typing import Any, Final

import msgspec

from node.coordinator.state.tables import encode
from node.errors import Unavailable
from node.features.triggers.message_triggers.assignment_task import (
    STOP_S,
    AssignmentTask,
    ConsumerContext,
    PartitionLister,
)
from node.features.triggers.message_triggers.reader import PartitionReader
from node.features.triggers.message_triggers.wire import (
    AssignmentKey,
    AssignmentReport,
    AssignmentRequest,
    AssignmentResponse,
)
from node.telemetry.logs import detached_context

_LEASE_S: Final = 15.0
"""The time without contact from a leader after which the node stops consuming.

Until it does, a broker will not redeliver this node's unacknowledged messages to another node.
"""
_decode_request: Final = msgspec.msgpack.Decoder(AssignmentRequest).decode


class ConsumerManager:
    """Runs one asyncio task for each assignment of this node."""

    def __init__(self, consumer_context: ConsumerContext) -> None:
        self._consumer_context = consumer_context
        self._group: asyncio.TaskGroup | None = None
        self._applied_version = (0, 0)  # term and version
        self._assignments: dict[AssignmentKey, tuple[AssignmentTask, asyncio.Task[None]]] = {}
        self._stopping: dict[AssignmentKey, asyncio.Task[None]] = {}
        self._reported: dict[AssignmentKey, AssignmentReport] = {}
        self._lease: asyncio.TimerHandle | None = None

    async def run(self) -> None:
        """Host the assignment tasks until cancelled."""
        async with asyncio.TaskGroup() as self._group:
            try:
                await asyncio.Event().wait()
            finally:
                self._group = None
                self._renew_lease()

    async def handle_assignments(self, caller: str, payload: bytes) -> bytes:
        """Apply an `AssignmentRequest`, wait for revoked assignments to stop, and return the changed reports."""
        request = _decode_request(payload)
        if self._group is None:
            raise Unavailable("the node is starting or stopping")
        version = request.term, request.version
        if version < self._applied_version or (
            request.duties is None and (version != self._applied_version or not self._assignments)
        ):
            return encode(AssignmentResponse(0, []))
        self._consumer_context.clock_offset = request.now - asyncio.get_running_loop().time()
        if request.duties is not None:
            self._applied_version, self._reported = version, {}
            self._reconcile(dict(request.duties))
        self._renew_lease()
        if request.duties is not None and self._stopping:
            await asyncio.wait(self._stopping.values(), timeout=STOP_S)
        before, self._reported = (
            self._reported,
            {assignment: each.report() for assignment, (each, _) in self._assignments.items()},
        )
        return encode(
            AssignmentResponse(
                request.version, [each for each in self._reported.items() if before.get(each[0]) != each[1]]
            )
        )

    def _renew_lease(self) -> None:
        if self._lease is not None:
            self._lease.cancel()
        if self._assignments and self._group is not None:
            self._lease = asyncio.get_running_loop().call_later(_LEASE_S, lambda: self._reconcile({}))

    def _reconcile(self, stamps: dict[AssignmentKey, int]) -> None:
        self._stopping = {assignment: task for assignment, task in self._stopping.items() if not task.done()}
        for assignment, (each, task) in list(self._assignments.items()):
            if stamps.get(assignment) != each.stamp:
                each.stop()
                self._stopping[assignment] = task
                del self._assignments[assignment]
        for assignment, stamp in stamps.items():
            if assignment not in self._assignments and self._group is not None:
                each = (PartitionLister if assignment[2] is None else PartitionReader)(
                    self._consumer_context, assignment, stamp
                )
                work = _run_after(self._stopping.get(assignment), each)
                task = self._group.create_task(work, name="triggers.duty", context=detached_context())
                self._assignments[assignment] = each, task

    async def stop_all(self) -> None:
        """Stop all assignments before shutdown, and wait up to `STOP_S` for them to end."""
        self._group = None
        self._reconcile({})
        if self._stopping:
            await asyncio.wait(self._stopping.values(), timeout=STOP_S)

    def stats(self) -> dict[str, Any]:
        """Return this node's trigger metrics."""
        counts = self._consumer_context.counts
        totals = {f"{name}_total": counts[name] for name in ("messages", "refused", "repeated", "failures")}
        return {"partitions": sum(assignment[2] is not None for assignment in self._assignments), **totals}


async def _run_after(earlier: asyncio.Task[None] | None, assignment: AssignmentTask) -> None:
    if earlier is not None:
        await asyncio.wait([earlier])
    await assignment.run()
