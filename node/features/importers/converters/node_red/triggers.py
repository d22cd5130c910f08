"""Converts the nodes that start a flow: inject, http in and mqtt in. Each trigger is written to a schedule file."""

from __future__ import annotations

import math
import re
from typing import Final

from node.features.importers.converters.node_red.functions import apply_change_rules
from node.features.importers.converters.node_red.network import broker_connection
from node.features.importers.converters.node_red.node_builder import (
    NodeRedNodeBuilder,
    WireMessages,
    as_template,
)
from node.features.importers.converters.node_red.nodes import UnsupportedNodeRedError
from node.features.importers.converters.report import ImportPrerequisite, Tree

INITIAL_MESSAGES: Final = WireMessages('[{at: toEpochMillis(now()), order: "", msg: {_msgid: execution.id}}]')
"""The input of a start node: one message that has only an id."""

# Queue runs, because Node-RED never skips a message while it processes another.
_RUNS_MAX: Final = {"max": 100, "on_full": "queue"}
_FORMATS: Final = {"auto-detect": "auto", "json": "json", "buffer": "bytes", "base64": "bytes"}


def inject(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node = builder.node
    own = {
        "payload": (node.fields.get("payload"), node.text("payloadType")),
        "topic": (node.text("topic"), "str"),
    }
    props = node.objects("props") if "props" in node.fields else [{"p": "payload"}, {"p": "topic"}]
    rules = []
    for each in props:
        name = str(each.get("p") or "")
        value, type = (each.get("v"), each.get("vt")) if "v" in each or name not in own else own[name]
        if name and (value or type != "jsonata"):
            rules.append({"t": "set", "p": name, "to": value, "tot": type or "str"})
    sent = apply_change_rules(builder, messages, rules)
    if node.is_set("once"):
        builder.report_difference("nothing starts it when it is registered")
    if (seconds := node.number("repeat")) > 0:
        minutes = math.ceil(seconds / 60)
        if seconds != minutes * 60:
            builder.report_difference(f"its schedule counts whole minutes, so it runs every {minutes * 60} s")
        _schedule(builder, "schedule", {"when": {"every": f"{minutes}m"}}, f"every {minutes} min")
    elif fields := node.text("crontab").split():
        if len(fields) not in (5, 6):
            raise UnsupportedNodeRedError("Its crontab has neither five nor six fields.")
        builder.report_difference(
            "its times are in UTC until the schedule sets a time zone"
            + ", and have no seconds" * (len(fields) - 5)
        )
        _schedule(
            builder,
            "schedule",
            {"when": {"cron": " ".join(fields[-5:])}},
            f"at {' '.join(fields[-5:])[:100]}",
        )
    return [sent]


def http_in(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node = builder.node
    if node.is_set("upload"):
        raise UnsupportedNodeRedError("It accepts file uploads.")
    method, params = node.text("method", "get").upper(), re.findall(r":(\w+)", node.text("url"))
    builder.report_difference("it becomes a webhook, which has its own URL and accepts only POST")
    if params:
        builder.report_difference("its path parameters are read from the query string")
    builder.draft.flow.tree["inputs"] = {
        "request": {"type": "object", "default": {}, "title": "method, headers, query, body"}
    }
    schedule = {"when": {"hook": True, "answer": True}, "inputs": {"request": as_template("schedule.event")}}
    _schedule(
        builder, "trigger", schedule, f"through a webhook, instead of {method[:10]} {node.text('url')[:200]}"
    )
    more = {"request": as_template("inputs.request")}
    return builder.script("http_in", {"method": method, "params": params}, messages, more=more)


def mqtt_in(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node, kind = builder.node, builder.node.text("datatype", "utf8")
    if not node.text("topic") or node.number("inputs"):
        raise UnsupportedNodeRedError("Its topics are set by messages.")
    builder.report_difference(
        "each message except a retained one starts an execution, and msg has only topic, payload and retain"
    )
    builder.draft.flow.tree["inputs"] = {
        "topic": {"type": "string", "default": node.text("topic")},
        "payload": {"type": "any"},
        "retain": {"type": "boolean", "default": False},
    }
    trigger = {
        "connection": broker_connection(builder),
        "topic": node.text("topic"),
        "format": _FORMATS.get(kind, "text"),
    }
    inputs = {"topic": "topic", "payload": "value", "retain": "retained"}
    schedule: Tree = {"when": {"mqtt.messages": trigger}}
    schedule["inputs"] = {name: as_template(f"schedule.event.{field}") for name, field in inputs.items()}
    _schedule(builder, "trigger", schedule, f"for each message on {node.text('topic')[:200]}")
    builder.prerequisites.append(
        ImportPrerequisite("package", "thaiyyal-mqtt", "It has the trigger mqtt.messages.")
    )
    payload = "base64(inputs.payload)" if kind == "base64" else "inputs.payload ?? null"
    msg = f"{{topic: inputs.topic, payload: {payload}, retain: inputs.retain}}"
    return [
        builder.add_expression(
            "", f"{messages.expression}.map(m => merge(m, {{msg: merge(m.msg, {msg})}}))", messages
        )
    ]


def _schedule(builder: NodeRedNodeBuilder, kind: str, schedule: Tree, when: str) -> None:
    whole, about = schedule | {"concurrency": _RUNS_MAX}, f"It starts the workflow {when}."
    builder.prerequisites.append(builder.draft.flow.schedule(whole, about, is_trigger=kind == "trigger"))
