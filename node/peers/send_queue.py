"""The outgoing frames of one peer connection, limited in bytes and batched into messages.

Each channel has its own queue and its own limit, and the channels take turns. A channel that sends a snapshot or a
flood therefore delays another by one message at most, and does not use up its space.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from node.peers import wire

FRAME_OVERHEAD_BYTES: Final = 64
"""The size that is added per frame, so that the limit also applies to many tiny frames."""
FULL_QUEUES_MAX: Final = 2
"""Once all channels together have queued this many times the limit, each gets only 1/`CROWDED_DIVISOR` of it."""
CROWDED_DIVISOR: Final = 32


class _Channel:
    """The queued frames of one channel."""

    __slots__ = ("frames", "queued_bytes")

    def __init__(self) -> None:
        self.frames: deque[bytes] = deque()
        self.queued_bytes = 0


class SendQueue:
    """A queue of frames that preserves their order within each channel. It is owned by one connection."""

    def __init__(self, *, frame_bytes_max: int, queue_bytes_max: int, message_bytes_max: int) -> None:
        self._frame_bytes_max = frame_bytes_max
        self._queue_bytes_max = queue_bytes_max
        self._message_bytes_max = message_bytes_max
        self._channels: dict[bytes, _Channel] = {}  # by prefix
        self._turns: deque[_Channel] = deque()  # the channels that have frames
        # The peer assembles one large frame at a time. This is its channel, and the part that is not yet sent.
        self._split: tuple[_Channel, memoryview] | None = None
        self._taken: list[tuple[_Channel, int]] = []  # the bytes of the message that was handed out last
        self._taken_frames = 0
        self.written_frames = 0
        self.queued_bytes = 0
        """The size of the frames that have not yet been written to the socket."""
        self.peak_bytes = 0

    def put(self, frame: bytes, prefix: bytes = b"") -> bool:
        """Queue a frame of the channel with this prefix. Returns False if it is too large or the queue is full."""
        channel = self._channels.get(prefix)
        if channel is None:
            channel = self._channels[prefix] = _Channel()
        size = len(frame) + FRAME_OVERHEAD_BYTES
        queued = self.queued_bytes + size
        if len(frame) > self._frame_bytes_max or (
            queued > self._queue_bytes_max and channel.queued_bytes + len(frame) > self._limit_for(len(frame))
        ):
            return False
        if not channel.frames:
            self._turns.append(channel)
        channel.frames.append(frame)
        channel.queued_bytes += size
        self.queued_bytes = queued
        if queued > self.peak_bytes:
            self.peak_bytes = queued
        return True

    def _limit_for(self, frame_bytes: int) -> int:
        is_crowded = self.queued_bytes + frame_bytes > FULL_QUEUES_MAX * self._queue_bytes_max
        return self._queue_bytes_max // CROWDED_DIVISOR if is_crowded else self._queue_bytes_max

    def shorten_messages(self, bytes_max: int) -> None:
        """Lower the size limit for subsequent messages."""
        self._message_bytes_max = min(self._message_bytes_max, bytes_max)

    def has_space(self, frame_bytes: int, prefix: bytes = b"") -> bool:
        """Return whether `put` accepts a frame of this size, and the channel is empty or then at most half full."""
        queued = self._channels[prefix].queued_bytes if prefix in self._channels else 0
        return (2 * (queued + frame_bytes) if queued else frame_bytes) <= self._limit_for(frame_bytes)

    def take(self) -> bytes | bytearray | None:
        """Return the next message, or None if the queue is empty. Call `written` after sending it."""
        turns, bytes_max = self._turns, self._message_bytes_max
        batch: list[bytes] = []
        size = 0
        for _ in range(len(turns)):
            channel = turns[0]
            frames, before, count = channel.frames, size, len(batch)
            while frames and size + len(frames[0]) <= bytes_max and len(batch) < wire.BATCH_FRAMES_MAX:
                frame = frames.popleft()
                size += len(frame)
                batch.append(frame)
            if len(batch) > count:
                self._taken.append((channel, size - before + FRAME_OVERHEAD_BYTES * (len(batch) - count)))
            elif batch:
                break  # This channel starts the next message.
            elif self._split is None or self._split[0] is channel:
                return self._take_piece(channel)
            turns.popleft()
            if frames:
                turns.append(channel)
        self._taken_frames = len(batch)
        return wire.encode_frames(batch) if batch else None

    def written(self) -> None:
        """Record that the last message from `take` was written to the socket."""
        for channel, size in self._taken:
            channel.queued_bytes -= size
            self.queued_bytes -= size
        self._taken.clear()
        self.written_frames += self._taken_frames
        self._taken_frames = 0

    def clear(self) -> None:
        """Discard all frames after the connection has closed."""
        self._channels.clear()
        self._turns.clear()
        self._taken.clear()
        self._split = None
        self.queued_bytes = self._taken_frames = 0

    def _take_piece(self, channel: _Channel) -> bytes:
        """Return the next piece of the channel's first frame, which stays queued until its last piece."""
        rest = memoryview(channel.frames[0]) if self._split is None else self._split[1]
        piece = rest[: self._message_bytes_max]
        left = rest[len(piece) :]
        self._split = (channel, left) if left else None
        self._taken_frames = 0 if left else 1
        self._taken.append((channel, len(piece) + (0 if left else FRAME_OVERHEAD_BYTES)))
        self._turns.popleft()
        if not left:
            channel.frames.popleft()
        if channel.frames:
            self._turns.append(channel)
        return wire.encode_piece(piece, last=not left)
