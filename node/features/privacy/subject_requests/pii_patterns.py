"""Detects personal data in text: a given subject, or any email address, bank account, card or national id.

One in ten random numbers has a valid check digit. A plain number therefore counts only if a nearby keyword identifies
it, or if more numbers in one place are valid than chance explains (`PiiEvidence`).
"""

from __future__ import annotations

import math
import re
import unicodedata
from collections.abc import Callable, Iterator
from functools import cache
from importlib import import_module
from typing import Final, NamedTuple

from node.values.data_subjects import normalize_subject

_CHANCE: Final = 0.1
_FALSE_POSITIVE_RATE: Final = 2e-6
"""The accepted probability of a false positive for one place and pattern. Six valid numbers out of six suffice."""
_TRIED_MAX: Final = 200
"""The maximum number of distinct numbers that count for one place and pattern."""
_NEAR_CHARS: Final = 30


def subject_matcher(subject: str) -> Callable[[str], bool]:
    """Return a function that checks whether a text contains the subject. Raises SubjectInvalid.

    It ignores case and spacing, and does not match a part of a longer identifier.
    """
    kind, name = normalize_subject(subject)
    if kind == b"m":
        pattern = rf"(?<![\w+-])(?<!\w\.){re.escape(name).replace('@', '(?:@|%40)')}(?![\w-]|\.\w)"
    elif kind == b"t":
        # writing systems without spaces have no word boundaries
        pattern = r"(?<![a-z0-9ß-ɏ])" + r"\s+".join(map(re.escape, name.split())) + r"(?![a-z0-9ß-ɏ])"
    else:
        pattern = rf"(?<![a-z0-9])(?<![0-9]\.){' ?'.join(map(re.escape, name))}(?![a-z0-9]|\.[0-9])"
    search = re.compile(pattern).search
    return lambda text: search(unicodedata.normalize("NFKC", text).lower()) is not None


class PiiPattern(NamedTuple):
    """One kind of personal identifier.

    `module` is the python-stdnum module that validates it. `words` are the keywords that identify it, or "" if the
    format is unambiguous.
    """

    name: str
    data_class: str
    module: str
    pattern: str
    words: str = ""


_CARD: Final = (
    r"(?:4\d{3}|5[1-5]\d\d|2[2-7]\d\d|6[025]\d\d|35\d\d)(?:[ -]?\d{4}){3}|3[47]\d\d[ -]?\d{6}[ -]?\d{5}"
)
_IBAN: Final = r"[A-Z]{2}\d\d(?:[A-Z\d]{11,30}|(?: [A-Z\d]{4}){2,7}(?: [A-Z\d]{0,2}\d)?)"
EMAIL_PATTERN: Final = PiiPattern("mail address", "personal", "", "")
PII_PATTERNS: Final = (
    PiiPattern("IBAN", "payment", "iban", _IBAN),
    PiiPattern(
        "card number", "payment", "luhn", _CARD, "card|creditcard|cardnumber|pan|cc|visa|mastercard|amex"
    ),
    PiiPattern(
        "Belgian national number", "personal", "be.nn", r"\d\d\.?\d\d\.?\d\d-?\d{3}\.?\d\d", "niss|insz"
    ),
    PiiPattern("Brazilian CPF", "personal", "br.cpf", r"\d{3}\.?\d{3}\.?\d{3}-?\d\d", "cpf"),
    PiiPattern("British NHS number", "health", "gb.nhs", r"\d{3}[ -]?\d{3}[ -]?\d{4}", "nhs"),
    PiiPattern("Canadian SIN", "personal", "ca.sin", r"\d{3}[ -]?\d{3}[ -]?\d{3}", "sin"),
    PiiPattern("Dutch BSN", "personal", "nl.bsn", r"\d{9}", "bsn"),
    PiiPattern("Finnish personal identity code", "personal", "fi.hetu", r"\d{6}[-+A]\d{3}[\dA-Y]", "hetu"),
    PiiPattern(
        "French NIR", "personal", "fr.nir", r"[12](?: ?\d\d){2} ?\d[\dAB](?: ?\d{3}){2} ?\d\d", "nir|insee"
    ),
    PiiPattern("German tax id", "personal", "de.idnr", r"\d\d(?: ?\d{3}){3}", "idnr|steuer|steuerid|tax id"),
    PiiPattern("Indian Aadhaar", "personal", "in_.aadhaar", r"[2-9]\d{3}(?: ?\d{4}){2}", "aadhaa?r"),
    PiiPattern(
        "Italian fiscal code", "personal", "it.codicefiscale", r"[A-Z]{6}\d\d[A-Z]\d\d[A-Z]\d{3}[A-Z]"
    ),
    PiiPattern("Polish PESEL", "personal", "pl.pesel", r"\d{11}", "pesel"),
    PiiPattern("Spanish DNI", "personal", "es.dni", r"\d{8}-?[A-Z]", "dni|nif"),
    PiiPattern(
        "Swedish personal number", "personal", "se.personnummer", r"(?:\d\d)?\d{6}[-+]\d{4}", "personnummer"
    ),
    PiiPattern("Swiss AHV number", "personal", "ch.ssn", r"756\.?\d{4}\.?\d{4}\.?\d\d", "ahv|avs"),
)
_MAIL: Final = re.compile(r"@(?<=[\w+-]@)(?:[\w-]{1,63}\.){1,8}([^\W\d_]{2,24})(?![\w-]|\.\w|:\S|/)")
_FILE_EXTENSIONS: Final = frozenset(
    {"png", "jpg", "jpeg", "gif", "svg", "webp", "js", "css", "json", "service"}
)
_DIGITS: Final = re.compile(r"\d{3}")
_WORDS: Final = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")


