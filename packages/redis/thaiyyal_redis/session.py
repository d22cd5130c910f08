"""A redis-py connection on an already connected socket, with a size limit for each response."""

from __future__ import annotations

import asyncio
import math
import socket
import ssl
import time
from collections.abc import Iterable
from typing import Any, Final, SupportsIndex

from redis.asyncio.connection import Connection
from redis.exceptions import RedisError

from thaiyyal import StepFailed
from thaiyyal_kit.bounds import result_bytes_max, too_large
from thaiyyal_kit.sockets import Unanswered, excerpt, reason_of

_BUSY: Final = ("BUSY", "LOADING", "MASTERDOWN", "MISCONF", "NOREPLICAS", "OOM", "READONLY")
_CODES: Final = {"NOPERM": "permission_denied", "WRONGTYPE": "value_refused"} | dict.fromkeys(
    _BUSY, "database_busy"
)


class Refused(StepFailed):
    """The server has answered with an error, whose first word is `kind`."""

    def __init__(self, said: str) -> None:
        self.kind = "NOPERM" if "ACL failure" in said else said.partition(" ")[0]
        super().__init__(
            excerpt(said), code=_CODES.get(self.kind, "command_failed"), retryable=self.kind in _BUSY
        )


def too_much() -> StepFailed:
    return too_large("the answer", "ask for a part of it, as with GETRANGE, LRANGE, HSCAN or COUNT")


class _Bounded(asyncio.StreamReader):
    room = result_bytes_max

    def feed_data(self, data: Iterable[SupportsIndex]) -> None:
        self.room -= len(data := bytes(data))
        if self.room < 0:
            self.set_exception(too_much())
        else:
            super().feed_data(data)


class _Wire(Connection):
    """A redis-py connection that never opens a socket or resends a command."""

    def take_over(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer
        self._parser.on_connect(self)  # type: ignore[no-untyped-call]

    async def _connect(self) -> None:
        raise ConnectionResetError("the connection has ended")


class Session:
    def __init__(self, timeout_s: float) -> None:
        self.good_until = math.inf
        self._timeout_s = timeout_s
        self._wire = _Wire(protocol=2, socket_timeout=None)
        self._reader = _Bounded()

    async def open(self, dialled: socket.socket, host: str, tls: ssl.SSLContext | None) -> None:
        """Take over the connected socket, and start TLS if it is enabled. Raises OSError."""
        loop, protocol = asyncio.get_running_loop(), asyncio.StreamReaderProtocol(self._reader)
        async with asyncio.timeout(self._timeout_s):
            self._transport, _ = await loop.create_connection(
                lambda: protocol, sock=dialled, ssl=tls, server_hostname=host if tls else None
            )
        self._wire.take_over(
            self._reader, asyncio.StreamWriter(self._transport, protocol, self._reader, loop)
        )

    async def ask(self, *words: bytes | str | int, blocks_s: float = 0) -> Any:
        """Send a command, and return its response. Raises StepFailed. Only Refused leaves the session usable."""
        self._reader.room = result_bytes_max
        try:
            async with asyncio.timeout(self._timeout_s + blocks_s):
                await self._wire.send_command(*words)
                return await self._wire.read_response(disconnect_on_error=False)
        except (RedisError, OSError) as error:
            if kind := getattr(error, "status_code", None):
                raise Refused(f"{kind} {str(error).removeprefix(kind).strip()}") from None
            raise Unanswered(f"Redis has not answered ({reason_of(error)})") from error

    def is_alive(self) -> bool:
        has_ended = self._reader.at_eof() or self._transport.is_closing()
        return not has_ended and time.monotonic() < self.good_until

    async def close(self) -> None:
        if not self._transport.is_closing():
            self._transport.abort()
        await self._wire.disconnect(nowait=True)
