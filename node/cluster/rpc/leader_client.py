"""How a node gets something done that only the leader can do: ask it, and the next one if it is none any more.

A definite error means that nothing happened, so the question goes out again until `patience_s` is over. After
OutcomeUnknown only what may happen twice is asked again.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Callable
from typing import Final

from node.cluster.leader_watch import LeaderWatch
from node.cluster.local_reads.request_context import current_regional_request
from node.cluster.local_reads.topology import RegionTopology
from node.cluster.membership.facts import UnaryRpc
from node.errors import NotLeader, OutcomeUnknown, ThaiyyalError, Unavailable

PAUSE_MIN_S: Final = 0.05
PAUSE_MAX_S: Final = 1.0
TRY_TIMEOUT_S: Final = 8.0
"""Of one try: a leader that stands still is not waited for until patience is over; another may lead by then."""


class LeaderClient:
    """Asks the leader, wherever it is."""

    def __init__(
        self,
        calls: UnaryRpc,
        watch: LeaderWatch,
        *,
        clock: Callable[[], float] = time.monotonic,
        rng: random.Random | None = None,
    ) -> None:
        self._calls = calls
        self._watch = watch
        self._clock = clock
        self._rng = rng or random.Random()  # noqa: S311 - of delays
        self._in_flight: dict[asyncio.Timeout, str] = {}  # what may be asked again, and whom it was asked
        watch.add_listener(self._leader_changed)

    def _leader_changed(self, leader_id: str | None, term: int) -> None:
        """Who does not lead any more is not waited for."""
        for moved, target in list(self._in_flight.items()):
            if leader_id not in (None, target):
                del self._in_flight[moved]
                moved.reschedule(asyncio.get_running_loop().time())

    async def _call_repeatable(self, leader: str, method: str, payload: bytes, *, timeout_s: float) -> bytes:
        moved = asyncio.timeout(None)
        try:
            async with moved:
                self._in_flight[moved] = leader
                try:
                    return await self._calls.call(leader, method, payload, timeout_s=timeout_s)
                finally:
                    self._in_flight.pop(moved, None)
        except TimeoutError:
            if not moved.expired():
                raise
            raise OutcomeUnknown(f"{leader} does not lead any more") from None

    async def call_local_replica(self, method: str, payload: bytes) -> bytes | None:
        """What a replica of this region answers to a read, in a cluster of several. None: ask the leader."""
        vicinity = self._watch.vicinity
        if vicinity is None:
            return None
        try:
            return await vicinity.reads.read_replica(method, lambda: payload)
        except ThaiyyalError:
            return None

    @property
    def vicinity(self) -> RegionTopology | None:
        """See LeaderWatch."""
        return self._watch.vicinity

    def is_standby(self) -> bool:
        """See `LeaderWatch.is_standby`."""
        return self._watch.is_standby()

    def is_cut_off(self) -> bool:
        """Does somebody wait for the running task, at a node that reaches no leader for its region's sake?"""
        vicinity = self._watch.vicinity
        return (
            vicinity is not None and current_regional_request.get() is not None and bool(vicinity.cut_off())
        )

    async def call(
        self,
        method: str,
        payload: bytes,
        *,
        patience_s: float,
        repeatable: bool,
        try_s: float | None = None,
        once_unknown: Callable[[], None] | None = None,
        final: tuple[type[ThaiyyalError], ...] = (),
    ) -> bytes:
        """The leader's answer. `once_unknown` is called before a repetition that may come second. After an error of
        `final` it is not asked again. `try_s`: instead of TRY_TIMEOUT_S, for a question that waits at the leader.

        Raises what the leader raised; Unavailable or NotLeader, definite, when no leader took it in `patience_s`;
        OutcomeUnknown.
        """
        deadline = self._clock() + patience_s
        pause_s = PAUSE_MIN_S
        hint: str | None = None
        unknown: OutcomeUnknown | None = None
        while True:
            vicinity = self._watch.vicinity
            if vicinity is not None and current_regional_request.get() is None:
                vicinity = None  # work in the background has its patience
            if vicinity is not None:
                try:
                    await vicinity.wait_leader(max(deadline - self._clock(), 0.0))
                except Unavailable as unreached:
                    raise unknown or unreached from None
            left_s = deadline - self._clock()
            leader = hint or await self._watch.wait(max(left_s, 0.0))
            hint = None
            try:
                call = self._call_repeatable if repeatable else self._calls.call
                timeout_s = max(min(left_s, try_s or TRY_TIMEOUT_S), PAUSE_MIN_S)
                pending_call = call(leader, method, payload, timeout_s=timeout_s)
                return await (pending_call if vicinity is None else vicinity.unless_cut_off(pending_call))
            except final:
                raise
            except NotLeader as error:
                last: NotLeader | Unavailable | OutcomeUnknown = error
                if error.leader_id != leader:
                    hint = error.leader_id
            except Unavailable as error:
                last = error
            except OutcomeUnknown as error:
                if not repeatable:
                    raise
                last = unknown = error
                if once_unknown is not None:
                    once_unknown()
            wait_s = pause_s * (0.5 + self._rng.random() / 2)
            if self._clock() + wait_s >= deadline:
                raise last
            await asyncio.sleep(wait_s)
            pause_s = min(pause_s * 2, PAUSE_MAX_S)
