"""Nodes at which a flow begins: inject, http in, mqtt in. What sets them off is a schedule, in a file of its own."""

from __future__ import annotations

import math
import re
from typing import Final

from workflow.importing.node_red.functions import changed
from workflow.importing.node_red.network import broker_of
from workflow.importing.node_red.nodes import Unfit
from workflow.importing.node_red.writing import Letters, Site, filled
from workflow.importing.report import ToMake, Tree

FIRST: Final = Letters('[{at: toEpochMillis(now()), order: "", msg: {_msgid: execution.id}}]')
"""What a start gets."""

_RUNS_MAX: Final = {"max": 100, "on_full": "queue"}  # Node-RED skips no message while another is under way
_FORMATS: Final = {"auto-detect": "auto", "json": "json", "buffer": "bytes", "base64": "bytes"}


def inject(site: Site, given: Letters) -> list[Letters]:
    node = site.node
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
    sent = changed(site, given, rules)
    if node.is_set("once"):
        site.differs("nothing starts it when it is registered")
    if (seconds := node.number("repeat")) > 0:
        minutes = math.ceil(seconds / 60)
        if seconds != minutes * 60:
            site.differs(f"its schedule counts whole minutes, so it runs every {minutes * 60} s")
        _schedule(site, "schedule", {"when": {"every": f"{minutes}m"}}, f"every {minutes} min")
    elif fields := node.text("crontab").split():
        if len(fields) not in (5, 6):
            raise Unfit("Its crontab has neither five nor six fields.")
        site.differs(
            "its times are in UTC until the schedule names a zone"
            + ", and have no seconds" * (len(fields) - 5)
        )
        _schedule(
            site, "schedule", {"when": {"cron": " ".join(fields[-5:])}}, f"at {' '.join(fields[-5:])[:100]}"
        )
    return [sent]


def http_in(site: Site, given: Letters) -> list[Letters]:
    node = site.node
    if node.is_set("upload"):
        raise Unfit("It takes uploads.")
    method, params = node.text("method", "get").upper(), re.findall(r":(\w+)", node.text("url"))
    site.differs("it is a hook, which has an address of its own and takes only POST")
    if params:
        site.differs("the parameters of its path come from the query")
    site.sheet.flow.tree["inputs"] = {
        "request": {"type": "object", "default": {}, "title": "method, headers, query, body"}
    }
    schedule = {"when": {"hook": True, "answer": True}, "inputs": {"request": filled("schedule.event")}}
    _schedule(site, "trigger", schedule, f"by a hook, in the place of {method[:10]} {node.text('url')[:200]}")
    more = {"request": filled("inputs.request")}
    return site.script("http_in", {"method": method, "params": params}, given, more=more)


def mqtt_in(site: Site, given: Letters) -> list[Letters]:
    node, kind = site.node, site.node.text("datatype", "utf8")
    if not node.text("topic") or node.number("inputs"):
        raise Unfit("Its topics are given by messages.")
    site.differs(
        "each message starts an execution, retained ones do not, and msg has only topic, payload and retain"
    )
    site.sheet.flow.tree["inputs"] = {
        "topic": {"type": "string", "default": node.text("topic")},
        "payload": {"type": "any"},
        "retain": {"type": "boolean", "default": False},
    }
    trigger = {
        "connection": broker_of(site),
        "topic": node.text("topic"),
        "format": _FORMATS.get(kind, "text"),
    }
    inputs = {"topic": "topic", "payload": "value", "retain": "retained"}
    schedule: Tree = {"when": {"mqtt.messages": trigger}}
    schedule["inputs"] = {name: filled(f"schedule.event.{field}") for name, field in inputs.items()}
    _schedule(site, "trigger", schedule, f"for each message of {node.text('topic')[:200]}")
    site.to_make.append(ToMake("package", "thaiyyal-mqtt", "It has the trigger mqtt.messages."))
    payload = "base64(inputs.payload)" if kind == "base64" else "inputs.payload ?? null"
    msg = f"{{topic: inputs.topic, payload: {payload}, retain: inputs.retain}}"
    return [site.computed("", f"{given.expression}.map(m => merge(m, {{msg: merge(m.msg, {msg})}}))", given)]


def _schedule(site: Site, kind: str, schedule: Tree, when: str) -> None:
    whole, about = schedule | {"concurrency": _RUNS_MAX}, f"It starts the workflow {when}."
    site.to_make.append(site.sheet.flow.schedule(whole, about, is_trigger=kind == "trigger"))
