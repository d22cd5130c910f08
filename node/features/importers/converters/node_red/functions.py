"""Converts the nodes that handle one message at a time: change, switch, range, template, function, delay, debug."""

from __future__ import annotations

import re
from typing import Final

from node.features.importers.converters.javascript import escape_double_braces
from node.features.importers.converters.node_red.credentials import (
    mask_credentials,
    mask_property_credentials,
)
from node.features.importers.converters.node_red.node_builder import NodeRedNodeBuilder, WireMessages, literal
from node.features.importers.converters.node_red.nodes import UnsupportedNodeRedError, number_of
from node.features.importers.converters.node_red.values import (
    evaluate_jsonata_values,
    record_env_reads,
    typed_value,
)
from node.features.importers.converters.report import Tree

_NATIVE_RULES_MAX: Final = 12  # Rules within these two limits always fit in one native expression.
_NATIVE_CHARS_MAX: Final = 6000
_NAME: Final = re.compile(r"[A-Za-z_]\w{0,99}", re.ASCII)
_PATH: Final = re.compile(r"\w{1,99}(?:\.\w{1,99}){0,20}", re.ASCII)
_TESTS: Final = frozenset(
    [
        "eq",
        "neq",
        "lt",
        "lte",
        "gt",
        "gte",
        "btwn",
        "cont",
        "regex",
        "true",
        "false",
        "null",
        "nnull",
        "empty",
        "nempty",
        "istype",
        "hask",
        "head",
        "tail",
        "index",
        "jsonata_exp",
        "else",
    ]
)
_NODE_JS_APIS: Final = re.compile(
    r"(?<![\w.$])(?:(?:require|setInterval|import)(?= *\()|(?:Buffer|util)(?=\.\w)|(?<=new )(?:Buffer|URL\w*)\b"
    r"|RED\.(?!util\.(?:cloneMessage|generateId|[gs]etMessageProperty)\b)[\w.]{1,60})"
)
_MILLISECONDS: Final = {
    "millisecond": 1,
    "second": 1000,
    "minute": 60_000,
    "hour": 3_600_000,
    "day": 86_400_000,
}
_PARAMETERS: Final = "msg, node, context, flow, global, env, RED"


