"""As much of DNS (RFC 1035) as the resolver behind a wall speaks: one question, one address or none. Pure.

Nothing is ever passed on to another server, so a question carries nothing out.
"""

from __future__ import annotations

import re
import socket
import struct
from collections.abc import Callable
from typing import Final

packet_bytes_max: Final = 512
"""That are read of a question: the longest name takes half of it."""

_HEADER: Final = struct.Struct("!HHHHHH")
_NAME_BYTES_MAX: Final = 255
_LABEL: Final = re.compile(rb"[A-Za-z0-9_-]{1,63}")
_IS_RESPONSE, _OPCODE, _WANTS_RECURSION = 0x8000, 0x7800, 0x0100
_RESPONSE_FLAGS: Final = 0x8480  # an answer, with authority, and no other server need be asked
_MALFORMED, _UNKNOWN, _NOT_IMPLEMENTED = 1, 3, 4
_A, _AAAA = b"\0\x01\0\x01", b"\0\x1c\0\x01"  # type, and the class of the internet
_RECORD: Final = b"\xc0\x0c" + _A + b"\0\0\0\0" + b"\0\x04"  # of the name that was asked, not to be kept


def reply_to(packet: bytes, address_of: Callable[[str], str | None]) -> bytes | None:
    """The answer to any bytes; None: they get none. `address_of`: of a name in small letters without a last dot, None
    for one that is unknown here. A known name has no IPv6 address, and all that is no address is unknown."""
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
    """The parts of its name, and all of it as it came. None: it is none; a first name has nothing to point back to."""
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
