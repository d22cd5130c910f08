"""The `format` step, which converts a value to text or to a file."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from node.language.steps.base import RunState, Services, Step, StepFailed
from node.language.v2.expressions.missing_fields import absent_field_problem
from node.language.v2.expressions.operators import json_text, kind_name
from node.language.v2.formats.csv_writing import columns_of, write_table
from node.language.v2.formats.excel import write_excel
from node.language.v2.formats.parsing import named_delimiter
from node.language.v2.formats.xml_values import InvalidXml, write_xml
from node.language.values import Value, json_form

OUTPUT_TYPES: Final = ("JSON", "JSONL", "CSV", "TSV", "EXCEL", "YAML", "XML")


def run_format(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Return the first input in the format `output_type`."""
    data = step.data or {}
    if not inputs:
        raise StepFailed("format node requires input")
    kind = data["output_type"].upper()
    if kind not in OUTPUT_TYPES:
        raise StepFailed(
            f"unsupported output type: {kind} (supported: {', '.join(OUTPUT_TYPES)})", retryable=False
        )
    try:
        return _formatted(kind, inputs[0], data)
    except (ValueError, InvalidXml) as error:
        raise StepFailed(f"failed to format as {kind}: {error}", retryable=False) from None


def _formatted(kind: str, value: Value, data: Mapping[str, Any]) -> Value:
    match kind:
        case "CSV" | "TSV":
            return _table(
                value, data, "\t" if kind == "TSV" else named_delimiter(data.get("delimiter") or ",")
            )
        case "EXCEL":
            rows, columns = table_of(value, data.get("columns"))
            header = data.get("include_headers") is not False
            return write_excel(rows, columns, header=header, sheet=data.get("sheet"))
        case "JSONL":
            items = value if isinstance(value, list) else [value]
            return "".join([f"{json_text(item)}\n" for item in items])
        case "YAML":
            from node.language.v2.formats.yaml_writing import write_yaml

            return write_yaml(value)
        case "XML":
            return write_xml(value)
    return json_form(value, indent="  " if data.get("pretty_print") else None)


# --- tables ---------------------------------------------------------------------------------------------------


def _table(value: Value, data: Mapping[str, Any], delimiter: str) -> str:
    rows, columns = table_of(value, data.get("columns"))
    if not columns:
        return ""
    if delimiter in '"\r\n\0\ufffd':
        raise ValueError(f"{delimiter!r} cannot separate cells")
    return write_table(
        rows,
        columns,
        delimiter=delimiter,
        header=data.get("include_headers") is not False,
        guard_formulas=data.get("guard_formulas") is not False,
    )


def table_of(value: Value, columns: Sequence[str] | None) -> tuple[list[dict[str, Value]], Sequence[str]]:
    """Return the rows and column names of a table. Raises `ValueError` for other values, and unknown columns."""
    rows = value if isinstance(value, list) else [value]
    for index, row in enumerate(rows):
        if type(row) is not dict:
            got = (
                f"element {index} is {_with_article(kind_name(row))}"
                if isinstance(value, list)
                else f"got {_with_article(kind_name(row))}"
            )
            raise ValueError(f"a table is an array of objects, or one object; {got}")
    if problem := absent_field_problem(rows, columns or ()):
        raise ValueError(
            f"{problem} For an empty column, add the field as null: rows.map(row => merge({{name: null}}, row))"
        )
    return rows, columns_of(rows) if columns is None else columns


def _with_article(kind: str) -> str:
    return kind if kind in ("null", "bytes") else f"{'an' if kind[0] in 'aeiou' else 'a'} {kind}"
