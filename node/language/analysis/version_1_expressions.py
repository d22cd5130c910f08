"""Finds the syntax that language version 1 cannot evaluate. It treats such a condition as false, without an error."""

from __future__ import annotations

import re
from typing import Final

from node.language.expressions.functions import VALUE_FUNCTIONS
from node.language.values import parse_float

STRING_LITERAL: Final = re.compile(r""""(?:[^"\\]|\\.)*+"?|'(?:[^'\\]|\\.)*+'?""")
_ARITHMETIC_FUNCTIONS: Final = ("pow", "sqrt", "abs", "floor", "ceil", "round", "min", "max")
_FUNCTIONS: Final = "|".join(
    (*VALUE_FUNCTIONS, *_ARITHMETIC_FUNCTIONS, "map", "isNull", "coalesce", "contains")
)
_METHODS: Final = (
    "toUpperCase|toLowerCase|trim|reverse|first|last|includes|startsWith|endsWith|replace|split|join"
)
_COMPARISON: Final = re.compile(r"[<>]|[=!]=")

# In these patterns, `""` stands for a string that is not numeric, and `"|"` for one that contains an operator.
_UNSUPPORTED: Final = (
    (re.compile(r"(?<![\w.])(?:execution|secrets|loop|inputs)[.\[]"), "this name"),
    (re.compile(r"\?\?|\?\.\D|\*\*"), "this operator"),
    (re.compile(r'[\w")\]]\s+(?:and|or|in|not)\b|(?<![\w.])not\s'), "an operator that is a word"),
    (re.compile(r'[<>]=?\s*"|"\s*[<>]'), "ordering strings"),
    (re.compile(r'\+\s*"|"\s*\+'), "joining strings with +"),
    (re.compile(r"[=!]=\s*null\b|\bnull\s*[=!]="), "a comparison with null"),
    (re.compile(r'"\|"'), "an operator inside a string"),
    (re.compile(r"\[\s*[^\s\d]|(?<![\w\])])\[|\]\["), "this use of brackets"),
    (re.compile(rf"(?<![\w.])(?!(?:{_FUNCTIONS})\()\w+\("), "this function"),
    (re.compile(rf"\.(?!(?:{_METHODS})\()\w+\("), "this method"),
    (re.compile(r"(?<![\w.])context\.\w+[.\[]"), "a path after a context name"),
)
_UNSUPPORTED_IN_COMPARISON: Final = (
    (re.compile(r"\A[^*/%+?]*[\w)]\s+-\s[^*/%+?]*\Z"), "a subtraction in a comparison"),
    (
        re.compile(r"\A[^*/%+]*(?<![\w.])(?:sum|avg|isNull|coalesce)\([^()]*\)\s*[<>=!]"),
        "comparing this function's result",
    ),
)
_USES_NUMBERS: Final = re.compile(r"[<>*/%+]|\s-\s|[=!]=\s*-?\d|\b(?:sum|avg|min|max|round|floor|ceil|abs)\(")


def misread_part(expression: str, *, is_value: bool) -> str:
    """Describe the part of an expression that version 1 cannot evaluate, or return "".

    `is_value` is true for the expressions of `map` and `reduce`, which cannot compare outside a ternary.
    """
    code = _without_strings(expression)
    compares = _COMPARISON.search(code) is not None
    if is_value and compares and "?" not in code:
        return "a comparison as a value"
    patterns = _UNSUPPORTED + (_UNSUPPORTED_IN_COMPARISON if compares else ())
    return next((part for pattern, part in patterns if pattern.search(code)), "")


def uses_numbers(expression: str) -> bool:
    """Return whether an expression calculates with its input, or compares it with a number."""
    code = _without_strings(expression)
    return ".length" not in code and _USES_NUMBERS.search(code) is not None


def _without_strings(expression: str) -> str:
    def replace(found: re.Match[str]) -> str:
        text = found[0][1:-1]
        if parse_float(text) is not None:
            return "0"
        return '"|"' if "||" in text or "&&" in text else '""'

    return STRING_LITERAL.sub(replace, expression[:2000])
