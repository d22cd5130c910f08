"""Converts the nodes that parse and serialize data: json, csv, xml and yaml."""

from __future__ import annotations

from node.features.importers.converters.node_red.functions import read_as_yaml
from node.features.importers.converters.node_red.node_builder import (
    NodeRedNodeBuilder,
    WireMessages,
    as_template,
)
from node.features.importers.converters.node_red.values import typed_value


def json(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node, checks = builder.node, "schema" in builder.draft.mentions
    settings = {"property": node.text("property", "payload"), "to": node.text("action"), "checks": checks}
    (converted,) = builder.script("json", settings | {"indent": 4 if node.is_set("pretty") else 0}, messages)
    if not checks:
        return [converted]
    builder.report_difference(
        "msg.schema is checked by `schema_validator`, whose error messages are different"
    )
    value = ("value", "expression", {"expression": "item.subject"})
    verdicts = builder.for_each_message(
        converted, value, ("check", "schema_validator", {"schema": as_template("item.schema")})
    )
    return builder.script("checked", {}, converted, role="checked", answers=[verdicts])


def csv(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node, is_rfc = builder.node, builder.node.text("spec") == "rfc"
    settings = {
        "is_rfc": is_rfc,
        "between": node.with_escapes("sep", ","),
        "line_end": node.with_escapes("ret", "\r\n" if is_rfc else "\n"),
        "columns": node.text("temp"),
        "skip": node.number("skip"),
        "header_in": node.is_set("hdrin"),
        "header_out": node.text("hdrout", "all" if node.is_set("hdrout") else "none"),
        "as_array": node.text("multi", "one") != "one",
        "reads_numbers": node.is_set("strings", default=True),
        "keeps_empty": node.is_set("include_empty_strings"),
        "keeps_null": node.is_set("include_null_values"),
    }
    if settings["header_out"] == "once":
        builder.use_context()
    return builder.script("csv", settings, messages)


def xml(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node = builder.node
    keys = {
        name: node.text(field)
        for name, field in (("attrkey", "attr"), ("charkey", "chr"))
        if node.text(field)
    }
    if "options" in builder.draft.mentions:
        builder.report_difference("it supports the common msg.options and fails on any others")
    return builder.script("xml", {"property": node.text("property", "payload"), "keys": keys}, messages)


def yaml(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    target = typed_value(builder, "msg", builder.node.text("property", "payload"))
    texts, values, others = builder.script("yaml", {"property": target["value"]}, messages, outputs=3)
    read = read_as_yaml(builder, texts, target)
    value = ("value", "expression", {"expression": "item.subject"})
    answers = [builder.for_each_message(values, value, ("format", "format", {"output_type": "YAML"}))]
    (written,) = builder.script("answered", {"at": target}, values, role="written", answers=answers)
    return [builder.merge([read, written, others], "sends")]
