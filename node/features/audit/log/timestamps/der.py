"""As much of ASN.1's distinguished encoding (X.690) as time stamps need. Nothing here knows what the values mean."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

BOOLEAN: Final = 0x01
INTEGER: Final = 0x02
BITS: Final = 0x03
OCTETS: Final = 0x04
NULL: Final = 0x05
OID: Final = 0x06
TEXT: Final = 0x0C
TIME: Final = 0x18
SEQUENCE: Final = 0x30
SET: Final = 0x31
FIELD: Final = 0xA0
"""`[0]` of a constructed value; `[1]` is one more."""
_LONG_TAG: Final = 0x1F
_ARCS: Final = re.compile(rb"(?:(?:[\x81-\xff][\x80-\xff]*)?[\x00-\x7f])+")


class DerValue(NamedTuple):
    """One value. `whole` has tag and length too. Its methods raise ValueError for a value of another kind."""

    tag: int
    content: bytes
    encoded: bytes

    def content_as(self, tag: int) -> bytes:
        """Its content."""
        if self.tag != tag:
            raise ValueError(f"a value has the tag {self.tag:#04x} in place of {tag:#04x}")
        return self.content

    def children(self, tag: int = SEQUENCE) -> list[DerValue]:
        """The values in it."""
        return decode_all(self.content_as(tag))

    def integer(self) -> int:
        """Of an INTEGER."""
        number = int.from_bytes(self.content_as(INTEGER), signed=True)
        if integer(number) != self.encoded:
            raise ValueError("an integer is not written in the shortest way")
        return number

    def oid(self) -> bytes:
        """An OBJECT IDENTIFIER, as `oid` below gives it."""
        if not _ARCS.fullmatch(self.content_as(OID)):
            raise ValueError("an object identifier is not whole")
        return self.encoded


def decode_all(text: bytes) -> list[DerValue]:
    """Those that stand behind each other and fill it. Raises ValueError."""
    found, start = [], 0
    while start < len(text):
        if len(text) - start < 2 or text[start] & _LONG_TAG == _LONG_TAG:
            raise ValueError("a value has no tag and length")
        size, begin = text[start + 1], start + 2
        if size >= 0x80:
            begin += size - 0x80
            size = int.from_bytes(text[start + 2 : begin])
            if size < 0x80 or text[start + 2] == 0:
                raise ValueError("a length is not said, or not in the shortest way")
        if begin + size > len(text):
            raise ValueError("a value is cut off")
        found.append(DerValue(text[start], text[begin : begin + size], text[start : begin + size]))
        start = begin + size
    return found


def decode_one(text: bytes) -> DerValue:
    """The one that it is. Raises ValueError."""
    found = decode_all(text)
    if len(found) != 1:
        raise ValueError("something follows its end" if found else "it is empty")
    return found[0]


def encode(tag: int, *contents: bytes) -> bytes:
    """A value of these contents."""
    content = b"".join(contents)
    if len(content) < 0x80:
        return bytes([tag, len(content)]) + content
    size = len(content).to_bytes((len(content).bit_length() + 7) // 8)
    return bytes([tag, 0x80 + len(size)]) + size + content


def integer(number: int) -> bytes:
    """An INTEGER."""
    bits = (number if number >= 0 else ~number).bit_length()
    return encode(INTEGER, number.to_bytes(bits // 8 + 1, signed=True))


def oid(dotted: str) -> bytes:
    """An OBJECT IDENTIFIER."""
    first, second, *rest = map(int, dotted.split("."))
    content = bytearray()
    for arc in (40 * first + second, *rest):
        for shift in range(max(arc.bit_length() - 1, 0) // 7 * 7, -1, -7):
            content.append(arc >> shift & 0x7F | (0x80 if shift else 0))
    return encode(OID, bytes(content))
