"""The leader has each node look at the packages, and notes what it has: by that tasks are handed out.

It calls a node that has reported, and all after a change. In a cluster without packages it calls nobody.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import Final

import msgspec

from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.scheduling.worker_selection import UNPACKING, Worker
from node.errors import ThaiyyalError
from node.peers import PeerRpc
from node.sites import site_of

FOLLOW: Final = "packages.follow"

_CALL_TIMEOUT_S: Final = 30.0
_POLL_UNPACKING_S: Final = 0.2
_POLL_FAILED_S: Final = 5.0
_POLL_READY_S: Final = 60.0  # somebody may have deleted its folders
_REASON_CHARS_MAX: Final = 1000

_decode: Final = msgspec.msgpack.Decoder(dict[str, str]).decode


class PackageDistributor:
    """Idle while another node leads: there are no workers then."""

    def __init__(self, coordinator: Coordinator, calls: PeerRpc) -> None:
        self._coordinator = coordinator
        self._scheduler = coordinator.leader.scheduler
        self._calls = calls
        self._wake = asyncio.Event()
        self._watched: dict[Worker, asyncio.Event] = {}
        coordinator.on_packages = self._on_packages_changed
        self._scheduler.on_worker_added = self._wake.set

    async def run(self) -> None:
        """Until cancelled."""
        async with asyncio.TaskGroup() as group:
            while True:
                self._wake.clear()
                for worker in self._scheduler.workers.values() if self._coordinator.state.packages else ():
                    if worker not in self._watched and not site_of(worker.labels).is_witness:
                        self._watched[worker] = asyncio.Event()
                        group.create_task(self._watch_worker(worker), name=f"packages of {worker.id}")
                await self._wake.wait()

    def _on_packages_changed(self) -> None:
        """Why a node lacked something may not hold any more."""
        rows = self._coordinator.state.packages
        for worker, changed in self._watched.items():
            worker.packages = {
                pin: "" for pin, problem in worker.packages.items() if pin in rows and not problem
            }
            changed.set()
        self._wake.set()

    async def _watch_worker(self, worker: Worker) -> None:
        """For as long as it is there, or until it knows that there are no packages."""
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
