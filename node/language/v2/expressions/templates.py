"""`{{ expression }}` in any string of a step's data, at level 2.

A string that is one template keeps the kind of its value; a template among other text is put in as text. Objects and
arrays are gone through; keys are left alone. `{{ "{{" }}` writes two braces.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from node.language.v2.expressions.grammar import CompiledExpression, compile_expression
from node.language.v2.expressions.operators import scalar_text
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope
from node.language.values import Bytes, Value, json_form

_BRACE_OR_STRING = re.compile(r"[{}]|\"[^\"\\]*(?:\\.[^\"\\]*)*\"?|'[^'\\]*(?:\\.[^'\\]*)*'?", re.DOTALL)
"""The braces of an expression, and what hides them: a text in quotes, which may lack its last one."""


class DataTemplate(NamedTuple):
    """A piece of data with templates in it, ready to fill in. `expressions` are all that it holds."""

    fill: Callable[[ExpressionScope], Value]
    expressions: tuple[CompiledExpression, ...]


class StepData(dict[str, Any]):
    """The data of a level-2 step. `template` fills in its texts, None: there are none. `secrets` are those it reads;
    `has_links`: it makes addresses for signals."""

    __slots__ = ("expressions", "has_links", "secrets", "template")

    def __init__(
        self,
        fields: Mapping[str, Any],
        template: DataTemplate | None,
        expressions: tuple[CompiledExpression, ...],
    ) -> None:
        super().__init__(fields)
        self.template = template
        self.expressions = expressions
        self.secrets: frozenset[str] = frozenset().union(*[expression.secrets for expression in expressions])
        self.has_links = any(call.name == "link" for expression in expressions for call in expression.calls)


def compile_template(data: Any) -> DataTemplate | None:
    """The template of a piece of data, None when it holds none. Raises ExpressionError with the place."""
    expressions: list[CompiledExpression] = []
    fill = _compile(data, expressions)
    return None if fill is None else DataTemplate(fill, tuple(expressions))


def with_fields(template: DataTemplate | None, fields: Mapping[str, DataTemplate]) -> DataTemplate | None:
    """The template of an object with further fields, whose templates are filled in by rules of their own."""
    if not fields:
        return template
    own = DataTemplate(lambda scope: {name: field.fill(scope) for name, field in fields.items()}, ())
    fills = [part.fill for part in (template, own) if part is not None]
    expressions = [
        one for part in (template, *fields.values()) if part is not None for one in part.expressions
    ]
    return DataTemplate(
        lambda scope: {key: item for fill in fills for key, item in fill(scope).items()}, tuple(expressions)
    )


def _compile(data: Any, expressions: list[CompiledExpression]) -> Callable[[ExpressionScope], Value] | None:
    if type(data) is str:
        return _compile_text(data, expressions) if "{{" in data else None
    if isinstance(data, list):
        parts = [_compile(item, expressions) for item in data]
        if not any(parts):
            return None
        rows = list(zip(data, parts, strict=True))
        return lambda scope: [item if part is None else part(scope) for item, part in rows]
    if isinstance(data, dict):
        fields = {key: _compile(item, expressions) for key, item in data.items()}
        if not any(fields.values()):
            return None
        entries = [(key, data[key], part) for key, part in fields.items()]
        return lambda scope: {key: item if part is None else part(scope) for key, item, part in entries}
    return None


def _compile_text(
    text: str, expressions: list[CompiledExpression]
) -> Callable[[ExpressionScope], Value] | None:
    pieces = split_template(text)
    expressions += [piece for piece in pieces if isinstance(piece, CompiledExpression)]
    only = pieces[0] if len(pieces) == 1 and isinstance(pieces[0], CompiledExpression) else None

    def fill_one(scope: ExpressionScope) -> Value:
        assert only is not None
        value = only.evaluate(scope)
        if scope.texts is not None:
            scope.texts[text] = [(only.text, value)]
        return value

    def fill(scope: ExpressionScope) -> Value:
        texts = [
            piece if isinstance(piece, str) else to_template_text(piece.evaluate(scope)) for piece in pieces
        ]
        if scope.texts is not None:
            scope.texts[text] = [
                (None if isinstance(piece, str) else piece.text, each)
                for piece, each in zip(pieces, texts, strict=True)
            ]
        return "".join(texts)

    return fill if only is None else fill_one


def split_template(text: str) -> list[str | CompiledExpression]:
    """The templates of a text, and what stands between them. Raises ExpressionError with the place."""
    pieces: list[str | CompiledExpression] = []
    end = 0
    for start, stop in expression_spans(text):
        if start - 2 > end:
            pieces.append(text[end : start - 2])
        pieces.append(compile_expression(text[start:stop].strip()))
        end = stop + 2
    if end < len(text):
        pieces.append(text[end:])
    return pieces


def expression_spans(text: str) -> Iterator[tuple[int, int]]:
    """Where the expressions of a text begin and end, inside of their braces. Raises ExpressionError for braces that
    stay open."""
    end = 0
    while (start := text.find("{{", end)) >= 0:
        stop = _end_of(text, start)
        yield start + 2, stop
        end = stop + 2


def _end_of(text: str, start: int) -> int:
    """Where the `}}` stands that ends the template at `start`: behind the objects of its expression."""
    depth, hint = 0, ""
    for found in _BRACE_OR_STRING.finditer(text, start + 2):
        token = found[0]
        if token == "{":
            depth += 1
            hint = "; each { inside needs a } of its own"
        elif token == "}" and depth:
            depth -= 1
        elif token == "}" and text.startswith("}}", found.start()):
            return found.start()
    raise ExpressionError(f"a template does not end: {{{{ without }}}}{hint}", start, text)


def to_template_text(value: Value) -> str:
    """A value inside a text: null is nothing, arrays and objects are JSON."""
    if value is None:
        return ""
    text = scalar_text(value)
    if text is None and type(value) is Bytes:
        raise ExpressionError(
            "a file that is no text cannot stand inside a text; write base64(…), or {{ … }} alone"
        )
    return text if text is not None else json_form(value)
