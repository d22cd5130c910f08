"""Immutable status snapshots of peer connections and the mesh."""

from __future__ import annotations

from msgspec import Struct

from node.peers.settings import TrafficClass


class PeerConnectionStatus(Struct, frozen=True, kw_only=True):
    """The status of the connection to one peer for one traffic class.

    Counters cover the current or last connection, except `dropped_frames` and `dials`, which are totals since startup.
    """

    peer: str
    cls: TrafficClass
    up: bool
    wanted: bool
    outgoing: bool
    address: str | None
    """The address at which the peer is dialled."""
    rtt_s: float | None
    """The smoothed round-trip time, or None before the first pong."""
    queued_bytes: int
    queued_bytes_peak: int
    sent_frames: int
    sent_bytes: int
    received_frames: int
    received_bytes: int
    unknown_messages: int
    dropped_frames: int
    """Frames that were not queued, because there was no connection or its queue was full."""
    dials: int
    connected_at: float | None
    """Unix time."""
    version: str
    """The peer's version, or "" if unknown."""
    last_error: str
    """The reason why the last dial failed or the last connection ended, or "" while connected."""


class MeshStats(Struct, frozen=True, kw_only=True):
    """Totals since the start."""

    links_up: int
    dials: int
    dials_failed: int
    hellos_refused: int
    hellos_malformed: int
    handler_errors: int
    """The number of exceptions that handlers raised. Each is logged, and the frames being handled are lost."""
