"""Detects an undeclared input whose name is a misspelling of a declared input that was omitted.

The replicated state machine applies this rule to sub-workflows, so a change of the rule needs a feature level.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from functools import lru_cache
from itertools import islice, product
from typing import Final

from node.language.definition import ValidationIssue

REQUEST_INPUT: Final = "request"
"""The input that holds a webhook's HTTP request. The node supplies it, so it is never a misspelling."""

_NAMES_MAX: Final = 1000
_NAME_CHARS_MAX: Final = 100
_PAIRS_MAX: Final = 5000
"""The most pairs of names that are compared for a typo. All names are compared for case and punctuation."""
_WORD_BREAK: Final = re.compile(r"[\W_]+|(?<=[a-z0-9])(?=[A-Z])")
_KEYBOARD_ROWS: Final = "qwertyuiop asdfghjkl zxcvbnm"
_VOWELS: Final = frozenset("aeiou")


def misspelled_inputs(declared: Collection[str], given: Collection[str]) -> list[ValidationIssue]:
    """Return a problem for each omitted input that an undeclared one resembles. Its path names the declared input."""
    undeclared = [name for name in given if name not in declared and name != REQUEST_INPUT]
    if not undeclared or not (omitted := _by_letters([name for name in declared if name not in given])):
        return []
    extra = _by_letters(undeclared)
    found = {name: extra[letters] for letters, name in omitted.items() if letters in extra}
    for (meant, name), (written, other) in islice(product(omitted.items(), extra.items()), _PAIRS_MAX):
        if -2 < len(meant) - len(written) < 2 and name not in found and _is_typo(_spell(name), _spell(other)):
            found[name] = other
    return [
        ValidationIssue(f"inputs.{name}", f"input {other!r} is not declared; did you mean {name!r}?")
        for name, other in found.items()
    ]


def _by_letters(names: list[str]) -> dict[str, str]:
    spelled = {_spell(name)[0]: name for name in names[:_NAMES_MAX] if len(name) <= _NAME_CHARS_MAX}
    spelled.pop("", None)
    return spelled


_Spelling = tuple[str, tuple[int, ...]]
"""A name in lowercase without punctuation, and for each of its characters the length of the word that has it."""


@lru_cache(4096)
def _spell(name: str) -> _Spelling:
    words = [word.lower() for word in _WORD_BREAK.split(name)]
    return "".join(words), tuple(len(word) for word in words for _ in word)


def _is_typo(first: _Spelling, second: _Spelling) -> bool:
    """Return whether two names differ by one slip: a missing, extra or wrong letter, or two swapped letters.

    Differences that usually separate two real names do not count: digits (`address2`), one-letter words (`pos_x`), the
    first letter (`page`, `height`), and a wrong letter that is an unlikely slip (`user_ip`, `event_data`).
    """
    (short, _), (long, word_lengths) = sorted((first, second), key=lambda each: len(each[0]))
    at = next((at for at, letter in enumerate(short) if letter != long[at]), len(short))
    if len(long) < 4 or at == len(long) or not long[at].isalpha() or word_lengths[at] == 1:
        return False
    if len(short) < len(long):
        return short[at:] == long[at + 1 :] and (at > 0 or len(long) > 4)
    one, other = short[at], long[at]
    if short[at + 1 :] != long[at + 1 :]:
        return short[at:] == long[at + 1] + other + long[at + 2 :]
    are_neighbors = one + other in _KEYBOARD_ROWS or other + one in _KEYBOARD_ROWS
    return at > 0 and (are_neighbors or ({one, other} <= _VOWELS and word_lengths[at] > 4))
