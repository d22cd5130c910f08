"""Converts the nodes that route items: IF, Filter and Switch. Each output becomes a `filter` step."""

from __future__ import annotations

import operator
from typing import Any, Final

from node.features.importers.converters.n8n.exports import (
    UnsupportedN8nNodeError,
    choice_parameter,
    literal_parameter,
    options_of,
    parameter_group,
    parameter_rows,
)
from node.features.importers.converters.n8n.expressions import (
    RawJavaScript,
    is_computed,
    literal_value,
    native_field_access,
    quoted,
)
from node.features.importers.converters.n8n.node_builder import (
    SCOPE,
    ItemList,
    N8nNodeBuilder,
    is_valid_expression,
)
from node.features.importers.converters.report import Tree

OUTPUTS_MAX: Final = 100
_COMMON_OPERATIONS: Final = ("exists", "notExists", "empty", "notEmpty")
_STRING_OPERATIONS: Final = (
    "contains",
    "notContains",
    "startsWith",
    "notStartsWith",
    "endsWith",
    "notEndsWith",
)
_SIGNS: Final = {"equals": "==", "notEquals": "!=", "gt": ">", "lt": "<", "gte": ">=", "lte": "<="}
_OPERATIONS: Final = {
    "string": ("equals", "notEquals", *_STRING_OPERATIONS, "regex", "notRegex"),
    "number": tuple(_SIGNS),
    "boolean": ("true", "false", "equals", "notEquals"),
    "array": ("contains", "notContains", *[f"length{name[0].upper()}{name[1:]}" for name in _SIGNS]),
    "object": (),
    "dateTime": ("equals", "notEquals", "after", "before", "afterOrEquals", "beforeOrEquals"),
}
_VERSION_1_OPERATIONS: Final[dict[str, tuple[Any, tuple[str, ...]]]] = {
    "boolean": (False, ("equal", "notEqual")),
    "dateTime": ("", ("after", "before")),
    "number": (
        0,
        ("smaller", "smallerEqual", "equal", "notEqual", "larger", "largerEqual", "isEmpty", "isNotEmpty"),
    ),
    "string": ("", ("equal", "notEqual", *_STRING_OPERATIONS, "regex", "notRegex", "isEmpty", "isNotEmpty")),
}
_ORDERS: Final = {"gt": operator.gt, "lt": operator.lt, "gte": operator.ge, "lte": operator.le}


def if_(builder: N8nNodeBuilder) -> list[ItemList]:
    return _branch_on_condition(builder, ["", "false"])


def filter_(builder: N8nNodeBuilder) -> list[ItemList]:
    return _branch_on_condition(builder, [""])


def _branch_on_condition(builder: N8nNodeBuilder, roles: list[str]) -> list[ItemList]:
    if builder.node.type_version < 2:
        return _route_with_script(
            builder, f"[n8nHeld({builder.script(_rule_of_version_1(builder.parameters))}) ? 0 : 1]", roles
        )
    options_of(builder.parameters, "ignoreCase", "looseTypeValidation")
    rule = _rule(builder, parameter_group(builder.parameters, "conditions"))
    if (native := _native_condition(rule)) and not builder.node.continues_on_error:
        return _filters(builder, builder.inputs[0], [native, f"!({native})"], roles)
    return _route_with_script(builder, f"[n8nHolds({builder.script(rule)}) ? 0 : 1]", roles)


def switch(builder: N8nNodeBuilder) -> list[ItemList]:
    given = builder.parameters
    if builder.node.type_version < 3:
        raise UnsupportedN8nNodeError(
            "Only version 3 of Switch is supported: replace the node with a new one in n8n."
        )
    if choice_parameter(given, "mode", "rules", "expression") == "expression":
        count = int(literal_parameter(given, "numberOutputs", 4))
        return _route_with_script(
            builder, f"n8nOutput({builder.script(given.get('output'))}, {count})", _numbered(count)
        )
    options = options_of(
        given,
        "fallbackOutput",
        "renameFallbackOutput",
        "allMatchingOutputs",
        "ignoreCase",
        "looseTypeValidation",
    )
    rules = [
        _rule(builder, parameter_group(row, "conditions")) for row in parameter_rows(given, "rules", "values")
    ]
    fallback = options.get("fallbackOutput", "none")
    roles = _numbered(len(rules) + (fallback == "extra"))
    if fallback not in ("none", "extra", *range(len(rules))):
        raise UnsupportedN8nNodeError("Its fallback is not one of its outputs.")
    otherwise = [] if fallback == "none" else [len(rules) if fallback == "extra" else int(fallback)]
    to_all = literal_parameter(options, "allMatchingOutputs", False)
    each = [f"({_native_condition(rule)})" for rule in rules]
    if (
        "(None)" not in each
        and isinstance(fallback, str)
        and not to_all
        and not builder.node.continues_on_error
    ):
        first = [
            " && ".join([*[f"!{one}" for one in each[:at]], *each[at : at + 1]]) for at in range(len(roles))
        ]
        if each and is_valid_expression(first[-1]):
            return _filters(builder, builder.inputs[0], first, roles)
    return _route_with_script(
        builder, f"n8nRouted({builder.script(rules)}, {quoted(to_all)}, {otherwise})", roles
    )


def _numbered(count: int) -> list[str]:
    if not 0 < count <= OUTPUTS_MAX:
        raise UnsupportedN8nNodeError(f"It has no outputs, or more than {OUTPUTS_MAX}.")
    return ["", *map(str, range(1, count))]


