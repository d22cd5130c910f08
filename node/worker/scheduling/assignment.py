"""Sends tasks to a runner, with their plans, keys, secrets, connections and signed links."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Final, Protocol

from node.authorization.caller import DEFAULT_TENANT
from node.errors import ThaiyyalError, Unavailable
from node.supervision.framing import encode_frame
from node.system import clocks
from node.values.encryption import TenantKeys
from node.values.signed_links import LinkSigner
from node.worker.broker.access_broker import AccessBroker
from node.worker.hosts.connection_table import ConnectionTable
from node.worker.messages import TaskOutcome, ToKeys, ToTasks
from node.worker.scheduling.dispatch import Dispatch
from node.worker.scheduling.handover import NODE_LEAVING_REASON
from node.worker.scheduling.pending_secrets import PendingSecrets
from node.worker.scheduling.plan_cache import PoolPlanCache
from node.worker.supervision.runner_process import RunnerProcess
from node.worker.supervision.runner_slot import RunnerSlot

_SHARED_PLAN_BYTES_MAX: Final = 256 * 1024  # Compiling a larger plan in the template would delay the forks.


class TaskKeySource(Protocol):
    """Provides the keys and secrets that tasks need. Implemented by `VaultManager`."""

    def keys(self, tenant: str) -> TenantKeys | None:
        """Return the tenant's keys, as the same object until they change.

        Raises `ThaiyyalError` if they are not available on this node.
        """

    def class_key(self, tenant: str) -> bytes | None:
        """Return the key for the tenant's classified values. Raises `ThaiyyalError`."""

    def secrets(self, tenant: str, names: Iterable[str]) -> dict[str, str]:
        """Return those of the named secrets that exist. Raises `ThaiyyalError`."""


class SignalLinkProvider(Protocol):
    """Provides the means to create signed links. Implemented by `SignalLinkSource`."""

    def convert(self, execution_id: str) -> LinkSigner:
        """Return the execution's link signer. Raises `ThaiyyalError` if this node cannot create links."""


