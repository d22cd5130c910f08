"""Flows that cover features missing from Node-RED's examples. Their inject nodes are triggered in the listed order."""

from __future__ import annotations

import json
from typing import Any

Node = dict[str, Any]
SERVER = "http://localhost:1880"


def node(id: str, type: str, *outputs: str, **fields: Any) -> Node:
    """Return a node. Each of `outputs` is a space-separated list of the IDs that it is wired to."""
    return {"id": id, "type": type, "z": "tab", "wires": [each.split() for each in outputs], **fields}


def inject(id: str, to: str, payload: Any, **more: Any) -> Node:
    props = [
        {"p": name, "v": json.dumps(each), "vt": "json"}
        for name, each in {"payload": payload, **more}.items()
    ]
    return node(id, "inject", to, props=props)


def debug(id: str, complete: str = "payload", **fields: Any) -> Node:
    return node(id, "debug", **{"active": True, "complete": complete, **fields})


def function(id: str, code: str, *outputs: str, **fields: Any) -> Node:
    return node(id, "function", *outputs, func=code, outputs=len(outputs), **fields)


def rule(path: str, to: str, type: str = "str", does: str = "set", **more: Any) -> Node:
    return {"t": does, "p": path, "pt": "msg", "to": to, "tot": type, **more}


def row(*parts: tuple[str, Node], payload: Any, complete: str = "payload", **more: Any) -> list[Node]:
    """Return a linear flow from an inject node, through the given (type, fields) nodes, to a debug node."""
    ids = [f"n{at}" for at in range(len(parts))] + ["out"]
    between = [node(ids[at], type, ids[at + 1], **fields) for at, (type, fields) in enumerate(parts)]
    return [inject("in", ids[0], payload, **more), *between, debug("out", complete)]


def delay(milliseconds: int) -> Node:
    return {"pauseType": "delay", "timeout": str(milliseconds), "timeoutUnits": "milliseconds"}


SPLIT = ("split", {"splt": "\\n", "arraySplt": 1})
_TESTS = [
    *({"t": test} for test in ("true", "null", "nnull", "empty", "nempty")),
    {"t": "eq", "v": "5", "vt": "str"},
    {"t": "btwn", "v": "9", "vt": "num", "v2": "5", "v2t": "num"},
    {"t": "regex", "v": "^AB", "vt": "str", "case": True},
    {"t": "cont", "v": "b", "vt": "str"},
    {"t": "istype", "v": "object", "vt": "object"},
    {"t": "hask", "v": "a", "vt": "str"},
    {"t": "tail", "v": "2", "vt": "num"},
    {"t": "neq", "v": "", "vt": "prev"},
    {"t": "else"},
]
_TABLE = 'name;n;note\r\n"a;b";01;"say ""hi"""\r\nc;-1.5e2;\r\n\r\nd;;"two\nlines"\r\n'
_CSV = {"sep": ";", "hdrin": True, "multi": "mult", "include_null_values": True}

