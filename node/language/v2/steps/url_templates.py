"""Renders templates in the `url` of an `http` step, and percent-encodes the inserted values.

    https://files.example/{{ inputs.name }}/rows?owner={{ inputs.owner }}

Literal text is not encoded. That includes string literals in expressions, such as `"&page="` in
`{{ more ? "&page=" + n : "" }}`. Three kinds of values are also inserted unchanged: the start of the URL up to the
first `/` after the host, whole query fields (`?{{ fields }}`), and existing escapes (`%2F`). A template that is the
entire URL is not encoded either.

An empty value must not widen a request: `DELETE /customers/{{ id }}` fails instead of sending `DELETE /customers/`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from enum import Enum, auto
from itertools import groupby
from typing import Any, Final, NamedTuple
from urllib.parse import unquote

from node.language.steps import uris
from node.language.v2.expressions import operators
from node.language.v2.expressions.grammar import CompiledExpression, Composition
from node.language.v2.expressions.numeric_strings import check_addition
from node.language.v2.expressions.scope import (
    Closure,
    ExpressionError,
    ExpressionScope,
    MissingValue,
    reject_mistake,
)
from node.language.v2.expressions.templates import (
    DataTemplate,
    compile_template,
    split_template,
    to_template_text,
)
from node.language.v2.steps.http import READ_METHODS, method_of
from node.language.values import Value

_TO_HOST: Final = re.compile(r"(?:[^/?#]*:)?//")
_ENCODED_FIELD: Final = re.compile(r"%26[^=&]+?%3D")  # `&name=`


class UrlPart(NamedTuple):
    """A piece of a URL: either literal text from the workflow, or an inserted value.

    A fallback such as `?? null` or `?? ""` makes a value optional in a query. In a path, `?? null` is not enough,
    because it is also the usual way to read a field that may be missing.
    """

    value: Value
    is_literal: bool
    is_optional_in_query: bool = False
    is_optional_in_path: bool = False


class UrlComponent(Enum):
    """The component of a URL that a piece belongs to."""

    BEGINNING = auto()
    PATH = auto()
    QUERY = auto()
    FRAGMENT = auto()


def compile_url_template(text: str, data: Mapping[str, Any]) -> DataTemplate | None:
    """Compile the URL template of a step with this `data`. Return None if the text has no expression.

    Raises `ExpressionError` with the position of the error.
    """
    pieces = split_template(text)
    expressions = tuple(piece for piece in pieces if isinstance(piece, CompiledExpression))
    if not expressions:
        return None
    is_relative = data.get("client") is not None  # The URL is a path under a connection's base URL.
    is_whole, method = _is_whole_url(pieces, is_relative=is_relative), compile_method(data)

    def fill(scope: ExpressionScope) -> Value:
        parts: list[UrlPart] = []
        sources: list[str] = []
        for piece in pieces:
            if isinstance(piece, str):
                parts.append(UrlPart(piece, True))
                sources.append("")
                continue
            value, own = evaluate_parts(piece, scope)
            if len(pieces) == 1 and type(value) is not str:
                return value  # The step reports the wrong type.
            parts += [UrlPart(value, False)] if isinstance(value, dict) else own
            sources += [piece.text] * (len(parts) - len(sources))
        texts = (
            [to_template_text(part.value) for part in parts]
            if is_whole
            else _encode_parts(parts, is_relative=is_relative)
        )
        url, end = "".join(texts), 0
        before_fragment = url.partition("#")[0]
        path = before_fragment.partition("?")[0]
        for part, part_text, source in zip(parts, texts, sources, strict=True):
            start, end = end, end + len(part_text)
            if part.is_literal or (start == 0 < end and not is_relative):
                continue
            if start <= len(path):
                _check_path_value(part, source, path, start, end)
            elif start <= len(before_fragment) and not isinstance(part.value, list):
                check_query_value(part, source, method, scope, 'add ?? "" to send it empty')
                if url[start - 1] != "=" and _ENCODED_FIELD.match(part_text) and part.value[0] == "&":
                    reject_mistake(
                        f"{{{{ {source[:80]} }}}} gives query fields, which would become part of the preceding value; "
                        "put a & before the template in url"
                    )
        return url

    return DataTemplate(fill, expressions)


def compile_method(data: Mapping[str, Any]) -> Callable[[ExpressionScope], str]:
    """Return a function that gives the HTTP method of a step, which may come from a template."""
    try:
        template = compile_template(data.get("method"))
    except ExpressionError:  # The loader reports it for the field `method`.
        template = None
    return lambda scope: method_of(data) if template is None else method_of({"method": template.fill(scope)})


def _check_path_value(part: UrlPart, source: str, path: str, start: int, end: int) -> None:
    """Raise `ExpressionError` if the value at `path[start:end]` would make the URL point to another resource."""
    head = path[path.rfind("/", 0, start) + 1 : start]
    text, tail = _strip_line_ending(path[start:end]), path[end:].partition("/")[0]
    segments = head + text + tail
    if uris.has_path_traversal(segments) or "." in map(unquote, segments.split("/")):
        raise ExpressionError(
            f"{{{{ {source[:80]} }}}} gives . or .. in the path of url, so the request would go to a different resource"
        )
    if part.is_optional_in_path:
        return
    if isinstance(part.value, list):
        is_empty = "" in text.split("/")
    else:  # Many servers read `/customers/.json` and `/customers/:delete` as the whole collection.
        is_blank = not _strip_line_ending(to_template_text(part.value))
        is_empty = part.value is None or (is_blank and not head and tail[:1] in ("", ".", ":"))
    if is_empty:
        reject_mistake(
            f"{{{{ {source[:80]} }}}} gives {_describe_empty(part.value)} in the path of url, so the request "
            'would go to a different resource; provide a value, or add ?? "" if this part of the path is optional'
        )


def check_query_value(
    part: UrlPart, source: str, method: Callable[[ExpressionScope], str], scope: ExpressionScope, advice: str
) -> None:
    """Raise `ExpressionError` if an empty value could remove a filter from a write.

    An empty string is an ordinary value, except in a DELETE, where many servers ignore a blank filter.
    """
    if part.is_literal or part.is_optional_in_query:
        return
    items = (part.value or [None]) if isinstance(part.value, list) else [part.value]
    has_null = None in items
    if not has_null and "" not in items and part.value != {}:
        return
    name = method(scope)
    if name == "DELETE" or (has_null and name not in READ_METHODS):
        reject_mistake(
            f"{{{{ {source[:80]} }}}} gives {_describe_empty(part.value)} in the query of a {name[:10]}, which could "
            f"then affect more than intended; provide a value, or, if the parameter is optional, {advice}"
        )


def _describe_empty(value: Value) -> str:
    if isinstance(value, list):
        return "an array with an empty element" if value else "an empty array"
    return "null" if value is None else "an empty object" if value == {} else "an empty string"


def _is_whole_url(pieces: Sequence[str | CompiledExpression], *, is_relative: bool) -> bool:
    """Return whether one expression is the entire URL. In a relative URL, `/{{ path }}` also counts."""
    return len(pieces) == 1 or (is_relative and len(pieces) == 2 and pieces[0] == "/")


def _encode_parts(parts: Sequence[UrlPart], *, is_relative: bool) -> list[str]:
    """Return the text of each part of a URL, encoded for its position."""
    present = [index for index, part in enumerate(parts) if part.value != ""]
    groups = [list(group) for _, group in groupby(present, key=lambda index: parts[index].is_literal)]
    component, before, texts = UrlComponent.BEGINNING, "", [""] * len(parts)
    for at, group in enumerate(groups):
        after = to_template_text(parts[groups[at + 1][0]].value) if at + 1 < len(groups) else ""
        encode = to_template_text
        if parts[group[0]].is_literal:
            before = "".join([parts[index].value for index in group])
            component = component_after(component, before, is_first=at == 0, is_relative=is_relative)
        elif component is UrlComponent.PATH:
            encode = _segments
        elif component is UrlComponent.QUERY and not (
            before[-1:] in ("?", "&") and after[:1] in ("", "&", "#")
        ):
            encode = _query_component
        for index in group:
            texts[index] = encode(parts[index].value)
    return texts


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


def _query_component(value: Value) -> str:
    return uris.encode_query_component(_strip_line_ending(to_template_text(value)))


def _strip_line_ending(text: str) -> str:
    """Remove the trailing newline that a value read from a file may have."""
    return text.rstrip("\r\n")


# --- Separating literals from values in an expression -------------------------------------------------------


def evaluate_parts(expression: CompiledExpression, scope: ExpressionScope) -> tuple[Value, list[UrlPart]]:
    """Return the value of an expression, with its string literals and the values between them.

    The parts of an object literal are those of its field values.
    """
    if expression.run in expression.compositions:
        with suppress(ExpressionError, RecursionError):  # Raised again below, with its position.
            return _evaluate(expression.run, expression.compositions, scope)
    value = expression.evaluate(scope)
    return value, [UrlPart(value, False)]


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
        case Composition("empty"):
            value = run(scope)
            return value, [UrlPart(value, False, True, True)]
        case Composition("{", entries):
            fields = {
                key(scope): _evaluate(field, joined, scope)
                for key, field in zip(entries[::2], entries[1::2], strict=True)
            }
            value = {key: field[0] for key, field in fields.items()}
            return value, [part for field in fields.values() for part in field[1]]
        case Composition("??", (first, second)):
            value = None
            with suppress(MissingValue):
                value, parts = _evaluate(first, joined, scope)
            if value is None:
                value, parts = _evaluate(second, joined, scope)
            if (
                second in joined
                and joined[second].sign in ("text", "empty")
                and not (fallback := second(scope))
            ):
                parts = [UrlPart(part.value, part.is_literal, True, fallback is not None) for part in parts]
            return value, parts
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
