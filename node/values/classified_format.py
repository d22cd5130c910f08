"""The format of classified values, as far as it can be read without keys.

A classified value is an encrypted value or text (`encrypted_format.py`) with CLASSIFIED_KEY_ID instead of a data key
id. Its **key scope** follows: the key row that holds its keys, and its data classes. The cryptography is in
`class_keys.py`.

    CLASSIFIED_KEY_ID · length · row id · data classes · zero byte · nonce (12) · ciphertext and tag
"""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from node.values.encrypted_format import (
    ENCRYPTED_MARKER,
    ENCRYPTED_TEXT_MARKER_BYTES,
    replace_encrypted,
    replace_encrypted_texts,
    tokens_in,
)
from node.values.references import fields_of, is_object

CLASSIFIED_KEY_ID: Final = b"\xff\xff\xff\xff"
CLASSIFIED_VALUE_MARKER: Final = ENCRYPTED_MARKER + CLASSIFIED_KEY_ID
"""Bytes that occur in every classified value, which allows a fast check."""
CLASSIFIED_TOKEN_PREFIX: Final = "_____"  # noqa: S105 - CLASSIFIED_KEY_ID in base64
_TOKEN_MARKER_BYTES: Final = f".{CLASSIFIED_TOKEN_PREFIX}".encode()
HEAD_BYTES: Final = 1 + len(ENCRYPTED_MARKER)
ROW_BYTES: Final = 13
"""The length of a key row id. A loop item's row id is that of its execution, plus ITEM_BYTES more."""
ITEM_BYTES: Final = 8
INDEX: Final = b"\xa5index"
_OUTER: Final = b"\xa5outer"
_KEY_ROW_FIELD: Final = b"\xa7key_row\xba"  # a field name, and the header of a 26-byte string
_KEY_SCOPE: Final = re.compile(rb"\xff{4}(?:\x0d.{13}|\x15.{21})[a-z0-9_,-]{0,2200}\0", re.DOTALL)
KEY_SCOPE_OFFSET: Final = 6 + HEAD_BYTES
"""The offset of the key scope in a value that is classified as a whole."""
_SHORT: Final = {"personal": "1", "payment": "2", "health": "3"}
_LONG: Final = {short: name for name, short in _SHORT.items()}

DataClasses = tuple[str, ...]
"""Names of data classes, sorted and without duplicates."""


class KeyScope(NamedTuple):
    """The key row and the data classes whose keys are needed to decrypt a value.

    Every reader may decrypt a value without data classes. Such a key scope only identifies the row.
    """

    row: bytes
    classes: DataClasses

    def encoded(self) -> bytes:
        """Return the bytes that precede the nonce in a classified value."""
        return b"%b%c%b%b\0" % (
            CLASSIFIED_KEY_ID,
            len(self.row),
            self.row,
            encode_classes(self.classes).encode(),
        )


UPLOADS: Final = KeyScope(bytes(ROW_BYTES), ())
"""The key scope of uploads that no execution has received yet. It needs only the tenant's class key."""


def merge_classes(*classes: Iterable[str]) -> DataClasses:
    """Return the sorted union of the data classes."""
    return tuple(sorted(set().union(*classes)))


@lru_cache(maxsize=1024)
def encode_classes(classes: DataClasses) -> str:
    """Encode data classes as values and rows store them. Each built-in class takes one byte."""
    return ",".join([_SHORT.get(name, name) for name in classes])


@lru_cache(maxsize=1024)
def decode_classes(text: str) -> DataClasses:
    """Decode the result of `encode_classes`."""
    return tuple([_LONG.get(name, name) for name in text.split(",") if name])


def key_scope_at(encrypted: bytes, at: int = 0) -> tuple[KeyScope, int] | None:
    """Return the key scope that starts at offset `at` and its end offset, or None if there is none."""
    found = _KEY_SCOPE.match(encrypted, at)
    return None if found is None else (_decode_key_scope(found[0]), found.end())


@lru_cache(maxsize=256)  # the values of an execution share a few key scopes
def _decode_key_scope(key_scope: bytes) -> KeyScope:
    row_at = len(CLASSIFIED_KEY_ID) + 1
    row_end = row_at + key_scope[row_at - 1]
    return KeyScope(key_scope[row_at:row_end], decode_classes(key_scope[row_end:-1].decode()))


