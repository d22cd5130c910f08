"""A minimal DNS responder (RFC 1035) for sandboxes: one question, and at most one address.

The module does no I/O. Queries are never forwarded to another server, so they cannot leak data.
"""

from __future__ import annotations

import re
import socket
import struct
from collections.abc import Callable
from typing import Final

packet_bytes_max: Final = 512
"""The number of bytes that are read of a query. The longest name takes half of them."""

_HEADER: Final = struct.Struct("!HHHHHH")
_NAME_BYTES_MAX: Final = 255
_LABEL: Final = re.compile(rb"[A-Za-z0-9_-]{1,63}")
_IS_RESPONSE, _OPCODE, _WANTS_RECURSION = 0x8000, 0x7800, 0x0100
_RESPONSE_FLAGS: Final = 0x8480  # response, authoritative, recursion available
_MALFORMED, _UNKNOWN, _NOT_IMPLEMENTED = 1, 3, 4
_A, _AAAA = b"\0\x01\0\x01", b"\0\x1c\0\x01"  # record type, and class IN
_RECORD: Final = b"\xc0\x0c" + _A + b"\0\0\0\0" + b"\0\x04"  # points to the queried name, with a TTL of 0


def reply_to(packet: bytes, address_of: Callable[[str], str | None]) -> bytes | None:
    """Return the response to an arbitrary packet, or None if the packet is ignored.

    `address_of` takes a lowercase name without a trailing dot, and returns its IPv4 address, or None if it is unknown.
    A known name has no IPv6 address. Queries for other record types get NXDOMAIN.
    """
    if len(packet) < _HEADER.size:
        return None
    number, flags, questions, *_ = _HEADER.unpack_from(packet)
    if flags & _IS_RESPONSE:
        return None

    def reply(code: int, question: bytes = b"", record: bytes = b"") -> bytes:
        response_flags = _RESPONSE_FLAGS | flags & (_OPCODE | _WANTS_RECURSION) | code
        return _HEADER.pack(number, response_flags, bool(question), bool(record), 0, 0) + question + record

    if flags & _OPCODE:
        return reply(_NOT_IMPLEMENTED)
    found = _parse_question(packet[_HEADER.size :]) if questions == 1 else None
    if found is None:
        return reply(_MALFORMED)
    labels, question = found
    kind = question[-4:]
    if kind not in (_A, _AAAA) or not labels or not all(map(_LABEL.fullmatch, labels)):
        return reply(_UNKNOWN, question)
    address = address_of(b".".join(labels).decode().lower())
    if address is None:
        return reply(_UNKNOWN, question)
    return reply(0, question, _RECORD + socket.inet_aton(address) if kind == _A else b"")


def _parse_question(body: bytes) -> tuple[list[bytes], bytes] | None:
    """Return the labels and raw bytes of the question section, or None if it is malformed.

    Compression pointers are invalid here, because the first name has nothing to point back to.
    """
    labels: list[bytes] = []
    at = 0
    while at < min(len(body), _NAME_BYTES_MAX):
        size = body[at]
        if size == 0:
            return (labels, body[: at + 5]) if len(body) >= at + 5 else None
        if size > 63:
            return None
        labels.append(body[at + 1 : at + 1 + size])
        at += 1 + size
    return None
