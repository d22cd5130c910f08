"""Starts and stops the partitions other than `default` on one node, as the directory changes.

A node runs every partition that its region may serve. Each has its own `NodeAssembly`, which shares the node's peer
connections, identity and API socket. As in `default`, only the nodes that the autopilot chooses receive the log.

Each partition has its own task, so a slow start delays no other. If a partition fails, for example because its files
are damaged, the node closes it, continues with the others, and lets the supervisor restart it.
"""

from __future__ import annotations

import asyncio
import logging
import shutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from node.api.dependencies import ApiDependencies
from node.api.server import ApiServer
from node.cluster.partitions.directory import Partition
from node.cluster.partitions.local import FOLDER, partition_dir
from node.language.steps.base import StepType
from node.process.assembly import NodeAssembly
from node.process.bootstrap import check_log, log_marker
from node.process.damage import repair_advice
from node.process.failures import explain_start_failure
from node.process.lifecycle import NodeLifecycle
from node.process.settings import NodeSettings
from node.process.threads import PartitionThreads
from node.supervision.supervisor import PARTITION, describe_error
from node.telemetry.logs import logged_partition

log = logging.getLogger(__name__)


@dataclass(slots=True)
class _HostedPartition:
    partition: Partition
    node: NodeAssembly | None = None  # set while it serves requests
    has_tried: asyncio.Event = field(default_factory=asyncio.Event)  # set when its first start has ended
    # A start is never cancelled, because its threads would continue to write files.
    must_stop: asyncio.Event = field(default_factory=asyncio.Event)
    task: asyncio.Task[None] = field(init=False)


