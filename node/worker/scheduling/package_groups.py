"""Routes the tasks that have steps of a package to the runners that have imported it.

    plan known ──► package installed ──► its group has a place ──► backlog of the group ──► runner

Each version of a package has one group for each tenant. None of these waits counts against a task's time limit.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from node.errors import ThaiyyalError
from node.supervision.framing import encode_frame
from node.system import clocks
from node.worker.broker.access_broker import is_retryable_broker_error
from node.worker.hosts.connection_table import ConnectionTable
from node.worker.hosts.eviction import HostSlot, choose_hosts_to_evict
from node.worker.hosts.interfaces import HostFailed
from node.worker.hosts.manager import HostManager
from node.worker.messages import WAITING_FOR_HOST_SLOT, PackageSetup, StepError, TaskOutcome, ToConnection
from node.worker.scheduling.backlog import TaskBacklog
from node.worker.scheduling.dispatch import Dispatch
from node.worker.scheduling.runner_group import RunnerGroup
from node.worker.settings import WorkerSettings
from node.worker.shared_limit import SharedLimit
from node.worker.supervision.runner_slot import KillReason, RunnerSlot
from node.worker.supervision.supervisor import SupervisorEvents
from node.worker.task_errors import format_step_message

_GroupKey = tuple[PackageSetup, str]  # with the tenant


class PackageGroups:
    """Owns the runner groups of one pool's packages. `again` routes tasks again, and `finish` ends one."""

    def __init__(
        self,
        settings: WorkerSettings,
        hosts: HostManager,
        events: SupervisorEvents,
        *,
        again: Callable[[list[Dispatch]], None],
        finish: Callable[[Dispatch, TaskOutcome], None],
    ) -> None:
        self.serving: Final[dict[_GroupKey, RunnerGroup]] = {}
        self.leaving: Final[dict[RunnerGroup, float]] = {}  # with the time at which they were asked to finish
        self.unplaced: Final[dict[_GroupKey, TaskBacklog]] = {}  # in order of arrival
        self.limit: Final = SharedLimit(lambda: len(self.serving) + len(self.leaving))
        self.runners_started = self.runners_lost = 0  # in groups that are gone
        self._settings = settings
        self._hosts = hosts
        self._events = events
        self._requeue = again
        self._finish = finish
        self._setups: dict[tuple[str, bool], PackageSetup] = {}
        self._installing: dict[str, tuple[asyncio.Task[None], deque[Dispatch]]] = {}

    async def close(self) -> None:
        """Stop all runners, and wait until they are gone."""
        for work, _ in self._installing.values():
            work.cancel()
        await asyncio.gather(*(group.supervisor.close() for group in (*self.serving.values(), *self.leaving)))

    def defer_if_needed(self, dispatch: Dispatch) -> bool:
        """Find the task's connection and package. Return True if the task waits or has failed."""
        session = dispatch.access_session
        assert session is not None
        assert session.kind.package is not None
        pin, connection, type_name = session.kind.package
        if connection:
            try:
                found = self._hosts.authorized_connection(session, connection, type_name)
                dispatch.connection = None if session.kind.existing_connection else found
            except ThaiyyalError as error:
                self._fail(dispatch, error)
                return True
        dispatch.package = self._setups.get((pin, session.kind.needs_modules))
        if dispatch.package is None:
            if pin not in self._installing:
                self._installing[pin] = (
                    asyncio.create_task(self._install(pin), name=f"install {pin}"),
                    deque(),
                )
            dispatch.queue = self._installing[pin][1]
            dispatch.queue.append(dispatch)
        return dispatch.package is None

    def backlog_for(self, package: PackageSetup, tenant: str) -> TaskBacklog:
        """Return the backlog of a package's group, which is created if there is a place for it."""
        key = package, tenant
        if (group := self.serving.get(key)) is None and key not in self.unplaced:
            self.unplaced[key] = TaskBacklog()
            self._place()
            group = self.serving.get(key)
        if group is None:
            return self.unplaced[key]
        group.used_at = clocks.awake()
        return group.backlog

    def forget(self, pin: str) -> None:
        """Stop the runners of a removed package."""
        for needs_modules in (True, False):
            self._setups.pop((pin, needs_modules), None)
        for key in [key for key in self.serving if key[0].pin == pin]:
            for runner in self.serving[key].runners:
                runner.kill(KillReason("runner_replaced", f"the package {pin} was deleted"))
            self._dismiss(key)

    def maintain(self, now: float) -> None:
        """Stop the groups that are idle or must make way for others, and start the waiting ones."""
        for group in [each for each in self.leaving if not each.supervisor.has_processes]:
            del self.leaving[group]
            self.runners_started += group.supervisor.runners_started
            self.runners_lost += group.supervisor.runners_lost
        for key in [key for key, backlog in self.unplaced.items() if not backlog]:
            del self.unplaced[key]
        self._place()
        keys = list(self.serving)
        slots = [_slot_of(group, now) for group in self.serving.values()]
        slots += [
            HostSlot("finishing" if each.is_in_use else "leaving", at) for each, at in self.leaving.items()
        ]
        for at in choose_hosts_to_evict(
            slots, waiting=len(self.unplaced), idle_s=self._settings.host_idle_s, now=now
        ):
            self._dismiss(keys[at])
        for backlog in self.unplaced.values():
            self._report_wait(
                backlog, f"{WAITING_FOR_HOST_SLOT} (limit: hosts_max={self._settings.hosts_max})"
            )

    # ---- connections

    def connections_of(self, runner: RunnerSlot) -> ConnectionTable:
        """Return the connections that a runner has."""
        process = runner.process
        assert process is not None
        if process.connections is None:
            process.connections = ConnectionTable(
                self._hosts,
                lambda kind, number, body: process.send(encode_frame(ToConnection(kind, number, body))),
                is_sandboxed=runner.is_sandboxed,
            )
        return process.connections

    def report_endpoints(self, dispatch: Dispatch) -> None:
        """Record that a task has used the endpoints of its connection."""
        assert dispatch.handle is not None
        assert dispatch.access_session is not None
        dispatch.handle.report_endpoints(self._hosts.access_broker, dispatch.access_session)

    # ---- groups

    async def _install(self, pin: str) -> None:
        try:
            folder = await self._hosts.packages.folder(pin)
        except (ThaiyyalError, OSError) as error:
            for dispatch in self._installing.pop(pin)[1]:
                self._fail(dispatch, _start_failure(pin, str(error), "package_missing"))
            return
        for needs_modules in (True, False):
            self._setups[pin, needs_modules] = PackageSetup(pin, str(folder.absolute()), needs_modules)
        self._requeue(list(self._installing.pop(pin)[1]))

    def _place(self) -> None:
        free = self.limit.part_of(self._settings.hosts_max) - len(self.serving) - len(self.leaving)
        for key in list(self.unplaced)[: max(free, 0)]:
            group = self.serving[key] = RunnerGroup(self._settings, self._events, key[0])
            group.supervisor.on_start_failed = partial(self._on_start_failed, key, group)
            if backlog := self.unplaced.pop(key):
                self._report_wait(backlog, "")
                self._requeue(backlog.take_all())

    def _dismiss(self, key: _GroupKey) -> None:
        """Let the group finish the tasks that it has started, and give it no more."""
        group = self.serving.pop(key)
        self.leaving[group] = clocks.awake()
        for is_io in (True, False):
            group.supervisor.resize(0, is_io=is_io)
        self._requeue(group.backlog.take_all())

    def _on_start_failed(self, key: _GroupKey, group: RunnerGroup, reason: str) -> None:
        """Fail the tasks that have no runner of their kind. The others wait for the runners that did start."""
        for is_io, waiting in ((True, group.backlog.io), (False, group.backlog.cpu)):
            if not any(each.is_io == is_io and each.can_be_used for each in group.runners):
                while waiting:
                    self._fail(waiting.popleft(), _start_failure(key[0].pin, reason, "host_not_started"))
        if self.serving.get(key) is group and not any(each.is_ready for each in group.runners):
            self._setups.pop((key[0].pin, key[0].needs_modules), None)  # Its files may be gone.
            self._dismiss(key)

    def _report_wait(self, backlog: TaskBacklog, waits_for: str) -> None:
        for dispatch in (*backlog.cpu, *backlog.io):
            if (session := dispatch.access_session) is not None:
                session.wait(self, waits_for)
                session.waited_before = 0.0

    def _fail(self, dispatch: Dispatch, error: ThaiyyalError) -> None:
        assert dispatch.profile is not None
        kind = dispatch.profile.kind
        retryable = error.retryable if isinstance(error, HostFailed) else is_retryable_broker_error(error)
        message = format_step_message(kind.language_version, kind.step_id, error.message)
        self._finish(dispatch, dispatch.failed(StepError(error.code, message, kind.step_id, retryable)))


def _start_failure(pin: str, why: str, code: str) -> HostFailed:
    return HostFailed(f"the package {pin} failed to start: {why}", code=code)


def _slot_of(group: RunnerGroup, now: float) -> HostSlot:
    if not group.is_in_use:
        return HostSlot("idle", group.used_at)
    group.used_at = now
    if not any(runner.is_ready for runner in group.runners):
        group.started_at = now  # Its time slice starts when it is ready.
    return HostSlot("busy", group.started_at)
