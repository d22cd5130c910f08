"""Converts Node-RED's typed values to the format of `valueOf` in the scripts.

A typed value is a literal, a property such as `msg.a` or `flow.b`, JSONata, or an environment variable.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final

from node.features.importers.converters.node_red.credentials import has_credential
from node.features.importers.converters.node_red.node_builder import (
    NodeRedNodeBuilder,
    WireMessages,
    as_template,
)
from node.features.importers.converters.node_red.nodes import NodeRedNode, UnsupportedNodeRedError, number_of
from node.features.importers.converters.report import Tree, escape_templates

DEPTH_MAX: Final = 40  # The nesting limit of a literal, because workflows and expressions have depth limits.

_VARIABLE: Final = re.compile(r"\$\{([^{}]+)\}")
_WHOLE_VARIABLE: Final = re.compile(r"\$\{([^{}]+)\}|\$\(([^()]+)\)")
_STORE: Final = re.compile(r"^#:\(\S+?\)::")
_NAMES_MSG: Final = re.compile(r"""(?<![\w'".$])msg(?![\w'"])""")
_LOOK_UP: Final = (
    'function($path, $store) {$reduce($split($path, "."), function($in, $key) {$lookup($in, $key)}, %s)}'
)
_FUNCTIONS: Final = {
    "flowContext": _LOOK_UP % "$flow_",
    "globalContext": _LOOK_UP % "$global_",
    "env": "function($name) {$lookup($merge([$given_env_, $env_]), $name)}",
    "clone": "function($value) {$value}",
}


def typed_value(builder: NodeRedNodeBuilder, type: Any, text: Any) -> Tree:
    """Return a typed value as `{kind, value}`. Raises `UnsupportedNodeRedError`.

    For JSONata, `value` is the expression, until `evaluate_jsonata_values` replaces it with the index of its result.
    """
    text = "" if text is None else text if isinstance(text, str) else json.dumps(text)
    if type in ("flow", "global"):
        builder.use_context()
        is_outer = type == "flow" and text.startswith("$parent.")
        return {
            "kind": "parent" if is_outer else type,
            "value": _STORE.sub("", text).removeprefix("$parent."),
        }
    if type == "date" and text not in ("", "iso", "object") and not text.isdecimal():
        raise UnsupportedNodeRedError("It formats the time with a moment.js pattern.")
    if type == "date" and text == "object":
        builder.report_difference("its date is a string")
    if type == "jsonata" and "$moment" in text:
        raise UnsupportedNodeRedError("Its JSONata calls $moment, which only Node-RED has.")
    if type in ("msg", "date", "jsonata", "prev"):
        return {"kind": type, "value": text}
    if type != "env":
        return {"kind": "fixed", "value": parse_literal(type, text)}
    name = found[1] if (found := _VARIABLE.fullmatch(text)) else text
    if name in builder.env:
        return {"kind": "fixed", "value": builder.env[name]}
    if "${" in name:
        return {
            "kind": "fixed",
            "value": _VARIABLE.sub(lambda each: str(_require_variable(builder.env, each[1])), name),
        }
    record_env_reads(builder, [name])
    return {"kind": "env", "value": name}


def parse_literal(type: Any, text: str) -> Any:
    """Parse a literal of the given Node-RED type. Raises `UnsupportedNodeRedError`."""
    if type in (None, "", "str", "string", "re"):
        return text
    if type == "num":
        return number_of(text, "One of its values")
    if type == "bool":
        return text.lower() == "true"
    if type != "json":
        raise UnsupportedNodeRedError(f"It has a value of the unsupported type {str(type)[:40]}.")
    try:
        value = json.loads(text, parse_constant=number_of_json, parse_float=number_of_json)
    except ValueError, RecursionError:
        raise UnsupportedNodeRedError("One of its values is not valid JSON.") from None
    level = [value]
    for _ in range(DEPTH_MAX):
        level = [x for each in level if isinstance(each, list | dict) for x in _members(each)]
    if level:
        raise UnsupportedNodeRedError(f"One of its values is nested more than {DEPTH_MAX} levels deep.")
    return value


def number_of_json(text: str) -> float:
    return number_of(text, "One of its values")


def record_env_reads(builder: NodeRedNodeBuilder, names: list[str]) -> None:
    builder.uses_env = True
    if missing := sorted(set(names) - builder.env.keys()):
        builder.report_difference(
            f"it reads {', '.join(missing)[:200]} from the input `env`, not from the machine's environment"
        )


def variables_of(holder: NodeRedNode, outer: dict[str, Any]) -> dict[str, Any]:
    """Return `outer` plus the environment variables of a tab, group, subflow or subflow instance.

    Credentials and computed values are left out.
    """
    found = dict(outer)
    for each in holder.objects("env"):
        name, type, value = str(each.get("name")), each.get("type"), each.get("value", "")
        found.pop(name, None)
        try:
            if type == "env":
                found[name] = _require_variable(
                    outer, str(value).removeprefix("${").removesuffix("}").removeprefix("$parent.")
                )
            elif not has_credential(name, value):
                found[name] = parse_literal(type, value if isinstance(value, str) else json.dumps(value))
        except UnsupportedNodeRedError:
            continue
    return found


def substitute_variables(value: Any, env: dict[str, Any], depth: int = 0) -> Any:
    """Replace each field that consists only of `${NAME}` with that variable. Raises `UnsupportedNodeRedError`."""
    if isinstance(value, str) and (found := _WHOLE_VARIABLE.fullmatch(value)):
        return _require_variable(env, found[1] or found[2])
    if isinstance(value, list) and depth < 3:
        return [substitute_variables(each, env, depth + 1) for each in value]
    if isinstance(value, dict) and depth < 3 and "env" not in (value.get("tot"), value.get("vt")):
        return {name: substitute_variables(each, env, depth + 1) for name, each in value.items()}
    return value


def evaluate_jsonata_values(
    builder: NodeRedNodeBuilder, messages: WireMessages, values: list[Tree]
) -> list[WireMessages]:
    """Add steps that evaluate the JSONata values for each message. Return the results, for a script's `answers`."""
    answers: list[WireMessages] = []
    for value in values:
        if value["kind"] == "jsonata":
            text, value["value"] = value["value"], len(answers)
            subject = "{msg: item.msg}" if _NAMES_MSG.search(text) else "item.msg"
            numbers = {
                "I": as_template("item.msg.parts?.index ?? null"),
                "N": as_template("item.msg.parts?.count ?? null"),
            }
            variables = numbers if re.search(r"\$[IN]\b", text) else {}
            answers.append(jsonata(builder, messages, box_result(text), subject, variables))
    return answers


def box_result(expression: str) -> str:
    """Wrap a JSONata expression so that it gives `{value}`, or `{}` for no result, which differs from null."""
    return f'{{"value": ({expression}\n)}}'


def jsonata(
    builder: NodeRedNodeBuilder,
    messages: WireMessages,
    expression: str,
    subject: str,
    variables: Tree | None = None,
) -> WireMessages:
    """Add a step that evaluates JSONata for each message, with Node-RED's extra functions.

    `subject` is an expression for its input, in terms of the envelope `item`.
    """
    variables = dict(variables or {})
    used = [name for name in _FUNCTIONS if f"${name}" in expression]
    for kind in ("flow", "global"):
        if f"{kind}Context" in used:
            builder.use_context()
            builder.report_difference(
                "its JSONata sees the context as it was before the first message of the execution arrived"
            )
            store = json.dumps(builder.stores.get(kind, kind)).replace("{", "\\u007b").replace("}", "\\u007d")
            variables[f"{kind}_"] = as_template(f"{builder.context()}[{store}] ?? fromEntries([])")
    if "env" in used:
        record_env_reads(builder, re.findall(r"""\$env\(\s*["'](\w+)""", expression))
        variables |= {"env_": escape_templates(builder.env), "given_env_": as_template("inputs.env")}
    if used:
        expression = f"({''.join(f'${name} := {_FUNCTIONS[name]}; ' for name in used)}{expression})"
    data = {"expression": re.sub(r"(?<=\{)\{", r"\\u007b", expression), "input": as_template(subject)}
    return builder.for_each_message(
        messages, ("jsonata", "jsonata.run", data | ({"variables": variables} if variables else {}))
    )


def _members(value: list[Any] | Tree) -> list[Any]:
    return list(value.values()) if isinstance(value, dict) else value


def _require_variable(env: dict[str, Any], name: str) -> Any:
    if name not in env:
        raise UnsupportedNodeRedError(
            f"One of its settings is the variable {name[:80]}, whose value is not in the export: replace it "
            "with a literal value."
        )
    return env[name]
