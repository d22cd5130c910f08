"""Detects an undeclared input whose name is a misspelling of a declared input that was omitted.

The replicated state machine applies this rule to sub-workflows, so a change of the rule needs a feature level.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from itertools import islice, product
from typing import Final

from node.language.definition import ValidationIssue
from node.language.spelling import NAME_CHARS_MAX, NAMES_MAX, is_typo, spell
from thaiyyal.workflows.declarations import EXACT_RESULT

REQUEST_INPUT: Final = "request"
"""The input that holds a webhook's HTTP request. The node supplies it, so it is never a misspelling."""

_PAIRS_MAX: Final = 5000
"""The most pairs of names that are compared for a typo. All names are compared for case and punctuation."""
_TYPO_CHARS_MIN: Final = 4


def misspelled_inputs(
    declared: Collection[str], given: Collection[str], *, ending: re.Pattern[str] | None = None
) -> list[ValidationIssue]:
    """Return a problem for each omitted input that an undeclared one resembles. Its path names the declared input.

    The last letter of a name that `ending` matches makes another name, instead of a typo.
    """
    undeclared = [
        name for name in given if name not in declared and name not in (REQUEST_INPUT, EXACT_RESULT)
    ]
    if not undeclared or not (omitted := _by_letters([name for name in declared if name not in given])):
        return []
    extra = _by_letters(undeclared)
    found = {name: extra[letters] for letters, name in omitted.items() if letters in extra}
    for name, other in islice(product(omitted.values(), extra.values()), _PAIRS_MAX):
        if name not in found and is_typo(spell(name), spell(other), _TYPO_CHARS_MIN, ending):
            found[name] = other
    return [
        ValidationIssue(f"inputs.{name}", f"input {other!r} is not declared; did you mean {name!r}?")
        for name, other in found.items()
    ]


def _by_letters(names: list[str]) -> dict[str, str]:
    spelled = {spell(name).letters: name for name in names[:NAMES_MAX] if len(name) <= NAME_CHARS_MAX}
    spelled.pop("", None)
    return spelled