def change(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node = builder.node
    old = {
        "t": node.text("action").replace("replace", "set"),
        "p": node.text("property"),
        "to": node.text("to"),
    }
    old |= {"from": node.text("from"), "fromt": "re" if node.is_set("reg") else "str"}
    rules = node.objects("rules") if "rules" in node.fields else [old]
    # A value that was substituted for an environment variable keeps its own type.
    rules = [each if isinstance(each.get("to", ""), str) else each | {"tot": "json"} for each in rules]
    return [apply_change_rules(builder, messages, rules)]


def apply_change_rules(
    builder: NodeRedNodeBuilder, messages: WireMessages, written: list[Tree], role: str = ""
) -> WireMessages:
    """Add the steps that apply rules in the format of the change node.

    A rule that uses JSONata starts a new step, so that it sees the effect of the earlier rules.
    """
    rules = [_rule(builder, each) for each in written]
    if len(rules) <= _NATIVE_RULES_MAX and all(plain := list(map(_native_expression, rules))):
        expression = messages.expression + "".join(f".map(m => merge(m, {{msg: {each}}}))" for each in plain)
        if len(expression) <= _NATIVE_CHARS_MAX:
            return builder.add_expression(role, expression, messages)
    stages: list[list[Tree]] = []
    for rule in rules:
        if not stages or rule.get("to", {}).get("kind") == "jsonata":
            stages.append([])
        stages[-1].append(rule)
    for stage in stages:
        answers = evaluate_jsonata_values(builder, messages, [each["to"] for each in stage if "to" in each])
        (messages,) = builder.script("change", {"rules": stage}, messages, role=role, answers=answers)
    return messages


def switch(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node, rules = builder.node, []
    for each in node.objects("rules"):
        if str(each.get("t")) not in _TESTS:
            raise UnsupportedNodeRedError(f"It has an unsupported rule of type {str(each.get('t'))[:40]}.")
        rule = {"test": each["t"], "ignores_case": bool(each.get("case"))}
        for name, field in (("first", "v"), ("second", "v2")):
            if field in each:
                type = "str" if each["t"] == "istype" else each.get(f"{field}t") or _infer_type(each[field])
                rule[name] = typed_value(builder, type, each[field])
        rules.append(rule)
    subject = typed_value(builder, node.text("propertyType", "msg"), node.text("property", "payload"))
    values = [subject, *(each[name] for each in rules for name in ("first", "second") if name in each)]
    if any(each["kind"] == "prev" for each in values):
        builder.use_context()
    answers = evaluate_jsonata_values(builder, messages, values)
    settings = {"property": subject, "rules": rules, "renumbers": node.is_set("repair")}
    settings["stops_at_first"] = node.text("checkall") == "false"
    return builder.script("switch", settings, messages, outputs=len(rules), answers=answers)


def scale(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node = builder.node
    settings = {
        "property": node.text("property", "payload"),
        "from": [node.number("minin"), node.number("maxin")],
        "to": [node.number("minout"), node.number("maxout")],
        "outside": node.text("action"),
        "rounds": node.is_set("round"),
    }
    return builder.script("range", settings, messages)


def template(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node = builder.node
    text, output, at = node.text("template"), node.text("output", "str"), node.text("field", "payload")
    is_plain = node.text("syntax") == "plain" or (bool(text) and "{{" not in text)
    if is_plain and text and output != "yaml":
        rule = {"t": "set", "p": at, "pt": node.text("fieldType", "msg"), "to": text, "tot": output}
        return [apply_change_rules(builder, messages, [rule])]
    if not is_plain:
        record_mustache_reads(builder, text)
    text = mask_property_credentials(builder, at, text) if at == "url" else text
    target = typed_value(builder, node.text("fieldType", "msg"), at)
    settings = {"template": text, "is_plain": is_plain, "output": output, "at": target}
    (filled,) = builder.script("mustache template", settings, messages)
    return [read_as_yaml(builder, filled, target)] if output == "yaml" else [filled]


def record_mustache_reads(builder: NodeRedNodeBuilder, text: str) -> None:
    """Give the script access to the context and environment variables that a Mustache template reads."""
    if re.search(r"\{\{[#^&{ ]{0,9}(?:flow|global)[.\[]", text):
        builder.use_context()
    if names := re.findall(r"\{\{[#^&{ ]{0,9}env\.(\w+)", text):
        record_env_reads(builder, names)


def read_as_yaml(builder: NodeRedNodeBuilder, messages: WireMessages, target: Tree) -> WireMessages:
    """Parse the `subject` string of each envelope as YAML, and store the result at `target`."""
    builder.report_difference("YAML is read and written as in `parse` and `format`, where a date is a string")
    text = ("text", "expression", {"expression": "item.subject"})
    values = builder.for_each_message(messages, text, ("parse", "parse", {"input_type": "YAML"}))
    return builder.script("answered", {"at": target}, messages, role="read", answers=[values])[0]


def function(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node = builder.node
    body, first = (mask_credentials(builder, node.text(field)) for field in ("func", "initialize"))
    code = re.sub(r"(?m)^[ \t]*//.*", "", f"{body}\n{first}")
    if node.objects("libs"):
        raise UnsupportedNodeRedError("It imports Node.js modules.")
    if found := _NODE_JS_APIS.search(code):
        raise UnsupportedNodeRedError(f"It uses {found[0]}, which is not available in JavaScript steps.")
    if re.search(r"\b(?:context|flow|global)\b", code) or has_code(first):
        builder.use_context()
    if re.search(r"\benv\.get\b", code):
        record_env_reads(builder, re.findall(r"""\benv\.get\(\s*["'](\w+)""", code))
    if has_code(first):
        builder.report_difference("On Start runs before its first message")
    if has_code(node.text("finalize")):
        builder.report_difference("On Stop never runs")
    if node.text("timeout", "0") != "0":
        builder.report_difference("its own timeout is not applied")
    if "node.status" in code:
        builder.report_difference("its status is not shown")
    own = _as_function("onMessage", body) + _as_function("onStart", first if has_code(first) else "")
    outputs = builder.script("function", {}, messages, outputs=len(node.wires or ()), own_code=own)
    if "node.error" in code:
        step = builder.errors[-1].step
        builder.draft.uncaught.append(WireMessages(f"node.{step}.logged", step))
    return [builder.timed(each) for each in outputs] if "setTimeout" in code else outputs


def has_code(text: str) -> bool:
    """Return whether the text has more than `//` comments. Node-RED's editor fills empty fields with one."""
    return any(line.strip() and not line.strip().startswith("//") for line in text.splitlines())


def delay(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node, mode = builder.node, builder.node.text("pauseType", "delay")

    def ms(amount: float, units: str) -> float:
        return amount * _MILLISECONDS.get(node.text(units).removesuffix("s"), 1000)

    has_reset_or_flush = bool({"reset", "flush"} & builder.draft.mentions)
    if has_reset_or_flush:
        builder.report_difference("reset and flush affect only messages in the same execution")
    settings: Tree = {"mode": mode}
    if mode in ("delay", "delayv"):
        settings["wait_ms"] = ms(node.number("timeout"), "timeoutUnits")
    elif mode == "random":
        settings["least_ms"] = ms(node.number("randomFirst"), "randomUnits")
        settings["most_ms"] = ms(node.number("randomLast"), "randomUnits")
    elif mode in ("rate", "queue", "timed") and node.number("rate") > 0:
        settings["interval_ms"] = ms(node.number("nbRateUnits") or 1, "rateUnits") / node.number("rate")
        settings |= {"drops": node.is_set("drop"), "takes_rate": node.is_set("allowrate")}
    else:
        raise UnsupportedNodeRedError("It is neither a delay nor a rate limit above 0.")
    if mode == "delay" and not has_reset_or_flush:
        later = f"{messages.expression}.map(m => merge(m, {{at: m.at + {settings['wait_ms']}}}))"
        return [builder.timed(builder.add_expression("", later, messages))]
    if mode == "rate":
        builder.use_context()
    if mode in ("queue", "timed"):
        builder.report_difference(
            "it holds only the messages of one execution, and its timer starts with the first message"
        )
    passed, dropped = builder.script("delay", settings, messages, outputs=2)
    return [builder.timed(passed), dropped]


def debug(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node = builder.node
    path = node.text("complete", "true" if node.is_set("complete") else "false")
    if not node.is_set("active", default=True):
        builder.report_difference("it is disabled and adds nothing to the result")
        return []
    if node.text("targetType") == "jsonata" or not _PATH.fullmatch(path):
        type = "jsonata" if node.text("targetType") == "jsonata" else "msg"
        messages, path = (
            apply_change_rules(
                builder, messages, [{"t": "set", "p": "payload", "to": path, "tot": type}], "value"
            ),
            "false",
        )
    whole, part = 'omit(m.msg, ["_answered_headers"])', "payload" if path == "false" else path
    value = whole if path == "true" else f"get(m.msg, {literal(part)}, null)"
    builder.draft.debugs.append(
        builder.add_expression("", f"{messages.expression}.map(m => {value})", messages).step
    )
    return []


def _rule(builder: NodeRedNodeBuilder, written: Tree) -> Tree:
    action, path = written.get("t"), str(written.get("p", ""))
    if action not in ("set", "change", "delete", "move") or not path:
        raise UnsupportedNodeRedError(
            "One of its rules has no property, or uses an operation that the change node does not support."
        )
    rule = {"does": action, "at": typed_value(builder, written.get("pt") or "msg", path)}
    if action != "delete":
        to, type = written.get("to"), written.get("tot")
        if action == "move" or (action == "set" and not type and str(to).startswith("msg.")):
            type = type or "msg"
        rule["to"] = typed_value(builder, type, to)
    if action == "set" and rule["to"]["kind"] == "fixed" and rule["at"]["kind"] == "msg":
        rule["to"]["value"] = mask_property_credentials(builder, path, rule["to"]["value"])
    if action == "change":
        rule["is_pattern"] = written.get("fromt") == "re" or bool(written.get("re"))
        rule["from"] = typed_value(builder, written.get("fromt"), written.get("from"))
    return rule


def _native_expression(rule: Tree) -> str:
    """Return a native expression for `m.msg` after the rule, or an empty string if the rule needs a script."""
    at, to = rule["at"], rule.get("to", {})
    if at["kind"] != "msg" or not _NAME.fullmatch(at["value"]) or rule["does"] in ("change", "move"):
        return ""
    name = literal(at["value"])
    without = f"(has(m.msg, {name}) ? omit(m.msg, [{name}]) : m.msg)"
    if rule["does"] == "delete":
        return without
    if to["kind"] == "fixed":
        return f"merge(m.msg, {{{name}: {literal(to['value'])}}})"
    if to == {"kind": "date", "value": ""}:
        return f"merge(m.msg, {{{name}: floor(max(m.at, toEpochMillis(now())))}})"
    if to["kind"] == "msg" and _NAME.fullmatch(to["value"]):
        other = literal(to["value"])
        return f"has(m.msg, {other}) ? merge(m.msg, {{{name}: m.msg[{other}]}}) : {without}"
    return ""


def _infer_type(value: object) -> str:
    """Infer the type of a value, because old files do not specify it."""
    try:
        number_of(value, "")
    except UnsupportedNodeRedError:
        return "str"
    return "num"


def _as_function(name: str, body: str) -> str:
    """Wrap `body` in a function. It starts on the first line, so that errors show the original line numbers."""
    return f"async function {name}({_PARAMETERS}) {{ {escape_double_braces(body)}\n}}\n"
