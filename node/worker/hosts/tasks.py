"""Tasks whose last step is a package's, on their way through a pool.

    plan known ──► its host is ready ──► backlog ──► runner ──► CALL ──► host ──► runner ──► outcome

A task waits for its host before it gets a runner, and its time has not begun then. It has no outcome before its call
has ended, so a write that is given up has been stopped. A host that dies loses its calls as a runner loses its tasks.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Final

from node.errors import ThaiyyalError
from node.rights.judge import Verdict
from node.worker.connections.gate import place_for
from node.worker.dispatch import Dispatch
from node.worker.door import Use, may_pass
from node.worker.frames import encode_frame, in_parts
from node.worker.hosts.host import Host, Lease
from node.worker.hosts.hosts import Hosts
from node.worker.hosts.terms import HostFailed, Opened
from node.worker.messages import FromCalls, StepError, TaskOutcome, ToCalls
from node.worker.outside_errors import worded
from node.worker.process import RunnerProcess
from node.worker.supervisor import Runner
from thaiyyal.contract.plain import pack
from thaiyyal.host import wire

_YES: Final = Verdict("yes")
_UNREAD_BYTES_MAX: Final = 512 * 1024 * 1024  # by a runner; then what a host says beside results is too much


class HostedTask(Lease):
    """`outcome`: what the task ends with, whatever its runner says; or what that has said while the call ran."""

    __slots__ = ("_dispatch", "_has_called", "_is_held", "_tasks", "is_waiting", "outcome")

    def __init__(self, tasks: HostedTasks, dispatch: Dispatch, host: Host, opened: Opened | None) -> None:
        super().__init__(host, dispatch.visit, opened)
        self._tasks = tasks
        self._dispatch = dispatch
        self._has_called = self._is_held = False
        self.is_waiting = not host.is_ready
        self.outcome: TaskOutcome | None = None

    def call(self, body: bytes, start_by: float, *, is_allowed: bool) -> None:
        """Its runner has come to the step. `is_allowed`: this is still its host, by the rules."""
        dispatch, host = self._dispatch, self.host
        if self._has_called or dispatch.stop is not None:
            return
        self._has_called = True
        if self.visit is not None and self.visit.is_cancelled:
            self._lose(dispatch.lost("not_taken", "the execution was cancelled", started=False))
            return
        if not host.is_ready or host.killed_for or not is_allowed:
            self._lose(
                dispatch.lost("runner_replaced", "the host of its package was replaced", started=False)
            )
            return
        start_by = start_by if dispatch.frame.effect == "write" else math.inf
        connection = 0 if self.handle is None else self.handle.number
        self.begin(
            wire.CALL, wire.CALL_HEAD.pack(connection, start_by, dispatch.frame.keys is not None) + body
        )

    def announce_cancellation(self) -> None:
        """Set `ctx.cancelled` in the host, without interrupting the call."""
        if self.is_running and self.host.process is not None:
            self.host.process.say(wire.CANCELLING, self.number)

    def ending(self, outcome: TaskOutcome) -> TaskOutcome | None:
        """The pool has this for the task. What it is to deliver; None: it is told again when the call has ended."""
        if self.is_running:
            dispatch = self._dispatch
            self.outcome, self._is_held = outcome, True
            self.stop(dispatch.wall_s if dispatch.gently else self.host.owner.settings.host_stop_grace_s)
            return None
        self._end_wait()
        self.release()
        self._dispatch.hosted = None
        return self.outcome or outcome

    def on_ready(self) -> None:
        self._end_wait()
        self._tasks.again([self._dispatch])

    def on_frame(self, kind: int, body: bytes) -> None:
        dispatch = self._dispatch
        if not self._is_held and not self.is_running and dispatch.stop is not None and kind != wire.RESULT:
            return  # its runner has been told to stop, and says so
        if self._is_held:
            if self.outcome is not None and not self.is_running:
                self._tasks.finish(dispatch, self.outcome)
        elif kind == wire.LATE:
            self._lose(dispatch.lost("no_leader", "the worker has no leader", started=False))
        else:
            if self.handle is not None and self.visit is not None and not self.is_running:
                for host, port in self.handle.reached:
                    self.host.owner.door.tell(
                        Use(self.visit, self.visit.kind.step_id, "connect", place_for(host, port), _YES)
                    )
            self._hand_on(kind, body)

    def _hand_on(self, kind: int, body: bytes) -> None:
        """Its runner knows only the secrets of its own connection."""
        if strays := self.host.strays.long_in(body, () if self.handle is None else self.handle.hidden):
            self._tasks.to_runner(self._dispatch, wire.SAY, pack(["hide", *strays]))
        if kind == wire.FAILED or (kind == wire.SAY and body.startswith(b'["log"')):
            body = self.host.showing(self.handle, self.visit).for_runner(kind, body)
        self._tasks.to_runner(self._dispatch, kind, body)

    def on_gone(self, error: HostFailed, *, was_running: bool) -> None:
        dispatch, host = self._dispatch, self.host
        if self._is_held and self.outcome is not None:
            self._tasks.finish(dispatch, self.outcome)
        elif self.is_waiting and host.is_ending:
            self._tasks.finish(
                dispatch, dispatch.lost("pool_closed", "the worker was shut down", started=False)
            )
        elif self.is_waiting:
            self._tasks.finish(dispatch, _failed(dispatch, error))
        elif was_running:
            at_fault = len(host.leases) == 1 and not host.killed_for
            self._lose(dispatch.lost("runner_died", error.message, started=True, at_fault=at_fault))

    def _end_wait(self) -> None:
        if self.is_waiting and self.visit is not None:
            self.is_waiting = False
            self.visit.wait(self, "")
            self.visit.waited_before = 0.0

    def _lose(self, outcome: TaskOutcome) -> None:
        self.outcome = outcome
        self._tasks.to_runner(self._dispatch, wire.LATE, b"")


class HostedTasks:
    """Of one pool. `again` takes tasks that have waited; `finish` gives one its outcome."""

    def __init__(
        self,
        hosts: Hosts,
        *,
        again: Callable[[list[Dispatch]], None],
        finish: Callable[[Dispatch, TaskOutcome], None],
        may_write_until: Callable[[], float],
    ) -> None:
        self.hosts: Final = hosts
        self.again: Final = again
        self.finish: Final = finish
        self._may_write_until = may_write_until
        self._held: dict[RunnerProcess, list[tuple[int, int, bytes]]] = {}

    def keeps(self, dispatch: Dispatch) -> bool:
        """False: its host is ready. Else it waits for that, or has its outcome."""
        visit, hosts = dispatch.visit, self.hosts
        assert visit is not None
        assert visit.kind.hosted is not None
        pin, connection, type_name = visit.kind.hosted
        try:
            opened = hosts.opened(visit, connection, type_name) if connection else None
            host = hosts.host_for(hosts.purpose_of(pin, visit))
        except ThaiyyalError as error:
            self.finish(dispatch, _failed(dispatch, error))
            return True
        dispatch.hosted = HostedTask(self, dispatch, host, opened)
        return not host.is_ready

    def take(self, runner: Runner, message: FromCalls) -> None:
        """What a runner has for the hosts of its tasks."""
        assert runner.process is not None
        start_by = self._may_write_until()
        has_secrets = runner.process.has_secrets or bool(runner.process.keys)
        for ticket, kind, body in message.frames:
            dispatch = runner.tasks.get(ticket)
            task = None if dispatch is None else dispatch.hosted
            if task is None or len(body) > wire.body_bytes_max:
                continue
            task.host.has_secrets |= has_secrets
            if kind == wire.CALL:
                purpose = task.host.purpose  # behind a wall new rules hold by themselves
                is_allowed = purpose.rights is not None or not self.hosts.door.rules_connections(
                    purpose.tenant
                )
                task.call(body, start_by, is_allowed=is_allowed)
            elif task.is_running and task.host.process is not None:
                task.host.process.say(wire.ANSWER, task.number, body)

    def to_runner(self, dispatch: Dispatch, kind: int, body: bytes) -> None:
        """With all else of this turn of the loop. Raises ValueError for a host that says too much."""
        process = None if dispatch.runner is None else dispatch.runner.process
        if process is None:
            return
        if kind == wire.SAY and process.unsent_bytes > _UNREAD_BYTES_MAX:
            raise ValueError("more than its runner can read")
        if not self._held:
            asyncio.get_running_loop().call_soon(self._flush)
        self._held.setdefault(process, []).append((dispatch.ticket, kind, body))

    def _flush(self) -> None:
        held, self._held = self._held, {}
        for process, frames in held.items():
            for part in in_parts(frames):
                process.send(encode_frame(ToCalls(part)))


def _failed(dispatch: Dispatch, error: ThaiyyalError) -> TaskOutcome:
    assert dispatch.profile is not None
    kind = dispatch.profile.kind
    retryable = error.retryable if isinstance(error, HostFailed) else may_pass(error)
    return dispatch.failed(
        StepError(error.code, worded(kind.level, kind.step_id, error.message), kind.step_id, retryable)
    )
