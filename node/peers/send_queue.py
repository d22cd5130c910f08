"""The outgoing frames of one peer connection, limited in bytes and batched into messages."""

from __future__ import annotations

from collections import deque
from typing import Final

from node.peers import wire

FRAME_OVERHEAD_BYTES: Final = 64
"""The size that is added per frame, so that the limit also applies to many tiny frames."""


class SendQueue:
    """A FIFO queue of frames, owned by one connection."""

    def __init__(self, *, frame_bytes_max: int, queue_bytes_max: int, message_bytes_max: int) -> None:
        self._frame_bytes_max = frame_bytes_max
        self._queue_bytes_max = queue_bytes_max
        self._message_bytes_max = message_bytes_max
        self._frames: deque[bytes] = deque()
        self._split: memoryview | None = None  # the rest of a large frame that is sent in pieces
        self._taken_bytes = self._taken_frames = 0  # of the message that was handed out last
        self.written_frames = 0
        self.queued_bytes = 0
        """The size of the frames that have not yet been written to the socket."""
        self.peak_bytes = 0

    def put(self, frame: bytes) -> bool:
        """Queue a frame. Returns False if it is too large or the queue is full."""
        size = len(frame) + FRAME_OVERHEAD_BYTES
        queued = self.queued_bytes + size
        if queued > self._queue_bytes_max + FRAME_OVERHEAD_BYTES or len(frame) > self._frame_bytes_max:
            return False
        self._frames.append(frame)
        self.queued_bytes = queued
        if queued > self.peak_bytes:
            self.peak_bytes = queued
        return True

    def shorten_messages(self, bytes_max: int) -> None:
        """Lower the size limit for subsequent messages."""
        self._message_bytes_max = min(self._message_bytes_max, bytes_max)

    def has_space(self, frame_bytes: int) -> bool:
        """Return whether the queue is empty, or would be at most half full with a frame of this size."""
        return self.queued_bytes == 0 or 2 * (self.queued_bytes + frame_bytes) <= self._queue_bytes_max

    def take(self) -> bytes | bytearray | None:
        """Return the next message, or None if the queue is empty. Call `written` after sending it."""
        if self._split is not None:
            return self._take_piece(self._split)
        frames = self._frames
        if not frames:
            return None
        first = frames.popleft()
        if len(first) > self._message_bytes_max:
            return self._take_piece(memoryview(first))
        size = len(first)
        batch = [first]
        while (
            frames and size + len(frames[0]) <= self._message_bytes_max and len(batch) < wire.BATCH_FRAMES_MAX
        ):
            frame = frames.popleft()
            size += len(frame)
            batch.append(frame)
        self._taken_frames = len(batch)
        self._taken_bytes = size + FRAME_OVERHEAD_BYTES * len(batch)
        return wire.encode_frames(batch)

    def written(self) -> None:
        """Record that the last message from `take` was written to the socket."""
        self.queued_bytes -= self._taken_bytes
        self.written_frames += self._taken_frames
        self._taken_bytes = self._taken_frames = 0

    def clear(self) -> None:
        """Discard all frames after the connection has closed."""
        self._frames.clear()
        self._split = None
        self.queued_bytes = self._taken_bytes = self._taken_frames = 0

    def _take_piece(self, rest: memoryview) -> bytes:
        piece = rest[: self._message_bytes_max]
        left = rest[len(piece) :]
        self._split = left if left else None
        self._taken_frames = 0 if left else 1
        self._taken_bytes = len(piece) + (0 if left else FRAME_OVERHEAD_BYTES)
        return wire.encode_piece(piece, last=not left)
