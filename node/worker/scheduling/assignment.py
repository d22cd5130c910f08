"""Chooses a runner for each task, and sends the task with its plan, keys, secrets and signed links.

A CPU task goes to the runner with the least queued work, and an I/O task to the runner with the fewest I/O tasks. A
runner has at most `cpu_tasks_max` and `io_tasks_max` of them. Less than `PACK_US` of queued work counts as none, so
that short tasks share a runner and its system calls.
"""

from __future__ import annotations

import heapq
import math
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, Protocol

from node import clocks
from node.caller import DEFAULT_TENANT
from node.errors import ThaiyyalError, Unavailable
from node.framing import encode_frame
from node.values.encryption import TenantKeys
from node.values.signed_links import LinkSigner
from node.worker.broker.access_broker import AccessBroker
from node.worker.messages import TaskKeys, TaskOutcome, ToKeys, ToTasks
from node.worker.scheduling.dispatch import Dispatch
from node.worker.scheduling.handover import NODE_LEAVING_REASON
from node.worker.scheduling.pending_secrets import PendingSecrets
from node.worker.scheduling.plan_cache import PoolPlanCache
from node.worker.settings import WorkerSettings
from node.worker.supervision.runner_process import RunnerProcess
from node.worker.supervision.runner_slot import RunnerSlot

PACK_US: Final = 300.0  # Waiting for this much work is cheaper than waking another process.
UNSENT_BYTES_MAX: Final = 8 * 1024 * 1024  # A runner with this much unread data gets no more tasks.


class TaskKeySource(Protocol):
    """Provides the keys and secrets that tasks need. Implemented by `VaultManager`."""

    def keys(self, tenant: str) -> TenantKeys | None:
        """Return the tenant's keys, as the same object until they change.

        Raises `ThaiyyalError` if they are not available on this node.
        """
        ...

    def class_key(self, tenant: str) -> bytes | None:
        """Return the key for the tenant's classified values. Raises `ThaiyyalError`."""
        ...

    def secrets(self, tenant: str, names: Iterable[str]) -> dict[str, str]:
        """Return those of the named secrets that exist. Raises `ThaiyyalError`."""
        ...


class SignalLinkProvider(Protocol):
    """Provides the means to create signed links. Implemented by `SignalLinkSource`."""

    def convert(self, execution_id: str) -> LinkSigner:
        """Return the execution's link signer. Raises `ThaiyyalError` if this node cannot create links."""
        ...


