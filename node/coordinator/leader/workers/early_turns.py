"""Runs the next turn of a workflow function before the result that it receives is committed.

The result waits for the turn, so that one commit carries the result and the function's next calls. A turn has no side
effects, and its calls start only after that commit. `EarlyTurn` drops the turn if anything else has reached the
function first. See docs/internals/adr/0067-code-workflows.md.

Workers run an early turn like any other task. Its attempt number is negative, so that no leader mistakes its outcome
for that of the real attempt. The scheduler does not know it, because it takes the place of the call that has ended.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from functools import partial
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.leader.leadership import Leadership
from node.coordinator.leader.proposer import CommitReceipt, Proposer
from node.coordinator.leader.scheduling.dispatcher import Dispatcher
from node.coordinator.leader.scheduling.ready_attempts import is_current, key_of
from node.coordinator.leader.scheduling.scheduler import Scheduler
from node.coordinator.leader.scheduling.worker_selection import Worker
from node.coordinator.leader.workers.task_builder import early_number
from node.coordinator.replica import Replica
from node.coordinator.run import commands as c
from node.coordinator.run.calls.events import expected_event
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.call_history import CallEvent
from node.coordinator.state.executions.execution import AttemptKey, Stage
from node.errors import ThaiyyalError
from node.schema.feature_levels import LEVEL_0_24
from node.worker.messages import TaskFrame

WAIT_S: Final = 0.1
"""The longest time for which a result waits for its turn. It is then committed alone, and the turn is *late*."""
LATE_S: Final = 5.0
"""The time after which a late turn is given up, because its worker may be gone. A normal turn follows."""


class PendingTurn(Struct, gc=False):
    """An early turn at a worker. `ready` is the function's attempt, and `event` is what the turn receives."""

    ready: ReadyAttempt
    event: CallEvent
    sent_at: float


class EarlyTurns:
    """Sends early turns to workers, and delays the commit of the results that they receive."""

    def __init__(
        self,
        replica: Replica,
        leadership: Leadership,
        proposer: Proposer,
        scheduler: Scheduler,
        dispatcher: Dispatcher,
    ) -> None:
        self._replica = replica
        self._leadership = leadership
        self._proposer = proposer
        self._scheduler = scheduler
        self._dispatcher = dispatcher
        self._loop = asyncio.get_running_loop()
        self._pending: dict[AttemptKey, PendingTurn] = {}  # oldest first
        self._unsent: defaultdict[Worker, list[TaskFrame]] = defaultdict(list)
        self._late: dict[AttemptKey, PendingTurn] = {}
        self._will_expire = False

    def clear(self) -> None:
        """Forget all turns after a leadership change. Workers send the unacknowledged results again."""
        self._pending.clear()
        self._unsent.clear()
        self._late.clear()
        self._will_expire = False

    def start(
        self, call: ReadyAttempt, report: c.Completed, time: float, size: int, receipt: CommitReceipt | None
    ) -> bool:
        """Take over the report of a call, if its function can have an early turn. Call `send` afterwards."""
        x, program, state = call.execution, call.program, self._replica.state
        event = expected_event(x, program, call.scope, report.result, time)
        if event is None or state.level < LEVEL_0_24 or not is_current(call):
            return False
        attempt = x.attempts[program.function_segment]
        ready = ReadyAttempt(x, x, attempt, attempt.number, program)
        worker = self._scheduler.workers.get(attempt.node or "")  # It has the suspended function.
        key = (x.id, attempt.segment, (), early_number(event))
        if worker is None or key in self._pending or not self._dispatcher.may_skip_queue(ready, worker):
            return False
        self._unsent[worker].append(self._dispatcher.frame(ready, time, event))
        self._pending[key] = PendingTurn(ready, event, self._loop.time())
        self._proposer.delay(key, replace(report, event_at=time), size, receipt)
        self._dispatcher.metrics.record_dispatch(program, attempt, 0.0)
        return True

    def send(self) -> None:
        """Send the turns that `start` has prepared."""
        while self._unsent:
            worker, frames = self._unsent.popitem()
            try:
                worker.sink.submit(frames)
            except ThaiyyalError:
                for task in [frame.task for frame in frames]:
                    self.end((task.execution_id, task.segment, task.path, task.attempt))
        if self._pending and not self._will_expire:
            self._will_expire = True
            waited_s = self._loop.time() - next(iter(self._pending.values())).sent_at
            self._leadership.later(max(WAIT_S - waited_s, 0.0), self._expire)

    def get(self, key: AttemptKey) -> PendingTurn | None:
        """Return the turn with this key, unless it has ended or was given up."""
        return self._pending.get(key) or self._late.get(key)

    def end(self, key: AttemptKey, turn: c.EarlyTurn | None = None, size: int = 0) -> None:
        """Propose a turn after the result that it has received. Without `turn`, a normal one follows."""
        receipt = None
        if self._pending.pop(key, None) is not None:
            self._proposer.release(key)
        elif (late := self._late.pop(key, None)) is not None:
            receipt = CommitReceipt(partial(self._dispatch_if_due, late.ready))
        if turn is not None:
            self._proposer.submit(turn, size=size, receipt=receipt)
        if receipt is not None:
            receipt.settle()

    def _dispatch_if_due(self, ready: ReadyAttempt) -> None:
        """Dispatch the attempt of a late turn, unless that turn has been applied."""
        self._loop.call_soon(self._dispatcher.put_back, ready)

    def _expire(self) -> None:
        self._will_expire, now = False, self._loop.time()
        for key, pending in list(self._pending.items()):
            if now - pending.sent_at < WAIT_S * 0.9:  # A timer can fire slightly early.
                break
            self.end(key)
            ready = pending.ready
            if (ready.attempt.number, ready.attempt.stage) == (ready.number, Stage.LOOP):
                self._late[key] = pending
                self._dispatcher.aside.add(key_of(ready))  # The leader does not dispatch it meanwhile.
                self._leadership.later(LATE_S, partial(self.end, key))
        self.send()
