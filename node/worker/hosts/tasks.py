"""Moves tasks whose last step comes from a package through the pool.

    plan known ──► its host is ready ──► backlog ──► runner ──► CALL ──► host ──► runner ──► outcome

A task waits for its host before it gets a runner, and that wait does not count against its time limit. Its outcome is
reported only after its call has ended, so an abandoned write has really stopped by then. A host that dies loses its
calls in the same way that a runner loses its tasks.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Final

from node.authorization.evaluator import AuthorizationDecision
from node.errors import ThaiyyalError
from node.framing import encode_frame
from node.worker.broker.access_broker import AccessEvent, is_retryable_broker_error
from node.worker.connections.authorizer import format_endpoint_cached
from node.worker.hosts.host import HostLease, PackageHost
from node.worker.hosts.interfaces import DecryptedConnection, HostFailed
from node.worker.hosts.manager import HostManager
from node.worker.messages import FromCalls, StepError, TaskOutcome, ToCalls, split_calls
from node.worker.scheduling.dispatch import Dispatch
from node.worker.supervision.runner_process import RunnerProcess
from node.worker.supervision.runner_slot import RunnerSlot
from node.worker.task_errors import format_step_message
from thaiyyal.contract.serialization import pack
from thaiyyal.host import wire

_YES: Final = AuthorizationDecision("yes")
# If a runner has this much unread data, further host messages other than results are an error.
_UNREAD_BYTES_MAX: Final = 512 * 1024 * 1024


class HostedTask(HostLease):
    """A task's lease on its package host.

    `outcome` either overrides the runner's result, or stores a result that arrived while the call was still running.
    """

    __slots__ = ("_dispatch", "_has_called", "_is_outcome_deferred", "_tasks", "is_waiting", "outcome")

    def __init__(
        self, tasks: HostedTasks, dispatch: Dispatch, host: PackageHost, opened: DecryptedConnection | None
    ) -> None:
        super().__init__(host, dispatch.access_session, opened)
        self._tasks = tasks
        self._dispatch = dispatch
        self._has_called = self._is_outcome_deferred = False
        self.is_waiting = not host.is_ready
        self.outcome: TaskOutcome | None = None

    def call(self, body: bytes, start_by: float, *, is_allowed: bool) -> None:
        """Forward the runner's call to the host. `is_allowed` says whether the policies still permit this host."""
        dispatch, host = self._dispatch, self.host
        if self._has_called or dispatch.stop is not None:
            return
        self._has_called = True
        if self.access_session is not None and self.access_session.is_cancelled:
            self._lose(dispatch.lost("not_taken", "the execution was cancelled", started=False))
            return
        if not host.is_ready or host.kill_reason or not is_allowed:
            self._lose(
                dispatch.lost("runner_replaced", "the host of its package was replaced", started=False)
            )
            return
        start_by = start_by if dispatch.frame.effect == "write" else math.inf
        connection = 0 if self.handle is None else self.handle.number
        self.start_call(
            wire.CALL, wire.CALL_HEAD.pack(connection, start_by, dispatch.frame.keys is not None) + body
        )

    def announce_cancellation(self) -> None:
        """Set `ctx.cancelled` in the host, without interrupting the call."""
        if self.is_running and self.host.process is not None:
            self.host.process.send_frame(wire.CANCELLING, self.number)

    def resolve_outcome(self, outcome: TaskOutcome) -> TaskOutcome | None:
        """Return the outcome to deliver, or None if the call is still running.

        In that case the call is stopped, and `finish` is called again when it has ended.
        """
        if self.is_running:
            dispatch = self._dispatch
            self.outcome, self._is_outcome_deferred = outcome, True
            self.stop(dispatch.wall_s if dispatch.gently else self.host.owner.settings.host_stop_grace_s)
            return None
        self._end_wait()
        self.release()
        self._dispatch.hosted = None
        return self.outcome or outcome

    def on_ready(self) -> None:
        self._end_wait()
        self._tasks.requeue([self._dispatch])

    def on_frame(self, kind: int, body: bytes) -> None:
        dispatch = self._dispatch
        if (
            not self._is_outcome_deferred
            and not self.is_running
            and dispatch.stop is not None
            and kind != wire.RESULT
        ):
            return  # The runner was asked to stop, and reports that itself.
        if self._is_outcome_deferred:
            if self.outcome is not None and not self.is_running:
                self._tasks.finish(dispatch, self.outcome)
        elif kind == wire.LATE:
            self._lose(dispatch.lost("no_leader", "the worker has no leader", started=False))
        else:
            if self.handle is not None and self.access_session is not None and not self.is_running:
                for host, port in self.handle.reached:
                    self.host.owner.access_broker.report_access(
                        AccessEvent(
                            self.access_session,
                            self.access_session.kind.step_id,
                            "connect",
                            format_endpoint_cached(host, port),
                            _YES,
                        )
                    )
            self._forward_to_runner(kind, body)

    def _forward_to_runner(self, kind: int, body: bytes) -> None:
        """Forward a frame, and handle leaked secrets, because the runner knows only its own connection's."""
        if leaked := self.host.leak_detector.long_in(body, () if self.handle is None else self.handle.hidden):
            self._tasks.to_runner(self._dispatch, wire.SAY, pack(["hide", *leaked]))
        if kind == wire.FAILED or (kind == wire.SAY and body.startswith(b'["log"')):
            body = self.host.output_filter(self.handle, self.access_session).for_runner(kind, body)
        self._tasks.to_runner(self._dispatch, kind, body)

    def on_gone(self, error: HostFailed, *, was_running: bool) -> None:
        dispatch, host = self._dispatch, self.host
        if self._is_outcome_deferred and self.outcome is not None:
            self._tasks.finish(dispatch, self.outcome)
        elif self.is_waiting and host.is_ending:
            self._tasks.finish(
                dispatch, dispatch.lost("pool_closed", "the worker was shut down", started=False)
            )
        elif self.is_waiting:
            self._tasks.finish(dispatch, _failed(dispatch, error))
        elif was_running:
            at_fault = len(host.leases) == 1 and not host.kill_reason
            self._lose(dispatch.lost("runner_died", error.message, started=True, at_fault=at_fault))

    def _end_wait(self) -> None:
        if self.is_waiting and self.access_session is not None:
            self.is_waiting = False
            self.access_session.wait(self, "")
            self.access_session.waited_before = 0.0

    def _lose(self, outcome: TaskOutcome) -> None:
        self.outcome = outcome
        self._tasks.to_runner(self._dispatch, wire.LATE, b"")