class TaskBacklog:
    """A queue of tasks that wait for the same group of runners."""

    __slots__ = ("cpu", "io")

    def __init__(self) -> None:
        self.cpu: deque[Dispatch] = deque()
        self.io: deque[Dispatch] = deque()

    def __len__(self) -> int:
        return len(self.cpu) + len(self.io)

    def add(self, dispatch: Dispatch, *, in_front: bool = False) -> None:
        """Queue a task. Its plan must be known."""
        assert dispatch.profile is not None
        waiting = self.io if dispatch.profile.kind.is_io else self.cpu
        dispatch.queue = waiting
        if in_front:
            waiting.appendleft(dispatch)
        else:
            waiting.append(dispatch)

    def take_all(self) -> list[Dispatch]:
        """Remove and return all tasks."""
        taken = [*self.cpu, *self.io]
        self.cpu.clear()
        self.io.clear()
        return taken

    def spread(self, runners: Sequence[RunnerSlot], settings: WorkerSettings) -> dict[int, list[Dispatch]]:
        """Remove the tasks that the runners have capacity for, and return them by index in `runners`."""
        usable = [
            (index, runner)
            for index, runner in enumerate(runners)
            if runner.can_be_used and runner.process.unsent_bytes < UNSENT_BYTES_MAX  # type: ignore[union-attr]
        ]
        batches: dict[int, list[Dispatch]] = {}
        if self.cpu:
            loads = [
                (runner.cpu_cost_us, index, settings.cpu_tasks_max - runner.cpu)
                for index, runner in usable
                if not runner.is_slow
            ]
            _spread(self.cpu, loads, PACK_US, batches)
        if self.io:
            counts = [
                (float(runner.io), index, settings.io_tasks_max - runner.io) for index, runner in usable
            ]
            _spread(self.io, counts, 0.0, batches)
        return batches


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
    ) -> None:
        self._plans = plans
        self._key_source = key_source
        self._pending_secrets = pending_secrets
        self._links = links
        self._access_broker = access_broker
        self._may_write_until = may_write_until
        self._finish = finish
        self._next_ticket = 1

    def assign(self, runner: RunnerSlot, batch: list[Dispatch]) -> None:
        """Send a batch of tasks to a runner in one system call."""
        process = runner.process
        assert process is not None
        frames = bytearray()
        tasks = []
        encrypted: dict[int, str] = {}
        secrets: dict[int, dict[str, Any]] = {}
        tenants: dict[int, str] = {}
        links: dict[int, LinkSigner] = {}
        with_egress_policy: set[int] = set()
        classified: dict[int, tuple[bytes, TaskKeys]] = {}
        hidden: dict[int, tuple[tuple[str, str], ...]] = {}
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
            link = None
            try:
                if profile.kind.has_links and self._links is not None:
                    link = self._links.convert(task.execution_id)
                if self._key_source is not None:
                    if tenant not in is_encrypted:
                        is_encrypted[tenant] = self._send_keys(self._key_source.keys(tenant), process, frames)
                    if profile.kind.secrets:
                        if self._pending_secrets is None:
                            secrets[self._next_ticket] = self._key_source.secrets(
                                tenant, profile.kind.secrets
                            )
                        elif (found := self._pending_secrets.secrets(dispatch)) is None:
                            continue
                        else:
                            secrets[self._next_ticket] = found
                        process.has_secrets = True
                if dispatch.frame.keys is not None:
                    classified[self._next_ticket] = self._class_key(tenant), dispatch.frame.keys
                    process.has_secrets = True
            except ThaiyyalError as error:
                self._finish(dispatch, dispatch.failed(dispatch.error("key_missing", error.message)))
                continue
            if is_encrypted.get(tenant):
                encrypted[self._next_ticket] = tenant
            if link is not None:
                links[self._next_ticket] = link
            dispatch.ticket = ticket = self._next_ticket
            self._next_ticket += 1
            dispatch.runner = runner
            dispatch.assigned_at = now
            dispatch.times_assigned += 1
            runner.tasks[ticket] = dispatch
            if not profile.kind.is_io:
                dispatch.cost_us = profile.cost_us
                runner.cpu_cost_us += dispatch.cost_us
                runner.cpu += 1
            if tenant != DEFAULT_TENANT:
                tenants[ticket] = tenant
            if (
                profile.kind.http_step
                and self._access_broker is not None
                and self._access_broker.has_egress_policy(tenant)
            ):
                with_egress_policy.add(ticket)
            if dispatch.hosted is not None and (handle := dispatch.hosted.handle) and handle.hidden:
                hidden[ticket], process.has_secrets = handle.hidden, True
            tasks.append((ticket, dispatch.wall_s, start_by, task))
        if tasks:
            frames += encode_frame(
                ToTasks(tasks, encrypted, secrets, tenants, links, with_egress_policy, classified, hidden)
            )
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
    assert dispatch.profile is not None
    if not dispatch.profile.kind.is_io:
        runner.cpu -= 1
        runner.cpu_cost_us = runner.cpu_cost_us - dispatch.cost_us if runner.cpu else 0.0
    dispatch.runner = None
    dispatch.ticket = 0


def _spread(
    backlog: deque[Dispatch],
    loads: list[tuple[float, int, int]],
    negligible: float,
    batches: dict[int, list[Dispatch]],
) -> None:
    """Move tasks from the backlog into the batches of the least loaded slots.

    `loads` holds (load, slot, free capacity). Loads up to `negligible` count as equal, and the lowest slot wins a tie.
    """
    heap = [
        (load if load > negligible else negligible, slot, capacity, load)
        for load, slot, capacity in loads
        if capacity > 0
    ]
    heapq.heapify(heap)
    while backlog and heap:
        _, slot, capacity, load = heapq.heappop(heap)
        batch = batches.setdefault(slot, [])
        following = heap[0][:2] if heap else (math.inf, 0)
        while backlog and capacity and (load if load > negligible else negligible, slot) < following:
            dispatch = backlog.popleft()
            batch.append(dispatch)
            capacity -= 1
            assert dispatch.profile is not None
            load += 1.0 if dispatch.profile.kind.is_io else dispatch.profile.cost_us
        if capacity and backlog:
            heapq.heappush(heap, (max(load, negligible), slot, capacity, load))
