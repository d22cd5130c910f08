"""Decides whether a node may authenticate and authorize requests with its own replica.

A replica cannot tell from its own log how old its tokens, rules and grants are. The node therefore asks the leader for
its applied index at regular intervals. When the replica reaches that index, it contains every revocation from before
the request. A node whose replica is not confirmed in this way asks the leader, as a worker does, and responds with 503
if there is no leader.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from math import inf
from typing import Final

from node.authorization.caller import Caller
from node.cluster.leader_watch import LeaderWatch
from node.cluster.membership.facts import UnaryRpc
from node.cluster.rpc import wire as engine_wire
from node.cluster.rpc.leader_progress import (
    LEADER_PROGRESS,
    LeaderProgress,
    LeaderProgressRequest,
)
from node.errors import ThaiyyalError
from node.system import clocks

CUT_OFF_S_MAX: Final = 300.0
"""Maximum age of the access data with which a node that reaches no leader serves requests."""
LAG_S_MAX: Final = 15.0
"""Maximum age of the access data while the node reaches a leader."""
_CONFIRM_EVERY_S: Final = 10.0
_RETRY_S: Final = 0.25
_STANDBY_S: Final = 1.0
"""A voter that has just started can look like a standby until the first Raft message arrives."""
_CALL_TIMEOUT_S: Final = 3.0
_CATCH_UP_S: Final = 1.0
_POLL_S: Final = 0.02


def is_irrevocable(caller: Caller | None) -> bool:
    """Return whether the caller is the node's own user, or uses an API without logins.

    The cluster cannot revoke such access. These callers are served during an outage, so that they can diagnose it.
    """
    return caller is not None and caller.method in ("local", "none") and bool(caller.role)


class AccessFreshness:
    """Tracks when the replica of one node was last known to be up to date."""

    def __init__(
        self,
        *,
        calls: UnaryRpc,
        watch: LeaderWatch,
        applied_index: Callable[[], int],
        is_leading: Callable[[], bool],
        clock: Callable[[], float] = clocks.elapsed,
    ) -> None:
        self._calls = calls
        self._watch = watch
        self._applied_index = applied_index
        self._is_leading = is_leading
        self._clock = clock
        self._confirmed_at = -inf
        self._leader_changed = asyncio.Event()
        watch.add_listener(lambda *_: self._leader_changed.set())

    def is_current(self) -> bool:
        """Return whether the replica's tokens, rules and grants are recent enough to be used."""
        if self._is_leading():
            return True
        age_s = self._clock() - self._confirmed_at
        allowed_s = min(self._watch.leaderless_s() + LAG_S_MAX, CUT_OFF_S_MAX)
        return age_s <= allowed_s and not self._watch.is_standby()

    async def confirm(self) -> bool:
        """Compare the replica with the leader once, and return whether it is up to date."""
        requested_at, leader = self._clock(), self._watch.leader_id
        if not self._is_leading():
            if leader is None:
                return False
            try:
                request = engine_wire.encode(LeaderProgressRequest(False, []))
                response = await self._calls.call(leader, LEADER_PROGRESS, request, timeout_s=_CALL_TIMEOUT_S)
                index = engine_wire.decoded(response, LeaderProgress).applied_index
            except ThaiyyalError:
                return False
            deadline = self._clock() + _CATCH_UP_S
            while self._applied_index() < index:
                if self._clock() >= deadline:
                    return False
                await asyncio.sleep(_POLL_S)
        self._confirmed_at = requested_at
        return True

    async def run(self) -> None:
        """Confirm the replica regularly and after each change of leader, until cancelled."""
        while True:
            self._leader_changed.clear()
            if self._watch.is_standby():
                pause_s = _STANDBY_S
            elif await self.confirm() or self._watch.leader_id is None:
                pause_s = _CONFIRM_EVERY_S
            else:
                pause_s = _RETRY_S
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._leader_changed.wait()
