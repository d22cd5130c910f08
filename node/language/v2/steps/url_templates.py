"""Renders templates in the `url` of an `http` step, and percent-encodes the inserted values.

    https://files.example/{{ inputs.name }}/rows?owner={{ inputs.owner }}

Literal text is not encoded. That includes string literals in expressions, such as `"&page="` in
`{{ more ? "&page=" + n : "" }}`. Three kinds of values are also inserted unchanged: the start of the URL up to the
first `/` after the host, whole query fields (`?{{ fields }}`), and existing escapes (`%2F`). A template that is the
entire URL is not encoded either, and is handled outside this module.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from enum import Enum, auto
from itertools import groupby
from typing import Final, NamedTuple

from node.language.steps import uris
from node.language.v2.expressions import operators
from node.language.v2.expressions.grammar import CompiledExpression, Composition
from node.language.v2.expressions.numeric_strings import check_addition
from node.language.v2.expressions.scope import Closure, ExpressionError, ExpressionScope, MissingValue
from node.language.v2.expressions.templates import DataTemplate, split_template, to_template_text
from node.language.values import Value

_TO_HOST: Final = re.compile(r"(?:[^/?#]*:)?//")


class UrlPart(NamedTuple):
    """A piece of a URL: either literal text from the workflow, or an inserted value."""

    value: Value
    is_literal: bool


class UrlComponent(Enum):
    """The component of a URL that a piece belongs to."""

    BEGINNING = auto()
    PATH = auto()
    QUERY = auto()
    FRAGMENT = auto()


def compile_url_template(text: str, *, is_relative: bool) -> DataTemplate | None:
    """Compile a URL template. Return None if the text has no expression, or is a single expression.

    `is_relative` means that the URL is a path under a connection's base URL. Raises `ExpressionError` with the position
    of the error.
    """
    pieces = split_template(text)
    expressions = tuple(piece for piece in pieces if isinstance(piece, CompiledExpression))
    if not expressions or _is_whole_url(pieces, is_relative=is_relative):
        return None

    def fill(scope: ExpressionScope) -> Value:
        parts: list[UrlPart] = []
        for piece in pieces:
            parts += (
                parts_of(piece, scope) if isinstance(piece, CompiledExpression) else [UrlPart(piece, True)]
            )
        return build_url(parts, is_relative=is_relative)

    return DataTemplate(fill, expressions)


def _is_whole_url(pieces: Sequence[str | CompiledExpression], *, is_relative: bool) -> bool:
    """Return whether one expression is the entire URL. In a relative URL, `/{{ path }}` also counts."""
    return len(pieces) == 1 or (is_relative and len(pieces) == 2 and pieces[0] == "/")


def build_url(parts: Iterable[UrlPart], *, is_relative: bool) -> str:
    """Join and encode the parts of a URL. Raises `ExpressionError` if a value would cause path traversal."""
    groups = [
        (is_literal, [part.value for part in group])
        for is_literal, group in groupby([p for p in parts if p.value != ""], key=lambda p: p.is_literal)
    ]
    component, before, url = UrlComponent.BEGINNING, "", []
    for at, (is_literal, values) in enumerate(groups):
        if is_literal:
            text = "".join(map(to_template_text, values))
            component = component_after(component, text, is_first=at == 0, is_relative=is_relative)
            url.append(text)
            before = text
            continue
        after = to_template_text(groups[at + 1][1][0]) if at + 1 < len(groups) else ""
        if component is UrlComponent.PATH:
            text = "".join(map(_segments, values))
            is_all = before.endswith("/") and after[:1] in ("", "/", "?", "#")
            if uris.has_path_traversal(text) or (is_all and text == "."):
                raise ExpressionError(
                    f"{text[:40]!r} is not allowed in the path of url, because it would point to a different path"
                )
            url.append(text)
        elif component is UrlComponent.QUERY and not (
            before[-1:] in ("?", "&") and after[:1] in ("", "&", "#")
        ):
            url += [
                uris.encode_query_component(_strip_line_ending(to_template_text(value))) for value in values
            ]
        else:
            url += map(to_template_text, values)
    return "".join(url)


def component_after(component: UrlComponent, text: str, *, is_first: bool, is_relative: bool) -> UrlComponent:
    """Return the URL component that follows literal text that starts in `component`."""
    if component is UrlComponent.BEGINNING:
        to_host = _TO_HOST.match(text)
        if to_host is not None and (is_first or ":" in to_host[0]):
            text = text[to_host.end() :]
        elif is_relative:
            component = UrlComponent.PATH
        if "/" in text.partition("?")[0]:
            component = UrlComponent.PATH
        elif "&" in text:  # `{{ address }}&page=`
            component = UrlComponent.QUERY
    if "?" in text and component is not UrlComponent.FRAGMENT:
        component = UrlComponent.QUERY
    return UrlComponent.FRAGMENT if "#" in text else component


def _segments(value: Value) -> str:
    """Encode a value as one path segment, or an array as several."""
    if isinstance(value, list):
        return "/".join(
            [uris.encode_path_segment(_strip_line_ending(to_template_text(item))) for item in value]
        )
    return uris.encode_path_segment(_strip_line_ending(to_template_text(value)))


def _strip_line_ending(text: str) -> str:
    """Remove the trailing newline that a value read from a file may have."""
    return text.rstrip("\r\n")


# --- Separating literals from values in an expression -------------------------------------------------------


def parts_of(expression: CompiledExpression, scope: ExpressionScope) -> Sequence[UrlPart]:
    """Evaluate an expression into its string literals and the values between them."""
    if expression.run in expression.compositions:
        with suppress(ExpressionError, RecursionError):  # Raised again below, with its position.
            return _evaluate(expression.run, expression.compositions, scope)[1]
    return [UrlPart(expression.evaluate(scope), False)]


def _evaluate(
    run: Closure, joined: Mapping[Closure, Composition], scope: ExpressionScope
) -> tuple[Value, list[UrlPart]]:
    match joined.get(run):
        case Composition("text"):
            value = run(scope)
            return value, [UrlPart(value, True)]
        case Composition("?", (condition, first, second)):
            chosen = condition(scope)
            if type(chosen) is not bool:
                raise ExpressionError("? needs true or false before it")
            return _evaluate(first if chosen else second, joined, scope)
        case Composition("??", (first, second)):
            with suppress(MissingValue):
                value, parts = _evaluate(first, joined, scope)
                if value is not None:
                    return value, parts
            return _evaluate(second, joined, scope)
        case Composition("+", (first, second), is_text):
            left, left_parts = _evaluate(first, joined, scope)
            right, right_parts = _evaluate(second, joined, scope)
            value = operators.add(left, right)
            if type(value) is str:
                if not is_text:
                    check_addition(left, right)
                return value, left_parts + right_parts
        case _:
            value = run(scope)
    return value, [UrlPart(value, False)]


# --- Validation warnings ------------------------------------------------------------------------------------

_MULTI_SEGMENT_NAME: Final = re.compile(
    r"(?:path|image|ref|repo|repository|full_?name|folder|dir|directory|route|endpoint|ur[il]|href|link|resource|query|params)s?\Z",
    re.IGNORECASE,
)
_MULTI_FIELD_NAME: Final = re.compile(
    r"(?:query|params|parameters|filter|option|more|rest)s?\Z", re.IGNORECASE
)


def url_template_warnings(text: str, *, is_relative: bool) -> Iterable[str]:
    """Warn about values whose names suggest that they span several path segments or query fields."""
    pieces = split_template(text)
    component, before = UrlComponent.BEGINNING, ""
    for at, piece in enumerate(() if _is_whole_url(pieces, is_relative=is_relative) else pieces):
        if isinstance(piece, str):
            component = component_after(component, piece, is_first=at == 0, is_relative=is_relative)
            before = piece
        elif component is UrlComponent.PATH and _MULTI_SEGMENT_NAME.search(piece.text):
            yield (
                f"{{{{ {piece.text} }}}} is one path segment, so a / in it is sent as %2F; for several segments, "
                f'write {{{{ split({piece.text}, "/") }}}}'
            )
        elif (
            component is UrlComponent.QUERY
            and before[-1:] not in "?&="
            and _MULTI_FIELD_NAME.search(piece.text)
        ):
            yield (
                f"{{{{ {piece.text} }}}} becomes part of the preceding query value, so a & in it is sent as %26; to "
                "add more parameters, put a & before it in the URL"
            )
