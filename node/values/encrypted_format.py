"""The format of encrypted values and texts, as far as it can be read without keys.

An **encrypted value** is a msgpack extension. Like a reference (`references.py`), it may appear wherever an encoded
value may. The first byte of its body gives the type of the value, so that declared inputs can be checked. A reader
without the key learns only the type and the size. The payload store holds the body without the extension header, so
that a reference to it gives the type too. This is unambiguous, because no encoded value starts like such a body.

An **encrypted text** is embedded in an error message between ⟦ and ⟧, because many places concatenate and truncate
error messages. It shows in plaintext the phrases that the coordinator searches for, and a fingerprint that equal errors
share.

The cryptography is in `encryption.py`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from itertools import groupby
from typing import Final

from node.values.references import (
    REFERENCE_MARKER,
    elements,
    placeholder_of_type,
    replace_references,
    text_element,
    text_of_element,
)

_CODE: Final = 21
ENCRYPTED_MARKER: Final = b"\x7fTNS"
"""Follows the type byte of every encrypted value. A search for it quickly rules out other values."""
_HEAD: Final = b"\xc9"  # an extension with a four-byte length field
_HEAD_BYTES: Final = 6
_BODY_BYTES_MIN: Final = 40  # so that a number (9 arbitrary bytes) never looks like a body

ENCRYPTED_TEXT_MARKER: Final = "⟦sealed:"
_TEXT: Final = re.compile(r"⟦sealed:(?:([a-p]{16})\.([A-Za-z0-9_-]*)(?:\|[^⟧]*)?⟧|[^⟧]*⟧?)")
ENCRYPTED_TEXT_MARKER_BYTES: Final = ENCRYPTED_TEXT_MARKER.encode()
_RUN: Final = re.compile(r"(?:⟦sealed:[^⟧]*⟧?)+")
ENCRYPTED_TEXT_PLACEHOLDER: Final = "(sealed text)"


def wrap_encrypted_body(body: bytes) -> bytes:
    """Build an encrypted value from its body: a type byte, ENCRYPTED_MARKER, and the encrypted data."""
    return _HEAD + len(body).to_bytes(4, "big") + bytes((_CODE,)) + body


def encrypted_body_of(value: bytes) -> bytes | None:
    """Return the body of an encrypted value, or None for any other encoded value."""
    if (
        len(value) > _HEAD_BYTES + _BODY_BYTES_MIN
        and value[0] == _HEAD[0]
        and value.startswith(ENCRYPTED_MARKER, _HEAD_BYTES + 1)
    ):
        return value[_HEAD_BYTES:]
    return None


def from_store(data: bytes) -> bytes:
    """Convert the bytes of a payload to an encoded value."""
    return (
        wrap_encrypted_body(data)
        if data.startswith(ENCRYPTED_MARKER, 1) and len(data) > _BODY_BYTES_MIN
        else data
    )


def for_store(value: bytes) -> bytes:
    """Convert an encoded value to the bytes of a payload. An encrypted value loses its extension header."""
    return encrypted_body_of(value) or value


def is_opaque(value: bytes) -> bool:
    """Return whether an encoded value may contain a payload reference or an encrypted value."""
    return REFERENCE_MARKER in value or ENCRYPTED_MARKER in value


def blank_opaque_values(value: bytes) -> bytes:
    """Replace the references and encrypted values in an encoded value with placeholders of the same types."""
    if (whole := encrypted_body_of(value)) is not None:
        return placeholder_of_type(whole[0])
    value = replace_references(value, lambda reference: placeholder_of_type(reference.head))
    return replace_encrypted(value, lambda body: placeholder_of_type(body[0]))


def replace_encrypted(
    value: bytes, replace_body: Callable[[bytes], bytes], text: Callable[[str], str] | None = None
) -> bytes:
    """Replace each encrypted value inside `value` with `replace_body(body)`.

    If `text` is given, it is applied to each string that contains an encrypted text. Raises ReferenceInvalid if the
    bytes are not an encoded value.
    """
    has_texts = text is not None and ENCRYPTED_TEXT_MARKER_BYTES in value
    if ENCRYPTED_MARKER not in value and not has_texts:
        return value
    parts: list[bytes] = []
    last = 0
    for at, end in elements(value):
        new: bytes | None = None
        if value[at] == _HEAD[0] and value.startswith(ENCRYPTED_MARKER, at + _HEAD_BYTES + 1):
            new = replace_body(value[at + _HEAD_BYTES : end])
        elif has_texts and text is not None and value.find(ENCRYPTED_TEXT_MARKER_BYTES, at, end) >= 0:
            found = text_of_element(value[at:end])
            new = None if found is None else text_element(text(found))
        if new is not None:
            parts += (value[last:at], new)
            last = end
    parts.append(value[last:])
    return b"".join(parts)


def format_encrypted_text(fingerprint: str, token: str, phrases: list[str]) -> str:
    """Format one piece of an encrypted text.

    `fingerprint` is 16 letters from a to p, and is equal for similar errors. `token` is URL-safe base64.
    """
    shown = "".join(f"|{phrase}" for phrase in phrases if "⟧" not in phrase)
    return f"{ENCRYPTED_TEXT_MARKER}{fingerprint}.{token}{shown}⟧"


def replace_encrypted_texts(
    text: str, by: Callable[[Sequence[str]], str | None], *, key: Callable[[str], object]
) -> str:
    """Replace each encrypted text with `by(tokens)`, or leave it unchanged if that returns None.

    Adjacent pieces whose tokens have the same `key` count as one text. A truncated piece becomes
    ENCRYPTED_TEXT_PLACEHOLDER.
    """
    if ENCRYPTED_TEXT_MARKER not in text:
        return text

    def replaced_run(run: re.Match[str]) -> str:
        parts = []
        for (is_whole, _), group in groupby(
            _TEXT.finditer(run[0]), lambda piece: (bool(piece[2]), key(piece[2] or ""))
        ):
            pieces = list(group)
            new = by([piece[2] for piece in pieces]) if is_whole else ENCRYPTED_TEXT_PLACEHOLDER
            parts.append("".join([piece[0] for piece in pieces]) if new is None else new)
        return "".join(parts)

    return _RUN.sub(replaced_run, text)


def split_at_encrypted(text: str) -> list[tuple[str, bool]]:
    """Return the readable and the encrypted stretches of a text, each with whether it is encrypted."""
    return [(piece, bool(at % 2)) for at, piece in enumerate(re.split(f"({_RUN.pattern})", text)) if piece]


def tokens_in(text: str) -> list[str]:
    """Return the tokens of all encrypted pieces in a text that are not truncated."""
    return [found[2] for found in _TEXT.finditer(text) if found[2]]


def with_text_fingerprints(text: str) -> str:
    """Replace each encrypted text with its fingerprint, so that errors can be compared."""
    return _TEXT.sub(lambda found: found[1] or "", text) if ENCRYPTED_TEXT_MARKER in text else text


def redact_encrypted_texts(text: str) -> str:
    """Replace each encrypted text with a placeholder, for callers without a key."""
    return _RUN.sub(ENCRYPTED_TEXT_PLACEHOLDER, text) if ENCRYPTED_TEXT_MARKER in text else text
