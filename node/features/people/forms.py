"""What personal data looks like in a text: one subject, or anybody's address, account, card or national number.

One in ten of all numbers has a right check digit. So a number of digits alone counts only where a word beside it says
what it is, or where more of those in one place are right than chance explains (`Evidence`).
"""

from __future__ import annotations

import math
import re
import unicodedata
from collections.abc import Callable, Iterator
from functools import cache
from importlib import import_module
from typing import Final, NamedTuple

from node.values.subjects import normal_form

_CHANCE: Final = 0.1
_FALSE_ALARMS: Final = 2e-6
"""For one place and form: six right ones of six are enough."""
_TRIED_MAX: Final = 200
"""Different numbers of one place and form that count."""
_NEAR_CHARS: Final = 30


def finder_of(subject: str) -> Callable[[str], bool]:
    """Tells whether a text has the subject, however it is written, and not as a part of a longer one. Raises
    SubjectInvalid."""
    kind, name = normal_form(subject)
    if kind == b"m":
        pattern = rf"(?<![\w+-])(?<!\w\.){re.escape(name).replace('@', '(?:@|%40)')}(?![\w-]|\.\w)"
    elif kind == b"t":
        # scripts without spaces have no ends of words
        pattern = r"(?<![a-z0-9ß-ɏ])" + r"\s+".join(map(re.escape, name.split())) + r"(?![a-z0-9ß-ɏ])"
    else:
        pattern = rf"(?<![a-z0-9])(?<![0-9]\.){' ?'.join(map(re.escape, name))}(?![a-z0-9]|\.[0-9])"
    search = re.compile(pattern).search
    return lambda text: search(unicodedata.normalize("NFKC", text).lower()) is not None


class Form(NamedTuple):
    """`module`: of python-stdnum, which checks it. `words`: that say what it is; "": its form leaves no doubt."""

    name: str
    data_class: str
    module: str
    pattern: str
    words: str = ""


_CARD: Final = (
    r"(?:4\d{3}|5[1-5]\d\d|2[2-7]\d\d|6[025]\d\d|35\d\d)(?:[ -]?\d{4}){3}|3[47]\d\d[ -]?\d{6}[ -]?\d{5}"
)
_IBAN: Final = r"[A-Z]{2}\d\d(?:[A-Z\d]{11,30}|(?: [A-Z\d]{4}){2,7}(?: [A-Z\d]{0,2}\d)?)"
MAIL: Final = Form("mail address", "personal", "", "")
FORMS: Final = (
    Form("IBAN", "payment", "iban", _IBAN),
    Form("card number", "payment", "luhn", _CARD, "card|creditcard|cardnumber|pan|cc|visa|mastercard|amex"),
    Form("Belgian national number", "personal", "be.nn", r"\d\d\.?\d\d\.?\d\d-?\d{3}\.?\d\d", "niss|insz"),
    Form("Brazilian CPF", "personal", "br.cpf", r"\d{3}\.?\d{3}\.?\d{3}-?\d\d", "cpf"),
    Form("British NHS number", "health", "gb.nhs", r"\d{3}[ -]?\d{3}[ -]?\d{4}", "nhs"),
    Form("Canadian SIN", "personal", "ca.sin", r"\d{3}[ -]?\d{3}[ -]?\d{3}", "sin"),
    Form("Dutch BSN", "personal", "nl.bsn", r"\d{9}", "bsn"),
    Form("Finnish personal identity code", "personal", "fi.hetu", r"\d{6}[-+A]\d{3}[\dA-Y]", "hetu"),
    Form("French NIR", "personal", "fr.nir", r"[12](?: ?\d\d){2} ?\d[\dAB](?: ?\d{3}){2} ?\d\d", "nir|insee"),
    Form("German tax id", "personal", "de.idnr", r"\d\d(?: ?\d{3}){3}", "idnr|steuer|steuerid|tax id"),
    Form("Indian Aadhaar", "personal", "in_.aadhaar", r"[2-9]\d{3}(?: ?\d{4}){2}", "aadhaa?r"),
    Form("Italian fiscal code", "personal", "it.codicefiscale", r"[A-Z]{6}\d\d[A-Z]\d\d[A-Z]\d{3}[A-Z]"),
    Form("Polish PESEL", "personal", "pl.pesel", r"\d{11}", "pesel"),
    Form("Spanish DNI", "personal", "es.dni", r"\d{8}-?[A-Z]", "dni|nif"),
    Form(
        "Swedish personal number", "personal", "se.personnummer", r"(?:\d\d)?\d{6}[-+]\d{4}", "personnummer"
    ),
    Form("Swiss AHV number", "personal", "ch.ssn", r"756\.?\d{4}\.?\d{4}\.?\d\d", "ahv|avs"),
)
_MAIL: Final = re.compile(r"@(?<=[\w+-]@)(?:[\w-]{1,63}\.){1,8}([^\W\d_]{2,24})(?![\w-]|\.\w|:\S|/)")
_FILES: Final = frozenset({"png", "jpg", "jpeg", "gif", "svg", "webp", "js", "css", "json", "service"})
_DIGITS: Final = re.compile(r"\d{3}")
_WORDS: Final = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")


class Seen(NamedTuple):
    """Something of a form."""

    form: Form
    text: str
    is_right: bool
    is_sure: bool


def seen_in(field: str, text: str) -> Iterator[Seen]:
    """In a text under this name."""
    if "@" in text and any(found[1].lower() not in _FILES for found in _MAIL.finditer(text)):
        yield Seen(MAIL, "", is_right=True, is_sure=True)
    if len(text) < 9 or not _DIGITS.search(text):
        return
    for form, pattern, is_valid in _checks():
        for found in pattern.finditer(text):
            is_right = is_valid(re.sub("[ -]", "", found[0]) if form.module == "luhn" else found[0])
            near = f"{field} {text[max(found.start() - _NEAR_CHARS, 0) : found.start()]}"
            yield Seen(form, found[0], is_right, is_right and _is_named(form, near))


def _is_named(form: Form, near: str) -> bool:
    words = " ".join(_WORDS.findall(near)).lower()
    return not form.words or re.search(rf"\b(?:{form.words})\b", words) is not None


@cache
def _checks() -> list[tuple[Form, re.Pattern[str], Callable[[str], bool]]]:
    """Not above: only this needs python-stdnum."""
    return [
        (
            form,
            re.compile(rf"(?<![\w+-])(?<!\d\.)(?:{form.pattern})(?![\w-]|\.\d)", re.ASCII),
            import_module(f"stdnum.{form.module}").is_valid,
        )
        for form in FORMS
    ]


class Evidence:
    """Of one form in one place."""

    def __init__(self) -> None:
        self._tried: dict[str, bool] = {}
        self._is_sure = False

    def add(self, seen: Seen) -> None:
        """Equal numbers count once."""
        self._is_sure |= seen.is_sure
        if len(self._tried) < _TRIED_MAX:
            self._tried[seen.text] = seen.is_right

    @property
    def is_enough(self) -> bool:
        """To tell of it."""
        count, right = len(self._tried), sum(self._tried.values())
        by_chance = (
            math.comb(count, n) * _CHANCE**n * (1 - _CHANCE) ** (count - n) for n in range(right, count + 1)
        )
        return self._is_sure or (2 * right >= count and sum(by_chance) < _FALSE_ALARMS)
