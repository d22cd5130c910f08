"""Settings and limits of peer connections."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from msgspec import Struct

MIB: Final = 1024 * 1024

PROTOCOL_MIN: Final = 1
PROTOCOL_MAX: Final = 1


class TrafficClass(StrEnum):
    """A kind of traffic that has its own connections."""

    RAFT = "raft"
    TASK = "task"
    API = "api"


class TrafficLimits(Struct, frozen=True, kw_only=True):
    """The size limits and ping interval for each connection of one traffic class."""

    frame_bytes_max: int
    """Maximum frame size on this type of peer connection. A larger frame is not sent, and receiving one closes the
    connection."""
    queue_bytes_max: int
    """Maximum size of the send queue of one such connection. Further frames are rejected until there is space."""
    ping_interval_s: float
    """Interval between pings on such a connection. Three intervals without a response close the connection."""

    def __post_init__(self) -> None:
        if (
            self.frame_bytes_max < 1
            or self.queue_bytes_max < self.frame_bytes_max
            or self.ping_interval_s <= 0
        ):
            raise ValueError(
                "a queue must hold at least one frame, and the ping interval must be greater than 0"
            )


class PeerSettings(Struct, frozen=True, kw_only=True):
    """Settings of peer connections. The defaults suit a LAN, and size limits apply per connection."""

    raft: TrafficLimits = TrafficLimits(
        frame_bytes_max=8 * MIB, queue_bytes_max=32 * MIB, ping_interval_s=0.5
    )
    task: TrafficLimits = TrafficLimits(
        frame_bytes_max=32 * MIB, queue_bytes_max=64 * MIB, ping_interval_s=1.0
    )
    api: TrafficLimits = TrafficLimits(
        frame_bytes_max=32 * MIB, queue_bytes_max=64 * MIB, ping_interval_s=1.0
    )
    message_bytes_max: int = 256 * 1024
    """Maximum size of a websocket message. Small frames share a message, and larger ones are split so that pings can
    pass."""
    far_message_bytes_max: int = 32 * 1024
    """Maximum message size between regions. Only complete messages show liveness, and a large one can take seconds at
    200 ms latency."""
    far_silent_s: float = 2.5
    """Minimum silence before a connection to another region is closed. At 200 ms latency, a packet lost twice takes 1.3
    s."""
    dial_timeout_s: float = 2.0
    """Time limit for connecting to a peer, including TCP, TLS and the hello message."""
    dial_busy_timeout_s: float = 7.0
    """Longer connection time limit after a failed attempt, once TCP has connected. Lets a leader finish handshakes when
    many nodes connect at once."""
    hello_timeout_s: float = 2.0
    """Time that a connecting peer gets to identify itself before it is disconnected. Matches `dial_timeout_s`."""
    handshake_timeout_s: float = 5.0
    """Time that an incoming connection gets for its TLS handshake before it is closed. Allows for slow joining
    machines."""
    redial_s: float = 0.05
    """Initial upper bound of the reconnect delay, short so that a restarted node is found immediately."""
    redial_max_s: float = 1.0
    """Maximum reconnect delay. The delay is random (full jitter), and its upper bound doubles from `redial_s` to
    this."""
    yield_s: float = 0.05
    """Delay before the node with the larger ID first connects, so that the other node's connection usually arrives
    first."""
    steady_s: float = 1.0
    """Time that a connection must stay up before the reconnect backoff is reset."""
    renewal_s: float = 5.0
    """Time that peers get to reconnect after the CA is replaced. Connections that still use the old CA are then
    closed."""
    idle_s: float = 60.0
    """Idle time after which a connection that is no longer needed is closed by the node that opened it."""
    hellos_max: int = 512
    """Maximum incoming connections that have not yet identified themselves. Further ones get HTTP 503, and the peer
    backs off."""
    strangers_max: int = 512
    """Maximum incoming connections that have not yet sent a request. Beyond it, the oldest is closed."""
    peers_max: int = 4096
    """Maximum peers that a node tracks. Incoming connections from further nodes are rejected."""
    protocol_min: int = PROTOCOL_MIN
    """Oldest peer protocol version that this node supports. Peers that support only older versions are rejected."""
    protocol_max: int = PROTOCOL_MAX
    """Newest peer protocol version that this node supports. Two nodes use the newest version that both support."""

    def limits(self, cls: TrafficClass) -> TrafficLimits:
        match cls:
            case TrafficClass.RAFT:
                return self.raft
            case TrafficClass.TASK:
                return self.task
            case TrafficClass.API:
                return self.api
