"""A minimal GraphQL scanner for the facts that the client needs. Validation is left to the node."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, Final

_KINDS: Final = ("query", "mutation", "subscription")
_BRACKETS: Final = frozenset("()[]{}")
_TOKEN: Final = re.compile(
    r'"""(?:\\"""|.)*?(?:"""|\Z)|"(?:\\.|[^"\\\n])*"?|#[^\n\r]*|\.\.\.|[\w.+-]+|[^\s,\ufeff]', re.DOTALL
)
_wait_s_max: Final = 300.0
"""A node lets no field wait longer."""
_update_wait_s: Final = 30.0
"""The time for which an update without `waitS` waits."""


@dataclass(frozen=True, slots=True)
class Operation:
    """One operation of a document.

    `kind` is `query`, `mutation` or `subscription`. `tokens` runs from its first word to its last brace, and excludes
    strings.
    """

    kind: str
    name: str | None
    tokens: tuple[str, ...]

    @property
    def root_fields(self) -> tuple[str, ...]:
        """The schema names of the root fields, with `...` for a fragment spread."""
        roots = [
            token
            for token, enclosing in _with_enclosing_brackets(self.tokens)
            if enclosing == "{" and token not in _BRACKETS
        ]
        return tuple(
            token
            for before, token, after in zip(["", *roots], roots, [*roots[1:], ""], strict=False)
            if token not in ("@", ":") and before != "@" and after != ":"
        )

    @property
    def text_variables(self) -> frozenset[str]:
        """Names of the variables that are declared as String or ID."""
        return frozenset(re.findall(r"\$ (\w+) : (?:String|ID) ", " ".join(self.tokens)))

    def waits_s(self, variables: Mapping[str, Any]) -> float:
        """Return the total time that the fields may wait, according to their `waitS` arguments."""
        text = " ".join(self.tokens)
        defaults = dict(re.findall(r"\$ (\w+) : \w+ (?:! )?= (\S+)", text))
        return _update_wait_s * self.root_fields.count("updateExecution") + sum(
            clamp_wait_s(variables.get(value, defaults.get(value)) if is_variable else value)
            for is_variable, value in re.findall(r"(?<!\$) waitS : (\$ )?(\S+)", text)
        )


def find_operation(document: str, name: str | None = None) -> Operation | None:
    """Return the operation that a node would run: the one called `name`, or the only one. Otherwise, None."""
    found = [operation for operation in _operations(document) if name in (None, operation.name)]
    return found[0] if len(found) == 1 else None


def clamp_wait_s(value: Any) -> float:
    """Return the time that a node would wait for this `waitS` value, or 0 if it is invalid."""
    try:
        return min(max(0.0, float(value)), _wait_s_max)
    except TypeError, ValueError, OverflowError:
        return 0.0


def _operations(document: str) -> Iterator[Operation]:
    tokens = tuple(token for token in _TOKEN.findall(document) if token[0] not in '"#')
    ends = [index + 1 for index, found in enumerate(_with_enclosing_brackets(tokens)) if found == ("}", "")]
    for start, end in pairwise([0, *ends]):
        own = tokens[start:end]
        if own[0] == "{":
            yield Operation("query", None, own)
        elif own[0] in _KINDS:
            yield Operation(own[0], own[1] if own[1].isidentifier() else None, own)


def _with_enclosing_brackets(tokens: tuple[str, ...]) -> Iterator[tuple[str, str]]:
    """Yield each token with the two outermost brackets that enclose it. A bracket does not enclose itself."""
    opened: list[str] = []
    for token in tokens:
        if token in (")", "]", "}"):
            del opened[-1:]
        yield token, "".join(opened[:2])
        if token in ("(", "[", "{"):
            opened.append(token)
