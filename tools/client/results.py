"""Renders a result class from its schema."""

from __future__ import annotations

from tools.client.document import Document, OverlayError, or_none
from tools.client.overlay import Result
from tools.client.source import docstring, indent

_EMPTY = {
    "str": "''",
    "int": "0",
    "float": "0.0",
    "bool": "False",
    "Mapping": "{}",
    "tuple": "()",
    "Sequence": "()",
}


def render_result(name: str, result: Result, document: Document) -> list[str]:
    """Return the lines of a dataclass."""
    schema = document.schema(result.schema)
    python_names = {key: field for field, key in result.json_keys.items()}
    fields = result.fields or [python_names.get(key, key) for key in schema["properties"]]
    fields = [*fields, "raw"] if result.raw else fields
    with_default = fields[fields.index(result.defaults_from) :] if result.defaults_from else []

    body = docstring(result.doc or f"The fields of `{result.subclass or name}`.")
    if name.startswith("Test"):
        body.append("__test__ = False  # Otherwise, pytest tries to collect this class.")
    for field in fields:
        key = result.json_keys.get(field, field)
        described = {"type": "object"} if field == "raw" else schema["properties"].get(key)
        if described is None:
            raise OverlayError(f"property `{key}` in the schema `{result.schema}`")
        kind = document.annotation(described, "lists" if result.lists else "tuples")
        if result.defaults.get(field) == "None":
            kind = or_none(kind)
        kind = result.types.get(field, kind)
        default = result.defaults.get(field, empty_value(kind)) if field in with_default else None
        body.append(f"{field}: {kind}{_assignment(field, default, result)}")
        body += docstring(result.notes.get(field, described.get("description", "")))
    decorators = ["@lenient"] if result.lenient else []
    return [*decorators, "@dataclass(frozen=True, slots=True)", f"class {name}:", *indent(body)]


def empty_value(kind: str) -> str:
    """Return the usual default for an annotation, as a Python expression."""
    return "None" if or_none(kind) == kind else _EMPTY.get(kind.partition("[")[0], "None")


def _assignment(field: str, default: str | None, result: Result) -> str:
    options = ["default_factory=dict"] if default == "{}" else []
    if field in result.not_in_repr or field == "raw":
        options.append("repr=False")
    if field in result.not_compared or (field == "raw" and not result.compare_raw):
        options.append("compare=False")
    if field in result.not_hashed:
        options.append("hash=False")
    if field in result.json_keys:
        options.append(f"metadata=json_key({result.json_keys[field]!r})")
    if not options:
        return "" if default is None else f" = {default}"
    if default not in (None, "{}"):
        options.insert(0, f"default={default}")
    return f" = field({', '.join(options)})"
