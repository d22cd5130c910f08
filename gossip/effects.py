"""The core's output: I/O for the driver to perform, and events for the application.

None of these types is sent on the wire directly. Effects must be performed in order. Each `SendStreamRequest` results
in exactly one event for the core: the response (`StreamAck`, `InSync`, `TableSync` or `PushAck`), or
`StreamRequestFailed`.
"""

from __future__ import annotations

from msgspec import Struct

from gossip.messages import (
    Address,
    Compare,
    DatagramMessage,
    InSync,
    Member,
    NodeId,
    PushAck,
    StreamAck,
    StreamPing,
    Update,
)
from gossip.table import MemberChange, MemberSnapshot


class TableSync(Struct, frozen=True, gc=False):
    """The in-memory form of `messages.WireTable`. `codec.py` converts between the two.

    With `push`, it is a request with the rows that the receiver seems to lack, and the response is `PushAck`.
    """

    source: NodeId
    instance: int
    snapshot: MemberSnapshot
    push: bool = False


Request = StreamPing | Compare | TableSync
Response = StreamAck | InSync | TableSync | PushAck


class StreamRequestFailed(Struct, frozen=True, gc=False):
    """Reports that a stream request failed or timed out. The peer may or may not have processed it."""

    request: Request


Event = DatagramMessage | Request | Response | StreamRequestFailed


class SendDatagram(Struct, frozen=True, gc=False):
    """Sends one datagram to `address`. It may be lost."""

    address: Address
    messages: tuple[DatagramMessage | Update, ...]


class SendStreamRequest(Struct, frozen=True, gc=False):
    """Sends a request to `address` over a stream. The driver passes the response to `handle`."""

    address: Address
    request: Request


class SendStreamResponse(Struct, frozen=True, gc=False):
    """Responds to the stream request that is being handled. There is at most one per request."""

    response: Response


class MemberEvent(Struct, frozen=True, gc=False):
    """Reports a change to a member. `order` increases with every event, and `member` is the updated row."""

    order: int
    change: MemberChange
    member: Member


class Established(Struct, frozen=True, gc=False):
    """Reports that this node has announced itself, which completes the join."""


class ContactSeeds(Struct, frozen=True, gc=False):
    """Sends `Membership.open_exchange()` to the seeds that are not live members, to heal a partition."""


class StreamOnly(Struct, frozen=True, gc=False):
    """Reports that `member` responded by stream but not by datagram, which suggests that UDP is blocked."""

    member: Member


class IdConflictDetected(Struct, frozen=True, gc=False):
    """Reports another live process with our id. It is `fatal` if this node is joining and must not start."""

    node_id: NodeId
    ours: Address
    theirs: Address
    fatal: bool


Effect = (
    SendDatagram
    | SendStreamRequest
    | SendStreamResponse
    | MemberEvent
    | Established
    | ContactSeeds
    | StreamOnly
    | IdConflictDetected
)