def is_classified_value(value: bytes) -> bool:
    """Return whether an encoded value is classified as a whole."""
    return value[7:15] == CLASSIFIED_VALUE_MARKER and value[0] == 0xC9


def key_scope_of(value: bytes) -> KeyScope | None:
    """Return the key scope of an encoded value, or None if the value is not classified as a whole."""
    found = key_scope_at(value, KEY_SCOPE_OFFSET) if is_classified_value(value) else None
    return None if found is None else found[0]


def token_bytes(token: str) -> bytes:
    """Decode the token of an encrypted text. Return empty bytes if it is not valid base64."""
    try:
        return base64.urlsafe_b64decode(token)
    except binascii.Error, ValueError:
        return b""


def may_contain_classified(value: bytes) -> bool:
    """Return whether an encoded value may contain a classified value or text."""
    return CLASSIFIED_VALUE_MARKER in value or (
        ENCRYPTED_TEXT_MARKER_BYTES in value and _TOKEN_MARKER_BYTES in value
    )


def key_scopes_in_text(text: str) -> set[KeyScope]:
    """Return the key scopes of the classified parts of a text."""
    found = [
        key_scope_at(token_bytes(token))
        for token in tokens_in(text)
        if token.startswith(CLASSIFIED_TOKEN_PREFIX)
    ]
    return {each[0] for each in found if each is not None}


def key_scopes_in(value: bytes) -> set[KeyScope]:
    """Return the key scopes of all classified parts of an encoded value. Raises ReferenceInvalid."""
    if (whole := key_scope_of(value)) is not None:
        return {whole}
    if not may_contain_classified(value):
        return set()
    key_scopes: set[KeyScope] = set()

    def note(body: bytes) -> bytes:
        if (found := key_scope_at(body, HEAD_BYTES)) is not None:
            key_scopes.add(found[0])
        return b""

    def note_text(text: str) -> str:
        key_scopes.update(key_scopes_in_text(text))
        return ""

    replace_encrypted(value, note, note_text)
    return key_scopes


def mask(classes: Iterable[str], why: str = "") -> str:
    """Return the placeholder for a value, such as `[payment]` or `[payment, personal, erased 2026-06-01]`."""
    return f"[{', '.join([*classes, why] if why else classes)}]"


def mask_classified_text(text: str) -> str:
    """Return the text with each classified part replaced by its mask. This needs no keys."""

    def masked(tokens: Sequence[str]) -> str | None:
        found = key_scope_at(token_bytes(tokens[0]))
        return None if found is None else mask(found[0].classes)

    if f".{CLASSIFIED_TOKEN_PREFIX}" not in text:
        return text
    return replace_encrypted_texts(text, masked, key=lambda token: key_scope_at(token_bytes(token)))


def enclosing_item_rows(item: bytes | None) -> list[bytes]:
    """Return the key rows of the loop items that enclose a loop body, outermost first.

    If an item has a key row, its `index` is encrypted under that row, without a data class. The index is used because,
    unlike the item, it is never offloaded or edited.
    """
    rows: list[bytes] = []
    while item is not None and CLASSIFIED_VALUE_MARKER in item and is_object(item):
        fields = dict(fields_of(item) or ())
        if (key_scope := key_scope_of(fields.get(INDEX, b""))) is not None:
            rows.insert(0, key_scope.row)
        item = fields.get(_OUTER)
    return rows


def attach_key_row(row: bytes, outcome: bytes) -> bytes:
    """Add the key row of another execution to the outcome of a wait, which must be a small object.

    The outcome holds values of that execution, so the resumed task is given the keys of the row.
    """
    return bytes((outcome[0] + 1,)) + _KEY_ROW_FIELD + row[:ROW_BYTES].hex().encode() + outcome[1:]


def attached_key_row(outcome: bytes) -> bytes | None:
    """Return the key row that `attach_key_row` added to an outcome, or None."""
    at = 1 + len(_KEY_ROW_FIELD)
    return (
        bytes.fromhex(outcome[at : at + 2 * ROW_BYTES].decode())
        if outcome.startswith(_KEY_ROW_FIELD, 1)
        else None
    )
