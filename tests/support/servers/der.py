"""A DER encoder (X.690) for building timestamps, including malformed ones, independently of the product."""

from __future__ import annotations

from typing import Final

BOOLEAN: Final = 0x01
INTEGER: Final = 0x02
OCTETS: Final = 0x04
NULL: Final = 0x05
OID: Final = 0x06
TIME: Final = 0x18
SEQUENCE: Final = 0x30
SET: Final = 0x31
FIELD: Final = 0xA0
"""The constructed context-specific tag `[0]`. Add 1 for `[1]`."""


def encode(tag: int, *contents: bytes) -> bytes:
    """Encode a value from its tag and the concatenated contents."""
    content = b"".join(contents)
    if len(content) < 0x80:
        return bytes([tag, len(content)]) + content
    size = len(content).to_bytes((len(content).bit_length() + 7) // 8)
    return bytes([tag, 0x80 + len(size)]) + size + content


def integer(number: int) -> bytes:
    """Encode an INTEGER."""
    bits = (number if number >= 0 else ~number).bit_length()
    return encode(INTEGER, number.to_bytes(bits // 8 + 1, signed=True))


def oid(dotted: str) -> bytes:
    """Encode an OBJECT IDENTIFIER from its dotted form."""
    first, second, *rest = map(int, dotted.split("."))
    content = bytearray()
    for arc in (40 * first + second, *rest):
        for shift in range(max(arc.bit_length() - 1, 0) // 7 * 7, -1, -7):
            content.append(arc >> shift & 0x7F | (0x80 if shift else 0))
    return encode(OID, bytes(content))
