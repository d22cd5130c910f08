"""Finds the mistakes for which a `parse` or `format` step is refused at registration."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from node.language.definition import ValidationIssue
from node.language.plan import Plan
lazy from node.language.v2.formats.formatting import OUTPUT_TYPES
lazy from node.language.v2.formats.parsing import INPUT_TYPES, named_delimiter
lazy from node.language.v2.formats.tables import InvalidTable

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
    "pretty_print": frozenset({"JSON", "XML", "YAML"}),  # XML and YAML are always indented.
}
_DEFAULTS: Final = {"include_headers": True, "guard_formulas": True, "pretty_print": False}
"""An option with its default value changes nothing, so any format accepts it."""


def check_format_steps(plan: Plan) -> Iterable[ValidationIssue]:
    """Yield an issue for each unknown format, and each option that the step would ignore."""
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
            if (
                kind not in kinds
                and kind != "AUTO"
                and data.get(name) not in (None, "", [], {}, _DEFAULTS.get(name))
            ):
                yield ValidationIssue(
                    f"{path}.{name}",
                    f"applies to {', '.join(sorted(kinds))}, not to {kind}: remove it, or change `{field}`",
                )
        if kind in (*_TABLES, "AUTO") and (
            problem := _delimiter_problem(step.type, kind, data.get("delimiter"))
        ):
            yield ValidationIssue(f"{path}.delimiter", problem)


def _delimiter_problem(step_type: str, kind: str, text: str | None) -> str | None:
    if not text or "{{" in text:
        return None
    try:
        delimiter = named_delimiter(text)
    except InvalidTable as error:
        return str(error)
    if (step_type, kind) == ("format", "TSV") and delimiter != "\t":
        return 'TSV is always written with tabs: remove it, or set "output_type": "CSV"'
    return None
