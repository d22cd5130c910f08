"""Renders templates in the `query` of an `http` step that may write.

Null and empty arrays are left out of a query. They would turn `DELETE /orders?customer=7` into `DELETE /orders`, so
they fail the step unless the template has a fallback such as `?? null`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from node.language.v2.expressions.scope import ExpressionScope
from node.language.v2.expressions.templates import (
    DataTemplate,
    compile_template,
    split_template,
    to_template_text,
)
from node.language.v2.steps.http import READ_METHODS, method_of
from node.language.v2.steps.url_templates import UrlPart, check_query_value, compile_method, evaluate_parts
from node.language.values import Value

_ADVICE: Final = "add ?? null to the template"


def compile_query_template(query: Any, data: Mapping[str, Any]) -> DataTemplate | None:
    """Compile the `query` of a step with this `data`. Return None if it has no template, or the step only reads."""
    template = None if method_of(data) in READ_METHODS else compile_template(query)
    if template is None:
        return None
    method = compile_method(data)

    def compile_value(given: Any) -> DataTemplate | None:
        if isinstance(given, list):
            items = [(item, compile_value(item)) for item in given]
            return DataTemplate(
                lambda scope: [item if own is None else own.fill(scope) for item, own in items], ()
            )
        if type(given) is not str or "{{" not in given:
            return compile_template(given, is_strict=True)
        pieces = split_template(given)

        def fill(scope: ExpressionScope) -> Value:
            values: list[Value] = []
            for piece in pieces:
                if isinstance(piece, str):
                    values.append(piece)
                    continue
                value, parts = evaluate_parts(piece, scope)
                for part in _parameters(value, parts, is_whole_query=given is query):
                    check_query_value(part, piece.text, method, scope, _ADVICE)
                values.append(value)
            return values[0] if len(values) == 1 else "".join(map(to_template_text, values))

        return DataTemplate(fill, ())

    if not isinstance(query, dict):
        whole = compile_value(query)
        return whole and DataTemplate(whole.fill, template.expressions)
    fields = [(name, given, compile_value(given)) for name, given in query.items()]
    return DataTemplate(
        lambda scope: {name: given if own is None else own.fill(scope) for name, given, own in fields},
        template.expressions,
    )


def _parameters(value: Value, parts: list[UrlPart], *, is_whole_query: bool) -> list[UrlPart]:
    """Return the parts of an expression's value that become query parameters."""
    if not isinstance(value, dict) or not value:
        return [] if is_whole_query and value is None else parts  # The step itself rejects a null `query`.
    if not is_whole_query:
        return []  # An object is sent as JSON, with its nulls.
    if parts[0].value is not value:  # An object literal, whose fields have their own fallbacks.
        return parts
    return [UrlPart(each, False, parts[0].is_optional_in_query) for each in value.values()]
