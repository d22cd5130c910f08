"""The subset of ASN.1 DER (X.690) that timestamps need. This module does not interpret the values."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

BOOLEAN: Final = 0x01
INTEGER: Final = 0x02
OCTETS: Final = 0x04
NULL: Final = 0x05
OID: Final = 0x06
TEXT: Final = 0x0C
TIME: Final = 0x18
SEQUENCE: Final = 0x30
SET: Final = 0x31
FIELD: Final = 0xA0
"""The constructed context-specific tag `[0]`. Add 1 for `[1]`."""
_LONG_TAG: Final = 0x1F
_ARCS: Final = re.compile(rb"(?:(?:[\x81-\xff][\x80-\xff]*)?[\x00-\x7f])+")


class DerValue(NamedTuple):
    """A DER value. `encoded` includes the tag and length. The methods raise `ValueError` for an unexpected tag."""

    tag: int
    content: bytes
    encoded: bytes

    def content_as(self, tag: int) -> bytes:
        """Return the content after checking the tag."""
        if self.tag != tag:
            raise ValueError(f"a value has the tag {self.tag:#04x} instead of {tag:#04x}")
        return self.content

    def children(self, tag: int = SEQUENCE) -> list[DerValue]:
        """Return the nested values."""
        return decode_all(self.content_as(tag))

    def integer(self) -> int:
        """Decode an INTEGER."""
        number = int.from_bytes(self.content_as(INTEGER), signed=True)
        if integer(number) != self.encoded:
            raise ValueError("an integer is not minimally encoded")
        return number

    def oid(self) -> bytes:
        """Validate an OBJECT IDENTIFIER and return it encoded, for comparison with the result of the `oid`
        function.
        """
        if not _ARCS.fullmatch(self.content_as(OID)):
            raise ValueError("an object identifier is incomplete")
        return self.encoded


def decode_all(text: bytes) -> list[DerValue]:
    """Decode consecutive values that fill the whole input. Raises `ValueError`."""
    found, start = [], 0
    while start < len(text):
        if len(text) - start < 2 or text[start] & _LONG_TAG == _LONG_TAG:
            raise ValueError("a value has no tag and length")
        size, begin = text[start + 1], start + 2
        if size >= 0x80:
            begin += size - 0x80
            size = int.from_bytes(text[start + 2 : begin])
            if size < 0x80 or text[start + 2] == 0:
                raise ValueError("a length is indefinite or not minimally encoded")
        if begin + size > len(text):
            raise ValueError("a value is truncated")
        found.append(DerValue(text[start], text[begin : begin + size], text[start : begin + size]))
        start = begin + size
    return found


def decode_one(text: bytes) -> DerValue:
    """Decode exactly one value. Raises `ValueError`."""
    found = decode_all(text)
    if len(found) != 1:
        raise ValueError("it has trailing data" if found else "it is empty")
    return found[0]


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
