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

from node.values.references import fields_of, is_object
from node.values.sealed import SEAL_MARK, TEXT_MARK_BYTES, rewritten, rewritten_texts, tokens_in

MARKED: Final = b"\xff\xff\xff\xff"
VALUE_MARK: Final = SEAL_MARK + MARKED
"""In every marked value: the quick look."""
TOKEN_MARK: Final = "_____"  # noqa: S105 - MARKED in base64
_TOKEN_MARK_BYTES: Final = f".{TOKEN_MARK}".encode()
HEAD_BYTES: Final = 1 + len(SEAL_MARK)
ROW_BYTES: Final = 13
"""Of the id of a row. That of a loop's item begins with that of its execution, and has ITEM_BYTES more."""
ITEM_BYTES: Final = 8
INDEX: Final = b"\xa5index"
_OUTER: Final = b"\xa5outer"
_LENT: Final = b"\xa7key_row\xba"  # a field with a text of 26 characters
_LOCK: Final = re.compile(rb"\xff{4}(?:\x0d.{13}|\x15.{21})[a-z0-9_,-]{0,2200}\0", re.DOTALL)
LOCK_AT: Final = 6 + HEAD_BYTES
"""In a value that is marked as a whole."""
_SHORT: Final = {"personal": "1", "payment": "2", "health": "3"}
_LONG: Final = {short: name for name, short in _SHORT.items()}

Classes = tuple[str, ...]
"""Sorted, each once."""


class Lock(NamedTuple):
    """What it takes to open a value. One without classes opens for everybody: it only names its row."""

    row: bytes
    classes: Classes

    def encoded(self) -> bytes:
        """As a marked value begins."""
        return b"%b%c%b%b\0" % (MARKED, len(self.row), self.row, classes_text(self.classes).encode())


def joined(*classes: Iterable[str]) -> Classes:
    """All of these."""
    return tuple(sorted(set().union(*classes)))


@lru_cache(maxsize=1024)
def classes_text(classes: Classes) -> str:
    """As values and rows have them: the built-in ones take a byte each."""
    return ",".join([_SHORT.get(name, name) for name in classes])


@lru_cache(maxsize=1024)
def classes_from(text: str) -> Classes:
    """The other way."""
    return tuple([_LONG.get(name, name) for name in text.split(",") if name])


def lock_at(sealed: bytes, at: int = 0) -> tuple[Lock, int] | None:
    """(the lock that begins here, where it ends); None: there is none."""
    found = _LOCK.match(sealed, at)
    return None if found is None else (_decoded(found[0]), found.end())


@lru_cache(maxsize=256)  # the values of an execution share a few
def _decoded(lock: bytes) -> Lock:
    row_at = len(MARKED) + 1
    row_end = row_at + lock[row_at - 1]
    return Lock(lock[row_at:row_end], classes_from(lock[row_end:-1].decode()))


def is_marked(value: bytes) -> bool:
    """As a whole?"""
    return value[7:15] == VALUE_MARK and value[0] == 0xC9


def lock_of(value: bytes) -> Lock | None:
    """Of an encoded value that is marked as a whole."""
    found = lock_at(value, LOCK_AT) if is_marked(value) else None
    return None if found is None else found[0]


def token_bytes(token: str) -> bytes:
    """What a sealed text holds; nothing if it only looks like one."""
    try:
        return base64.urlsafe_b64decode(token + "=" * (-len(token) % 4))
    except (binascii.Error, ValueError):
        return b""


def has_marks(value: bytes) -> bool:
    """May there be a marked value or text in an encoded value?"""
    return VALUE_MARK in value or (TEXT_MARK_BYTES in value and _TOKEN_MARK_BYTES in value)


def locks_in_text(text: str) -> set[Lock]:
    """Of the marked texts in it."""
    found = [lock_at(token_bytes(token)) for token in tokens_in(text) if token.startswith(TOKEN_MARK)]
    return {each[0] for each in found if each is not None}


def locks_in(value: bytes) -> set[Lock]:
    """Of all that is marked in an encoded value. Raises ReferenceInvalid."""
    if (whole := lock_of(value)) is not None:
        return {whole}
    if not has_marks(value):
        return set()
    locks: set[Lock] = set()

    def note(body: bytes) -> bytes:
        if (found := lock_at(body, HEAD_BYTES)) is not None:
            locks.add(found[0])
        return b""

    def note_text(text: str) -> str:
        locks.update(locks_in_text(text))
        return ""

    rewritten(value, note, note_text)
    return locks


def mask(classes: Iterable[str], why: str = "") -> str:
    """What a reader gets in the place of a value: `[payment]`, `[payment, personal, erased 2026-06-01]`."""
    return f"[{', '.join([*classes, why] if why else classes)}]"


def with_masks(text: str) -> str:
    """A text for where nothing is opened: with masks in the place of what is marked in it."""

    def masked(tokens: Sequence[str]) -> str | None:
        found = lock_at(token_bytes(tokens[0]))
        return None if found is None else mask(found[0].classes)

    if f".{TOKEN_MARK}" not in text:
        return text
    return rewritten_texts(text, masked, key=lambda token: lock_at(token_bytes(token)))


def rows_around(item: bytes | None) -> list[bytes]:
    """The rows of the items that a loop's body runs in, the outermost first. The `index` of an item that has a row is
    sealed under it, without a class: unlike the item it is never cut out, nor edited."""
    rows: list[bytes] = []
    while item is not None and VALUE_MARK in item and is_object(item):
        fields = dict(fields_of(item) or ())
        if (lock := lock_of(fields.get(INDEX, b""))) is not None:
            rows.insert(0, lock.row)
        item = fields.get(_OUTER)
    return rows


def lending(row: bytes, outcome: bytes) -> bytes:
    """The small object that ends a wait, saying that it has values of another execution: its task gets that row."""
    return bytes((outcome[0] + 1,)) + _LENT + row[:ROW_BYTES].hex().encode() + outcome[1:]


def lent_by(outcome: bytes) -> bytes | None:
    """The other way."""
    at = 1 + len(_LENT)
    return bytes.fromhex(outcome[at : at + 2 * ROW_BYTES].decode()) if outcome.startswith(_LENT, 1) else None
