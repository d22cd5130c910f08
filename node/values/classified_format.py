"""What a marked value looks like to those who cannot open it. No cryptography here (class_keys.py).

It is a sealed value or text (sealed.py) that has MARKED in the place of a data key's id, and then its **lock**: the row
that has its keys, and its classes.

    MARKED · length · id of the row · classes · a zero · nonce (12) · ciphertext and tag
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
"""In every marked value: the quick look."""
CLASSIFIED_TOKEN_PREFIX: Final = "_____"  # noqa: S105 - MARKED in base64
_TOKEN_MARKER_BYTES: Final = f".{CLASSIFIED_TOKEN_PREFIX}".encode()
HEAD_BYTES: Final = 1 + len(ENCRYPTED_MARKER)
ROW_BYTES: Final = 13
"""Of the id of a row. That of a loop's item begins with that of its execution, and has ITEM_BYTES more."""
ITEM_BYTES: Final = 8
INDEX: Final = b"\xa5index"
_OUTER: Final = b"\xa5outer"
_KEY_ROW_FIELD: Final = b"\xa7key_row\xba"  # a field with a text of 26 characters
_KEY_SCOPE: Final = re.compile(rb"\xff{4}(?:\x0d.{13}|\x15.{21})[a-z0-9_,-]{0,2200}\0", re.DOTALL)
KEY_SCOPE_OFFSET: Final = 6 + HEAD_BYTES
"""In a value that is marked as a whole."""
_SHORT: Final = {"personal": "1", "payment": "2", "health": "3"}
_LONG: Final = {short: name for name, short in _SHORT.items()}

DataClasses = tuple[str, ...]
"""Sorted, each once."""


class KeyScope(NamedTuple):
    """What it takes to open a value. One without classes opens for everybody: it only names its row."""

    row: bytes
    classes: DataClasses

    def encoded(self) -> bytes:
        """As a marked value begins."""
        return b"%b%c%b%b\0" % (
            CLASSIFIED_KEY_ID,
            len(self.row),
            self.row,
            encode_classes(self.classes).encode(),
        )


def merge_classes(*classes: Iterable[str]) -> DataClasses:
    """All of these."""
    return tuple(sorted(set().union(*classes)))


@lru_cache(maxsize=1024)
def encode_classes(classes: DataClasses) -> str:
    """As values and rows have them: the built-in ones take a byte each."""
    return ",".join([_SHORT.get(name, name) for name in classes])


@lru_cache(maxsize=1024)
def decode_classes(text: str) -> DataClasses:
    """The other way."""
    return tuple([_LONG.get(name, name) for name in text.split(",") if name])


def key_scope_at(encrypted: bytes, at: int = 0) -> tuple[KeyScope, int] | None:
    """(the lock that begins here, where it ends); None: there is none."""
    found = _KEY_SCOPE.match(encrypted, at)
    return None if found is None else (_decode_key_scope(found[0]), found.end())


@lru_cache(maxsize=256)  # the values of an execution share a few
def _decode_key_scope(key_scope: bytes) -> KeyScope:
    row_at = len(CLASSIFIED_KEY_ID) + 1
    row_end = row_at + key_scope[row_at - 1]
    return KeyScope(key_scope[row_at:row_end], decode_classes(key_scope[row_end:-1].decode()))


def is_classified_value(value: bytes) -> bool:
    """As a whole?"""
    return value[7:15] == CLASSIFIED_VALUE_MARKER and value[0] == 0xC9


def key_scope_of(value: bytes) -> KeyScope | None:
    """Of an encoded value that is marked as a whole."""
    found = key_scope_at(value, KEY_SCOPE_OFFSET) if is_classified_value(value) else None
    return None if found is None else found[0]


def token_bytes(token: str) -> bytes:
    """What a sealed text holds; nothing if it only looks like one."""
    try:
        return base64.urlsafe_b64decode(token + "=" * (-len(token) % 4))
    except (binascii.Error, ValueError):
        return b""


def may_contain_classified(value: bytes) -> bool:
    """May there be a marked value or text in an encoded value?"""
    return CLASSIFIED_VALUE_MARKER in value or (
        ENCRYPTED_TEXT_MARKER_BYTES in value and _TOKEN_MARKER_BYTES in value
    )


def key_scopes_in_text(text: str) -> set[KeyScope]:
    """Of the marked texts in it."""
    found = [
        key_scope_at(token_bytes(token))
        for token in tokens_in(text)
        if token.startswith(CLASSIFIED_TOKEN_PREFIX)
    ]
    return {each[0] for each in found if each is not None}


def key_scopes_in(value: bytes) -> set[KeyScope]:
    """Of all that is marked in an encoded value. Raises ReferenceInvalid."""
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
    """What a reader gets in the place of a value: `[payment]`, `[payment, personal, erased 2026-06-01]`."""
    return f"[{', '.join([*classes, why] if why else classes)}]"


def mask_classified_text(text: str) -> str:
    """A text for where nothing is opened: with masks in the place of what is marked in it."""

    def masked(tokens: Sequence[str]) -> str | None:
        found = key_scope_at(token_bytes(tokens[0]))
        return None if found is None else mask(found[0].classes)

    if f".{CLASSIFIED_TOKEN_PREFIX}" not in text:
        return text
    return replace_encrypted_texts(text, masked, key=lambda token: key_scope_at(token_bytes(token)))


def enclosing_item_rows(item: bytes | None) -> list[bytes]:
    """The rows of the items that a loop's body runs in, the outermost first. The `index` of an item that has a row is
    sealed under it, without a class: unlike the item it is never cut out, nor edited."""
    rows: list[bytes] = []
    while item is not None and CLASSIFIED_VALUE_MARKER in item and is_object(item):
        fields = dict(fields_of(item) or ())
        if (key_scope := key_scope_of(fields.get(INDEX, b""))) is not None:
            rows.insert(0, key_scope.row)
        item = fields.get(_OUTER)
    return rows


def attach_key_row(row: bytes, outcome: bytes) -> bytes:
    """The small object that ends a wait, saying that it has values of another execution: its task gets that row."""
    return bytes((outcome[0] + 1,)) + _KEY_ROW_FIELD + row[:ROW_BYTES].hex().encode() + outcome[1:]


def attached_key_row(outcome: bytes) -> bytes | None:
    """The other way."""
    at = 1 + len(_KEY_ROW_FIELD)
    return (
        bytes.fromhex(outcome[at : at + 2 * ROW_BYTES].decode())
        if outcome.startswith(_KEY_ROW_FIELD, 1)
        else None
    )
