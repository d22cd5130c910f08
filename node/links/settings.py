"""Knobs and bounds of the links."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from msgspec import Struct

MIB: Final = 1024 * 1024

PROTOCOL_MIN: Final = 1
PROTOCOL_MAX: Final = 1


class LinkClass(StrEnum):
    """A kind of traffic with links of its own."""

    RAFT = "raft"
    TASK = "task"
    API = "api"


class ClassLimits(Struct, frozen=True, kw_only=True):
    """What one link of a class may hold, and how often it asks whether the other side is there."""

    frame_bytes_max: int
    """A longer frame is not queued (False); one that comes closes the link."""
    queue_bytes_max: int
    """Frames that wait to be sent, on one link. When full, `send` answers False."""
    ping_interval_s: float
    """No answer for three of these closes the link."""

    def __post_init__(self) -> None:
        if (
            self.frame_bytes_max < 1
            or self.queue_bytes_max < self.frame_bytes_max
            or self.ping_interval_s <= 0
        ):
            raise ValueError("a queue holds at least one frame, and pings need an interval over 0")


class LinkSettings(Struct, frozen=True, kw_only=True):
    """Defaults fit a LAN; the bounds are per link."""

    raft: ClassLimits = ClassLimits(frame_bytes_max=8 * MIB, queue_bytes_max=32 * MIB, ping_interval_s=0.5)
    task: ClassLimits = ClassLimits(frame_bytes_max=32 * MIB, queue_bytes_max=64 * MIB, ping_interval_s=1.0)
    api: ClassLimits = ClassLimits(frame_bytes_max=32 * MIB, queue_bytes_max=64 * MIB, ping_interval_s=1.0)
    message_bytes_max: int = 256 * 1024
    """Frames of one turn share a message up to this; a longer frame goes in pieces, with pings between them."""
    far_message_bytes_max: int = 32 * 1024
    """The same to another region. Only a whole message is heard, and at 200 ms TCP may need seconds for a long one."""
    far_silent_s: float = 2.5
    """No link to another region is closed for a shorter silence: at 200 ms a packet that is lost twice takes 1.3 s."""
    dial_timeout_s: float = 2.0
    """TCP, TLS and hello together."""
    dial_busy_timeout_s: float = 7.0
    """The same after a failed dial, if TCP has connected: a leader that many dial at once is slow with each, and would
    end no handshake if all began anew."""
    hello_timeout_s: float = 2.0
    """For who has connected to say who it is: as long as a first dial may take."""
    handshake_timeout_s: float = 5.0
    """An incoming connection that has not ended its TLS handshake by then is closed; joiners may be slow machines."""
    redial_s: float = 0.05
    """The first ceiling: a process that was restarted is found at once."""
    redial_max_s: float = 1.0
    """Backoff with full jitter: the ceiling doubles from `redial_s` to this."""
    yield_s: float = 0.05
    """The larger node id waits this long before its first dial: mostly, the smaller one's link is there by then."""
    steady_s: float = 1.0
    """A link that held this long starts the backoff anew."""
    renewal_s: float = 5.0
    """After the CA was replaced each side dials its links anew; those of the old CA that are left then are closed."""
    idle_s: float = 60.0
    """An unwanted link without frames for this long is closed by the side that dialled it."""
    hellos_max: int = 512
    """Incoming connections that have not said who they are; more are refused with 503, the dialler backs off."""
    strangers_max: int = 512
    """Incoming connections that have asked for nothing yet; when there are more, the oldest is closed."""
    peers_max: int = 4096
    """Nodes that are remembered; more incoming ones are refused."""
    protocol_min: int = PROTOCOL_MIN
    """The oldest that this node speaks; raised when nobody has to be understood any more."""
    protocol_max: int = PROTOCOL_MAX
    """The newest; two nodes take the newest that both speak."""

    def limits(self, cls: LinkClass) -> ClassLimits:
        match cls:
            case LinkClass.RAFT:
                return self.raft
            case LinkClass.TASK:
                return self.task
            case LinkClass.API:
                return self.api
