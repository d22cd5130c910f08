"""Regular expressions in Go's syntax, matched by the RE2 library in time that is linear in the text.

Python's `re` backtracks, so a short pattern in a workflow could occupy a runner for hours. It also interprets some
patterns differently, such as `$` before a final line feed and `\\d` for non-ASCII digits.
"""

from __future__ import annotations

import re
from typing import Any, Final

import re2

pattern_length_max: Final = 2000  # characters
nesting_depth_max: Final = 100

_MIB: Final = 1024 * 1024
_MEMORY_BUDGETS: Final = (_MIB, 8 * _MIB, 64 * _MIB)
"""A pattern gets the smallest of these budgets that fits. RE2 compiles a Unicode class into more than 1,000
instructions for each repetition, so `\\pL{1,255}` needs the second budget and `\\pL{1,1000}` needs the third."""
cache_bytes_max: Final = 512 * _MIB
"""The cache of compiled patterns is cleared when their memory budgets add up to more than this."""

_TOKEN: Final = re.compile(r"\\Q.*?(?:\\E|\Z)|\\.|\[\^?\]?(?:\[:\^?[a-z]+:\]|\\.|[^\]])*+\]?|[()]", re.DOTALL)
"""Matches quoted text, an escape sequence, a character class or a parenthesis."""

_cache: dict[str, tuple[Any, int]] = {}  # pattern -> (compiled pattern, memory budget)


class PatternInvalid(ValueError):
    """The pattern is not valid in Go's syntax, or is too large."""


class Regexp:
    """A validated pattern that can be shared between threads."""

    __slots__ = ("_pattern",)

    def __init__(self, pattern: str) -> None:
        """Raise PatternInvalid if the pattern cannot be compiled."""
        _compiled(pattern)
        self._pattern = pattern

    def search(self, text: str) -> bool:
        """Return whether the text contains a match."""
        data = _utf8(text)
        for match in _compiled(self._pattern).finditer(data):
            # RE2 also finds `\B` between the bytes of one character, which Go does not.
            start = match.start()
            if start == len(data) or data[start] & 0xC0 != 0x80:
                return True
        return False


def check_syntax(pattern: str) -> None:
    """Raise PatternInvalid for a syntax error. This is fast even for a pattern that is expensive to compile."""
    _compile(pattern, _MEMORY_BUDGETS[0])


def _compiled(pattern: str) -> Any:
    if (cached := _cache.get(pattern)) is not None:
        return cached[0]
    for budget in _MEMORY_BUDGETS:
        if (compiled := _compile(pattern, budget)) is not None:
            if budget + sum(used for _, used in list(_cache.values())) > cache_bytes_max:
                _cache.clear()
            _cache[pattern] = compiled, budget
            return compiled
    raise PatternInvalid("the pattern is too large")


def _compile(pattern: str, budget: int) -> Any:
    """Return the compiled pattern, or None if it exceeds the memory budget. Raise PatternInvalid for other errors."""
    _check_limits(pattern)
    options = re2.Options()
    options.max_mem = budget
    options.never_capture = True
    options.log_errors = False  # RE2 would write the pattern to standard error.
    try:
        return re2.compile(_utf8(pattern), options)
    except re2.error as error:
        message = error.args[0].decode("utf-8", "replace")
        if message.startswith("pattern too large"):
            return None
        raise PatternInvalid(message) from None
    finally:
        re2.purge()  # The library's own cache limits the number of patterns, but not their size.


def _check_limits(pattern: str) -> None:
    """Reject patterns that are too long or too deeply nested, and `\\C`, which RE2 accepts but Go does not."""
    if len(pattern) > pattern_length_max:
        raise PatternInvalid(f"the pattern has {len(pattern)} characters (limit: {pattern_length_max})")
    depth = 0
    for part in _TOKEN.findall(pattern):
        depth += {"(": 1, ")": -1}.get(part, 0)
        if depth > nesting_depth_max:
            raise PatternInvalid(f"the pattern has more than {nesting_depth_max} levels of groups")
        if part == "\\C":
            raise PatternInvalid("invalid escape sequence: \\C")


def _utf8(text: str) -> bytes:
    """Encode a string for RE2, which matches a lone surrogate as one character."""
    return text.encode("utf-8", "surrogatepass")
