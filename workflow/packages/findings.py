"""Warnings that the annotations of steps in Python give rise to."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from workflow.definition import Definition, Problem
from workflow.level2.grammar import references_in
from workflow.packages.fields import meant, problems_of

_FIELD_BEHIND: Final = re.compile(r"\s*(?:\]\s*)?\??\.\s*([A-Za-z_]\w*+)(?!\s*\()")
_OF_ANY_RESULT: Final = frozenset({"error", "failed_step", "length"})
"""A step that has failed has its failure for a result."""


def mistyped_fields(definition: Definition) -> Iterator[Problem]:
    """Of steps of --load, whose functions get them all the same. Those of packages are refused."""
    for step in definition.steps:
        name, takes = definition.parameters_of(step) or ("", None)
        if takes is None or definition.package_of(step):
            continue
        given, path = definition.fields_of(step)
        known = {"properties": takes.schema.get("properties", {}), "additionalProperties": True}
        for each in problems_of(known, given, path, templates=definition.level > 1):
            yield Problem(each.path, f"by the annotations of {name}: {each.message}")


def unknown_results(definition: Definition) -> Iterator[Problem]:
    """`node.ID.FIELD` where the type of that step's result has no such field."""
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
            if source in results and (found := _FIELD_BEHIND.match(expression.text, end))
        }
        for source, field in sorted(read):
            if field not in results[source] and field not in _OF_ANY_RESULT:
                text = f"the result of {source!r} has no field {field[:200]!r}{meant(field, results[source])}"
                yield Problem(f"nodes[{step.index}].data", text)
