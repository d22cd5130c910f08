"""Splits an expression into tokens, and decodes its string literals."""

from __future__ import annotations

import re
from typing import NamedTuple

from node.language.v2.expressions.scope import ExpressionError


class ExpressionToken(NamedTuple):
    kind: str  # number | text | name | sign | end
    value: str
    position: int


_TOKEN = re.compile(
    r"""\s*(?:
      (?P<number>\d+(?:_\d+)*(?:\.\d+)?(?:[eE][+-]?\d+)?|\.\d+(?:[eE][+-]?\d+)?)
    | (?P<text>"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*')
    | (?P<name>[A-Za-z_$][A-Za-z0-9_$]*)
    | (?P<sign>=>|\?\?|\?\.(?![0-9])|\*\*|==|!=|<=|>=|&&|\|\||[-+*/%<>!?:.,()\[\]{}])
    )""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", "/": "/", "\\": "\\", '"': '"', "'": "'"}
_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.)", re.DOTALL)
WORD = re.compile(r"[\w$]+(?:-[\w$]+)*")
"""Matches a word that users may write after a dot as if it were an identifier: `my-step`, `1`, `größe`."""


def tokenize(text: str) -> list[ExpressionToken]:
    tokens, position, end = [], 0, len(text.rstrip())
    while position < end:
        match = _TOKEN.match(text, position)
        if match is None:
            while text[position].isspace():
                position += 1
            shown = text[position]
            hint = " (unclosed string)" if shown in "\"'" else ""
            hint = " (compare with ==)" if shown == "=" else hint
            hint = (
                '; write a filter as a function, such as round(x), and "or" as ||' if shown == "|" else hint
            )
            hint = f"; write {bracket_notation(text, position)}" if shown.isalnum() else hint
            raise ExpressionError(f"unexpected {shown!r}{hint}", position, text)
        kind = match.lastgroup or ""
        tokens.append(ExpressionToken(kind, match.group(kind), match.start(kind)))
        position = match.end()
    tokens.append(ExpressionToken("end", "", len(text)))
    return tokens


def bracket_notation(text: str, position: int) -> str:
    """Return the bracket notation for the non-identifier at a position, such as `inputs["größe"]`."""
    start = position
    while start and (text[start - 1].isalnum() or text[start - 1] in "_$-"):
        start -= 1
    word = WORD.match(text, start)
    before = text[max(0, start - 200) : start]
    path = re.search(r"[\w$.\[\]\"']*[\w\]](?=\??\.$)", before)
    root = path[0] if path else "" if before.endswith(".") else "input"
    return f'{root}["{word[0] if word else text[position]}"]'


def unquote(token: ExpressionToken, text: str) -> str:
    def replace(match: re.Match[str]) -> str:
        code = match.group(1)
        if len(code) == 5:
            return chr(int(code[1:], 16))
        if code not in _ESCAPES:
            raise ExpressionError(
                f"unknown escape \\{code} in a string", token.position + match.start() + 1, text
            )
        return _ESCAPES[code]

    inner = token.value[1:-1]
    if "\\" not in inner:
        return inner
    unescaped = _ESCAPE.sub(replace, inner)
    # Join surrogate pairs into one character, and replace lone surrogates.
    return unescaped.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
