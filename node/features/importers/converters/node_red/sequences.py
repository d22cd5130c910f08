"""Converts the nodes that work on message sequences: split, join, sort and batch."""

from __future__ import annotations

from node.features.importers.converters.node_red.node_builder import NodeRedNodeBuilder, WireMessages
from node.features.importers.converters.node_red.nodes import UnsupportedNodeRedError
from node.features.importers.converters.node_red.values import (
    box_result,
    evaluate_jsonata_values,
    jsonata,
    typed_value,
)
from node.features.importers.converters.report import Tree


def split(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node = builder.node
    if node.text("spltType") == "bin":
        raise UnsupportedNodeRedError("It splits by bytes.")
    settings = {
        "property": node.text("property", "payload"),
        "between": node.with_escapes("splt", "\\n"),
        "length": _count(builder, "splt") if node.text("spltType") == "len" else None,
        "elements": _count(builder, "arraySplt"),
        "key_to": node.text("addname"),
        "is_stream": node.is_set("stream"),
    }
    if node.is_set("stream"):
        builder.use_context()
    return builder.script("split", settings, messages)


def join(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node, mode = builder.node, builder.node.text("mode", "auto")
    if mode in ("auto", "reduce"):
        _report_partial_sequences(builder)
    if mode == "auto":
        return builder.script("join", {"mode": mode}, messages)
    if mode == "reduce":
        return [_reduce(builder, messages)]
    if node.text("build") == "buffer" or (node.text("build"), node.text("joinerType")) == ("string", "bin"):
        raise UnsupportedNodeRedError("It joins bytes.")
    takes_whole = node.text("propertyType") == "full"
    settings = {
        "mode": mode,
        "builds": node.text("build", "array"),
        "property": "payload" if takes_whole else node.text("property", "payload"),
        "takes_whole": takes_whole,
        "key": node.text("key", "topic"),
        "between": node.with_escapes("joiner"),
        "count": node.number("count"),
        "count_is_open": node.fields.get("count") == "",
        "uses_parts": node.is_set("useparts", default=True),
        "accumulates": node.is_set("accumulate"),
        "timeout_ms": node.number("timeout") * 1000,
    }
    if not settings["timeout_ms"]:
        builder.use_context()
        return builder.script("join", settings, messages)
    builder.report_difference("with a timeout, it joins only messages from the same execution")
    return [builder.timed(each) for each in builder.script("join", settings, messages)]


def sort(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node = builder.node
    settings: Tree = {
        "descends": node.text("order", "ascending") != "ascending",
        "as_numbers": node.is_set("as_num"),
    }
    if node.text("targetType") != "msg":
        _report_partial_sequences(builder)
        type = "jsonata" if node.text("seqKeyType") == "jsonata" else "msg"
        key = typed_value(builder, type, node.text("seqKey", "payload"))
        return builder.script(
            "sort",
            settings | {"key": key},
            messages,
            answers=evaluate_jsonata_values(builder, messages, [key]),
        )
    settings["property"] = node.text("target", "payload")
    if node.text("msgKeyType") != "jsonata":
        return builder.script("sort", settings, messages)
    key_of = box_result(typed_value(builder, "jsonata", node.text("msgKey"))["value"])
    (arrays,) = builder.script("elements", {"property": settings["property"]}, messages, role="array")
    keys = jsonata(builder, arrays, f"[$map(all, function($each) {{$each.{key_of}}})]", "item.subject")
    return builder.script("sort", settings, arrays, answers=[keys])


def batch(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node, mode = builder.node, builder.node.text("mode", "count")
    if mode == "interval":
        builder.report_difference(
            "it groups the messages of one execution, starting with the first, and never sends an empty "
            "sequence"
        )
        settings: Tree = {"mode": mode, "interval_ms": _count(builder, "interval") * 1000}
        return [builder.timed(each) for each in builder.script("batch", settings, messages)]
    if mode == "concat":
        settings = {"topics": [str(each.get("topic")) for each in node.objects("topics")]}
    else:
        settings = {"count": _count(builder, "count"), "overlap": node.number("overlap")}
        settings["ends_with_sequence"] = node.is_set("honourParts")
        if not 0 <= settings["overlap"] < settings["count"]:
            raise UnsupportedNodeRedError("Its overlap is not less than its count.")
    builder.use_context()
    return builder.script("batch", settings | {"mode": mode}, messages)


def _report_partial_sequences(builder: NodeRedNodeBuilder) -> None:
    """Report a difference if the flow sets `msg.parts` itself, because such a sequence can span executions."""
    if "parts" in builder.draft.mentions:
        builder.report_difference("it handles a sequence only if all of its messages arrive in one execution")


def _reduce(builder: NodeRedNodeBuilder, messages: WireMessages) -> WireMessages:
    node = builder.node
    step, last = (
        typed_value(builder, "jsonata", node.text(name, "$A"))["value"]
        for name in ("reduceExp", "reduceFixup")
    )
    is_computed = node.text("reduceInitType") == "jsonata"
    first = typed_value(builder, node.text("reduceInitType"), node.text("reduceInit"))
    settings = {
        "first": {"kind": "fixed"} if is_computed else first,
        "is_reversed": node.is_set("reduceRight"),
    }
    whole, single = builder.script("gather", settings, messages, role="sequences", outputs=2)
    expression = (
        "($N := $count(all); $A := $reduce(all, function($before, $each) "
        f"{{($A := $before.value; $I := $each.parts.index; $each.{box_result(step)})}}, "
        f"{box_result(first['value'] if is_computed else 'first')}).value; {box_result(last)})"
    )
    rule = {
        "does": "set",
        "at": typed_value(builder, "msg", "payload"),
        "to": {"kind": "jsonata", "value": 0},
    }
    answers = [jsonata(builder, whole, expression, "item.subject")]
    return builder.merge(
        [*builder.script("change", {"rules": [rule]}, whole, answers=answers), single], "sends"
    )


def _count(builder: NodeRedNodeBuilder, field: str) -> float:
    if (count := builder.node.number(field, 1)) <= 0:
        raise UnsupportedNodeRedError(f"Its field {field} is not greater than 0.")
    return count