class PartitionHost:
    """Owns the assemblies of a node's partitions. Call `create_known`, then `start`, then `run` in a task."""

    def __init__(
        self,
        default: NodeAssembly,
        api: ApiServer,
        user_types: Mapping[str, StepType],
        api_parts: Callable[[NodeAssembly], ApiDependencies],
    ) -> None:
        self._default = default
        self._partitions = default.partitions
        self._api = api
        self._user_types = user_types
        self._api_parts = api_parts
        self._hosted: dict[int, _HostedPartition] = {}
        self._purged: set[int] = set()  # the deleted partitions whose files are gone
        self._creating = asyncio.Lock()
        self._may_start = asyncio.Event()
        self._is_frozen = False
        self._threads = PartitionThreads()
        asyncio.get_running_loop().set_default_executor(self._threads)

    @property
    def nodes(self) -> list[NodeAssembly]:
        """The assemblies of the partitions that have started."""
        return [each.node for each in self._hosted.values() if each.node is not None]

    async def create_known(self) -> None:
        """Create the partitions of the stored directory, so that they miss no frame when the peers connect."""
        self._add_wanted()
        await asyncio.sleep(0)  # Their tasks queue for the lock.
        async with self._creating:
            pass

    async def start(self) -> None:
        """Open the logs of the created partitions, and serve their API. This waits for no other node."""
        self._may_start.set()
        for hosted in self._hosted.values():
            await hosted.has_tried.wait()

    async def run(self) -> None:
        """Follow the directory until cancelled."""
        while True:
            changed = self._partitions.changed
            if not self._is_frozen:
                await self._stop(self._hosted.keys() - self._wanted().keys())
                self._add_wanted()
                if deleted := set(self._partitions.directory.deleted) - self._purged - self._hosted.keys():
                    await self._purge(deleted)
            await changed.wait()

    def freeze(self) -> None:
        """Start no more partitions, and ignore changes of the directory, because the node is stopping."""
        self._is_frozen = True

    async def close(self) -> None:
        """Close all partitions."""
        self.freeze()
        self._may_start.set()
        await self._stop(set(self._hosted))

    def _wanted(self) -> dict[int, Partition]:
        region = self._default.settings.cluster.site.region
        listed = self._partitions.directory.partitions.values()
        return {
            partition.number: partition
            for partition in listed
            if partition.allows(region)
            and not partition.is_missing
            and partition.name not in self._partitions.staged
        }

    def _add_wanted(self) -> None:
        # A name stays taken until its previous partition has closed.
        names = {each.partition.name for each in self._hosted.values()}
        for number, partition in self._wanted().items():
            if partition.name not in names and not self._is_frozen:
                hosted = self._hosted[number] = _HostedPartition(partition)
                hosted.task = asyncio.create_task(self._supervise(hosted), name=f"partition {partition.name}")

    async def _stop(self, numbers: set[int]) -> None:
        for number in numbers:
            self._hosted[number].must_stop.set()
        for number in numbers:
            await asyncio.wait([self._hosted[number].task])
            name = self._hosted.pop(number).partition.name
            self._partitions.failures.pop(name, None)
            self._default.supervisor.forget(name)
            self._threads.release(name)

    async def _purge(self, numbers: set[int]) -> None:
        try:
            await asyncio.to_thread(_delete_files, self._default.settings.data_dir, numbers)
            self._purged |= numbers
        except OSError as error:
            log.warning(
                "cannot remove the files of a deleted partition; the node tries again when it restarts",
                extra={"event": "partitions.files_remain", "reason": str(error)},
            )

    # ---- one partition -------------------------------------------------------------------------------------

    async def _supervise(self, hosted: _HostedPartition) -> None:
        """Run a partition until it must stop, and start it again after each failure."""
        logged_partition.set(hosted.partition.name)
        settings, supervisor = self._settings_of(hosted.partition), self._default.supervisor

        async def run() -> None:
            try:
                async with NodeLifecycle("partition", supervisor) as lifecycle:
                    await self._serve(hosted, settings, lifecycle)
            finally:
                hosted.has_tried.set()

        report = partial(self._report_failure, hosted.partition, settings)
        await supervisor.keep_running(PARTITION, run, report, hosted.must_stop)

    def _settings_of(self, partition: Partition) -> NodeSettings:
        settings = self._default.settings
        worker = replace(settings.worker, hidden=(*settings.worker.hidden, str(settings.data_dir.absolute())))
        return replace(settings, data_dir=partition_dir(settings.data_dir, partition), worker=worker)

    async def _serve(
        self, hosted: _HostedPartition, settings: NodeSettings, lifecycle: NodeLifecycle
    ) -> None:
        """Start a partition, and return when it must stop. Raises the error of a component that fails."""
        default, name = self._default, hosted.partition.name
        # Creating blocks the event loop, so only one partition does it in each iteration.
        async with self._creating:
            await asyncio.sleep(0)
            partition = self._wanted().get(hosted.partition.number)
            if partition is None or self._is_frozen:
                return
            marker = log_marker(default.settings.data_dir, partition.number)
            check_log(settings.data_dir, default.links.node_id, marker)
            settings.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
            node = NodeAssembly(settings, default.local_node, self._user_types, lifecycle, partition, default)
        await self._may_start.wait()
        if self._is_frozen:
            return
        try:
            await node.start(lifecycle, lambda stage: None)
            self._api.add_partition(self._api_parts(node), node.holding)
            hosted.node = node
            self._partitions.failures.pop(name, None)
            self._partitions.notify()
            hosted.has_tried.set()
            log.info("a partition has started on this node", extra={"event": "partitions.started"})
            await lifecycle.wait_failed(hosted.must_stop)
        finally:
            hosted.node = None
            self._api.remove_partition(name)
            self._partitions.contexts.pop(name, None)

    def _report_failure(self, partition: Partition, settings: NodeSettings, error: Exception) -> str:
        failure = explain_start_failure(error, settings)
        what_to_do = "The node tries to start it again, and its other partitions keep running."
        if advice := repair_advice(error, self._default.settings, settings.data_dir):
            what_to_do += f" {advice}"
        log.error(
            "a partition has failed on this node: %s",
            failure or repr(error),
            exc_info=error if failure is None else None,
            extra={"event": "partitions.failed", "what_to_do": what_to_do},
        )
        self._partitions.failures[partition.name] = (
            f"partition {partition.name} has failed on node {self._default.links.node_id}; use another node, and see "
            "this node's log for the reason"
        )
        self._partitions.notify()
        return describe_error(error) if failure is None else str(failure)


def _delete_files(data_dir: Path, numbers: set[int]) -> None:
    for number in numbers:
        for path in (data_dir / FOLDER).glob(f"*.{number}"):
            shutil.rmtree(path)
        log_marker(data_dir, number).unlink(missing_ok=True)
