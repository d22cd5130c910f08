"""Relays one connection between a sandbox and a server, with backpressure and without inspecting it.

- A half-close is forwarded, and the other direction stays open. There is no idle timeout.
- A reset from the server reaches the step as a reset, so that a truncated download does not look complete.
- However the step's side ends, the server gets all data and then an orderly close. A process resets whenever it closes
  a socket with unread data, and forwarding that reset could destroy the last bytes.
- After `finish`, nothing more is sent to the step, and outbound data has `linger_s` to drain.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import logging
import socket
import struct
import termios
from collections.abc import Awaitable, Callable
from typing import Final, cast

from node.worker.connections.dialer import keep_alive

log = logging.getLogger("thaiyyal.worker")

buffer_bytes_max: Final = 64 * 1024
"""The buffer size per direction at which reading pauses. One read of 256 KiB may exceed it."""
linger_s: Final = 5.0
"""The time that the server gets to receive a step's remaining data after the attempt has ended."""

_DRAIN_CHECK_S: Final = 0.05  # longer than the kernel delays small segments
_BACKLOG_BYTES_MIN: Final = 32 * 1024  # Per check. Less than this is a leftover writer, not a backlog.
_DROPPED_BYTES_MAX: Final = 1024 * 1024  # Discarding more than this indicates an abandoned download.
# Yield after a read this large, because the loop would make 32 in a row.
_YIELD_AFTER_BYTES: Final = 128 * 1024
_RESET: Final = struct.pack("ii", 1, 0)

OutboundConnector = Callable[[Callable[[], asyncio.Protocol]], Awaitable[bool]]
"""A function that opens the outbound connection for a protocol factory, and returns False on failure."""


def reset(inner: socket.socket) -> None:
    """Reset the connection, so that the step gets an error and not an empty response."""
    with inner, contextlib.suppress(OSError):
        inner.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)


