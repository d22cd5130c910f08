"""A consumer that receives no message, and keeps a quorum queue with `x-expires` from being deleted.

Only a consumer counts as use of a quorum queue, and an AMQP 0-9-1 consumer always receives messages. RabbitMQ 4 also
speaks AMQP 1.0 on the same port, where a consumer receives nothing until it grants credit. The handshake needs only
four fixed frames, so it is written here instead of adding a second AMQP library.
"""

from __future__ import annotations

import asyncio
import struct
from typing import Final, NoReturn
from urllib.parse import quote

from thaiyyal import ConnectionFailed
from thaiyyal_rabbitmq.connection import RabbitMQ

_OPEN, _BEGIN, _ATTACH, _DETACH, _END, _CLOSE, _SOURCE = 0x10, 0x11, 0x12, 0x16, 0x17, 0x18, 0x28
_SASL_MECHANISMS, _SASL_INIT, _SASL_OUTCOME = 0x40, 0x41, 0x44
_BINARY, _STRING, _SYMBOL, _LIST, _MAP = b"\xb0", b"\xb1", b"\xb3", b"\xd0", b"\xd1"
_NULL, _TRUE, _ZERO, _ONE = b"\x40", b"\x41", b"\x43", b"\x52\x01"
_LOW_PRIORITY: Final = b"\x71" + struct.pack(">i", -1_000_000)  # Any other consumer becomes the active one.
_HEARTBEAT: Final = struct.pack(">IBBH", 8, 2, 0, 0)
_HEARTBEAT_S: Final = 5.0
_FRAME_BYTES_MAX: Final = 1 << 16


async def consume_nothing(connection: RabbitMQ, queue: str, name: str) -> NoReturn:
    """Stay subscribed to the queue until cancelled. Raises ConnectionFailed."""
    reader, writer = await connection.streams(*connection.addresses()[0])
    try:
        async with asyncio.timeout(connection.timeout_s):
            writer.write(b"AMQP\3\1\0\0")
            await reader.readexactly(8)
            await _read_until(reader, _SASL_MECHANISMS)
            writer.write(_frame(_login(connection), is_sasl=True))
            await _read_until(reader, _SASL_OUTCOME)
            writer.write(b"AMQP\0\1\0\0" + _subscription(connection.vhost, queue, name))
            await reader.readexactly(8)
            await _read_until(reader, _ATTACH)
        async with asyncio.TaskGroup() as group:
            group.create_task(_send_heartbeats(writer), name="heartbeats")
            await _read_until(reader, _CLOSE)
            raise EOFError
    except* OSError, EOFError:
        raise ConnectionFailed(f"{connection.host} has ended the idle subscription to {queue}") from None
    finally:
        writer.close()


def _login(connection: RabbitMQ) -> bytes:
    if not connection.user and connection.certificate:
        return _described(_SASL_INIT, _sized(_SYMBOL, "EXTERNAL"), _sized(_BINARY, ""))
    user, password = (connection.user, connection.password or "") if connection.user else ("guest", "guest")
    return _described(_SASL_INIT, _sized(_SYMBOL, "PLAIN"), _sized(_BINARY, "\0".join(("", user, password))))


def _subscription(vhost: str, queue: str, name: str) -> bytes:
    source = _described(_SOURCE, _sized(_STRING, f"/queues/{quote(queue, safe='')}"))
    properties = _compound(_MAP, _sized(_SYMBOL, "rabbitmq:priority"), _LOW_PRIORITY)
    receiver = _sized(_STRING, name), _ZERO, _TRUE, _NULL, _NULL, source, *[_NULL] * 7, properties
    frames = (
        _described(_OPEN, _sized(_STRING, name), _sized(_STRING, f"vhost:{vhost}")),
        _described(_BEGIN, _NULL, _ZERO, _ONE, _ONE),
        _described(_ATTACH, *receiver),
    )
    return b"".join(map(_frame, frames))


async def _read_until(reader: asyncio.StreamReader, wanted: int) -> None:
    """Skip frames up to one of the wanted type. Raises EOFError if the broker ends the subscription first."""
    while True:
        size, offset = struct.unpack(">IB3x", await reader.readexactly(8))
        if not 8 <= size <= _FRAME_BYTES_MAX:
            raise EOFError
        descriptor = (await reader.readexactly(size - 8))[4 * offset - 8 :][:3]
        if descriptor == _descriptor(wanted):
            return
        if descriptor in map(_descriptor, (_DETACH, _END, _CLOSE)):
            raise EOFError


async def _send_heartbeats(writer: asyncio.StreamWriter) -> None:
    while True:
        await asyncio.sleep(_HEARTBEAT_S)
        writer.write(_HEARTBEAT)
        await writer.drain()


def _frame(body: bytes, *, is_sasl: bool = False) -> bytes:
    return struct.pack(">IBBH", 8 + len(body), 2, is_sasl, 0) + body


def _descriptor(code: int) -> bytes:
    return bytes((0, 0x53, code))


def _described(code: int, *fields: bytes) -> bytes:
    return _descriptor(code) + _compound(_LIST, *fields)


def _compound(kind: bytes, *items: bytes) -> bytes:
    body = b"".join(items)
    return kind + struct.pack(">II", 4 + len(body), len(items)) + body


def _sized(kind: bytes, text: str) -> bytes:
    data = text.encode()
    return kind + struct.pack(">I", len(data)) + data
