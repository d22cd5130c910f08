"""The hosts of one node, and what features ask of them. Without a host nothing runs here, not even a timer."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import itertools
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any, Final, Protocol

import msgspec

from node import clocks
from node.errors import ThaiyyalError
from node.worker.door import Door, Visit
from node.worker.hosts.host import Host, Purpose
from node.worker.hosts.operations import HostReading, Operation
from node.worker.hosts.places import Place, leaving
from node.worker.hosts.reaching import Handle
from node.worker.hosts.terms import Connections, HostFailed, Opened, Packages, Reading, Source, Wanted
from node.worker.messages import NO_PLACE, SegmentKind, Task, TaskFrame
from node.worker.settings import WorkerSettings
from node.worker.walls.cells import Work, cell_of, ruling_of
from node.worker.walls.hatch import ports_max
from node.worker.walls.wall import Wall
from thaiyyal.contract.calling import partition_chars_max
from workflow.packages.described import Package

readings_max: Final = 32
"""Triggers, or partitions of them, in one host. Three quarters of a node's hosts may read triggers."""
silent_s_max: Final = 60.0
"""A host that reads triggers and answers nothing for so long is ended."""
LOOK_S: Final = 1.0
TEST: Final = "test"
"""To the rules, the test of a connection is a step of this name in a workflow that was sent along."""


class Following(Protocol):
    """A node.cluster.vault_rows.VaultRows."""

    def is_behind(self, tenant: str) -> bool: ...

    async def catch_up(self, tenant: str) -> None: ...


