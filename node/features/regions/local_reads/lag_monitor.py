"""Tracks a replica's lag behind the leader, and fetches the leader's state that is not in the log.

A follower cannot measure its own lag, so it polls the leader: once per new leader, and every `pace_s` while it serves
reads. A read waits for a poll in only two cases: the replica has not been checked since it last lost contact, or the
result depends on a list of running attempts that is out of date.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from math import inf
from typing import Final

from node.authorization.caller import current_caller, set_caller
from node.cluster.access_freshness import is_irrevocable
from node.cluster.leader_watch import LeaderWatch
from node.cluster.read_context import current_regional_request
from node.cluster.rpc import wire as engine_wire
from node.cluster.rpc.leader_progress import (
    LEADER_PROGRESS,
    LeaderProgress,
    LeaderProgressRequest,
    etas_requested_max,
)
from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.reads.eta_source import EtaRange
from node.coordinator.state.executions.execution import AttemptKey
from node.errors import ThaiyyalError, Unavailable
from node.features.regions.local_reads.topology import RegionTopology
from raft.machine import RaftStatus

_POLL_S: Final = 0.004  # entries without commands trigger no notification


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaLagSettings:
    """Settings for serving reads from a replica."""

    lag_s_max: float = 1.0
    """Maximum lag behind the leader at which a replica serves reads. Applies only while a leader is reachable."""
    pace_s: float = 0.5
    """Interval at which a replica that serves reads checks its lag with the leader."""
    linger_s: float = 30.0
    """Time after the last read for which a replica continues to check its lag."""
    patience_s: float = 1.0
    """Time that a read waits for the lag check, or for the replica to reach the state that the reader's node has
    seen."""


class ReplicaLagMonitor:
    """Decides whether one node's replica is current enough to serve reads. Call `close` at shutdown."""

    def __init__(
        self,
        *,
        coordinator: Coordinator,
        calls: engine_wire.EngineRpc,
        watch: LeaderWatch,
        topology: RegionTopology,
        status: Callable[[], RaftStatus | None],
        settings: ReplicaLagSettings | None = None,
    ) -> None:
        self.settings = settings or ReplicaLagSettings()
        self.running: frozenset[AttemptKey] | None = frozenset()
        """The running attempts as the leader last reported them, or None if there were too many."""
        self.ends: dict[str, EtaRange] = {}
        self._coordinator = coordinator
        self._calls = calls
        self._watch = watch
        self._topology = topology
        self._status = status
        self._loop = asyncio.get_running_loop()
        self._is_behind = False
        self._is_checked = False  # since contact was last lost
        self._read_at = self._running_wanted_at = self._running_reported_at = -inf
        self._expected: dict[str, float] = {}  # when each was last read
        self._waiters: set[asyncio.Timeout] = set()
        self._round_over = asyncio.Event()
        self._hurry = asyncio.Event()
        self._poll_task: asyncio.Task[None] | None = None
        self._is_closed = False
        watch.add_listener(lambda *_: self._check_anew())
        topology.on_spread = self._check_anew

    async def close(self) -> None:
        """Stop polling the leader."""
        self._is_closed = True
        if self._poll_task is not None and self._poll_task.cancel():
            await asyncio.wait({self._poll_task})

    def is_complete(self) -> bool:
        """Return whether the replica receives the log and has the complete history."""
        status = self._status()
        return (
            status is not None
            and (status.node_id in status.voters or status.node_id in status.learners)
            and not self._watch.is_standby()
            and self._coordinator.history_complete
        )

    def has_current_access_data(self) -> bool:
        """Return whether the replica is recent enough to serve callers whose access can be revoked."""
        return self._watch.has_current_access_data()

    async def may_serve(self, floor: int, *, is_cut_off: bool) -> bool:
        """Return whether the replica can serve a read that reflects the log up to index `floor`.

        `is_cut_off` means that the reader cannot reach a leader.
        """
        if not self.is_complete():
            return False
        if not (self.has_current_access_data() or is_irrevocable(current_caller())):
            return False
        if is_cut_off:
            return self._coordinator.replica.applied_index >= floor
        if not self._coordinator.is_leading:
            self._read_at = self._loop.time()
            self._ensure_polling()
            if not self._is_behind and not (self._is_checked and self._topology.is_in_touch()):
                await self._next_round()
            if self._is_behind:
                return False
        return await self._has_applied(floor, self.settings.patience_s)

    async def refresh_running(self) -> bool:
        """Refresh `running` if it is stale, after a read has used it. Returns whether it was stale."""
        now = self._running_wanted_at = self._loop.time()
        if now - self._running_reported_at <= self.settings.lag_s_max + self.settings.pace_s:
            return False
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self.settings.patience_s):
                while self._running_reported_at < now and self._topology.reaches_leader():
                    await self._next_round()
        return True

    def request_eta(self, execution_id: str) -> None:
        """Request an execution's ETA, which soon appears in `ends` if the leader has one."""
        self._expected.pop(execution_id, None)
        self._expected[execution_id] = self._loop.time()
        if len(self._expected) > etas_requested_max:
            del self._expected[next(iter(self._expected))]

    async def while_current[T](self, waiting: Awaitable[T]) -> T:
        """Await something that depends on new log entries. Raises `Unavailable` if the replica falls behind."""
        broken = asyncio.timeout(None)
        try:
            async with broken:
                self._waiters.add(broken)
                self._ensure_polling()
                try:
                    return await waiting
                finally:
                    self._waiters.discard(broken)
        except TimeoutError:
            if not broken.expired():
                raise
            raise Unavailable("the replica of this region has fallen behind") from None

    # ---- polling the leader --------------------------------------------------------------------------------

    def _check_anew(self) -> None:
        self._is_checked = False
        if self._watch.vicinity is not None:
            self._ensure_polling()
            self._hurry.set()

    def _ensure_polling(self) -> None:
        if (self._poll_task is None or self._poll_task.done()) and not self._is_closed:
            self._poll_task = self._loop.create_task(self._poll_while_needed(), name="near.pace")

    async def _next_round(self) -> None:
        self._ensure_polling()
        self._hurry.set()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self.settings.patience_s):
                await self._round_over.wait()

    async def _poll_while_needed(self) -> None:
        set_caller(None)
        current_regional_request.set(None)
        while True:
            self._hurry.clear()
            await self._check()
            if self._is_behind or self._topology.cut_off() or not self.is_complete():
                while self._waiters:
                    self._waiters.pop().reschedule(self._loop.time())
            is_read = self._loop.time() - self._read_at < self.settings.linger_s
            is_open = (self._is_behind or not self._is_checked) and self._topology.reaches_leader()
            if not (is_read or self._waiters or (is_open and self._is_replicating())):
                return
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self.settings.pace_s):
                    await self._hurry.wait()

    def _is_replicating(self) -> bool:
        """Return whether Raft still reports a leader, which stops after this node is removed as a voter."""
        status = self._status()
        return status is not None and status.leader_id is not None and self._watch.vicinity is not None

    async def _check(self) -> None:
        leader, now, settings = self._watch.leader_id, self._loop.time(), self.settings
        if not self._topology.is_in_touch():
            self._is_checked = False
        if leader is None or not self._topology.reaches_leader() or not self.is_complete():
            return
        self._expected = {id: at for id, at in self._expected.items() if now - at < settings.linger_s}
        call = LeaderProgressRequest(now - self._running_wanted_at < settings.linger_s, list(self._expected))
        try:
            if leader == self._topology.node_id:
                pace = LeaderProgress(self._coordinator.replica.applied_index)
            else:
                timeout_s = settings.patience_s + self._topology.latency_allowance_s(leader)
                response = await self._calls.call(
                    leader, LEADER_PROGRESS, engine_wire.encode(call), timeout_s=timeout_s
                )
                pace = engine_wire.decoded(response, LeaderProgress)
                if call.wants_running:
                    self.running = None if pace.running is None else frozenset(pace.running)
                    self._running_reported_at = self._loop.time()
        except ThaiyyalError:
            self._is_behind |= self._topology.is_in_touch() and not self._is_checked
            return
        self.ends = pace.ends
        if self._is_checked:
            self._end_round()
        patience_s = settings.lag_s_max if self._is_checked else settings.lag_s_max / 4
        self._is_behind = not await self._has_applied(pace.applied_index, patience_s)
        self._is_checked = True
        self._end_round()

    def _end_round(self) -> None:
        self._round_over.set()
        self._round_over = asyncio.Event()

    async def _has_applied(self, index: int, patience_s: float) -> bool:
        until = self._loop.time() + patience_s
        while self._coordinator.replica.applied_index < index:
            if self._loop.time() >= until:
                return False
            await asyncio.sleep(_POLL_S)
        return True