class ConnectionRelay:
    """Owns and relays an accepted socket. `on_closed` is called once, when both sockets are closed."""

    def __init__(
        self,
        accepted: socket.socket,
        connect: OutboundConnector,
        on_closed: Callable[[ConnectionRelay], None],
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._accepted: socket.socket | None = accepted  # until a transport has it
        self._on_closed = on_closed
        self._inner = _Side(self._inner_made, self._from_inner, self._inner_ended, self._inner_lost)
        self._outer = _Side(self._outer_made, self._from_outer, self._outer_ended, self._outer_lost)
        self._inner.other, self._outer.other = self._outer, self._inner
        self._early = bytearray()  # server data received before the inner side was ready
        self._sent_bytes = 0  # since the last drain check
        self._dropped_bytes = 0
        self._is_finishing = self._is_closed = self._was_reset = False
        self._timers: list[asyncio.TimerHandle] = []
        self._opening = self._loop.create_task(self._open(connect), name="a step's connection")
        self._opening.add_done_callback(self._opened)

    def finish(self) -> None:
        """Drain the outbound data and close. Called when the attempt has ended."""
        if self._is_finishing or self._is_closed:
            return
        self._is_finishing = True
        self._timers = [self._loop.call_later(linger_s, self.abort)]
        if self._inner.transport is not None:
            self._start_draining()

    def abort(self) -> None:
        """Reset both sides immediately, discarding any buffered data."""
        self._opening.cancel()
        for side in (self._inner, self._outer):
            if side.transport is not None:
                side.reset_at_close()
                side.transport.abort()

    # ---- opening

    async def _open(self, connect: OutboundConnector) -> None:
        """Connect to the server, then start reading from the step. Until then, the kernel buffers its data."""
        if await connect(lambda: self._outer):
            accepted, self._accepted = self._accepted, None
            assert accepted is not None
            with contextlib.suppress(OSError):
                await self._loop.create_connection(lambda: self._inner, sock=accepted)

    def _opened(self, opening: asyncio.Task[None]) -> None:
        if self._accepted is not None:
            reset(self._accepted)
        if not self._inner.was_made:
            self.abort()
        self._close_if_done()
        if not opening.cancelled() and (error := opening.exception()) is not None:
            # Raising would stop the node, and steps can provoke such errors, for example by exhausting threads.
            log.error(
                "the egress proxy failed unexpectedly", exc_info=error, extra={"event": "worker.door_failed"}
            )

    def _outer_made(self, transport: asyncio.Transport) -> None:
        keep_alive(transport)

    def _inner_made(self, transport: asyncio.Transport) -> None:
        early, self._early = bytes(self._early), bytearray()
        self._outer.resume_reading()
        if self._is_finishing:
            self._start_draining()
        elif early:
            transport.write(early)
        if self._outer.transport is None:
            self._outer_lost(None)
        elif self._outer.has_ended:
            self._inner.end_writing()

    # ---- from the step

    def _from_inner(self, data: bytes) -> None:
        self._sent_bytes += len(data)
        self._outer.write(data)

    def _inner_ended(self) -> None:
        self._outer.end_writing()
        self._close_if_both_ended()

    def _inner_lost(self, error: Exception | None) -> None:
        """Read the server's side to its end, because closing with unread data would send a reset."""
        self._outer.resume_reading()
        self._outer.end_writing()
        if self._outer.has_ended or not self._outer.can_end_writing:
            self._outer.close()
        if error is not None:  # After an orderly close, the server has until the attempt ends.
            self.finish()
        self._close_if_done()

    # ---- from the server

    def _from_outer(self, data: bytes) -> None:
        if self._is_finishing:
            self._drop(len(data))
        elif self._inner.was_made:
            self._inner.write(data)
        else:
            self._early += data
            if len(self._early) > buffer_bytes_max:
                self._outer.pause_reading()

    def _drop(self, size: int) -> None:
        self._dropped_bytes += size
        outer, is_all_read = self._outer.transport, self._inner.was_made and self._inner.transport is None
        if self._dropped_bytes <= _DROPPED_BYTES_MAX or not is_all_read or outer is None:
            return
        if not outer.get_write_buffer_size() and not _queued_bytes(outer, termios.TIOCOUTQ):
            self.abort()

    def _outer_ended(self) -> None:
        self._inner.end_writing()
        self._close_if_both_ended()

    def _outer_lost(self, error: Exception | None) -> None:
        self._was_reset |= error is not None
        if self._was_reset:
            self._inner.reset_at_close()
        self._inner.close()
        self._close_if_done()

    # ---- ending

    def _start_draining(self) -> None:
        self._inner.applies_backpressure = False  # nobody reads there any more
        self._inner.end_writing()
        self._outer.resume_reading()
        self._sent_bytes = 0
        self._timers[1:] = [self._loop.call_later(_DRAIN_CHECK_S, self._check_drained)]

    def _check_drained(self) -> None:
        """Close the step's side once all of its data has arrived. Some may be queued in its own socket."""
        inner = self._inner.transport
        if inner is None or inner.is_closing():
            return
        if (
            self._inner.is_paused
            or self._sent_bytes >= _BACKLOG_BYTES_MIN
            or _queued_bytes(inner, termios.FIONREAD)
        ):
            self._sent_bytes = 0
            self._timers[1:] = [self._loop.call_later(_DRAIN_CHECK_S, self._check_drained)]
        else:
            inner.abort()

    def _close_if_both_ended(self) -> None:
        if self._inner.has_ended and self._outer.has_ended:
            self._inner.close()
            self._outer.close()

    def _close_if_done(self) -> None:
        if self._is_closed or not self._opening.done() or self._inner.transport or self._outer.transport:
            return
        self._is_closed = True
        for timer in self._timers:
            timer.cancel()
        self._on_closed(self)


class _Side(asyncio.Protocol):
    """One of the relay's two connections. Its methods do nothing unless it is open."""

    other: _Side

    def __init__(
        self,
        made: Callable[[asyncio.Transport], None],
        received: Callable[[bytes], None],
        ended: Callable[[], None],
        lost: Callable[[Exception | None], None],
    ) -> None:
        self._made, self._received, self._ended, self._lost = made, received, ended, lost
        self.transport: asyncio.Transport | None = None
        self.was_made = self.is_paused = False
        self.has_ended = False  # The peer sends no more data.
        self.applies_backpressure = True  # A full write buffer pauses the other side.
        self.can_end_writing = True  # False for TLS to a proxy
        self._has_sent_eof = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.was_made, self.has_ended = True, False
        self.can_end_writing = self.transport.can_write_eof()
        self.transport.set_write_buffer_limits(buffer_bytes_max)
        self._made(self.transport)

    def data_received(self, data: bytes) -> None:
        self._received(data)
        if len(data) >= _YIELD_AFTER_BYTES and not self.is_paused and (transport := self._open):
            transport.pause_reading()
            asyncio.get_running_loop().call_soon(self._read_on)

    def _read_on(self) -> None:
        if not self.is_paused and not self.has_ended and (transport := self._open):
            transport.resume_reading()

    def eof_received(self) -> bool:
        self.has_ended = True
        self._ended()
        return self.can_end_writing

    def connection_lost(self, exc: Exception | None) -> None:
        self.transport = None
        self.has_ended = True
        self._lost(exc)

    def pause_writing(self) -> None:
        if self.applies_backpressure:
            self.other.pause_reading()

    def resume_writing(self) -> None:
        self.other.resume_reading()

    @property
    def _open(self) -> asyncio.Transport | None:
        return None if self.transport is None or self.transport.is_closing() else self.transport

    def pause_reading(self) -> None:
        if not self.is_paused and not self.has_ended and (transport := self._open):
            self.is_paused = True
            transport.pause_reading()

    def resume_reading(self) -> None:
        if self.is_paused and (transport := self._open):
            self.is_paused = False
            transport.resume_reading()

    def write(self, data: bytes) -> None:
        if not self._has_sent_eof and (transport := self._open):
            transport.write(data)

    def end_writing(self) -> None:
        if not self._has_sent_eof and self.can_end_writing and (transport := self._open):
            self._has_sent_eof = True
            with contextlib.suppress(OSError):  # A reset is detected by the reader.
                transport.write_eof()

    def reset_at_close(self) -> None:
        """Make the close send a reset, even if the transport is already closing with unsent data."""
        if self.transport is not None and (sock := self.transport.get_extra_info("socket")) is not None:
            with contextlib.suppress(OSError):
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)

    def close(self) -> None:
        """Close the connection after all buffered data is written."""
        if transport := self._open:
            transport.close()


def _queued_bytes(transport: asyncio.Transport, which: int) -> int:
    """Return the size of a kernel queue: FIONREAD for unread bytes, TIOCOUTQ for undelivered bytes."""
    count = fcntl.ioctl(transport.get_extra_info("socket").fileno(), which, b"\0\0\0\0")
    return int(struct.unpack("i", count)[0])
