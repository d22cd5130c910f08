"""Erases deleted data from this node's disk: from the stores, the snapshots and the log."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from typing import Final

from node.cluster.background import BackgroundService
from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.proposer import to_client_error
from node.coordinator.state.store.scrubber import scrub_stores
from node.errors import Unavailable
from raft.errors import RaftError

log = logging.getLogger(__name__)

_WAIT_S: Final = 30.0


def _scrub_lock(coordinator: Coordinator) -> asyncio.Lock:
    return asyncio.Lock()


class DiskScrubber:
    """Runs one scrub at a time on each replica. It includes the files of the node's background `services`."""

    def __init__(self, coordinator: Coordinator, services: Mapping[str, BackgroundService]) -> None:
        self._coordinator = coordinator
        self._services = services
        self._lock = coordinator.singleton(_scrub_lock)

    async def scrub(self, *, wait_s: float = _WAIT_S) -> None:
        """Erase from disk everything that this replica's state had deleted or replaced at the time of the call.

        This works on any replica while `serve()` runs, and is safe to cancel and repeat. Raises ThaiyyalError if the
        disk is too full, or if waiting for a reader, a flush or a leader takes longer than `wait_s`.
        """
        coordinator, replica = self._coordinator, self._coordinator.replica
        async with self._lock:
            journal = coordinator.commands.raft
            if journal is None or coordinator.commands.is_closed:
                raise Unavailable("the engine is starting or stopping")
            index = replica.applied_index
            await replica.wait_durable(wait_s)
            for service in self._services.values():
                await service.scrub()
            await scrub_stores(coordinator.stores, wait_s=wait_s)
            try:
                await journal.scrub(lambda: replica.wait_durable(wait_s), wait_s=wait_s)
            except RaftError as error:
                raise to_client_error(error) from error
            replica.forget_read_ahead()
        log.info(
            "scrubbed deleted data from the disk", extra={"event": "coordinator.scrubbed", "log_index": index}
        )
