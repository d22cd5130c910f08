"""What a sealed value looks like to those who cannot open it. No cryptography here (node/values/sealing.py).

A **sealed value** is a msgpack extension, and may stand wherever an encoded value may, as a reference may
(references.py). Its first byte tells what type the value has, so that declared inputs can be checked; beside it
a reader without the key learns the size. In the payload store it lies without the extension's head, so that a
reference to it tells the type too: no encoded value begins as such bytes do.

A **sealed text** stands inside of an error text, between ⟦ and ⟧: errors are put together and cut by many. It names
in clear the phrases of it that a coordinator looks for, and a letter code that equal errors share.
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
"""In every sealed value, behind its first byte. Bytes without it hold none: the quick look."""
_HEAD: Final = b"\xc9"  # an extension with a length of four bytes
_HEAD_BYTES: Final = 6
_BODY_BYTES_MIN: Final = 40  # so that no number (9 bytes, any of them) looks like one

ENCRYPTED_TEXT_MARKER: Final = "⟦sealed:"
_TEXT: Final = re.compile(r"⟦sealed:(?:([a-p]{16})\.([A-Za-z0-9_-]*)(?:\|[^⟧]*)?⟧|[^⟧]*⟧?)")
ENCRYPTED_TEXT_MARKER_BYTES: Final = ENCRYPTED_TEXT_MARKER.encode()
_RUN: Final = re.compile(r"(?:⟦sealed:[^⟧]*⟧?)+")
ENCRYPTED_TEXT_PLACEHOLDER: Final = "(sealed text)"


def wrap_encrypted_body(body: bytes) -> bytes:
    """A sealed value of what it holds: a type byte, SEAL_MARK, and the rest."""
    return _HEAD + len(body).to_bytes(4, "big") + bytes((_CODE,)) + body


def encrypted_body_of(value: bytes) -> bytes | None:
    """What a sealed value holds; None for any other encoded value."""
    if (
        len(value) > _HEAD_BYTES + _BODY_BYTES_MIN
        and value[0] == _HEAD[0]
        and value.startswith(ENCRYPTED_MARKER, _HEAD_BYTES + 1)
    ):
        return value[_HEAD_BYTES:]
    return None


def from_store(data: bytes) -> bytes:
    """The encoded value of the bytes of a payload."""
    return (
        wrap_encrypted_body(data)
        if data.startswith(ENCRYPTED_MARKER, 1) and len(data) > _BODY_BYTES_MIN
        else data
    )


def for_store(value: bytes) -> bytes:
    """The bytes of a payload with this value: a sealed one lies without the head of its extension."""
    return encrypted_body_of(value) or value


def is_opaque(value: bytes) -> bool:
    """Does it hold something that is to be read elsewhere, or only by others?"""
    return REFERENCE_MARKER in value or ENCRYPTED_MARKER in value


def blank_opaque_values(value: bytes) -> bytes:
    """The encoded value with small values of the same types in the place of references and sealed values."""
    if (whole := encrypted_body_of(value)) is not None:
        return placeholder_of_type(whole[0])
    value = replace_references(value, lambda reference: placeholder_of_type(reference.head))
    return replace_encrypted(value, lambda body: placeholder_of_type(body[0]))


def replace_encrypted(
    value: bytes, replace_body: Callable[[bytes], bytes], text: Callable[[str], str] | None = None
) -> bytes:
    """The encoded value with something else in the place of what sealed values hold, and of texts with TEXT_MARK.

    Raises ReferenceInvalid for bytes that are no encoded value.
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
    """`likeness`: 16 letters from a to p, the same for errors that are alike; `token`: URL-safe base64."""
    shown = "".join(f"|{phrase}" for phrase in phrases if "⟧" not in phrase)
    return f"{ENCRYPTED_TEXT_MARKER}{fingerprint}.{token}{shown}⟧"


def replace_encrypted_texts(
    text: str, by: Callable[[Sequence[str]], str | None], *, key: Callable[[str], object]
) -> str:
    """With something else in the place of each sealed text, given the tokens of its pieces: neighbours with the same
    `key`. None leaves it as it is. A piece that was cut is said to be sealed."""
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
    """Of the sealed texts in a text that are whole."""
    return [found[2] for found in _TEXT.finditer(text) if found[2]]


def with_text_fingerprints(text: str) -> str:
    """What stays of sealed texts where errors are compared."""
    return _TEXT.sub(lambda found: found[1] or "", text) if ENCRYPTED_TEXT_MARKER in text else text


def redact_encrypted_texts(text: str) -> str:
    """For who can open none of them."""
    return _RUN.sub(ENCRYPTED_TEXT_PLACEHOLDER, text) if ENCRYPTED_TEXT_MARKER in text else text
