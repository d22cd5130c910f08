"""Isolates this node when the leader starts a drill of its region, and rejoins later. See `protocol.py`."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

import msgspec

from node.features.regions.drills.protocol import DrillMessage, DrillResponse, IsolationLease, tasks_told_max
from node.features.regions.drills.simulated_partition import SimulatedPartition
from node.peers import TrafficClass
from node.system import clocks
from node.worker.messages import TaskKey

log = logging.getLogger(__name__)


class DrillParticipant:
    """One node's side of a drill. Nothing is stored, so a restarted node stays connected until the next message."""

    def __init__(
        self,
        silence: SimulatedPartition,
        region: str,
        term: Callable[[], int],
        clock: Callable[[], float] = clocks.elapsed,
    ) -> None:
        """Create the participant. `term` returns the newest term in which this node knows a leader."""
        self._silence = silence
        self._region = region
        self._term = term
        self._clock = clock
        self._lease = IsolationLease()
        self._tasks: list[TaskKey] = []
        self._timer: asyncio.TimerHandle | None = None

    async def handle_message(self, payload: bytes) -> bytes:
        """Handle a message from the leader, and return the encoded response. Raises `ValueError`."""
        try:
            message = msgspec.msgpack.decode(payload, type=DrillMessage)
        except (msgspec.MsgspecError, RecursionError) as error:
            raise ValueError(str(error)) from None
        if not message.is_within_bounds:
            raise ValueError("its times are out of range")
        if message.kind != "speak" and (not self._region or message.region != self._region):
            raise ValueError("it is for another region")
        lease = self._lease
        if message.kind == "be_silent" and not lease.is_silent and message.term < self._term():
            # The newer leader may be this node, with writes running.
            raise ValueError("it is from an earlier leader")
        lease.receive(message, self._clock())
        self._check_lease()  # Set the timer first, so that the isolation ends even if starting it fails.
        if lease.is_silent and not self._silence.reason:
            self._tasks = self._silence.begin(message.inside, f"is isolated for a drill of {self._region}")
            fields = {"event": "drill.silent", "region": self._region, "for_s": round(message.left_s)}
            log.warning("this node is isolating itself for a drill of its region", extra=fields)
        tasks = self._tasks if message.wants_tasks else []
        response = DrillResponse(
            lease.is_silent,
            lease.why_not,
            tuple(tasks[:tasks_told_max]),
            max(len(tasks) - tasks_told_max, 0),
            tuple(self._silence.connected_peers(TrafficClass.TASK)) if message.kind == "speak" else (),
        )
        return msgspec.msgpack.encode(response)

    def _check_lease(self) -> None:
        self.close()
        lease, now = self._lease, self._clock()
        lease.check_expiry(now)
        if lease.is_silent:
            wait_s = min(lease.expires_at - now, clocks.RECHECK_S)
            self._timer = asyncio.get_running_loop().call_later(wait_s, self._check_lease)
        elif self._silence.reason:
            self._tasks = []
            self._silence.end()
            fields = {"event": "drill.speaks", "region": self._region, "why": lease.why_not}
            log.warning("this node is reconnecting after a drill of its region", extra=fields)

    def close(self) -> None:
        """Cancel the lease timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