def _route_with_script(builder: N8nNodeBuilder, outputs: str, roles: list[str]) -> list[ItemList]:
    """Route items with a script. `outputs` is JavaScript that evaluates to the indexes of an item's outputs."""
    if builder.node.continues_on_error:
        builder.report_difference("if a condition raises an error for an item, the execution ends")
    code = f"return n8nEach(input, false, (item, {SCOPE}) =>\n  ({{ ...item, outputs: {outputs} }}));"
    routed = builder.run(code, "ways")
    return _filters(builder, routed, [f"{at} in item.outputs" for at in range(len(roles))], roles)


def _filters(
    builder: N8nNodeBuilder, given: ItemList, conditions: list[str], roles: list[str]
) -> list[ItemList]:
    builder.may_drop = True
    source = given.ends[0][0]
    is_direct_input = builder.ends == ((source, ""),) and given.value in (
        f"node.{source}",
        f"node.{source}.filtered",
    )
    ends = builder.ends if is_direct_input and (builder.steps or given.value == builder.items) else None
    ends = ends or builder.add_expression(builder.items, "items").ends
    made = [
        builder.step("filter", {"condition": condition}, role, after=ends)
        for condition, role in zip(conditions, roles, strict=False)
    ]
    return [ItemList(f"node.{step_id}.filtered", ((step_id, ""),)) for step_id in made]


def _rule(builder: N8nNodeBuilder, given: Tree) -> Tree:
    options, conditions = parameter_group(given, "options"), []
    for row in parameter_rows(given, "conditions"):
        kind = choice_parameter(parameter_group(row, "operator"), "type", *_OPERATIONS)
        operation = choice_parameter(
            parameter_group(row, "operator"), "operation", *_OPERATIONS[kind], *_COMMON_OPERATIONS
        )
        conditions.append((kind, operation, row.get("leftValue", ""), row.get("rightValue", "")))
    strict = choice_parameter(options, "typeValidation", "strict", "loose") == "strict"
    version = literal_parameter(options, "version", 1)
    if version > 3:
        raise UnsupportedN8nNodeError("It is unknown how this version converts types.")
    has_dates = any(kind == "dateTime" for kind, *_ in conditions)
    builder.reads_time |= has_dates
    return {
        **({"instant": RawJavaScript("(value) => n8nInstant(value, $now)")} if has_dates else {}),
        "any": choice_parameter(given, "combinator", "and", "or") == "or",
        "strict": strict,
        "ignoreCase": not literal_parameter(options, "caseSensitive", True),
        "version": version,
        "conditions": conditions,
    }


def _rule_of_version_1(given: Tree) -> Tree:
    conditions = [
        (
            kind,
            choice_parameter(row, "operation", *operations),
            row.get("value1", default),
            row.get("value2", default),
        )
        for kind, (default, operations) in _VERSION_1_OPERATIONS.items()
        for row in parameter_rows(given, "conditions", kind)
    ]
    is_any = (
        literal_parameter(given, "combineOperation", "all") == "any"
        or literal_parameter(given, "combineConditions", "AND") == "OR"
    )
    dates = {"instant": RawJavaScript("n8nEpoch")} if parameter_rows(given, "conditions", "dateTime") else {}
    return {"any": is_any, "conditions": conditions, **dates}


def _native_condition(rule: Tree) -> str | None:
    """Return the rule as a native expression, or None if it needs JavaScript.

    Each condition must compare a field with a literal. As in n8n, a field of the wrong type causes a failure.
    """
    parts = [
        _native_comparison(*condition, ignore_case=rule["ignoreCase"]) for condition in rule["conditions"]
    ]
    if not rule["strict"] or not parts or None in parts:
        return None
    if rule["version"] >= 3 and any(kind == "number" for kind, *_ in rule["conditions"]):
        return None  # From version 3 on, an empty string or list counts as a missing number.
    native = (
        parts[0] if len(parts) == 1 else (" || " if rule["any"] else " && ").join(f"({one})" for one in parts)
    )
    return native if is_valid_expression(f"!({native})") else None


def _native_comparison(kind: str, operation: str, left: Any, right: Any, *, ignore_case: bool) -> str | None:
    field = native_field_access(left)
    if field is None or is_computed(right):
        return None
    right = literal_value(right)
    if kind == "boolean" and operation in ("true", "false"):
        return f"!({field} ?? false)" if operation == "false" else f"({field} ?? false) && true"
    if kind == "number" and type(right) in (int, float) and operation in _SIGNS:
        if operation in _ORDERS and _ORDERS[operation](0, right):
            return None  # n8n treats null as 0, but not a missing field
        beginning = f"isNull({field}) ||" if operation == "notEquals" else f"!isNull({field}) &&"
        return f"{beginning} +{field} {_SIGNS[operation]} {quoted(right)}"
    if kind != "string" or not isinstance(right, str):
        return None
    text = f'lower({field} ?? "")' if ignore_case else f'substring({field} ?? "", 0)'
    other = quoted("" if "mpty" in operation else right.lower() if ignore_case else right)
    if sign := {"empty": "==", "notEmpty": "!=", **_SIGNS}.get(operation):
        return f"{text} {sign} {other}"
    if operation not in _STRING_OPERATIONS:
        return None
    name = operation.removeprefix("not")
    return f"{'' if name == operation else '!'}{name[0].lower()}{name[1:]}({text}, {other})"
