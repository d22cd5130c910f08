"""Reports this node's health, and collects the reports of all running nodes.

The nodes are taken from gossip, so a survey needs neither a leader nor a running partition.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from typing import Final

import msgspec

from node.cluster.background import BackgroundService, NodeContext
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.cluster.rpc.wire import decoded
from node.errors import ThaiyyalError, Unavailable
from node.features.cluster.health.problems import ComponentFailure, HealthReport
from node.supervision.supervisor import PARTITION

_REPORT: Final = "node.health"
_SURVEY: Final = "node.health_survey"
_REPORT_TIMEOUT_S: Final = 3.0
_SURVEY_TIMEOUT_S: Final = _REPORT_TIMEOUT_S + 1.0
_SURVEYORS_MAX: Final = 3
_FAILURES_MAX: Final = 20  # in one report

Survey = dict[str, HealthReport | str]
"""The report of each running node, or the reason why there is none."""


class HealthService(BackgroundService):
    """Serves this node's health report, and on a node with the voter role also the survey of all nodes."""

    is_cluster_wide = True

    def __init__(self, node: NodeContext) -> None:
        super().__init__(node)
        node.calls.serve(_REPORT, self._on_report)
        if node.coordinator is not None:
            node.calls.serve(_SURVEY, self._on_survey)

    async def survey(self) -> Survey:
        """Return the reports of all running nodes. Raises `Unavailable` if no node with the voter role responds."""
        node = self._node
        voters = [peer.id for peer in node.discovery.live() if "voter" in peer.meta.roles]
        # The leader comes first, because it already has a connection to every worker.
        voters.sort(
            key=lambda id: (id != node.watch.leader_id, id != node.node_id, not node.calls.reaches(id))
        )
        for voter in voters[:_SURVEYORS_MAX]:
            with contextlib.suppress(ThaiyyalError):
                response = await node.calls.call(voter, _SURVEY, b"", timeout_s=_SURVEY_TIMEOUT_S)
                return decoded(response, dict[str, HealthReport | str])
        raise Unavailable("the members were not checked, because no node with the voter role responds")

    async def _on_survey(self, sender: str, payload: bytes) -> bytes:
        ids = [peer.id for peer in self._node.discovery.live()]
        return msgspec.msgpack.encode(dict(zip(ids, await asyncio.gather(*map(self._ask, ids)), strict=True)))

    async def _ask(self, node_id: str) -> HealthReport | str:
        try:
            response = await self._node.calls.call(node_id, _REPORT, b"", timeout_s=_REPORT_TIMEOUT_S)
            return decoded(response, HealthReport)
        except ThaiyyalError as error:
            return error.message if error.definite else f"no response within {_REPORT_TIMEOUT_S:g} s"

    async def _on_report(self, sender: str, payload: bytes) -> bytes:
        node, free, size = self._node, None, None
        with contextlib.suppress(OSError):
            size, _, free = await asyncio.to_thread(shutil.disk_usage, node.data_dir)
        partitions = node.partitions.contexts.values()
        logs = [log.status() for each in partitions if (log := each.log()) is not None]
        replicas = [each.coordinator for each in partitions if each.coordinator is not None]
        storage = [each.storage_problem for each in replicas]
        storage += ["the log cannot be written" for log in logs if log.storage_full]
        failures = sorted(node.supervisor.failures(), key=lambda each: each.name != PARTITION)
        report = HealthReport(
            disk_free_bytes=free,
            disk_size_bytes=size,
            storage_problem=next(filter(None, storage), ""),
            damaged_files=tuple(
                str(each.stores.damaged_file) for each in replicas if each.stores.damaged_file
            ),
            sync_s=max((log.sync_latency_s for log in logs), default=0.0),
            failures=tuple(
                ComponentFailure(
                    "" if each.name == PARTITION else each.name,
                    each.partition or DEFAULT_PARTITION,
                    each.error,
                )
                for each in failures[:_FAILURES_MAX]
            ),
        )
        return msgspec.msgpack.encode(report)
