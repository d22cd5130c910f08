"""Search-as-you-type for templates.

The index stores words without stemming. Plurals and synonyms are expanded at query time, so a stored index stays valid
when those rules change.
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
"""Query words beyond this limit are ignored."""
template_words_max: Final = 200
"""The limit on indexed words per template. Title words take priority."""

WORD_SCORE: Final = 10_000.0
"""The score for each matching word. It outweighs all other parts of a rank."""

_WORD: Final = re.compile(r"[^\W_]+")
_WORD_CHARS_MAX: Final = 40
_WEIGHTS: Final = (3.0, 2.0, 1.0)  # for a word in the title, in a tag or system, and elsewhere
_POSITION_BITS: Final = 14  # the two higher bits identify the field that has the word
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
    """The inverted index of one catalogue.

    `words` is sorted. For each word, `places` lists the templates that contain it, at two bytes per template.
    """

    count: int
    words: list[str]
    places: list[bytes]


def words_in(text: str) -> list[str]:
    """Split text into lowercase words without accents."""
    plain = text.casefold()
    if not plain.isascii():
        plain = "".join(
            each for each in unicodedata.normalize("NFKD", plain) if not unicodedata.combining(each)
        )
    return [word[:_WORD_CHARS_MAX] for word in _WORD.findall(plain)]


def build_word_index(templates: Sequence[tuple[str, str, str]]) -> WordIndex:
    """Build the index from the (title, tags, remaining text) of each template."""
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
    """Return the words to search for, without stop words.

    A query that has only stop words retains them, because they may be the start of a longer word.
    """
    words = list(dict.fromkeys(words_in(query)))
    return ([word for word in words if word not in _STOP_WORDS] or words)[:query_words_max]


def search(indexes: Sequence[WordIndex], words: Sequence[str]) -> list[dict[int, float]]:
    """Return, for each index, the ranks of the templates that match any word, keyed by position.

    All templates match an empty query. Each matching word adds `WORD_SCORE`, plus a small bonus that depends on its
    field and its rarity.
    """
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
    """Return the weight of each template's best match for the word, keyed by template position."""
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
    """Yield (index, confidence) for each word that matches exactly, or as a plural, synonym or prefix."""
    forms = _forms_of(word)
    groups = [_SYNONYMS[form] for form in forms if form in _SYNONYMS]
    if len(word) > 3:  # a prefix such as `spreads` should already match the synonyms of `spreadsheet`
        groups += [group for other, group in _SYNONYMS.items() if other.startswith(word)]
    synonyms = {other for group in groups for other in group}
    plurals = {form for other in synonyms for form in _forms_of(other)} - synonyms
    yield from _exact_matches(words, forms, 1.0)
    yield from _exact_matches(words, synonyms - forms, _SYNONYM_WEIGHT)
    # `leaves` may be unrelated to `leave`
    yield from _exact_matches(words, plurals - forms, _SYNONYM_WEIGHT * 0.9)
    for at in range(bisect_left(words, word), bisect_left(words, word + "\U0010ffff")):
        if words[at] not in forms:
            yield at, _PREFIX_WEIGHT


def _exact_matches(words: list[str], candidates: Iterable[str], share: float) -> Iterator[tuple[int, float]]:
    for word in candidates:
        at = bisect_left(words, word)
        if words[at : at + 1] == [word]:
            yield at, share


def _forms_of(word: str) -> set[str]:
    """Return possible singular and plural forms. Most are not real words and match nothing."""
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
