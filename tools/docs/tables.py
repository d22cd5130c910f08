"""Generates the tables of the language reference (docs/reference/language) from the code.

`python -m tools.docs.tables` writes them anew; test_language.py checks that they are current.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from node.language.catalogue.functions import describe_functions as described_functions
from node.language.catalogue.steps import ENTRIES, GROUPS, field_doc_of
from node.language.steps.base import StepType
from node.language.steps.registry import V1_STEP_TYPES
from node.language.v2.shapes import KINDS, DataField, StepShape
from node.language.v2.step_types import SHAPES

DOCS: Final = Path(__file__).parents[2] / "docs"
REFERENCE: Final = DOCS / "reference" / "language"
PAGES: Final = sorted(REFERENCE.glob("*.md"))
_REGION: Final = re.compile(r"(<!-- table: (\w+) -->\n).*?(<!-- end of table -->)", re.DOTALL)
_KINDS_IN_SHORT: Final = {"duration": "a duration", "expression": "an expression"}


def _cell(text: str) -> str:
    return text.replace("|", "\\|")


def functions() -> str:
    """Return the table of the functions of language version 2."""
    lines = ["| function | arguments | gives |", "| --- | --- | --- |"]
    for name, arguments, gives in described_functions():
        more = " ([links](../../guides/signed-links.md))" if name == "link" else ""
        lines.append(f"| `{name}` | {f'`{arguments}`' if arguments else 'none'} | {_cell(gives)}{more} |")
    return "\n".join(lines) + "\n"


def fields() -> str:
    """Return a table for each group of step types of language version 2."""
    parts = []
    for group, entries in GROUPS.items():
        lines = [
            f"## {group}",
            "| type | does | fields (**bold**: required) | ports |",
            "| --- | --- | --- | --- |",
        ]
        for name in filter(SHAPES.__contains__, entries):
            shape = SHAPES[name]
            listed = "<br>".join(_field(name, field, shape) for field in shape.fields) or "none"
            ports = "by its cases" if shape.ports is None else ", ".join(f"`{port}`" for port in shape.ports)
            lines.append(f"| `{name}` | {_cell(entries[name].does)} | {_cell(listed)} | {ports or '–'} |")
        parts.append("\n".join(lines) + "\n")
    return "\n".join(parts)


def _field(type_name: str, field: DataField, shape: StepShape) -> str:
    name = f"**`{field.name}`**" if field.required else f"`{field.name}`"
    note = field_doc_of(type_name, field.name, 2)
    kind = _KINDS_IN_SHORT.get(field.kind, KINDS[field.kind][0])
    parts = [" or ".join(field.choices or note.choices) or kind]
    if field.least is not None and field.kind != "duration":
        parts.append(f"from {field.least:g}")
    if note.default is not None:
        parts.append(
            f"default `{note.default if isinstance(note.default, str) else json.dumps(note.default)}`"
        )
    if field.name in shape.one_of:
        parts.append("one of these is needed")
    if field.fixed:
        parts.append("no template")
    if field.null:
        parts.append(f"null: {field.null}")
    return f"{name} ({'; '.join(parts)}): {note.text}"


def level1() -> str:
    """Return the table of the step types of language version 1."""
    lines = ["| type | does | fields (**bold**: required) | effect |", "| --- | --- | --- | --- |"]
    for name, step_type in V1_STEP_TYPES.items():
        does = _cell(ENTRIES[name].for_version(1).does)
        lines.append(f"| `{name}` | {does} | {_level1_fields(step_type)} | {step_type.effect} |")
    return "\n".join(lines) + "\n"


def _level1_fields(step_type: StepType) -> str:
    found = [
        f"**`{field.name}`** {field.kind}" if field.required else f"`{field.name}` {field.kind}"
        for field in step_type.fields
    ]
    return ", ".join(found) or "none"


TABLES: Final[Mapping[str, Callable[[], str]]] = {"functions": functions, "fields": fields, "level1": level1}


def renewed(text: str) -> str:
    """Return the page with its tables regenerated."""
    return _REGION.sub(lambda region: region[1] + TABLES[region[2]]() + region[3], text)


if __name__ == "__main__":
    for page in PAGES:
        page.write_text(renewed(page.read_text()))
