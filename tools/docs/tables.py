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
        lines = [f"## {group}", "| type | does | fields (**bold**: required) |", "| --- | --- | --- |"]
        for name in filter(SHAPES.__contains__, entries):
            does = entries[name].does + _ports(SHAPES[name])
            lines.append(f"| `{name}` | {_cell(does)} | {_cell(_fields(name, SHAPES[name]))} |")
        parts.append("\n".join(lines) + "\n")
    return "\n".join(parts)


def _ports(shape: StepShape) -> str:
    if not shape.ports:
        return ""
    return "<br>Ports: " + ", ".join(f"`{port}`" for port in shape.ports)


def _fields(type_name: str, shape: StepShape) -> str:
    """Return the description of each field, and then the names of the fields that have no effect."""
    ignored = [
        field
        for field in shape.fields
        if field_doc_of(type_name, field.name, 2).text.startswith("Has no effect.")
    ]
    lines = [_field(type_name, field, shape) for field in shape.fields if field not in ignored]
    if ignored:
        lines.append("Ignored: " + ", ".join(f"`{field.name}`" for field in ignored))
    return "<br>".join(lines) or "none"


def _field(type_name: str, field: DataField, shape: StepShape) -> str:
    name = f"**`{field.name}`**" if field.required else f"`{field.name}`"
    note = field_doc_of(type_name, field.name, 2)
    kind = _KINDS_IN_SHORT.get(field.kind, KINDS[field.kind][0])
    parts = [", ".join(field.choices or note.choices) or kind]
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
    lines = ["| type | fields (**bold**: required) | description, if different |", "| --- | --- | --- |"]
    for name, step_type in V1_STEP_TYPES.items():
        does = ENTRIES[name].for_version(1).does
        difference = "" if name in SHAPES and does == ENTRIES[name].does else f" {_cell(does)}"
        lines.append(f"| `{name}` | {_level1_fields(step_type)} |{difference} |")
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
