"""Sends tasks and cancellations to one worker session, in frames that respect the size limit."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from node.coordinator.state.executions.execution import AttemptKey
from node.errors import Overloaded
from node.language.messages import StepError
from node.worker.messages import AttemptLoss, TaskFrame, TaskOutcome
from node.worker.task_errors import error_result
from node.worker.task_protocol import (
    FRAME_BYTES_MAX,
    SINGLE_BYTES_MAX,
    CancelAttempts,
    GiveBack,
    TaskPort,
    Tasks,
    encode,
)

_encode_result: Final = msgspec.msgpack.Encoder().encode


class SessionSink:
    """The scheduler's outgoing channel to one session of a worker."""

    def __init__(
        self,
        port: TaskPort,
        peer: str,
        term: int,
        epoch: Callable[[], int],
        *,
        not_sent: Callable[[str, list[TaskOutcome]], None],
        vault_index: Callable[[], int],
    ) -> None:
        self._port = port
        self._peer = peer
        self._epoch = epoch
        self._term = term
        self._not_sent = not_sent
        self._vault_index = vault_index

    def submit(self, tasks: list[TaskFrame]) -> None:
        """Send tasks to the worker. Raises Overloaded if the peer connection accepts none of them."""
        if self._peer == self._port.node_id:
            self._port.send(self._peer, Tasks(self._term, self._epoch(), tasks, self._vault_index()))
            return
        unsent = self._send(tasks)
        if len(unsent) == len(tasks):
            raise Overloaded(f"the task connection to {self._peer} accepts no more tasks", limit="task_link")
        if unsent:
            lost = AttemptLoss(
                "not_taken", f"the task connection to {self._peer} accepts no more tasks", False, False
            )
            self._report_unsent(unsent, lost=lost)

    def _send(self, tasks: Sequence[TaskFrame]) -> Sequence[TaskFrame]:
        """Send the tasks, and return the unsent ones. Oversized frames are split, and an oversized task fails."""
        frame = encode(Tasks(self._term, self._epoch(), list(tasks), self._vault_index()))
        if len(frame) <= FRAME_BYTES_MAX or (len(tasks) == 1 and len(frame) <= SINGLE_BYTES_MAX):
            return () if self._port.send_encoded(self._peer, frame) else tasks
        if len(tasks) == 1:
            text = f"task too large: {len(frame)} bytes (limit for sending to a worker: {SINGLE_BYTES_MAX})"
            error = StepError("task_too_large", text, None, retryable=False)
            self._report_unsent(tasks, result=_encode_result(error_result(error)))
            return ()
        half = len(tasks) // 2
        unsent = self._send(tasks[:half])
        if len(unsent) == half:
            return tasks
        return (*unsent, *self._send(tasks[half:]))

    def _report_unsent(
        self, frames: Sequence[TaskFrame], *, result: bytes | None = None, lost: AttemptLoss | None = None
    ) -> None:
        """Report outcomes for unsent tasks in the next loop iteration, because the scheduler is still
        dispatching them.
        """
        outcomes = []
        for frame in frames:
            task = frame.task
            outcomes.append(
                TaskOutcome(task.execution_id, task.segment, task.path, task.attempt, result, lost)
            )
        asyncio.get_running_loop().call_soon(self._not_sent, self._peer, outcomes)

    def cancel(
        self, execution_id: str, segment: int, path: tuple[int, ...], attempt: int, *, gently: bool = False
    ) -> None:
        """Tell the worker to cancel the attempt."""
        key = (execution_id, segment, path, attempt)
        self._port.send(self._peer, CancelAttempts(self._term, [key], gently))

    def give_back(self, key: AttemptKey, *, cancelled: bool) -> None:
        """Tell the worker to return the attempt if it has not started."""
        self._port.send(self._peer, GiveBack(self._term, [key], cancelled))