class TaskAssigner:
    """Sends tasks to runners. A task that cannot be sent ends through `finish`, or waits for its plan."""

    def __init__(
        self,
        *,
        plans: PoolPlanCache,
        key_source: TaskKeySource | None,
        pending_secrets: PendingSecrets | None,
        links: SignalLinkProvider | None,
        access_broker: AccessBroker | None,
        may_write_until: Callable[[], float],
        finish: Callable[[Dispatch, TaskOutcome], None],
        connections_of: Callable[[RunnerSlot], ConnectionTable],
    ) -> None:
        self._plans = plans
        self._key_source = key_source
        self._pending_secrets = pending_secrets
        self._links = links
        self._access_broker = access_broker
        self._may_write_until = may_write_until
        self._finish = finish
        self._connections_of = connections_of
        self._next_ticket = 1

    def assign(self, runner: RunnerSlot, batch: list[Dispatch]) -> None:
        """Send a batch of tasks to a runner in one system call."""
        process = runner.process
        assert process is not None
        frames = bytearray()
        message = ToTasks([], is_io=runner.is_io)
        is_encrypted: dict[str, bool] = {}  # by tenant, for this batch
        now = clocks.awake()
        known_hash = b""
        has_new_plans = False
        may_write_until = self._may_write_until()
        for dispatch in batch:
            if dispatch.returns_to_leader:
                self._finish(dispatch, dispatch.lost("not_taken", NODE_LEAVING_REASON, started=False))
                continue
            start_by = may_write_until if dispatch.frame.effect == "write" else math.inf
            if start_by < math.inf and clocks.elapsed() >= start_by:
                # After a process pause, tasks that waited for a plan or a runner get here before the lease timer fires.
                self._finish(dispatch, dispatch.lost("no_leader", "the worker has no leader", started=False))
                continue
            task, tenant, profile = dispatch.frame.task, dispatch.frame.tenant, dispatch.profile
            assert profile is not None, "nothing leaves the backlog without"
            if task.plan_hash != known_hash:
                plan_frames = self._plans.frames_for(process, task.plan_hash)
                if plan_frames is None:
                    self._plans.wait(dispatch)
                    continue
                known_hash = task.plan_hash
                if plan_frames:
                    has_new_plans = True
                    frames += plan_frames
                    if runner.supervisor is not None and len(plan_frames) < _SHARED_PLAN_BYTES_MAX:
                        runner.supervisor.plan_frame = bytes(plan_frames)
            link = None
            try:
                if profile.kind.has_links and self._links is not None:
                    link = self._links.convert(task.execution_id)
                if self._key_source is not None:
                    if tenant not in is_encrypted:
                        is_encrypted[tenant] = self._send_keys(self._key_source.keys(tenant), process, frames)
                    if profile.kind.secrets:
                        if self._pending_secrets is None:
                            message.secrets[self._next_ticket] = self._key_source.secrets(
                                tenant, profile.kind.secrets
                            )
                        elif (found := self._pending_secrets.secrets(dispatch)) is None:
                            continue
                        else:
                            message.secrets[self._next_ticket] = found
                        process.has_secrets = True
                if dispatch.frame.keys is not None:
                    message.classified[self._next_ticket] = self._class_key(tenant), dispatch.frame.keys
                    process.has_secrets = True
            except ThaiyyalError as error:
                self._finish(dispatch, dispatch.failed(dispatch.error("key_missing", error.message)))
                continue
            if is_encrypted.get(tenant):
                message.encrypted[self._next_ticket] = tenant
            if link is not None:
                message.links[self._next_ticket] = link
            dispatch.ticket = ticket = self._next_ticket
            self._next_ticket += 1
            dispatch.runner = runner
            dispatch.assigned_at = now
            dispatch.times_assigned += 1
            runner.tasks[ticket] = dispatch
            if not dispatch.is_io:
                dispatch.cost_us = profile.cost_us
                runner.cpu_cost_us += dispatch.cost_us
                runner.cpu += 1
            if tenant != DEFAULT_TENANT:
                message.tenants[ticket] = tenant
            if (
                profile.kind.http_step
                and self._access_broker is not None
                and self._access_broker.has_egress_policy(tenant)
            ):
                message.with_egress_policy.add(ticket)
            if dispatch.connection is not None and dispatch.access_session is not None:
                table = self._connections_of(runner)
                dispatch.handle = handle = table.handle_for(dispatch.connection, dispatch.access_session)
                table.send(handle)
                message.connections[ticket] = handle.number, handle.hidden
                process.has_secrets |= bool(handle.hidden)
            message.tasks.append((ticket, dispatch.wall_s, start_by, task))
        if message.tasks:
            frames += encode_frame(message)
        if has_new_plans:
            frames += self._plans.frames_to_forget(process)
        process.send(frames)

    def _class_key(self, tenant: str) -> bytes:
        key = None if self._key_source is None else self._key_source.class_key(tenant)
        if key is None:
            raise Unavailable("this node does not have the key for classified values")
        return key

    @staticmethod
    def _send_keys(keys: TenantKeys | None, process: RunnerProcess, frames: bytearray) -> bool:
        """Add the tenant's keys to `frames` if the runner lacks them. Return whether the tenant has keys."""
        if keys is None:
            return False
        if process.keys.get(keys.tenant) is not keys:
            process.keys[keys.tenant] = keys
            frames += encode_frame(ToKeys(keys))
        return True


def release(dispatch: Dispatch) -> None:
    """Remove the task from its runner's bookkeeping."""
    runner = dispatch.runner
    assert runner is not None
    del runner.tasks[dispatch.ticket]
    if dispatch.handle is not None:
        dispatch.handle.release()
        dispatch.handle = None
    if not dispatch.is_io:
        runner.cpu -= 1
        runner.cpu_cost_us = runner.cpu_cost_us - dispatch.cost_us if runner.cpu else 0.0
    dispatch.runner = None
    dispatch.ticket = 0
