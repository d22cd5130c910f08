"""Validation warnings that are based on the type annotations of Python steps."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from node.language.definition import Definition, ValidationIssue
from node.language.packages.schema_validation import unknown_name_hint, validate_against_schema
from node.language.v2.expressions.grammar import references_in

_FOLLOWING_FIELD: Final = re.compile(r"\s*(?:\]\s*)?\??\.\s*([A-Za-z_]\w*+)(?!\s*\()")
_ALWAYS_ALLOWED_FIELDS: Final = frozenset({"error", "failed_step", "length"})
"""Fields that any result may have. A failed step has an error value as its result."""


def mistyped_fields(definition: Definition) -> Iterator[ValidationIssue]:
    """Warn about mistyped fields of `--load` steps, which still receive them. For package steps they are errors."""
    for step in definition.steps:
        name, parameters = definition.parameters_of(step) or ("", None)
        if parameters is None or definition.package_of(step):
            continue
        given, path = definition.fields_of(step)
        known = {"properties": parameters.schema.get("properties", {}), "additionalProperties": True}
        for each in validate_against_schema(known, given, path, templates=definition.level > 1):
            yield ValidationIssue(each.path, f"according to the type annotations of {name}: {each.message}")


def unknown_results(definition: Definition) -> Iterator[ValidationIssue]:
    """Warn about `node.ID.FIELD` if that step's result type has no such field."""
    results = {
        step.id: own[1].result["properties"]
        for step in definition.steps
        if (own := definition.parameters_of(step)) is not None and own[1].result.get("properties")
    }
    for step in definition.steps if results else ():
        read = {
            (source, found[1])
            for expression in getattr(step.data, "expressions", ())
            if not results.keys().isdisjoint(expression.nodes)
            for source, _, end in references_in(expression.text)
            if source in results and (found := _FOLLOWING_FIELD.match(expression.text, end))
        }
        for source, field in sorted(read):
            if field not in results[source] and field not in _ALWAYS_ALLOWED_FIELDS:
                text = (
                    f"the result of {source!r} has no field "
                    f"{field[:200]!r}{unknown_name_hint(field, results[source])}"
                )
                yield ValidationIssue(f"nodes[{step.index}].data", text)
