"""Gives the coordinator's processes for moments what they need of the node, and ends those that nobody needs."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, Self

from node.cluster.background import BackgroundService, NodeContext
from node.coordinator.replay.process import limits
from node.coordinator.replay.process.data_provider import JobResources
from node.coordinator.replay.process.messages import JobKeys
from node.coordinator.replay.process.pool import RecordingJobPool


class TimeTravelService(BackgroundService):
    """A node without the log computes none."""

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Nothing is started yet."""
        if node.coordinator is None:
            return cls(None)
        node.coordinator.replays.resources = JobResources(
            keys=lambda tenant: JobKeys(node.vault.keys(tenant), node.vault.class_key(tenant)),
            payload=node.payloads.read,
            python_steps=node.python_steps,
            language=node.worker.language,
        )
        return cls(node.coordinator.replays)

    def __init__(self, pool: RecordingJobPool | None) -> None:
        self._pool = pool

    async def run(self) -> None:
        """A process ends after IDLE_S to twice that without a job."""
        while True:
            await asyncio.sleep(limits.IDLE_S)
            if self._pool is not None:
                await self._pool.end_idle(asyncio.get_running_loop().time() - limits.IDLE_S)

    def figures(self) -> Mapping[str, Any]:
        """See Part."""
        return {} if self._pool is None else self._pool.figures()
