"""Starts and stops the partitions other than `default` on one node, as the directory changes.

A node runs every partition that its region may serve. Each has its own `NodeAssembly`, which shares the node's peer
connections, identity and API socket. As in `default`, only the nodes that the autopilot chooses receive the log.
"""

from __future__ import annotations

import asyncio
import logging
import shutil
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from node.api.dependencies import ApiDependencies
from node.api.server import ApiServer
from node.cluster.partitions.directory import Partition
from node.cluster.partitions.local import FOLDER, partition_dir
from node.language.steps.base import StepType
from node.process.assembly import NodeAssembly
from node.process.bootstrap import check_log, log_marker
from node.process.failures import PeerFailed
from node.process.lifecycle import NodeLifecycle

log = logging.getLogger(__name__)


class _HostedPartition(NamedTuple):
    node: NodeAssembly
    lifecycle: NodeLifecycle


class PartitionHost:
    """Owns the assemblies of a node's partitions. Call `create_known`, then `start`, then `run` in a task."""

    def __init__(
        self,
        default: NodeAssembly,
        api: ApiServer,
        lifecycle: NodeLifecycle,
        user_types: Mapping[str, StepType],
        api_parts: Callable[[NodeAssembly], ApiDependencies],
    ) -> None:
        self._default = default
        self._partitions = default.partitions
        self._api = api
        self._lifecycle = lifecycle
        self._user_types = user_types
        self._api_parts = api_parts
        self._hosted: dict[int, _HostedPartition] = {}
        self._is_frozen = False

    @property
    def nodes(self) -> list[NodeAssembly]:
        """The assemblies of the partitions that have started."""
        return [each.node for each in self._hosted.values() if each.node.has_started]

    def create_known(self) -> None:
        """Create the partitions of the stored directory, so that they miss no frame when the peers connect."""
        for partition in self._wanted().values():
            self._create(partition)

    async def start(self) -> None:
        """Start the partitions that have been created, and serve their API."""
        for node, lifecycle in list(self._hosted.values()):
            if not node.has_started:
                await node.start(lifecycle, lambda stage: None)
                self._api.add_partition(self._api_parts(node), node.holding)
                lifecycle.run("supervisor", self._supervise(lifecycle))
                self._partitions.notify()
                log.info(
                    "a partition has started on this node",
                    extra={"event": "partitions.started", "partition": node.partition.name},
                )

    async def run(self) -> None:
        """Follow the directory until cancelled."""
        while True:
            changed = self._partitions.changed
            if not self._is_frozen:
                wanted = self._wanted()
                for number in self._hosted.keys() - wanted.keys():
                    await self._stop(number)
                await asyncio.to_thread(
                    _delete_files, self._default.settings.data_dir, self._partitions.directory.deleted
                )
                for number in wanted.keys() - self._hosted.keys():
                    self._create(wanted[number])
                await self.start()
            await changed.wait()

    def freeze(self) -> None:
        """Ignore further changes of the directory, because the node is stopping."""
        self._is_frozen = True

    async def close(self) -> None:
        """Close all partitions."""
        for number in list(self._hosted):
            await self._stop(number)

    def _wanted(self) -> dict[int, Partition]:
        region = self._default.settings.cluster.site.region
        listed = self._partitions.directory.partitions.values()
        return {partition.number: partition for partition in listed if partition.allows(region)}

    def _create(self, partition: Partition) -> None:
        default, settings = self._default, self._default.settings
        directory = partition_dir(settings.data_dir, partition)
        check_log(directory, default.links.node_id, log_marker(settings.data_dir, partition.number))
        directory.mkdir(parents=True, exist_ok=True)
        hidden = (*settings.worker.hidden, str(settings.data_dir.absolute()))
        settings = replace(settings, data_dir=directory, worker=replace(settings.worker, hidden=hidden))
        lifecycle = NodeLifecycle()
        node = NodeAssembly(settings, default.local_node, self._user_types, lifecycle, partition, default)
        self._hosted[partition.number] = _HostedPartition(node, lifecycle)

    async def _stop(self, number: int) -> None:
        node, lifecycle = self._hosted.pop(number)
        self._api.remove_partition(node.partition.name)
        self._partitions.contexts.pop(node.partition.name, None)
        await lifecycle.aclose()

    async def _supervise(self, lifecycle: NodeLifecycle) -> None:
        """Stop the node if a component of a partition fails, as for `default`."""
        try:
            await lifecycle.wait_failed()
        except PeerFailed as error:
            self._lifecycle.fail(error)


def _delete_files(data_dir: Path, numbers: tuple[int, ...]) -> None:
    for path in (data_dir / FOLDER).glob("*.*") if numbers else ():
        if path.suffix[1:].isdigit() and int(path.suffix[1:]) in numbers:
            log_marker(data_dir, int(path.suffix[1:])).unlink(missing_ok=True)
            shutil.rmtree(path)
