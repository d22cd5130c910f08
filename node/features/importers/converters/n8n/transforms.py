"""Converts the nodes that transform items: Edit Fields, Rename Keys, Code, and the two Function nodes."""

from __future__ import annotations

from typing import Any, Final

from node.features.importers.converters.javascript import escape_double_braces
from node.features.importers.converters.n8n.exports import (
    UnsupportedN8nNodeError,
    choice_parameter,
    literal_parameter,
    options_of,
    parameter_group,
    parameter_rows,
)
from node.features.importers.converters.n8n.expressions import (
    is_computed,
    literal_value,
    quoted,
    split_template,
)
from node.features.importers.converters.n8n.node_builder import (
    ItemList,
    N8nNodeBuilder,
    is_valid_expression,
    template,
)

_TYPES: Final = {"string": (str,), "number": (int, float), "boolean": (bool,), "array": (), "object": ()}
_Field = tuple[Any, str, Any]
"""The name, type and value of a field."""


def edit_fields(builder: N8nNodeBuilder) -> list[ItemList]:
    given, version = builder.parameters, builder.node.type_version
    options = options_of(given, "dotNotation", "ignoreConversionErrors", "includeBinary", "stripBinary")
    if version < 3:
        keep = "none" if literal_parameter(given, "keepOnlySet", False) else "all"
    elif version >= 3.3 and not literal_parameter(given, "includeOtherFields", False):
        keep = "none"
    else:
        keep = choice_parameter(given, "include", "all", "none", "selected", "except")
    config: dict[str, Any] = {"keep": keep, "dots": literal_parameter(options, "dotNotation", True)}
    if keep in ("selected", "except"):
        config["names"] = given.get("includeFields" if keep == "selected" else "excludeFields", "")
    if literal_parameter(options, "ignoreConversionErrors", False):
        config["lenient"] = True
    if choice_parameter(given, "mode", "manual", "raw") == "raw":
        config["raw"] = _json_text(given.get("jsonOutput", "{}"))
    else:
        config["fields"] = _fields(builder)
        if "names" not in config and (native := _native_expression(builder, config["fields"], keep)):
            builder.handles_errors = builder.node.continues_on_error
            return [builder.add_expression(native)]
    return [builder.for_each_item(f"n8nEdited(item, {builder.script(config)})")]


def _json_text(value: Any) -> Any:
    """Rewrite a JSON parameter so that its expressions insert objects as JSON, unlike those of other parameters."""
    if not isinstance(value, str) or not is_computed(value):
        return value
    pieces = split_template(value)
    pieces[1::2] = [template(f"n8nJsonPart(() => ({code}\n))") for code in pieces[1::2]]
    return "=" + "".join(pieces)


def _fields(builder: N8nNodeBuilder) -> list[_Field]:
    given, version = builder.parameters, builder.node.type_version
    if version < 3:
        return [
            (
                row.get("name", "propertyName"),
                "numeric" if version >= 2 and kind == "number" else "any",
                value,
            )
            for kind, default in (("boolean", False), ("number", 0), ("string", ""))
            for row in parameter_rows(given, "values", kind)
            for value in [row.get("value", default)]
        ]
    if version < 3.3:
        return [
            (
                row.get("name", ""),
                "shown" if version == 3 and name == "string" else name,
                _json_text(value) if name == "object" else value,
            )
            for row in parameter_rows(given, "fields", "values")
            for kind in [choice_parameter(row, "type", *[f"{name}Value" for name in _TYPES])]
            for name, value in [
                (kind.removesuffix("Value"), row.get(kind, "true" if kind == "booleanValue" else ""))
            ]
        ]
    return [
        (row.get("name", ""), choice_parameter(row, "type", *_TYPES), row.get("value", ""))
        for row in parameter_rows(given, "assignments", "assignments")
    ]


def _native_expression(builder: N8nNodeBuilder, fields: list[_Field], keep: str) -> str | None:
    """Return the edit as a native expression, or None if it needs JavaScript.

    All names must be simple, and each value must be a literal of its declared type. Conversions to strings are left to
    JavaScript, which formats some numbers differently.
    """
    made = {}
    for name, kind, value in fields:
        if not isinstance(name, str) or not name.replace(" ", "_").isidentifier() or name in made:
            return None
        if is_computed(value) or (kind != "any" and type(value) not in _TYPES.get(kind, ())):
            return None
        made[name] = quoted(literal_value(value))
    json = "{" + ", ".join(f"{quoted(name)}: {value}" for name, value in made.items()) + "}"
    json = f"merge(item.json, {json})" if keep == "all" else json
    native = f"{builder.items}.map(item => merge(item, {{json: {json} }}))"
    return native if is_valid_expression(native) else None


def rename_keys(builder: N8nNodeBuilder) -> list[ItemList]:
    if parameter_group(builder.parameters, "additionalOptions", "regexReplace"):
        raise UnsupportedN8nNodeError("Renaming by a pattern is not supported.")
    keys = [
        (row.get("currentKey", ""), row.get("newKey", ""))
        for row in parameter_rows(builder.parameters, "keys", "key")
    ]
    return [builder.for_each_item(f"n8nRenamed(item, {builder.script(keys)})")]


def code(builder: N8nNodeBuilder) -> list[ItemList]:
    choice_parameter(builder.parameters, "language", "javaScript")
    if (
        choice_parameter(builder.parameters, "mode", "runOnceForAllItems", "runOnceForEachItem")
        == "runOnceForAllItems"
    ):
        return _for_all(builder, "jsCode")
    builder.may_drop = True
    return [
        builder.for_each_item(
            f"n8nReturnedOne(item, await {_function(builder, 'jsCode', 'item')}($input.item))"
        )
    ]


def function(builder: N8nNodeBuilder) -> list[ItemList]:
    return _for_all(builder, "functionCode")


def function_item(builder: N8nNodeBuilder) -> list[ItemList]:
    called = f"await {_function(builder, 'functionCode', 'item')}($json)"
    return [builder.for_each_item(f"n8nReturnedOne(item, {{ json: {called} }})")]


def _for_all(builder: N8nNodeBuilder, parameter: str) -> list[ItemList]:
    builder.may_drop, builder.handles_errors = True, builder.node.continues_on_error
    return [
        builder.for_all_items(
            f"n8nReturned(items, await {_function(builder, parameter, 'items')}($input.all()))"
        )
    ]


def _function(builder: N8nNodeBuilder, parameter: str, argument: str) -> str:
    """Wrap the node's code in a function. An inner function lets the code redeclare the argument's name."""
    text = literal_parameter(builder.parameters, parameter, "")
    if not text.strip():
        raise UnsupportedN8nNodeError("Its code is not in the file.")
    builder.record_reads(text, is_expression=False)
    return "(" + escape_double_braces(f"({argument}) => (async () => {{\n{text}\n}})()") + ")"
