"""Compiles `{{ expression }}` templates in the strings of a step's data, for language version 2.

A string that is a single template keeps the type of its value. A template within other text is converted to text.
Objects and arrays are processed recursively, except for keys. Write `{{ "{{" }}` for two literal braces.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from node.language.v2.expressions.grammar import CompiledExpression, compile_expression
from node.language.v2.expressions.operators import scalar_text
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope, reject_mistake
from node.language.values import Bytes, Value, json_form

_BRACE_OR_STRING = re.compile(r"[{}]|\"[^\"\\]*(?:\\.[^\"\\]*)*\"?|'[^'\\]*(?:\\.[^'\\]*)*'?", re.DOTALL)
"""Matches a brace, or a possibly unterminated string literal, inside which braces do not count."""
EXPECTS_NULL = re.compile(r"\bnull\b|\?\.")
"""Matches an expression whose author has provided for null, as in `x ?? null` or `a?.b`."""

KeyFields = bool | Mapping[str, "KeyFields"]
"""Selects the strings that identify something: all of them, none, or those in the fields with these lowercase names."""


class DataTemplate(NamedTuple):
    """Compiled data that contains templates. `fill` renders it, and `expressions` lists all its expressions."""

    fill: Callable[[ExpressionScope], Value]
    expressions: tuple[CompiledExpression, ...]


class StepData(dict[str, Any]):
    """The data of a version 2 step.

    `template` renders it, and is None if it has no templates. `secrets` lists the secrets that it reads, and
    `has_links` says whether it creates signed links.
    """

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


def compile_template(data: Any, *, is_strict: bool = False, keys: KeyFields = False) -> DataTemplate | None:
    """Compile the templates in data, or return None if it has none. Raises `ExpressionError` with the position.

    With `is_strict`, an unexpected null within other text is an error instead of an empty string. In the fields
    that `keys` selects, every such null is an error.
    """
    expressions: list[CompiledExpression] = []
    fill = _compile(data, expressions, is_strict, keys)
    return None if fill is None else DataTemplate(fill, tuple(expressions))


def with_fields(template: DataTemplate | None, fields: Mapping[str, DataTemplate]) -> DataTemplate | None:
    """Extend an object's template with fields that have their own rendering rules."""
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


def _compile(
    data: Any, expressions: list[CompiledExpression], is_strict: bool, keys: KeyFields
) -> Callable[[ExpressionScope], Value] | None:
    if type(data) is str:
        return _compile_text(data, expressions, is_strict, keys) if "{{" in data else None
    if isinstance(data, list):
        parts = [_compile(item, expressions, is_strict, keys) for item in data]
        if not any(parts):
            return None
        rows = list(zip(data, parts, strict=True))
        return lambda scope: [item if part is None else part(scope) for item, part in rows]
    if isinstance(data, dict):
        fields = {
            key: _compile(
                item, expressions, is_strict, keys if isinstance(keys, bool) else keys.get(key.lower(), False)
            )
            for key, item in data.items()
        }
        if not any(fields.values()):
            return None
        entries = [(key, data[key], part) for key, part in fields.items()]
        return lambda scope: {key: item if part is None else part(scope) for key, item, part in entries}
    return None


def _compile_text(
    text: str, expressions: list[CompiledExpression], is_strict: bool, keys: KeyFields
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

    def text_of(piece: CompiledExpression, scope: ExpressionScope) -> str:
        if is_strict:
            return strict_text(piece, scope, is_key=keys is True)
        return to_template_text(piece.evaluate(scope))

    def fill(scope: ExpressionScope) -> Value:
        texts = [piece if isinstance(piece, str) else text_of(piece, scope) for piece in pieces]
        if scope.texts is not None:
            scope.texts[text] = [
                (None if isinstance(piece, str) else piece.text, each)
                for piece, each in zip(pieces, texts, strict=True)
            ]
        return "".join(texts)

    return fill if only is None else fill_one


def strict_text(piece: CompiledExpression, scope: ExpressionScope, *, is_key: bool = False) -> str:
    """Return the text of a template within other text. Raises `ExpressionError` for an unexpected null.

    A key never expects null, because everything that lacks the value would share one key.
    """
    value = piece.evaluate(scope)
    if value is None and (is_key or not EXPECTS_NULL.search(piece.text)):
        shown = piece.text[:200]
        reject_mistake(
            f"{{{{ {shown} }}}} is null, which would leave a gap in the {'key' if is_key else 'text'}; "
            f"if it is optional, write {{{{ {shown} ?? '' }}}}"
        )
    return to_template_text(value)


def split_template(text: str) -> list[str | CompiledExpression]:
    """Split a string into literal text and compiled expressions. Raises `ExpressionError` with the position."""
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
    """Yield the (start, end) of each expression inside its braces. Raises `ExpressionError` for unclosed braces."""
    end = 0
    while (start := text.find("{{", end)) >= 0:
        stop = _end_of(text, start)
        yield start + 2, stop
        end = stop + 2


def _end_of(text: str, start: int) -> int:
    """Return the offset of the `}}` that closes the template at `start`, skipping nested object literals."""
    depth, hint = 0, ""
    for found in _BRACE_OR_STRING.finditer(text, start + 2):
        delimiter = found[0]
        if delimiter == "{":
            depth += 1
            hint = "; each { inside it needs a matching }"
        elif delimiter == "}" and depth:
            depth -= 1
        elif delimiter == "}" and text.startswith("}}", found.start()):
            return found.start()
    raise ExpressionError(f"unclosed template: {{{{ without }}}}{hint}", start, text)


def to_template_text(value: Value) -> str:
    """Convert a value for insertion into a string. Null becomes "", and arrays and objects become JSON."""
    if value is None:
        return ""
    text = scalar_text(value)
    if text is None and type(value) is Bytes:
        raise ExpressionError(
            "a binary file cannot be inserted into a string; use base64(…), or {{ … }} with no other text"
        )
    return text if text is not None else json_form(value)
