"""Detects whether another live process has our node id.

Our id at another address is either a previous run of this node, or a second process with a copied configuration. A ping
to that address decides: a response with our id and a different instance number means a conflict.

A process that has not announced itself yet does not start. If both have, they only report the conflict. Neither raises
its incarnation, because they would outbid each other forever.
"""

from __future__ import annotations

import math

from gossip.effects import Effect, IdConflictDetected, SendDatagram, SendStreamRequest
from gossip.messages import Address, NodeId, Ping, StreamPing

_PINGS = 4  # sent half a period apart, so that one lost datagram cannot hide a conflict
_REPORT_INTERVAL_S = 60.0


class IdConflictCheck:
    """Runs one conflict check at a time, and rate-limits reports. `refused` means this node may not join."""

    __slots__ = (
        "_address",
        "_instance",
        "_node_id",
        "_period_s",
        "_pings_left",
        "_reported_at",
        "_seq",
        "incarnation",
        "next_ping_at",
        "refused",
    )

    def __init__(self, *, node_id: NodeId, instance: int, period_s: float) -> None:
        self._node_id = node_id
        self._instance = instance
        self._period_s = period_s
        self._address: Address | None = None  # the address being checked
        self._seq = 0
        self._pings_left = 0
        self._reported_at = -math.inf
        self.incarnation = 0  # the highest incarnation announced from that address
        self.next_ping_at = math.inf
        self.refused = False

    @property
    def is_open(self) -> bool:
        return self._address is not None

    def open(
        self, now: float, address: Address, *, incarnation: int, seq: int, effects: list[Effect]
    ) -> None:
        """Start checking `address`. If a check is already running, only record a higher incarnation."""
        if self._address is not None:
            self.incarnation = max(self.incarnation, incarnation)
            return
        self._address, self.incarnation, self._seq = address, incarnation, seq
        self._pings_left = _PINGS
        self.advance(now, effects)

    def advance(self, now: float, effects: list[Effect]) -> bool:
        """Send the next ping. Return True if all pings went unanswered, which ends the check."""
        assert self._address is not None
        if self._pings_left == 0:
            self._close()
            return True
        self._pings_left -= 1
        self.next_ping_at = now + self._period_s / 2
        effects.append(
            SendDatagram(self._address, (Ping(self._seq, self._node_id, self._instance, self._node_id),))
        )
        if self._pings_left == _PINGS - 2:
            request = StreamPing(self._seq, self._node_id, self._instance, self._node_id)
            effects.append(SendStreamRequest(self._address, request))
        return False

    def on_ack(self, seq: int, source: NodeId, instance: int) -> Address | None:
        """End the check and return the other process's address if this ack proves a conflict. Otherwise
        return None.
        """
        if self._address is None or seq != self._seq:
            return None
        if source != self._node_id or instance == self._instance:
            return None
        address = self._address
        self._close()
        return address

    def report(
        self, now: float, *, ours: Address, theirs: Address, established: bool, effects: list[Effect]
    ) -> None:
        """Report the conflict, once a minute at most."""
        if now - self._reported_at < _REPORT_INTERVAL_S:
            return
        self._reported_at = now
        self.refused = self.refused or not established
        effects.append(IdConflictDetected(self._node_id, ours, theirs, fatal=not established))

    def _close(self) -> None:
        self._address, self.next_ping_at = None, math.inf