class PiiMatch(NamedTuple):
    """A string that matches a pattern, with the result of its validation."""

    pattern: PiiPattern
    text: str
    is_valid: bool
    is_certain: bool


def find_pii(field: str, text: str) -> Iterator[PiiMatch]:
    """Yield the possible personal identifiers in a text. The `field` name is searched for keywords too."""
    if "@" in text and any(found[1].lower() not in _FILE_EXTENSIONS for found in _MAIL.finditer(text)):
        yield PiiMatch(EMAIL_PATTERN, "", is_valid=True, is_certain=True)
    if len(text) < 9 or not _DIGITS.search(text):
        return
    for pii_pattern, pattern, is_valid in _load_validators():
        for found in pattern.finditer(text):
            is_right = is_valid(re.sub("[ -]", "", found[0]) if pii_pattern.module == "luhn" else found[0])
            context = f"{field} {text[max(found.start() - _NEAR_CHARS, 0) : found.start()]}"
            yield PiiMatch(pii_pattern, found[0], is_right, is_right and _has_keyword(pii_pattern, context))


def _has_keyword(pii_pattern: PiiPattern, context: str) -> bool:
    words = " ".join(_WORDS.findall(context)).lower()
    return not pii_pattern.words or re.search(rf"\b(?:{pii_pattern.words})\b", words) is not None


@cache
def _load_validators() -> list[tuple[PiiPattern, re.Pattern[str], Callable[[str], bool]]]:
    """Compile the patterns and import their validators lazily, because nothing else needs python-stdnum."""
    return [
        (
            pii_pattern,
            re.compile(rf"(?<![\w+-])(?<!\d\.)(?:{pii_pattern.pattern})(?![\w-]|\.\d)", re.ASCII),
            import_module(f"stdnum.{pii_pattern.module}").is_valid,
        )
        for pii_pattern in PII_PATTERNS
    ]


class PiiEvidence:
    """Collects the matches of one pattern in one place."""

    def __init__(self) -> None:
        self._tried: dict[str, bool] = {}
        self._is_certain = False

    def add(self, match: PiiMatch) -> None:
        """Add a match. Equal numbers count once."""
        self._is_certain |= match.is_certain
        if len(self._tried) < _TRIED_MAX:
            self._tried[match.text] = match.is_valid

    @property
    def is_enough(self) -> bool:
        """Whether the evidence is strong enough to report."""
        count, valid = len(self._tried), sum(self._tried.values())
        by_chance = (
            math.comb(count, n) * _CHANCE**n * (1 - _CHANCE) ** (count - n) for n in range(valid, count + 1)
        )
        return self._is_certain or (2 * valid >= count and sum(by_chance) < _FALSE_POSITIVE_RATE)
