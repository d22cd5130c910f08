"""The Raft messages and their msgpack encoding.

Every message carries its sender's term, but not its id, because the transport knows the peer of each connection. A
frame is a msgpack array `[message, ...]`, and each message is an array that starts with its kind.

Unknown trailing fields are ignored, so newer peers may add fields. Messages of unknown kinds are skipped and counted.
After any other decoding error, the whole frame is dropped and counted.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec

from raft.storage_api import Entry, SnapshotMeta

PROTOCOL_VERSION = 1
"""The version sent in each connection's handshake. Peers with a different version are rejected."""


class PreVoteRequest(msgspec.Struct, frozen=True, array_like=True, tag=1, gc=False):
    """Asks whether the receiver would grant a vote in `term`. No term or vote changes (dissertation, 9.6)."""

    term: int
    """The term the sender would campaign in: its own plus one."""
    last_index: int
    last_term: int


class PreVoteReply(msgspec.Struct, frozen=True, array_like=True, tag=2, gc=False):
    term: int
    """The requested term if the pre-vote is granted, otherwise the replier's own term."""
    granted: bool


class VoteRequest(msgspec.Struct, frozen=True, array_like=True, tag=3, gc=False):
    """Raft paper, figure 2, RequestVote."""

    term: int
    last_index: int
    last_term: int
    transfer: bool
    """Whether the leader requested this election. If so, a live leader is no reason to deny the vote."""


class VoteReply(msgspec.Struct, frozen=True, array_like=True, tag=4, gc=False):
    term: int
    granted: bool


class Append(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """AppendEntries (paper, figure 2). Without entries, it is a probe or announces the commit index."""

    term: int
    prev_index: int
    prev_term: int
    commit: int
    round: int
    """The leader's newest read round; echoed in the reply."""
    entries: list[Entry]


class AppendReply(msgspec.Struct, frozen=True, array_like=True, tag=6, gc=False):
    """Entries up to `match` are verified against the log of `term`'s leader, and durable."""

    term: int
    match: int
    round: int


class AppendReject(msgspec.Struct, frozen=True, array_like=True, tag=7, gc=False):
    """Reports that the entry at `prev_index` is missing or has another term, or that the leader is stale."""

    term: int
    prev_index: int
    hint_index: int
    """The highest index at which the logs may agree, as the follower sees it."""
    hint_term: int
    """The follower's term at `hint_index`."""
    round: int


class Heartbeat(msgspec.Struct, frozen=True, array_like=True, tag=8, gc=False):
    """Shows that the leader is alive. `commit` is at most the index the receiver acknowledged in `term`."""

    term: int
    commit: int
    commit_term: int
    """The term of the entry at `commit`. A log with that entry matches the leader's up to it."""
    round: int
    rests: bool = False
    """Whether the leader is idle, so that the next scheduled heartbeat may take `rest_interval_s`."""
    is_due: bool = False
    """Whether this is a scheduled heartbeat. Extra ones, for reads and commits, do not affect the schedule."""


class HeartbeatReply(msgspec.Struct, frozen=True, array_like=True, tag=9, gc=False):
    term: int
    round: int
    rest_s: float = 0.0
    """The longest idle heartbeat interval that the sender accepts. 0 if its release has no idle mode."""


class ReadRequest(msgspec.Struct, frozen=True, array_like=True, tag=10, gc=False):
    """A follower asks for a read index on behalf of its readers."""

    term: int
    request_id: int


class ReadReply(msgspec.Struct, frozen=True, array_like=True, tag=11, gc=False):
    term: int
    request_id: int
    index: int
    """The index to apply before reading, or 0 if the request was rejected by a non-leader."""


class TimeoutNow(msgspec.Struct, frozen=True, array_like=True, tag=12, gc=False):
    """Tells the target of a leadership transfer to start an election now (dissertation, section 3.10)."""

    term: int


class SnapshotChunk(msgspec.Struct, frozen=True, array_like=True, tag=13, gc=False):
    """A chunk of the snapshot file `meta`. With empty `data`, it requests the receiver's current offset."""

    term: int
    meta: SnapshotMeta
    offset: int
    data: bytes
    crc: int
    """zlib.crc32 of `data`."""
    round: int


class SnapshotReply(msgspec.Struct, frozen=True, array_like=True, tag=14, gc=False):
    """Reports that the follower has stored `offset` bytes of the snapshot identified by `digest`."""

    term: int
    digest: bytes
    offset: int
    round: int


Message = (
    PreVoteRequest
    | PreVoteReply
    | VoteRequest
    | VoteReply
    | Append
    | AppendReply
    | AppendReject
    | Heartbeat
    | HeartbeatReply
    | ReadRequest
    | ReadReply
    | TimeoutNow
    | SnapshotChunk
    | SnapshotReply
)

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[list[Message]] = msgspec.msgpack.Decoder(list[Message])


class _Kind(msgspec.Struct, array_like=True):
    kind: int


_KINDS = frozenset(kind.__struct_config__.tag for kind in Message.__args__)
_parts_decoder: msgspec.msgpack.Decoder[list[msgspec.Raw]] = msgspec.msgpack.Decoder(list[msgspec.Raw])
_kind_decoder = msgspec.msgpack.Decoder(_Kind)
_message_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)
_commands_decoder: msgspec.msgpack.Decoder[list[bytes]] = msgspec.msgpack.Decoder(list[bytes])


def split_into_frames(batch: list[Message], bytes_max: int) -> Iterator[list[Message]]:
    """Split a batch so that each part's payload stays within a frame."""
    part: list[Message] = []
    total = 0
    for message in batch:
        size = 128
        if type(message) is Append:
            size += sum([len(entry.payload) + 32 for entry in message.entries])
        elif hasattr(message, "data"):
            size += len(message.data)
        if part and total + size > bytes_max:
            yield part
            part, total = [], 0
        part.append(message)
        total += size
    yield part


def encode_frame(messages: Sequence[Message]) -> bytes:
    """Encode messages as one frame. The inverse is `decode_known_messages`."""
    return _encoder.encode(messages)


PARTIAL_FRAME_NOTICE = encode_frame([])
"""An empty frame that a transport may deliver while a large one is arriving, to show the sender is alive."""


def decode_known_messages(frame: bytes) -> tuple[list[Message], int]:
    """Return a frame's messages, and the number skipped because their kind is unknown.

    Raises `ValueError` if the data is not a Raft frame.
    """
    try:
        return _decoder.decode(frame), 0
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        pass  # rare: decode the messages one by one below
    known: list[Message] = []
    unknown = 0
    try:
        for part in _parts_decoder.decode(frame):
            if _kind_decoder.decode(part).kind in _KINDS:
                known.append(_message_decoder.decode(part))
            else:
                unknown += 1
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise ValueError(f"not a raft frame: {error}") from error
    return known, unknown


def encode_commands(commands: Sequence[bytes]) -> bytes:
    """Encode the payload of a `KIND_COMMANDS` entry."""
    return _encoder.encode(commands)


def decode_commands(payload: bytes) -> list[bytes]:
    """Decode the payload of a `KIND_COMMANDS` entry. Raises `ValueError` if it is invalid."""
    try:
        return _commands_decoder.decode(payload)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise ValueError(f"not an entry payload: {error}") from error