FLOWS: dict[str, list[Node]] = {
    "branches meet in the order of their messages": [
        inject("in", "parts", [1, 2, 3, 4]),
        node("parts", "split", "odd", **SPLIT[1]),
        function("odd", "return msg.payload % 2 ? [msg, null] : [null, msg]", "a", "b"),
        function("a", "msg.payload *= 10; return msg", "both"),
        function("b", "msg.payload *= -1; return msg.payload < -2 ? null : msg", "both"),
        node("both", "junction", "out off"),
        node("off", "change", "out", rules=[], d=True),
        debug("out"),
        debug("quiet", active=False),
    ],
    "a delayed message comes after a later one": [
        inject("in", "slow quick", "x"),
        node("slow", "delay", "late", **delay(100)),
        node("late", "change", "out", rules=[rule("payload", "late")]),
        function("quick", "setTimeout(() => node.send({payload: 'soon'}), 5); return msg", "out"),
        debug("out"),
    ],
    "every kind of rule": [
        inject("in", "parts", [True, None, "", "abc", 5, 5, {"a": 1}, [], 7.5]),
        node("parts", "split", "which", **SPLIT[1]),
        node("which", "switch", *(f"out{at}" for at in range(len(_TESTS))), property="payload", rules=_TESTS),
        *(debug(f"out{at}") for at in range(len(_TESTS))),
    ],
    "changes of nested properties": row(
        (
            "change",
            {
                "rules": [
                    rule('a.list[1]["b c"]', "{{ inputs.x }}"),
                    rule("a.list[0]", "0", "num"),
                    rule("payload.text", "<$1>", does="change", **{"from": "(o+)", "fromt": "re"}),
                    rule("payload.n", "true", "bool", does="change", **{"from": "3", "fromt": "num"}),
                    rule("payload.list[0]", "", does="delete"),
                    rule("picked", "payload[msg.topic]", "msg"),
                    rule("payload", "payload.inner", "msg", does="move"),
                    rule("gone", "nothing", "jsonata"),
                    rule("old", "[msg.topic]", "jsonata"),
                ]
            },
        ),
        payload={"text": "foo bor", "n": 3, "list": [1, 2]},
        complete="true",
        topic="text",
        gone=1,
    ),
    "braces stay text": row(
        ("function", {"func": "msg.payload += '{{ inputs.x }}'; return msg", "outputs": 1}),
        ("change", {"rules": [rule("payload", "payload & '{{ node.y }}'", "jsonata")]}),
        payload="{{ secrets.A }}{{{",
    ),
    "mustache": row(
        (
            "template",
            {
                "template": "{{topic}} {{{topic}}}\n  {{#payload.rows}}\n{{n}}{{^n}}none{{/n}}"
                " of {{topic}}\n  {{/payload.rows}}\n"
                "{{#payload.tags}}{{.}},{{/payload.tags}}{{missing.deep}}{{=<% %>=}} <%payload.tags.1%> {{x}}"
            },
        ),
        payload={"rows": [{"n": 1}, {"n": 0}], "tags": ["a", "b"]},
        topic="<a/>",
    ),
    "splits within splits are joined again": row(
        SPLIT,
        SPLIT,
        ("join", {"mode": "auto"}),
        ("join", {"mode": "auto"}),
        payload={"a": "x\ny", "b": [1, 2]},
        complete="true",
    ),
    "a table with quotes": row(("csv", _CSV), ("csv", {"hdrout": "all"}), payload=_TABLE, complete="true"),
    "a table by the RFC": row(
        ("csv", _CSV | {"spec": "rfc"}), ("csv", {"hdrout": "all", "spec": "rfc"}), payload=_TABLE
    ),
    "XML there and back": [
        inject(
            "in",
            "read",
            '<?xml version="1.0"?>\n<a id="1 &amp; 2"><!-- no -->'
            '<b>x &lt; y</b><b k="v">z</b><c/><d><![CDATA[<e>]]></d></a>',
        ),
        node("read", "xml", "value write"),
        node("write", "xml", "out"),
        debug("value"),
        debug("out"),
    ],
    "errors go to the catch that wants them": [
        inject("in", "parts", [1, 2, 3]),
        node("parts", "split", "picky other", **SPLIT[1]),
        function("picky", "if (msg.payload == 2) throw new Error('two'); return msg", "out", name="picky"),
        function("other", "if (msg.payload == 3) node.error('three', msg)"),
        node("near", "catch", "caught", scope=["picky"]),
        node("rest", "catch", "left", scope=None, uncaught=True),
        debug("out"),
        debug("caught", "true"),
        debug("left", "error.message"),
    ],
    "an error that nothing catches ends one message": row(SPLIT, ("json", {}), payload=["[1]", "{", "2"]),
    "subflows have variables, context and outputs of their own": [
        {
            "id": "tab",
            "type": "tab",
            "label": "Shop",
            "env": [{"name": "UNIT", "type": "str", "value": "kg"}],
        },
        {
            "id": "times",
            "type": "subflow",
            "name": "times",
            "in": [{"wires": [{"id": "multiply"}]}],
            "out": [{"wires": [{"id": "label", "port": 0}]}, {"wires": [{"id": "times", "port": 0}]}],
            "env": [{"name": "BY", "type": "num", "value": "2"}],
        },
        function(
            "multiply",
            "if (msg.payload > 50) throw 'big'; flow.set('n', (flow.get('n') ?? 0) + 1);"
            "msg.payload = msg.payload * env.get('BY') + flow.get('n'); return msg",
            "label",
            z="times",
        ),
        node("label", "change", "", z="times", rules=[rule("unit", "UNIT", "env"), rule("by", "${BY}")]),
        inject("in", "double", 3),
        inject("big", "double", 60),
        node("double", "subflow:times", "tenfold", "same"),
        node("tenfold", "subflow:times", "out", "", env=[{"name": "BY", "type": "num", "value": "10"}]),
        node("all", "catch", "caught", scope=None),
        debug("out", "true"),
        debug("same"),
        debug("caught", "error.message"),
    ],
    "each link call gets its own answer": [
        inject("in", "first", 1),
        node("first", "link call", "second", links=["entry"], timeout="5"),
        node("second", "link call", "out", links=["entry"], timeout="5"),
        node("entry", "link in", "add", links=[]),
        function("add", "msg.payload += 1; return msg", "back"),
        node("back", "link out", mode="return", links=[]),
        debug("out"),
    ],
    "context and half a join outlast an execution": [
        inject("left", "pair", 1, topic="left"),
        inject("right", "pair", 2, topic="right"),
        node("pair", "join", "count", mode="custom", build="object", count="2"),
        function(
            "count",
            "flow.set('n', (flow.get('n') ?? 0) + 1);"
            "context.own = (context.own ?? 0) + 10; msg.payload.own = context.own; return msg",
            "say",
        ),
        node("say", "change", "out", rules=[rule("payload.n", "$flowContext('n')", "jsonata")]),
        debug("out"),
    ],
    "a rate drops what comes too soon": row(
        SPLIT,
        ("delay", {"pauseType": "rate", "rate": "1", "rateUnits": "hour", "drop": True}),
        payload=[1, 2],
    ),
    "requests": [
        inject("in", "post get missing", {"a": [1]}, topic="7", headers={"X-Shop": "north"}),
        node("post", "http request", "posted", method="POST", ret="obj", url=SERVER + "/json/{{topic}}"),
        node("get", "http request", "got", method="GET", ret="txt", url=SERVER + "/json"),
        node("missing", "http request", "status", method="PUT", ret="txt", url=SERVER + "/missing"),
        debug("posted"),
        debug("got"),
        debug("status", "statusCode"),
    ],
}
ROUNDS = {"context and half a join outlast an execution": 2, "a rate drops what comes too soon": 2}
