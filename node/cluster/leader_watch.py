"""Tracks the current leader. Voters learn it from Raft, and workers from the leader itself."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from node.authorization.caller import current_caller
from node.cluster.topology import Topology
from node.errors import Unavailable

OnChange = Callable[[str | None, int], None]


class LeaderWatch:
    """The latest known leader and term. It must be used from a single event loop."""

    def __init__(self, group: str = "the cluster") -> None:
        """Create the watch. Errors use `group` as the name of the Raft group."""
        self._group = group
        self.leader_id: str | None = None
        self.term = 0
        self.vicinity: Topology | None = None
        """Routes reads and tracks whether the leader is reachable. None unless some nodes are far away."""
        self.is_standby: Callable[[], bool] = lambda: False
        """Whether no leader updates this node's replica (node/cluster/membership/standby.py). It then acts as if it had
        none.
        """
        self.has_current_access_data: Callable[[], bool] = lambda: not self.is_standby()
        """Whether this node has a replica with recent tokens, rules and grants. See access_freshness.py."""
        self.leaderless_s: Callable[[], float] = lambda: 0.0
        """The time since a leader last acknowledged a heartbeat of this node."""
        self.stopped = ""
        """Why this node's replica has stopped at a log entry that it cannot apply, or "" while it runs."""
        self._changed = asyncio.Event()
        self._listeners: list[OnChange] = []

    def add_listener(self, listener: OnChange) -> None:
        """`listener(leader_id, term)` is called after each change; it must not raise."""
        self._listeners.append(listener)

    def set(self, leader_id: str | None, term: int) -> None:
        """Record the leader of a term, or None if it has none yet. Terms older than the known one are ignored."""
        if term < self.term or (leader_id, term) == (self.leader_id, self.term):
            return
        self.leader_id, self.term = leader_id, term
        self._changed.set()
        self._changed = asyncio.Event()
        for listener in self._listeners:
            listener(leader_id, term)

    async def wait(self, timeout_s: float) -> str:
        """Return the leader's id. Raises `Unavailable` if none is known within `timeout_s`."""
        if self.stopped and self.leader_id is None and current_caller() is not None:
            raise Unavailable(self.stopped)  # A client need not wait for the explanation.
        return await self.wait_after(0, timeout_s)

    async def wait_after(self, term: int, timeout_s: float) -> str:
        """Return the leader of a term after `term`. Raises `Unavailable` if none is known within `timeout_s`."""
        try:
            async with asyncio.timeout(timeout_s):
                while self.leader_id is None or self.term <= term:
                    await self._changed.wait()
                return self.leader_id
        except TimeoutError:
            raise Unavailable(
                self.stopped
                or f"{self._group} has had no leader for {timeout_s:g} s, because a majority of its voters cannot "
                "reach each other; the request was not accepted"
            ) from None
