"""The editor's typed values (a text, `msg.a`, `flow.b`, JSONata, a variable), as `valueOf` of the scripts takes
them."""

from __future__ import annotations

import json
import re
from typing import Any, Final

from workflow.importing.node_red.keys import is_key
from workflow.importing.node_red.nodes import Node, Unfit, number_of
from workflow.importing.node_red.writing import Letters, Site, filled
from workflow.importing.report import Tree, as_written

DEPTH_MAX: Final = 40  # of a value that is written out: a workflow, and an expression, have a bound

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


def typed(site: Site, type: Any, text: Any) -> Tree:
    """One of JSONata has its text as `value`, until `asked` has put the number of its answer there. Raises Unfit."""
    text = "" if text is None else text if isinstance(text, str) else json.dumps(text)
    if type in ("flow", "global"):
        site.keeps()
        is_outer = type == "flow" and text.startswith("$parent.")
        return {
            "kind": "parent" if is_outer else type,
            "value": _STORE.sub("", text).removeprefix("$parent."),
        }
    if type == "date" and text not in ("", "iso", "object") and not text.isdecimal():
        raise Unfit("It writes the time by a pattern of moment.js.")
    if type == "date" and text == "object":
        site.differs("its date is a text")
    if type == "jsonata" and "$moment" in text:
        raise Unfit("Its JSONata calls $moment, which only Node-RED has.")
    if type in ("msg", "date", "jsonata", "prev"):
        return {"kind": type, "value": text}
    if type != "env":
        return {"kind": "fixed", "value": fixed(type, text)}
    name = found[1] if (found := _VARIABLE.fullmatch(text)) else text
    if name in site.env:
        return {"kind": "fixed", "value": site.env[name]}
    if "${" in name:
        return {"kind": "fixed", "value": _VARIABLE.sub(lambda each: str(_known(site.env, each[1])), name)}
    reads_env(site, [name])
    return {"kind": "env", "value": name}


def fixed(type: Any, text: str) -> Any:
    """Raises Unfit."""
    if type in (None, "", "str", "string", "re"):
        return text
    if type == "num":
        return number_of(text, "One of its values")
    if type == "bool":
        return text.lower() == "true"
    if type != "json":
        raise Unfit(f"It has a value of the type {str(type)[:40]}.")
    try:
        value = json.loads(text, parse_constant=number_of_json, parse_float=number_of_json)
    except (ValueError, RecursionError):
        raise Unfit("One of its values is no JSON.") from None
    level = [value]
    for _ in range(DEPTH_MAX):
        level = [x for each in level if isinstance(each, list | dict) for x in _members(each)]
    if level:
        raise Unfit(f"One of its values is nested more than {DEPTH_MAX} levels deep.")
    return value


def number_of_json(text: str) -> float:
    return number_of(text, "One of its values")


def reads_env(site: Site, names: list[str]) -> None:
    site.uses_env = True
    if missing := sorted(set(names) - site.env.keys()):
        site.differs(f"it takes {', '.join(missing)[:200]} from the input `env`, and not from the machine")


def variables_of(holder: Node, outer: dict[str, Any]) -> dict[str, Any]:
    """`outer`, with those of a tab, group, subflow or instance. Credentials, and what is computed, are left out."""
    found = dict(outer)
    for each in holder.objects("env"):
        name, type, value = str(each.get("name")), each.get("type"), each.get("value", "")
        found.pop(name, None)
        try:
            if type == "env":
                found[name] = _known(
                    outer, str(value).removeprefix("${").removesuffix("}").removeprefix("$parent.")
                )
            elif not is_key(name, value):
                found[name] = fixed(type, value if isinstance(value, str) else json.dumps(value))
        except Unfit:
            continue
    return found


def with_variables(value: Any, env: dict[str, Any], depth: int = 0) -> Any:
    """A field that is nothing but `${NAME}` stands for that variable. Raises Unfit."""
    if isinstance(value, str) and (found := _WHOLE_VARIABLE.fullmatch(value)):
        return _known(env, found[1] or found[2])
    if isinstance(value, list) and depth < 3:
        return [with_variables(each, env, depth + 1) for each in value]
    if isinstance(value, dict) and depth < 3 and "env" not in (value.get("tot"), value.get("vt")):
        return {name: with_variables(each, env, depth + 1) for name, each in value.items()}
    return value


def asked(site: Site, given: Letters, values: list[Tree]) -> list[Letters]:
    """Lets those of JSONata be evaluated for each message, and gives the `answers` of the script that has them."""
    answers: list[Letters] = []
    for value in values:
        if value["kind"] == "jsonata":
            text, value["value"] = value["value"], len(answers)
            subject = "{msg: item.msg}" if _NAMES_MSG.search(text) else "item.msg"
            numbers = {
                "I": filled("item.msg.parts?.index ?? null"),
                "N": filled("item.msg.parts?.count ?? null"),
            }
            variables = numbers if re.search(r"\$[IN]\b", text) else {}
            answers.append(jsonata(site, given, boxed(text), subject, variables))
    return answers


def boxed(expression: str) -> str:
    """As `{value}`, or `{}` where there is none, which is not null."""
    return f'{{"value": ({expression}\n)}}'


def jsonata(
    site: Site, given: Letters, expression: str, subject: str, variables: Tree | None = None
) -> Letters:
    """With the functions that Node-RED adds. `subject`: an expression of the letter `item`."""
    variables = dict(variables or {})
    used = [name for name in _FUNCTIONS if f"${name}" in expression]
    for kind in ("flow", "global"):
        if f"{kind}Context" in used:
            site.keeps()
            site.differs(
                "its JSONata sees the context as it was before the first message of the execution came"
            )
            store = json.dumps(site.stores.get(kind, kind)).replace("{", "\\u007b").replace("}", "\\u007d")
            variables[f"{kind}_"] = filled(f"{site.context()}[{store}] ?? fromEntries([])")
    if "env" in used:
        reads_env(site, re.findall(r"""\$env\(\s*["'](\w+)""", expression))
        variables |= {"env_": as_written(site.env), "given_env_": filled("inputs.env")}
    if used:
        expression = f"({''.join(f'${name} := {_FUNCTIONS[name]}; ' for name in used)}{expression})"
    data = {"expression": re.sub(r"(?<=\{)\{", r"\\u007b", expression), "input": filled(subject)}
    return site.each(
        given, ("jsonata", "jsonata.run", data | ({"variables": variables} if variables else {}))
    )


def _members(value: list[Any] | Tree) -> list[Any]:
    return list(value.values()) if isinstance(value, dict) else value


def _known(env: dict[str, Any], name: str) -> Any:
    if name not in env:
        raise Unfit(
            f"One of its settings is the variable {name[:80]}, whose value does not come along: write it out."
        )
    return env[name]