class Hosts:
    """Coroutines raise HostFailed, or another ThaiyyalError."""

    packages: Packages
    connections: Connections
    wall: Callable[[], Wall]  # of the pool; raises OSError where there is none

    def __init__(self, settings: WorkerSettings, door: Door, vault: Following) -> None:
        self.settings = settings
        self.door = door
        self.on_forgotten: Callable[[str], None] = lambda pin: None
        self.started = 0
        self._vault = vault
        self._all: list[Host] = []  # in the order in which they were wanted
        self._serving: dict[Purpose, Host] = {}
        self._tried = itertools.count(-1, -1)
        self._timer: asyncio.Handle | None = None
        self._looked = asyncio.Event()
        self._is_closed = False

    def use_packages(self, packages: Packages) -> None:
        """Before the first host is wanted."""
        self.packages = packages

    def use_connections(self, connections: Connections) -> None:
        """The same."""
        self.connections = connections

    def pids(self) -> list[int]:
        """Of those that run."""
        return [each.process.pid for each in self._all if each.process is not None and each.error is None]

    # ---- for features

    async def describe(self, folder: Path, name: str, version: str) -> Package:
        """Try what is unpacked there in a host of its own."""
        host = self.host_for(Purpose(f"{name}=={version}", "", None, next(self._tried)), folder)
        host.is_leaving = True
        said = await Operation(host, None, None, "describe").answer(dict[str, Any])
        try:
            return msgspec.json.decode(
                msgspec.json.encode(said | {"name": name, "version": version}), type=Package
            )
        except (ValueError, msgspec.MsgspecError) as error:
            raise HostFailed(f"what {name} says of itself cannot be read: {error}", retryable=False) from None

    async def test(self, pin: str, connection: Opened) -> str:
        """Open it anew, and say what its `test` says."""
        await self._catch_up(connection.tenant)
        visit = _visit_of(connection.tenant, "", TEST)
        asked = Operation(self.host_for(self.purpose_of(pin, visit)), visit, copy.copy(connection), "test")
        return asked.showing.text(await asked.answer(str))

    async def partitions(self, source: Source) -> list[str]:
        """`[""]` of a trigger that has none."""
        if not (await self.packages.described(source.pin)).triggers[source.trigger].has_partitions:
            return [""]
        visit = _visit_of(source.tenant, source.workflow, source.trigger)
        purpose, opened = await self._needs(source, visit)
        host = self._serving.get(purpose._replace(group=1))
        host = self.host_for(purpose) if host is None or host.is_leaving else host
        asked = Operation(host, visit, opened, "partitions", source.trigger, source.fields)
        names = [
            name[:partition_chars_max].encode(errors="replace").decode()
            for name in await asked.answer(list[str])
        ]
        asked.showing.check_kept("the name of a partition", "\n".join(names), source.fields)
        return names

    @contextlib.asynccontextmanager
    async def read(self, source: Source, wanted: Wanted) -> AsyncIterator[Reading]:
        """It fails with `connection_changed` when its connection does, or the rules about it."""
        visit = _visit_of(source.tenant, source.workflow, source.trigger)
        purpose, opened = await self._needs(source, visit)
        reading = HostReading(self._reader_for(purpose), visit, opened, source, wanted)

        async def follow() -> None:
            while True:
                await asyncio.sleep(LOOK_S)
                try:
                    if await self._needs(source, visit) != (purpose, opened):
                        raise HostFailed(
                            "the connection, or the rules, have changed", code="connection_changed"
                        )
                except ThaiyyalError as error:
                    reading.fail(HostFailed(error.message, code=error.code))
                    return

        following = asyncio.create_task(follow(), name=f"trigger {source.trigger}")
        try:
            yield reading
        finally:
            following.cancel()
            await reading.close()

    async def forget(self, pin: str) -> None:
        """Returns when its hosts are gone."""
        self.on_forgotten(pin)
        await self._end([each for each in self._all if each.purpose.pin == pin and each.purpose.group >= 0])

    async def close(self) -> None:
        """The same for all, and for good. Idempotent."""
        self._is_closed = True
        await self._end(list(self._all))

    async def _catch_up(self, tenant: str) -> None:
        if self._vault.is_behind(tenant):
            await self._vault.catch_up(tenant)

    async def _needs(self, source: Source, visit: Visit) -> tuple[Purpose, Opened | None]:
        described = (await self.packages.described(source.pin)).triggers[source.trigger]
        await self._catch_up(source.tenant)
        name = source.fields.get("connection")
        return self.purpose_of(source.pin, visit), self.opened(
            visit, name, described.connection
        ) if name else None

    # ---- who needs which

    def purpose_of(self, pin: str, visit: Visit) -> Purpose:
        """By the rules as they are. Raises HostFailed."""
        ruling = ruling_of(self.door, visit.tenant)
        if ruling is None:
            return Purpose(pin, visit.tenant, None)
        rights = cell_of(ruling, Work(visit.tenant, visit.workflow, (visit.kind.step_id,), "", "")).rights
        if len(rights.ports) > ports_max:
            text = f"the rules name {len(rights.ports)} ports for the step (limit: ports_max={ports_max})"
            raise HostFailed(text, code="host_not_started", retryable=False)
        return Purpose(pin, visit.tenant, rights)

    def opened(self, visit: Visit, name: str, type_name: str) -> Opened:
        """If it is of that type, and the rules let the step use it. Raises ThaiyyalError."""
        self.door.check(visit, visit.kind.step_id, "use", name)
        found = self.connections.opened(visit.tenant, name)
        if found.type != type_name:
            text = f"the connection {name} is of type {found.type}; name one of type {type_name}"
            raise HostFailed(text, code="connection_missing", retryable=False)
        return found

    def host_for(self, purpose: Purpose, folder: Path | None = None) -> Host:
        """To be leased in this turn of the loop. Raises HostFailed."""
        host = self._serving.get(purpose)
        if host is not None and not host.is_leaving:
            return host
        if self._is_closed:
            raise HostFailed("the node stops", code="host_not_started")
        host = self._serving[purpose] = Host(purpose, self)
        self._all.append(host)
        host.run(self._find_folder(host, folder))
        return host

    def _reader_for(self, purpose: Purpose) -> Host:
        """Triggers have hosts of their own: they never make room, and no step that hangs ends them."""
        most = max(self.settings.hosts_max * 3 // 4, 1)
        readers = {
            each.group: host
            for each, host in self._serving.items()
            if each._replace(group=0) == purpose and not host.is_leaving and _readings(host)
        }
        for host in readers.values():
            if _readings(host) < readings_max:
                return host
        if sum(_readings(each) > 0 for each in self._all) >= most:
            text = (
                f"{most} hosts of this node read triggers, {readings_max} each (limit: hosts_max); add a node"
            )
            raise HostFailed(text, code="host_not_started")
        group = next(each for each in itertools.count(1) if each not in readers)
        return self.host_for(purpose._replace(group=group))

    async def _find_folder(self, host: Host, folder: Path | None) -> None:
        try:
            host.folder = folder or await self.packages.folder(host.purpose.pin)
        except (ThaiyyalError, OSError) as error:
            host.not_started(str(error), "package_missing")
        self.look_soon()

    # ---- places

    def look_soon(self) -> None:
        """Something has changed."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_soon(self._look)

    def _look(self) -> None:
        self._all = [each for each in self._all if each.error is None]
        self._serving = {purpose: each for purpose, each in self._serving.items() if not each.is_leaving}
        self._timer = asyncio.get_running_loop().call_later(LOOK_S, self._look) if self._all else None
        self._looked.set()
        settings, now = self.settings, clocks.awake()
        placed = [each for each in self._all if each.process is not None]
        waiting = [each for each in self._all if each.process is None and each.folder and each.leases]
        free = max(settings.hosts_max - len(placed), 0)
        for host in waiting[:free]:
            self.started += 1
            host.start(self.wall)
        for lease in (lease for host in waiting[free:] for lease in host.leases.values()):
            if lease.visit is not None:
                lease.visit.wait(
                    lease,
                    f"{NO_PLACE} (limit: hosts_max={settings.hosts_max})",
                )
        places = [_place_of(each) for each in placed]
        for at in leaving(places, waiting=len(waiting[free:]), idle_s=settings.host_idle_s, now=now):
            placed[at].is_leaving, placed[at].asked_at = True, now
        for host in list(self._all):
            if host.error is None and not host.is_ending:
                self._tend(host, now)

    def _tend(self, host: Host, now: float) -> None:
        if not host.leases and (host.is_leaving or host.process is None):
            host.end()
        elif host.is_ready:
            host.release_handles(
                lambda handle: now - handle.used_at < self.settings.host_idle_s and self._is_current(handle)
            )
            if host.purpose.group > 0:
                host.check_it_answers(now, silent_s_max)

    def _is_current(self, handle: Handle) -> bool:
        try:
            return self.connections.opened(handle.opened.tenant, handle.opened.name) is handle.opened
        except ThaiyyalError:
            return False

    async def _end(self, hosts: list[Host]) -> None:
        for host in hosts:
            if host.error is None and not host.is_ending:
                host.end()
        while any(host in self._all for host in hosts):
            self._looked.clear()
            await self._looked.wait()


def _readings(host: Host) -> int:
    return sum(isinstance(each, HostReading) for each in host.leases.values()) if host.purpose.group else 0


def _place_of(host: Host) -> Place:
    if host.is_leaving:
        return Place("finishing" if host.leases else "leaving", host.asked_at)
    if not host.is_ready or _readings(host):
        return Place("stays", 0.0)
    return Place("busy", host.ready_at) if host.leases else Place("idle", host.used_at)


def _visit_of(tenant: str, workflow: str, step: str) -> Visit:
    """For what comes to the door as a step does, and is of no execution."""
    task = Task("", 0, (), 1, b"", {}, None, None, None, None, "", None)
    kind = SegmentKind(True, step, step, 1, 2, python_steps=(step,))
    return Visit(TaskFrame(task, "read", tenant, workflow), ("", 0, (), 1), kind)