class HostedTasks:
    """Connects one pool's tasks to their hosts. `requeue` resumes waiting tasks, and `finish` ends one."""

    def __init__(
        self,
        hosts: HostManager,
        *,
        again: Callable[[list[Dispatch]], None],
        finish: Callable[[Dispatch, TaskOutcome], None],
        may_write_until: Callable[[], float],
    ) -> None:
        self.hosts: Final = hosts
        self.requeue: Final = again
        self.finish: Final = finish
        self._may_write_until = may_write_until
        self._unsent: dict[RunnerProcess, list[tuple[int, int, bytes]]] = {}

    def defer_if_needed(self, dispatch: Dispatch) -> bool:
        """Lease a host for the task. Return False if it is ready, and True if the task waits or has failed."""
        session, hosts = dispatch.access_session, self.hosts
        assert session is not None
        assert session.kind.hosted is not None
        pin, connection, type_name = session.kind.hosted
        try:
            opened = hosts.authorized_connection(session, connection, type_name) if connection else None
            host = hosts.host_for(hosts.key_for(pin, session))
        except ThaiyyalError as error:
            self.finish(dispatch, _failed(dispatch, error))
            return True
        dispatch.hosted = HostedTask(self, dispatch, host, opened)
        return not host.is_ready

    def forward_to_hosts(self, runner: RunnerSlot, message: FromCalls) -> None:
        """Forward a runner's frames to the hosts of its tasks."""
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
                key = task.host.key  # In a sandbox, the egress proxy enforces new policies.
                is_allowed = key.rights is not None or not self.hosts.access_broker.has_egress_policy(
                    key.tenant
                )
                task.call(body, start_by, is_allowed=is_allowed)
            elif task.is_running and task.host.process is not None:
                task.host.process.send_frame(wire.ANSWER, task.number, body)

    def to_runner(self, dispatch: Dispatch, kind: int, body: bytes) -> None:
        """Queue a frame for this loop iteration's batch. Raises `ValueError` if the host floods the runner."""
        process = None if dispatch.runner is None else dispatch.runner.process
        if process is None:
            return
        if kind == wire.SAY and process.unsent_bytes > _UNREAD_BYTES_MAX:
            raise ValueError("more than its runner can read")
        if not self._unsent:
            asyncio.get_running_loop().call_soon(self._flush)
        self._unsent.setdefault(process, []).append((dispatch.ticket, kind, body))

    def _flush(self) -> None:
        unsent, self._unsent = self._unsent, {}
        for process, frames in unsent.items():
            for part in split_calls(frames):
                process.send(encode_frame(ToCalls(part)))


def _failed(dispatch: Dispatch, error: ThaiyyalError) -> TaskOutcome:
    assert dispatch.profile is not None
    kind = dispatch.profile.kind
    retryable = error.retryable if isinstance(error, HostFailed) else is_retryable_broker_error(error)
    return dispatch.failed(
        StepError(
            error.code, format_step_message(kind.level, kind.step_id, error.message), kind.step_id, retryable
        )
    )
