"""Renders templates in fields that hold markup, such as the HTML of a mail. Each value is escaped.

A template that is one call of `raw()` or `escape()` is inserted unchanged. If it is unclear whether a value is text or
markup, a new definition is refused (`lint/markup.py`).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from node.language.v2.expressions.escaping import SYNTAXES, Syntax
from node.language.v2.expressions.grammar import CompiledExpression
from node.language.v2.expressions.scope import ExpressionScope
from node.language.v2.expressions.templates import (
    DataTemplate,
    KeyFields,
    compile_template,
    split_template,
    strict_text,
)
from node.language.v2.expressions.tokens import tokenize
from node.language.values import Value
from thaiyyal.contract.fields import MARKUP_FLAGS
from thaiyyal.contract.type_hints import has_flag

MARKUP_FUNCTIONS: Final = frozenset({"raw", "escape"})

_DOCUMENTS: Final = {
    "x-block-kit": {("mrkdwn", "text"): "mrkdwn", ("markdown", "text"): "markdown"},
    "x-adaptive-card": {
        ("TextBlock", "text"): "markdown",
        **{(kind, name): "markdown" for kind in ("FactSet", "Fact") for name in ("title", "value")},
    },
}
"""The markup strings of JSON documents, by the `type` of the nearest object that has one, and the field's name."""
_TAG: Final = re.compile(r"<[A-Za-z?!]")


class MarkupPlace(NamedTuple):
    """A position in a step's data, which is markup if it has a `syntax`, or may contain markup."""

    syntax: Syntax | None = None
    schema: Mapping[str, Any] | None = None  # Set at a declared field, and above it.
    document: Mapping[tuple[str, str], str] | None = None
    kind: str = ""

    def member(self, parent: Any, name: str | None) -> MarkupPlace | None:
        """Return the place of a field of `parent`, or of its elements if `name` is None."""
        if self.document is not None:
            kind = parent["type"] if name is not None and type(parent.get("type")) is str else self.kind
            return MarkupPlace(
                SYNTAXES.get(self.document.get((kind, name or ""), "")), None, self.document, kind
            )
        schema = self.schema or {}
        other = schema.get("items" if name is None else "additionalProperties")
        return declared_place(schema.get("properties", {}).get(name, other))

    def members(self, value: Any) -> Iterator[tuple[Any, Any, MarkupPlace | None]]:
        """Yield the index or name, the value and the place of each member of an array or object."""
        if isinstance(value, list):
            place = self.member(value, None)
            yield from ((index, item, place) for index, item in enumerate(value))
        elif isinstance(value, dict):
            yield from ((name, item, self.member(value, name)) for name, item in value.items())


def declared_place(schema: Any) -> MarkupPlace | None:
    """Return the place of a value with this schema, or None if it contains no markup."""
    if not any(has_flag(schema, flag) for flag in MARKUP_FLAGS):
        return None
    document = next((fields for flag, fields in _DOCUMENTS.items() if schema.get(flag)), None)
    return MarkupPlace(SYNTAXES["html"] if schema.get("x-html") else None, schema, document)


def step_place(schema: Mapping[str, Any], written_as: str) -> MarkupPlace | None:
    """Return the place of the data of a Python step. `written_as` is its `type`, which may be `task`."""
    return declared_place({"properties": {"args": schema}} if written_as == "task" else schema)


def body_place(data: Mapping[str, Any], *, is_response: bool) -> MarkupPlace | None:
    """Return the place of the `body` of an `http` or `respond` step, if that is HTML or XML with templates."""
    body, headers = data.get("body"), data.get("headers")
    if type(body) is not str or "{{" not in body:
        return None
    named = {name.lower(): value for name, value in headers.items()} if isinstance(headers, dict) else {}
    media_type = str(named.get("content-type") or "").lower()
    if "{{" in media_type or type(headers) is str or not (media_type or is_response):
        # A template or the connection supplies the type.
        is_markup = (
            _TAG.search(body) if is_response and body.lstrip()[0] != "[" else _TAG.match(body.lstrip())
        )
        return MarkupPlace(SYNTAXES["html"]) if is_markup and not re.match(r'\s*\{\s*"', body) else None
    media_type = media_type.partition(";")[0].strip()
    if media_type in ("text/html", "application/xhtml+xml"):
        return MarkupPlace(SYNTAXES["html"], {} if is_response else None)
    return MarkupPlace(SYNTAXES["xml"]) if media_type.endswith(("/xml", "+xml")) else None


