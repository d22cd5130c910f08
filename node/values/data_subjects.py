"""Identifiers of data subjects: an email address, a number, or any other text that names a person.

The cluster stores only the **digest** of an identifier: one byte for its kind, and an HMAC of its normalized form under
the tenant's class key (`class_keys.py`). Identifiers of different kinds in one place count as one person. Two of the
same kind count as two people.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable, Mapping
from typing import Final

from node.language.v2.expressions.functions import text_of
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import (
    ExpressionError,
    ExpressionScope,
    keeping_parsed_json,
    tolerating_mistakes,
)
from node.language.values import Value
from node.values.exact_values import as_json

subjects_max: Final = 16
"""The maximum number of data subjects of one execution, loop item or key-value entry."""
subject_chars_max: Final = 320
"""The maximum length of an email address."""
DIGEST_BYTES: Final = 11
_WORK_MAX: Final = 100_000
_MAIL: Final = re.compile(r"(?:[^<>]*<)?(?:mailto:)?([^\s<>@]+@[^\s<>@]+)>?")
_NUMBER: Final = re.compile(r"[+(]*[0-9][0-9 ()./-]*")
_ACCOUNT: Final = re.compile(r"[a-z]{2}[0-9]{2}(?: ?[a-z0-9]){10,30}")
_INPUT: Final = re.compile(r"\b(?:inputs|context)\.(\w+)")
_INVISIBLE_CHARS: Final = dict.fromkeys(map(ord, "\u00ad\u200b\u200e\u200f\u202a\u202c\u2060\ufeff"))


class SubjectInvalid(ValueError):
    """A data subject is invalid, or there are too many. The message never quotes a value."""


def normalize_subject(subject: str) -> tuple[bytes, str]:
    """Return the kind of an identifier and its normalized text. Raises SubjectInvalid.

    All text is lowercased. Numbers and account numbers lose their spaces, and other text has its whitespace collapsed.
    """
    if len(subject) > subject_chars_max:
        raise SubjectInvalid(f"a subject has {len(subject)} characters (limit {subject_chars_max})")
    if not subject.isascii():
        subject = unicodedata.normalize("NFKC", subject).translate(_INVISIBLE_CHARS)
    text = " ".join(subject.lower().split())
    if not text:
        raise SubjectInvalid(
            "a subject is empty: use an email address, a number or another identifier of the person"
        )
    if "@" in text and (mail := _MAIL.fullmatch(text)):
        return b"m", mail[1]
    if _NUMBER.fullmatch(text):
        return b"n", text.replace(" ", "")
    if _ACCOUNT.fullmatch(text):
        return b"a", text.replace(" ", "")
    return b"t", text


def evaluate_subjects(expressions: Iterable[str], names: Mapping[str, Value]) -> list[str]:
    """Evaluate subject expressions, each of which yields a string, a number, or a list of them.

    Null, an empty string and an omitted input identify nobody and are skipped. Raises SubjectInvalid.
    """
    scope = ExpressionScope(as_json(dict(names)))
    scope.work_left = _WORK_MAX
    found: list[str] = []
    for text in expressions:
        try:
            # The subjects of stored data must stay computable, so that it can be erased.
            with tolerating_mistakes(), keeping_parsed_json():
                value = compile_expression(text).evaluate(scope)
        except ExpressionError:
            if any(names.get("inputs", {}).get(name) is None for name in _INPUT.findall(text)):
                continue
            message = f"the subject {text!r} cannot be computed; if it can be missing, write `{text} ?? null`"
            raise SubjectInvalid(message) from None
        for each in value if isinstance(value, list) else [value]:
            if isinstance(each, bool) or not isinstance(each, str | float | int | None):
                raise SubjectInvalid(f"the subject {text!r} must return a string, a number or a list of them")
            if each is not None and (name := text_of(each)).strip():
                found.append(name)
    return found


def split_digests(joined: bytes) -> list[bytes]:
    """Split concatenated digests."""
    return [joined[at : at + DIGEST_BYTES] for at in range(0, len(joined), DIGEST_BYTES)]


def merge_digests(*joined: bytes) -> bytes:
    """Return the sorted union of several strings of concatenated digests."""
    return b"".join(sorted({digest for each in joined for digest in split_digests(each)}))


def count_people(joined: bytes) -> int:
    """Return the minimum number of people that the digests represent."""
    kinds = merge_digests(joined)[::DIGEST_BYTES]
    return max(map(kinds.count, set(kinds)), default=0)
