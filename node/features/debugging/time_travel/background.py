"""Connects the recording job processes to the node's resources, and stops idle ones."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, Self

from node.cluster.background import BackgroundService, NodeContext
from node.features.debugging.recordings.process import limits
from node.features.debugging.recordings.process.data_provider import JobResources
from node.features.debugging.recordings.process.messages import JobKeys
from node.features.debugging.recordings.process.pool import RecordingJobPool


class TimeTravelService(BackgroundService):
    """Maintains the job pool. It does nothing on a node without a coordinator."""

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Configure the pool, without starting any process."""
        if node.coordinator is None:
            return cls(None)
        pool = node.coordinator.singleton(RecordingJobPool)
        pool.resources = JobResources(
            keys=lambda tenant: JobKeys(node.vault.keys(tenant), node.vault.class_key(tenant)),
            payload=node.payloads.read,
            python_steps=node.python_steps,
            language=node.worker.language,
        )
        return cls(pool)

    def __init__(self, pool: RecordingJobPool | None) -> None:
        self._pool = pool

    async def run(self) -> None:
        """Stop each process after it has been idle for between one and two times `IDLE_S`."""
        while True:
            await asyncio.sleep(limits.IDLE_S)
            if self._pool is not None:
                await self._pool.end_idle(asyncio.get_running_loop().time() - limits.IDLE_S)

    def figures(self) -> Mapping[str, Any]:
        """Return the pool's counters for the metrics."""
        return {} if self._pool is None else self._pool.figures()