def compile_markup_template(
    value: Any, place: MarkupPlace | None, keys: KeyFields = False
) -> DataTemplate | None:
    """Compile the templates of a value at a place. Return None if it has none."""
    plain = compile_template(value, is_strict=True, keys=keys)
    if plain is None or place is None:
        return plain
    if type(value) is not str:
        members = []
        for name, item, own in place.members(value):
            own_keys = keys if isinstance(keys, bool) else keys.get(str(name).lower(), False)
            members.append((name, item, compile_markup_template(item, own, own_keys)))

        def fill(scope: ExpressionScope) -> Value:
            filled = {name: item if own is None else own.fill(scope) for name, item, own in members}
            return filled if isinstance(value, dict) else list(filled.values())

        return DataTemplate(fill, plain.expressions)
    pieces = split_template(value)
    only = sole_expression(pieces)
    if only is not None and (place.document is None or place.schema is not None or is_explicit(only)):
        return plain  # The value is the whole document, or is trusted.
    if place.syntax is None:
        return DataTemplate(lambda scope: _escaped(plain.fill(scope), place), plain.expressions)
    return DataTemplate(_compile_text(pieces, place.syntax), plain.expressions)


def _compile_text(
    pieces: list[str | CompiledExpression], syntax: Syntax
) -> Callable[[ExpressionScope], Value]:
    parts: list[Any] = []
    before = ""
    for piece in pieces:
        if isinstance(piece, str):
            parts.append(piece)
            before += piece
        else:
            # A stored version may build or escape markup in an expression, without `raw()`.
            is_markup = is_explicit(piece) or has_markup_literal(piece, syntax)
            parts.append((piece, str if is_markup else syntax.escape_after(before)))
            before = syntax.shorten(before + "x")
    return lambda scope: "".join(
        [part if isinstance(part, str) else part[1](strict_text(part[0], scope)) for part in parts]
    )


def _escaped(value: Any, place: MarkupPlace | None) -> Any:
    """Escape the markup strings in a part of a document that a template has computed."""
    if place is None:
        return value
    if isinstance(value, list | dict):
        members = {name: _escaped(item, own) for name, item, own in place.members(value)}
        return members if isinstance(value, dict) else list(members.values())
    return place.syntax.escape_after("")(value) if place.syntax and type(value) is str else value


def sole_expression(pieces: list[str | CompiledExpression]) -> CompiledExpression | None:
    """Return the expression of a string that has nothing else but whitespace."""
    others = [piece for piece in pieces if not isinstance(piece, str) or piece.strip()]
    return others[0] if len(others) == 1 and not isinstance(others[0], str) else None


def is_explicit(expression: CompiledExpression) -> bool:
    """Return whether the whole expression is one call of `raw` or `escape`, as in `raw(a + b)` or `a.b.raw()`."""
    outer, depth = [], 0
    for token in tokenize(expression.text)[:-1]:
        depth -= token.value in (")", "]", "}")
        if not depth:
            outer.append(token)
        depth += token.value in ("(", "[", "{")
    has_operator = any(token.kind == "sign" and token.value not in (".", "?.", *"()[]{}") for token in outer)
    ending = [token.value for token in outer[-3:]]
    return not has_operator and ending[1:] == ["(", ")"] and ending[0] in MARKUP_FUNCTIONS


def has_markup_literal(expression: CompiledExpression, syntax: Syntax) -> bool:
    """Return whether a string literal of the expression has markup, as in `"<li>" + name`."""
    return any(
        token.kind == "text" and syntax.markup.search(token.value) for token in tokenize(expression.text)
    )
