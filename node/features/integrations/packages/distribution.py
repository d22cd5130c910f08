"""Makes every node sync its packages, and records on the leader which are ready, for task assignment.

The leader calls each node when it reports in, and all nodes after a change. It makes no calls while the cluster has no
packages.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import Final

import msgspec

from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.scheduling.worker_selection import UNPACKING, Worker
from node.errors import ThaiyyalError
from node.identity.sites import site_of
from node.peers import PeerRpc

FOLLOW: Final = "packages.follow"

_CALL_TIMEOUT_S: Final = 30.0
_POLL_UNPACKING_S: Final = 0.2
_POLL_FAILED_S: Final = 5.0
_POLL_READY_S: Final = 60.0  # its folders may have been deleted
_REASON_CHARS_MAX: Final = 1000

_decode: Final = msgspec.msgpack.Decoder(dict[str, str]).decode


class PackageDistributor:
    """Polls the workers for their package state. It is idle on followers, which have no workers."""

    def __init__(self, coordinator: Coordinator, calls: PeerRpc) -> None:
        self._coordinator = coordinator
        self._scheduler = coordinator.leader.scheduler
        self._calls = calls
        self._wake = asyncio.Event()
        self._watched: dict[Worker, asyncio.Event] = {}
        coordinator.on_packages = self._on_packages_changed
        self._scheduler.on_worker_added = self._wake.set

    async def run(self) -> None:
        """Start watching each new worker, until cancelled."""
        async with asyncio.TaskGroup() as group:
            while True:
                self._wake.clear()
                for worker in self._scheduler.workers.values() if self._coordinator.state.packages else ():
                    if worker not in self._watched and not site_of(worker.labels).is_witness:
                        self._watched[worker] = asyncio.Event()
                        group.create_task(self._watch_worker(worker), name=f"packages of {worker.id}")
                await self._wake.wait()

    def _on_packages_changed(self) -> None:
        """Forget the reported failures, which may no longer apply, and poll all workers again."""
        rows = self._coordinator.state.packages
        for worker, changed in self._watched.items():
            worker.packages = {
                pin: "" for pin, problem in worker.packages.items() if pin in rows and not problem
            }
            changed.set()
        self._wake.set()

    async def _watch_worker(self, worker: Worker) -> None:
        """Poll a worker until it leaves, or until it has learned that there are no packages."""
        changed = self._watched[worker]
        while self._scheduler.workers.get(worker.id) is worker:
            changed.clear()
            rows, pause_s = self._coordinator.state.packages, _POLL_UNPACKING_S
            with contextlib.suppress(ThaiyyalError, msgspec.MsgspecError, UnicodeDecodeError):
                reported = _decode(
                    await self._calls.call(worker.id, FOLLOW, b"%d" % rows.changes, timeout_s=_CALL_TIMEOUT_S)
                )
                if changed.is_set():
                    continue
                if not rows:
                    break
                worker.packages = {pin: reported.get(pin, UNPACKING)[:_REASON_CHARS_MAX] for pin in rows}
                self._coordinator.leader.dispatcher.schedule()
                if UNPACKING not in worker.packages.values():
                    pause_s = _POLL_FAILED_S if any(worker.packages.values()) else _POLL_READY_S
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await changed.wait()
        del self._watched[worker]
