"""Finds templates by words, while somebody types.

An index has the words as they are written. Plurals and synonyms are tried when it is asked, so an index that is stored
stays good when these change.
"""

from __future__ import annotations

import math
import re
import struct
import unicodedata
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from msgspec import Struct

query_words_max: Final = 12
"""Further ones are passed over."""
template_words_max: Final = 200
"""Of one template; those of its title come first."""

WORD_SCORE: Final = 10_000.0
"""Of a rank; more than all else in one."""

_WORD: Final = re.compile(r"[^\W_]+")
_WORD_CHARS_MAX: Final = 40
_WEIGHTS: Final = (3.0, 2.0, 1.0)  # of a word in the title, in a tag or a system, elsewhere
_POSITION_BITS: Final = 14  # the two above them say where the word stands
_POSITION_MASK: Final = (1 << _POSITION_BITS) - 1
_SYNONYM_WEIGHT: Final = 0.7
_PREFIX_WEIGHT: Final = 0.6
_STOP_WORDS: Final = frozenset(
    {
        "a",
        "an",
        "and",
        "as",
        "at",
        "by",
        "for",
        "from",
        "in",
        "into",
        "is",
        "it",
        "my",
        "of",
        "on",
        "or",
        "the",
    }
    | {"to", "when", "with"}
)
_SYNONYM_GROUPS: Final = (
    ("spreadsheet", "sheet", "excel", "xlsx", "workbook"),
    ("mail", "email", "smtp", "imap", "inbox"),
    ("database", "db", "sql", "postgres", "postgresql", "mysql", "sqlite"),
    ("row", "record", "line"),
    ("chat", "slack", "teams"),
    ("queue", "kafka", "rabbitmq", "amqp", "topic"),
    ("s3", "bucket"),
    ("sftp", "ssh", "ftp"),
    ("http", "api", "rest"),
    ("webhook", "hook"),
    ("website", "site", "uptime"),
    ("llm", "ai", "gpt", "chatgpt"),
    ("picture", "image", "photo", "thumbnail"),
    ("invoice", "bill"),
    ("alarm", "alert", "incident"),
    ("approve", "approved", "approval"),
    ("summary", "summarise", "summarised", "summarize"),
    ("copy", "sync", "replicate"),
    ("certificate", "cert", "tls", "ssl"),
    ("leave", "vacation", "holiday", "pto"),
    ("crawl", "scrape"),
)
_SYNONYMS: Final = {word: group for group in _SYNONYM_GROUPS for word in group}


class WordIndex(Struct, frozen=True):
    """Of one catalogue. `words` are sorted; `places` has for each the templates that have it, two bytes for each."""

    count: int
    words: list[str]
    places: list[bytes]


def words_in(text: str) -> list[str]:
    """In small letters, and without accents."""
    plain = text.casefold()
    if not plain.isascii():
        plain = "".join(
            each for each in unicodedata.normalize("NFKD", plain) if not unicodedata.combining(each)
        )
    return [word[:_WORD_CHARS_MAX] for word in _WORD.findall(plain)]


def build_word_index(templates: Sequence[tuple[str, str, str]]) -> WordIndex:
    """Of each: what counts as its title, as its tags, and the rest."""
    assert len(templates) <= _POSITION_MASK + 1
    postings: dict[str, list[int]] = {}
    for position, texts in enumerate(templates):
        found: dict[str, int] = {}
        for where, text in enumerate(texts):
            for word in words_in(text):
                if len(found) < template_words_max:
                    found.setdefault(word, where)
        for word, where in found.items():
            postings.setdefault(word, []).append(where << _POSITION_BITS | position)
    words = sorted(postings)
    return WordIndex(
        len(templates), words, [struct.pack(f"<{len(postings[w])}H", *postings[w]) for w in words]
    )


def query_words(query: str) -> list[str]:
    """The words that count. A filler that is typed alone may be the beginning of something."""
    words = list(dict.fromkeys(words_in(query)))
    return ([word for word in words if word not in _STOP_WORDS] or words)[:query_words_max]


def search(indexes: Sequence[WordIndex], words: Sequence[str]) -> list[dict[int, float]]:
    """For each index the ranks of the templates that have any of the words, by position; without words of all. A rank
    is WORD for each word, and a little for where it stands and how rare it is."""
    if not words:
        return [dict.fromkeys(range(index.count), 0.0) for index in indexes]
    total = sum(index.count for index in indexes)
    ranks: list[dict[int, float]] = [{} for _ in indexes]
    for word in words:
        found = [_weights_of(index, word) for index in indexes]
        rarity = math.log(1 + total / (1 + sum(map(len, found))))
        for weights, rank in zip(found, ranks, strict=True):
            rank.update(
                {at: rank.get(at, 0.0) + WORD_SCORE + weight * rarity for at, weight in weights.items()}
            )
    return ranks


def _weights_of(index: WordIndex, word: str) -> dict[int, float]:
    """By position: the best way in which a template has the word."""
    postings: dict[float, list[bytes]] = {}
    for at, share in _matching_words(index.words, word):
        postings.setdefault(share, []).append(index.places[at])
    best: dict[int, float] = {}
    for share, several in postings.items():
        joined, weights = b"".join(several), [each * share for each in _WEIGHTS]
        for posting in struct.unpack(f"<{len(joined) // 2}H", joined):
            weight, position = weights[posting >> _POSITION_BITS], posting & _POSITION_MASK
            if weight > best.get(position, 0.0):
                best[position] = weight
    return best


def _matching_words(words: list[str], word: str) -> Iterator[tuple[int, float]]:
    """Which of the words it may stand for, and how surely."""
    forms = _forms_of(word)
    groups = [_SYNONYMS[form] for form in forms if form in _SYNONYMS]
    if len(word) > 3:  # `spreads` is on its way to find what `spreadsheet` will
        groups += [group for other, group in _SYNONYMS.items() if other.startswith(word)]
    synonyms = {other for group in groups for other in group}
    plurals = {form for other in synonyms for form in _forms_of(other)} - synonyms
    yield from _exact_matches(words, forms, 1.0)
    yield from _exact_matches(words, synonyms - forms, _SYNONYM_WEIGHT)
    yield from _exact_matches(
        words, plurals - forms, _SYNONYM_WEIGHT * 0.9
    )  # `leaves` may be another word than `leave`
    for at in range(bisect_left(words, word), bisect_left(words, word + "\U0010ffff")):
        if words[at] not in forms:
            yield at, _PREFIX_WEIGHT


def _exact_matches(words: list[str], candidates: Iterable[str], share: float) -> Iterator[tuple[int, float]]:
    for word in candidates:
        at = bisect_left(words, word)
        if words[at : at + 1] == [word]:
            yield at, share


def _forms_of(word: str) -> set[str]:
    """Singular and plural. Most that this makes up are no words, and find nothing."""
    forms = {word, f"{word}s"}
    if word.endswith(("s", "x", "ch", "sh")):
        forms.add(f"{word}es")
    if word.endswith("y"):
        forms.add(f"{word[:-1]}ies")
    if len(word) > 3 and word.endswith("s") and not word.endswith("ss"):
        forms.add(word[:-1])
        if word.endswith(("ses", "xes", "ches", "shes")):
            forms.add(word[:-2])
        if word.endswith("ies"):
            forms.add(f"{word[:-3]}y")
    return forms
