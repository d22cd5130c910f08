"""A minimal tokenizer for the JavaScript in imported files."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from node.language.packages.step_data import looks_like_template

_TOKEN: Final = re.compile(
    r"""\s+ | //[^\n]* | /\*.*?(?:\*/|\Z)
    | (?P<token>"(?:[^"\\\n]|\\.)*"? | '(?:[^'\\\n]|\\.)*'? | [\w$]+ | \.\.\. | \?\.(?!\d) | .)""",
    re.VERBOSE | re.DOTALL,
)
_REGEX_LITERAL: Final = re.compile(r"/(?:[^/\\\[\n]|\\.|\[(?:[^\]\\\n]|\\.)*\]?)*/?[a-z]*")
_TEMPLATE_TEXT: Final = re.compile(r"(?:[^`\\$]|\\.|\$(?!\{))*(\$\{|`?)", re.DOTALL)
_TOKENS_BEFORE_REGEX: Final = frozenset([*"(,=:[!&|?{;+-*%<>~^", "return", "typeof", "case"])
_SECOND_BRACE: Final = re.compile(r"(?<=\{)\{(?!\d)")  # before a digit, it may be a regex quantifier


def tokens_of(code: str) -> Iterator[tuple[int, str]]:
    """Yield the offset and text of each token, skipping comments.

    For a template literal, only the code inside `${ }` is tokenized. A regex literal is yielded as `/…/`.
    """
    at, last = 0, "("
    braces: list[str] = []
    while at < len(code):
        found = _TOKEN.match(code, at)
        assert found
        token, at = found["token"], found.end()
        if token is None:
            continue
        if token == "/" and last in _TOKENS_BEFORE_REGEX and (pattern := _REGEX_LITERAL.match(code, at - 1)):  # noqa: S105
            token, at = "/…/", pattern.end()
        elif token == "{":  # noqa: S105
            braces.append(token)
        elif token == "`" or (token == "}" and braces and braces.pop() == "${"):  # noqa: S105
            text = _TEMPLATE_TEXT.match(code, at)
            assert text
            opens = "(" if token == "`" else ","  # noqa: S105
            token, at = (opens if text[1] == "${" else ")"), text.end()
            braces += ["${"] if text[1] == "${" else []
        yield found.start(), (last := token)


def escape_double_braces(code: str) -> str:
    """Return an equivalent program in which nothing looks like a Thaiyyal template.

    `String.raw` would expose the escapes, so a program that uses it is returned unchanged, and the loader rejects it.
    """
    if not looks_like_template(code) or "String.raw" in code:
        return code
    tokens = dict(tokens_of(code))
    return _SECOND_BRACE.sub(lambda found: " {" if found.start() in tokens else "\\{", code)
