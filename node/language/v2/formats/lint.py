"""Validation warnings for the `parse` and `format` steps. See node/language/analysis/lint.py."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Set
from typing import Any, Final

from node.language.definition import ValidationIssue
from node.language.plan import Plan, StepPlan
from node.language.v2.expressions.templates import StepData
from node.language.v2.formats.formatting import OUTPUT_TYPES
from node.language.v2.formats.parsing import INPUT_TYPES

_TABLES: Final = frozenset({"CSV", "TSV"})
_ONLY_FOR: Final[Mapping[str, frozenset[str]]] = {
    "delimiter": _TABLES,
    "header": _TABLES | {"EXCEL"},
    "skip": _TABLES | {"EXCEL"},
    "types": _TABLES | {"EXCEL", "XML"},
    "columns": _TABLES | {"EXCEL"},
    "include_headers": _TABLES | {"EXCEL"},
    "sheet": frozenset({"EXCEL"}),
    "guard_formulas": _TABLES,
    "pretty_print": frozenset({"JSON"}),
}
_TAKES_ELEMENTS: Final = frozenset(
    {"filter", "map", "reduce", "find", "partition", "sort", "unique", "group_by", "flat_map"}
)
_PASSES_ROWS_THROUGH: Final = frozenset(
    {"filter", "sort", "unique", "partition", "slice", "reverse", "sample", "for_each"}
)
_TEXT_LITERAL: Final = re.compile(r""""(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'""")
_ROWS_OF_STEP: Final = re.compile(r"\.(?:filtered|sorted|unique|passed|failed|sliced|reversed|sample)\b")
_NUMERIC_USE: Final = re.compile(
    r"(?<!=)>|[<*/%]|(?<![\w\"])-|[=!]=\s*-?[0-9]|\b(?:sum|avg|min|max|round|floor|ceil|abs|sqrt|pow|sort)\s*\("
)
"""Matches an expression that uses a value as a number."""


def check_format_steps(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about unknown formats, options without effect, and columns that older releases read as numbers."""
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        if step.type not in ("parse", "format"):
            continue
        data: Mapping[str, Any] = step.step.data or {}
        path = f"nodes[{step.step.index}].data"
        field, known = ("input_type", INPUT_TYPES) if step.type == "parse" else ("output_type", OUTPUT_TYPES)
        given = data.get(field) or "AUTO"
        if "{{" in given:
            continue
        kind = given.upper()
        if kind not in known:
            yield ValidationIssue(
                f"{path}.{field}", f"{step.id!r} will fail: {given!r} is not one of {', '.join(known)}"
            )
            continue
        for name, kinds in _ONLY_FOR.items():
            if kind not in kinds and kind != "AUTO" and data.get(name) is not None:
                yield ValidationIssue(
                    f"{path}.{name}", f"is ignored: it applies to {', '.join(sorted(kinds))}, not to {kind}"
                )
        if kind not in _TABLES:
            continue
        if step.type == "parse" and data.get("types") is None:
            yield from _check_numeric_columns(plan, step, path)
        if step.type == "format" and data.get("include_headers") is False and data.get("columns") is None:
            text = (
                "the columns follow the order of the keys, whereas earlier versions sorted them alphabetically; list "
                "them in `columns`"
            )
            yield ValidationIssue(path, text)


def _check_numeric_columns(plan: Plan, parse: StepPlan, path: str) -> Iterable[ValidationIssue]:
    """Warn if a step calculates with untyped columns, because one cell such as 01067 makes a column text."""
    having_rows = {parse.id: "parse"}
    for step in plan.steps:  # in an order of execution
        sources = {
            having_rows[edge.source]
            for edge in plan.definition.edges
            if edge.target == step.id
            and (edge.handle == "item" or having_rows.get(edge.source) != "for_each")
            if edge.source in having_rows
        }
        if _calculates_with_rows(step, sources, having_rows):
            yield ValidationIssue(
                path,
                "a column is read as numbers only if every cell is a plain number. One cell such as 01067, 1e5 or n/a "
                "turns the whole column into strings, whereas earlier versions converted each cell separately. "
                f'{step.id!r} calculates with columns, so declare their types, as in "types": {{"price": "number"}}',
            )
            return
        if sources and step.type in _PASSES_ROWS_THROUGH:
            having_rows[step.id] = step.type


def _calculates_with_rows(step: StepPlan, sources: Set[str], having_rows: Mapping[str, str]) -> bool:
    data = step.step.data
    if not isinstance(data, StepData):
        return False
    if sources and step.type == "group_by" and data.get("value_field"):
        return True
    sees_rows = bool(sources & {"parse", "for_each"}) or bool(sources and step.type in _TAKES_ELEMENTS)
    for known in data.expressions:
        text = _TEXT_LITERAL.sub("''", known.text)
        names_rows = bool(known.nodes & having_rows.keys()) or bool(sources and _ROWS_OF_STEP.search(text))
        if (sees_rows or names_rows) and "number(" not in text and _NUMERIC_USE.search(text):
            return True
    return False
