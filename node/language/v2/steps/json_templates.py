"""Renders a `body` that is JSON text with templates, such as `{"note": "{{ inputs.note }}"}`.

A value inside a JSON string is escaped, so that its quotes, backslashes and line breaks arrive as text.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, Final

from node.language.v2.expressions.grammar import CompiledExpression
from node.language.v2.expressions.scope import ExpressionScope
from node.language.v2.expressions.templates import DataTemplate, split_template, strict_text

_JSON_START: Final = re.compile(r'[\s\[]*[{\[]\s*"')
_ESCAPE: Final = re.compile(r"\\.", re.DOTALL)
_ESCAPED_TEXT: Final = re.compile(r'(?:[^"\\\x00-\x1f]|\\["\\/bfnrt]|\\u[0-9A-Fa-f]{4})*+')


def compile_json_template(text: str, data: Mapping[str, Any]) -> DataTemplate | None:
    """Compile the `body` of a step with this `data`. Return None unless it is JSON with a template in a string."""
    if not _JSON_START.match(text) and not _has_json_type(data.get("headers")):
        return None
    pieces, is_in_string, quoted = split_template(text), False, set()
    for at, piece in enumerate(pieces):
        if isinstance(piece, str):
            is_in_string ^= _ESCAPE.sub("", piece).count('"') % 2 == 1
        elif is_in_string:
            quoted.add(at)
    if not quoted:
        return None

    def text_of(at: int, piece: CompiledExpression, scope: ExpressionScope) -> str:
        value = strict_text(piece, scope)
        if at not in quoted or (_escapes_its_value(piece) and _ESCAPED_TEXT.fullmatch(value)):
            return value
        return json.dumps(value, ensure_ascii=False)[1:-1]

    return DataTemplate(
        lambda scope: "".join(
            [
                piece if isinstance(piece, str) else text_of(at, piece, scope)
                for at, piece in enumerate(pieces)
            ]
        ),
        tuple(piece for piece in pieces if isinstance(piece, CompiledExpression)),
    )


def _has_json_type(headers: Any) -> bool:
    return isinstance(headers, dict) and any(
        name.lower() == "content-type" and "json" in str(value).lower() for name, value in headers.items()
    )


def _escapes_its_value(expression: CompiledExpression) -> bool:
    """Return whether an expression writes JSON escapes itself, as `join(lines, "\\\\n")` and a cut `toJson` do."""
    names = {call.name for call in expression.calls}
    if "toJson" in names:
        return not names.isdisjoint(("slice", "substring", "replace"))
    return "\\\\" in expression.text and not names.isdisjoint(("replace", "join"))
