"""What can be read about links, frozen."""

from __future__ import annotations

from msgspec import Struct

from node.peers.settings import TrafficClass


class PeerConnectionStatus(Struct, frozen=True, kw_only=True):
    """One pair and class: its link, or why there is none. Counters are of the present (or last) link but for
    `dropped_frames` and `dials`, which count since the start."""

    peer: str
    cls: TrafficClass
    up: bool
    wanted: bool
    outgoing: bool
    address: str | None
    """Where it would be dialled."""
    rtt_s: float | None
    """Smoothed round-trip time; None until the first answer."""
    queued_bytes: int
    queued_bytes_peak: int
    sent_frames: int
    sent_bytes: int
    received_frames: int
    received_bytes: int
    unknown_messages: int
    dropped_frames: int
    """Not queued: no link, or its queue was full."""
    dials: int
    connected_at: float | None
    """Unix time."""
    version: str
    """The peer's; "" when not known."""
    last_error: str
    """Why the last dial failed or the last link ended; "" while up."""


class MeshStats(Struct, frozen=True, kw_only=True):
    """Totals since the start."""

    links_up: int
    dials: int
    dials_failed: int
    hellos_refused: int
    hellos_malformed: int
    handler_errors: int
    """Exceptions out of handlers of frames; each is logged, its message is lost."""
