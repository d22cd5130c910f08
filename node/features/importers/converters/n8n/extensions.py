"""Rewrites the methods that n8n adds to values in expressions, such as `.last()`, as calls of runtime.js."""

from __future__ import annotations

from typing import Final

from node.features.importers.converters.n8n.exports import UnsupportedN8nNodeError
from node.features.importers.converters.n8n.tokens import JavaScriptTokens

EXTENSIONS: Final = frozenset({"first", "last", "parseJson", "isEmpty", "isNotEmpty"})
_CALLS_MAX: Final = 20


def with_extensions(code: str) -> str:
    """Return an expression in which `a.b.last()` is `n8nMethod(a.b, "last")()`, and `$ifEmpty` is `n8nIfEmpty`."""
    for _ in range(_CALLS_MAX + 1):
        tokens = JavaScriptTokens(code)
        words = tokens.words
        calls = (at for at in tokens.members() if words[at] in EXTENSIONS and words[at + 1] == "(")
        if (call := next((at for at in calls if not reads_a_node(words, at)), None)) is None:
            break
        code = _rewrite_call(code, tokens, call)
    else:
        raise UnsupportedN8nNodeError(
            f"One of its expressions calls n8n's own methods more than {_CALLS_MAX} times."
        )
    for start in reversed([tokens.starts[at] for at in tokens.names() if words[at] == "$ifEmpty"]):
        code = f"{code[:start]}n8nIfEmpty{code[start + len('$ifEmpty') :]}"
    return code


def _rewrite_call(code: str, tokens: JavaScriptTokens, call: int) -> str:
    """Rewrite one call. In an optional chain, it is skipped if the value before the last `?.` is missing."""
    chain, starts = [call - 1, *tokens.chain(call - 2)], tokens.starts
    start, dot, name = starts[chain[-1]], starts[call - 1], f'"{tokens.words[call]}"'
    optional = next((starts[at] for at in chain if tokens.words[at] == "?."), None)
    if optional is None:
        method = f"n8nMethod({code[start:dot]}, {name})"
    else:
        method = (
            f"n8nOptional({code[start:optional]}, (n8nIt) => n8nMethod(n8nIt{code[optional:dot]}, {name}))?."
        )
    return code[:start] + method + code[starts[call + 1] :]


def reads_a_node(words: list[str], at: int) -> bool:
    """Return whether the method belongs to `$input` or `$('Name')`, which have their own `first` and `last`."""
    return words[at - 2] == "$input" or (
        at >= 5 and words[at - 5 : at - 3] == ["$", "("] and words[at - 2] == ")"
    )
