"""Recognizes a misspelled name. The rule is narrow, because a match refuses a workflow or a start, or fails a step.

The replicated state machine applies the rule to the inputs of sub-workflows, so a change needs a feature level.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import lru_cache
from itertools import islice
from typing import Final, NamedTuple

INFLECTION: Final = re.compile(r"(?:[^s]s|ed)\Z")
"""Matches a name whose last letter usually makes another word, as in `users` and `updated`."""
ANY_ENDING: Final = re.compile(r"\Z")
NAMES_MAX: Final = 1000
"""The most names that are searched for a misspelled one."""
NAME_CHARS_MAX: Final = 100

_WORD_BREAK: Final = re.compile(r"[\W_]+|(?<=[a-z0-9])(?=[A-Z])")
_PREFIXES: Final = ("_", "$", "@")
_KEYBOARD_ROWS: Final = "qwertyuiop asdfghjkl zxcvbnm"
_VOWELS: Final = frozenset("aeiou")


class Spelling(NamedTuple):
    """A name in lowercase without punctuation, and for each of its characters the length of the word that has it."""

    letters: str
    word_lengths: tuple[int, ...]


@lru_cache(4096)
def spell(name: str) -> Spelling:
    """Return the spelling of a name. A prefix, as in `_id` or `@type`, counts as a word."""
    words = [name[0]] if name.startswith(_PREFIXES) else []
    words += [word.lower() for word in _WORD_BREAK.split(name)]
    return Spelling("".join(words), tuple(len(word) for word in words for _ in word))


def likely_spelling(name: str, names: Iterable[str], chars_min: int) -> str | None:
    """Return the first of `names` from which `name` differs only in case, in punctuation or by a typo, or None."""
    if len(name) > NAME_CHARS_MAX or not (written := spell(name)).letters:
        return None
    for each in islice(names, NAMES_MAX):
        if each != name and len(each) <= NAME_CHARS_MAX:
            meant = spell(each)
            if meant.letters == written.letters or is_typo(meant, written, chars_min, INFLECTION):
                return each
    return None


def is_typo(first: Spelling, second: Spelling, chars_min: int, ending: re.Pattern[str] | None) -> bool:
    """Return whether two names differ by one slip: a missing, extra or wrong letter, or two swapped letters.

    Differences that usually separate two real names do not count: digits (`address2`), one-letter words (`pos_x`), the
    first letter (`page`, `height`), a wrong letter that is an unlikely slip (`user_ip`, `event_data`), and the last
    letter of a name that `ending` matches. In names below `chars_min` characters, only `rr` for `r` counts.
    """
    if not -2 < len(first.letters) - len(second.letters) < 2:
        return False
    (short, _), (long, word_lengths) = (second, first) if len(first[0]) > len(second[0]) else (first, second)
    at = next((at for at, letter in enumerate(short) if letter != long[at]), len(short))
    if at == len(long) or not long[at].isalpha() or word_lengths[at] == 1:
        return False
    if len(long) < chars_min:
        return long == short * 2
    if at == len(long) - 1 and ending and ending.search(long) and (at == len(short) or ending.search(short)):
        return False
    if len(short) < len(long):
        return short[at:] == long[at + 1 :] and (at > 0 or len(long) > chars_min)
    one, other = short[at], long[at]
    if short[at + 1 :] != long[at + 1 :]:
        return short[at:] == long[at + 1] + other + long[at + 2 :]
    are_neighbors = one + other in _KEYBOARD_ROWS or other + one in _KEYBOARD_ROWS
    is_likely = are_neighbors or ({one, other} <= _VOWELS and word_lengths[at] > 4)
    return is_likely and at > 0 and len(long) > 3
