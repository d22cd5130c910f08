"""The package service of a node, and its handlers for calls from other nodes."""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial
from typing import Final

import msgspec

from node.cluster.background import BackgroundService, NodeContext
from node.coordinator.state.tables import encode
from node.errors import RequestInvalid, ThaiyyalError, Unavailable
from node.features.integrations.packages.distribution import FOLLOW, PackageDistributor
from node.features.integrations.packages.environments import PackageEnvironments
from node.features.integrations.packages.folders import PackageFolders
from node.features.integrations.packages.machines import ClusterMachines, MachineKind, own_machine
from node.features.integrations.packages.removal import RELEASE, serve_release
from node.identity.sites import site_of

MACHINE: Final = "packages.machine"
MACHINES: Final = "packages.machines"
_CALL_TIMEOUT_S: Final = 10.0
_RETRY_S: Final = 1.0


class PackageService(BackgroundService):
    """Owns a node's package components. It is idle while the cluster has no packages."""

    def __init__(self, node: NodeContext) -> None:
        self.node = node
        self.folders = PackageFolders(node.data_dir.absolute() / "packages", node.payloads)
        self.environments = PackageEnvironments(node.catalog, self.folders, node.hosts.forget)
        self.add_lock = asyncio.Lock()
        self._distributor = (
            PackageDistributor(node.coordinator, node.calls) if node.coordinator is not None else None
        )
        self._changes = b""  # the leader's change counter
        node.hosts.packages = self.environments
        node.catalog.unpacked = self.environments.unpacked
        node.calls.serve(FOLLOW, self._on_sync)
        node.calls.serve(MACHINE, self._on_machine)
        node.calls.serve(MACHINES, self._on_machines)
        node.calls.serve(RELEASE, partial(serve_release, node))

    async def run(self) -> None:
        """Remove leftover environments, and distribute packages whenever this node is the leader."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._clean_up_after_restart(), name="packages of the last run")
            await (self._distributor.run() if self._distributor is not None else asyncio.Event().wait())

    async def close(self) -> None:
        """Cancel any unpacking in progress."""
        await self.environments.close()

    def check_may_add(self) -> None:
        """Check that this node can add packages, before anything is stored or loaded. Raises `RequestInvalid`."""
        if self.node.site.is_witness:
            text = "a witness runs no code, so it cannot load a package: send the request to a voter"
            raise RequestInvalid(
                f"{text} (`thaiyyal-node cluster members` shows them)", code="role_forbidden", status=403
            )
        if self.node.coordinator is None:
            text = "a worker cannot add packages: send the request to a voter (see `thaiyyal-node cluster members`)"
            raise RequestInvalid(text, code="role_forbidden", status=403)

    async def machines(self) -> ClusterMachines:
        """Return the cluster's machine kinds through the leader, which alone can call every member.

        Raises `Unavailable`.
        """
        leader = await self.node.watch.wait(_CALL_TIMEOUT_S)
        try:
            response = await self.node.calls.call(leader, MACHINES, b"", timeout_s=2 * _CALL_TIMEOUT_S)
        except ThaiyyalError as error:
            raise Unavailable(f"cannot get the Python versions of the members: {error.message}") from error
        return msgspec.msgpack.decode(response, type=ClusterMachines)

    async def _clean_up_after_restart(self) -> None:
        """Sync once at startup if there are environments on disk.

        If the last package was removed while this node was down, the leader will not ask it to sync.
        """
        directory = self.folders.directory
        while directory.is_dir() and any(directory.iterdir()):
            with contextlib.suppress(ThaiyyalError):
                await self._sync()
                return
            await asyncio.sleep(_RETRY_S)

    async def _sync(self) -> dict[str, str]:
        if self.node.site.is_witness:
            raise Unavailable("a witness has no packages")
        return await self.environments.sync()

    async def _on_sync(self, caller: str, changes: bytes) -> bytes:
        if changes != self._changes:
            self._changes = changes
            self.environments.retry_now()
        return encode(await self._sync())

    async def _on_machine(self, caller: str, payload: bytes) -> bytes:
        return encode(await asyncio.to_thread(own_machine))

    async def _on_machines(self, caller: str, payload: bytes) -> bytes:
        leader = self.node.coordinator
        if leader is None or not leader.is_leading:
            raise Unavailable("the leader has changed")
        members = {
            id: each
            for id, each in leader.state.membership.members.items()
            if not site_of(each.labels).is_witness
        }
        kinds: dict[str, tuple[MachineKind, list[str]]] = {}

        async def query_member(id: str) -> None:
            with contextlib.suppress(ThaiyyalError, msgspec.MsgspecError, KeyError):
                response = await self.node.calls.call(id, MACHINE, b"", timeout_s=_CALL_TIMEOUT_S)
                machine = msgspec.msgpack.decode(response, type=MachineKind)
                kinds.setdefault(machine.name, (machine, []))[1].append(id)
                del members[id]

        await asyncio.gather(
            *[
                query_member(id)
                for id, each in members.items()
                if each.up or id in (caller, self.node.node_id)
            ]
        )
        found = [(machine, sorted(ids)) for _, (machine, ids) in sorted(kinds.items())]
        return encode(ClusterMachines(found, sorted(members)))
