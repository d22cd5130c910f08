"""Sends requests to the leader, and retries them when leadership changes.

A definite error means that nothing happened, so the request is retried until `patience_s` has passed. After
`OutcomeUnknown`, only idempotent requests are retried.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Callable
from typing import Final

from node.cluster.leader_watch import LeaderWatch
from node.cluster.membership.facts import UnaryRpc
from node.cluster.read_context import current_regional_request
from node.cluster.topology import Topology
from node.errors import NotLeader, OutcomeUnknown, ThaiyyalError, Unavailable
from thaiyyal._backoff import backoff_s

PAUSE_MIN_S: Final = 0.05
PAUSE_MAX_S: Final = 1.0
TRY_TIMEOUT_S: Final = 8.0
"""The timeout of one attempt. A stalled leader must not use up `patience_s`, as another may have been elected."""


class LeaderClient:
    """Calls whichever node is currently the leader."""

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
        self._rng = rng or random.Random()  # noqa: S311 - retry jitter
        self._in_flight: dict[asyncio.Timeout, str] = {}  # the target of each repeatable call
        watch.add_listener(self._leader_changed)

    def _leader_changed(self, leader_id: str | None, term: int) -> None:
        """Abort repeatable calls to a node that is no longer the leader."""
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
            raise OutcomeUnknown(f"{leader} is no longer the leader") from None

    async def call_local_replica(self, method: str, payload: bytes) -> bytes | None:
        """Send a read to a replica in this node's region. Returns None if the leader must be called instead."""
        vicinity = self._watch.vicinity
        if vicinity is None:
            return None
        try:
            return await vicinity.reads.read_replica(method, lambda: payload)
        except ThaiyyalError:
            return None

    @property
    def vicinity(self) -> Topology | None:
        """The region topology. See `LeaderWatch`."""
        return self._watch.vicinity

    def is_standby(self) -> bool:
        """See `LeaderWatch.is_standby`."""
        return self._watch.is_standby()

    def is_cut_off(self) -> bool:
        """Return whether this task serves an API request while the node's region is cut off from the leader."""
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
        """Call the leader and return its response.

        `once_unknown` is called before a retry that may be a duplicate. Errors of the types in `final` are not retried.
        `try_s` replaces `TRY_TIMEOUT_S` for requests that wait on the leader.

        Raises the leader's error or `OutcomeUnknown`. Raises `Unavailable` or `NotLeader`, both definite, if no leader
        accepted the request within `patience_s`.
        """
        deadline = self._clock() + patience_s
        pauses = 0
        hint: str | None = None
        unknown: OutcomeUnknown | None = None
        while True:
            vicinity = self._watch.vicinity
            if vicinity is not None and current_regional_request.get() is None:
                vicinity = None  # background work waits for the full `patience_s`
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
            wait_s = backoff_s(pauses, PAUSE_MIN_S, PAUSE_MAX_S) * (0.5 + self._rng.random() / 2)
            if self._clock() + wait_s >= deadline:
                raise last
            await asyncio.sleep(wait_s)
            pauses += 1
