"""What comes along from Node-RED."""

from __future__ import annotations

import json

from tests.importing import node_red_cases as cases
from tests.importing.node_red_flows import FLOWS
from tests.importing.numbers import Numbers, Row

TABLE = (
    Row(
        "inject", "same", "a workflow; its repeat or crontab is a schedule to make, in whole minutes and UTC"
    ),
    Row(
        "http in, http response",
        "different",
        "a hook, which takes only POST and answers with the payload alone",
    ),
    Row(
        "mqtt in, mqtt out, mqtt-broker",
        "different",
        "the trigger and step of the package mqtt, and a connection",
    ),
    Row("debug", "same", "a list in the result"),
    Row(
        "change, template",
        "same",
        "an `expression` where it sets fixed values; else `javascript.run`, `jsonata.run`",
    ),
    Row(
        "switch, range, split, sort, json, csv, xml",
        "same",
        "`javascript.run`, with `jsonata.run` for JSONata",
    ),
    Row("function", "same", "`javascript.run`; not with modules, `Buffer`, `util` or `setInterval`"),
    Row("delay", "same", "a `delay` step; reset and flush reach only messages of their own execution"),
    Row(
        "join, batch",
        "different",
        "by count they wait for later executions; by time they have only their own",
    ),
    Row("yaml", "different", "`parse` and `format`"),
    Row("http request", "different", "an `http` step for each message; keys and logins become secrets"),
    Row(
        "catch, link nodes, junction, subflow",
        "same",
        "edges; what is called is a part of each workflow that calls it",
    ),
    Row(
        "context of node, flow and global",
        "different",
        "one value in the cache; its workflows run one at a time",
    ),
    Row("comment, group, nodes that are disabled or not reached", "different", "left out"),
    Row("wires in a circle", "not_carried_over", "write a `while_loop`"),
    Row(
        "exec, file, watch, tcp, udp, websocket, html, trigger, rbe, status, complete, others' nodes",
        "not_carried_over",
    ),
)


def numbers() -> Numbers:
    imports = [cases.imported_of(json.loads(text)) for text in cases.examples().values()]
    workflows = [tree for each in imports for tree in each.workflows.values()]
    whole = sum(map(cases.is_whole, workflows))
    return Numbers(
        engine="node_red",
        title="Node-RED",
        files=f"the example flows in npm's `@node-red/nodes` {cases.VERSION}",
        imports=imports,
        compared=len(json.loads(cases.RECORDED.read_text(encoding="utf-8")).keys() - FLOWS.keys()),
        compared_with="what reaches `debug` in Node-RED, or what its endpoint answers",
        table=TABLE,
        notes=(
            f"The files have {len(workflows)} starts, of which {whole} come along whole. The other "
            f"{len(workflows) - whole} reach a node that is not carried over, and are not run in Node-RED; nor is what "
            "hangs on `status` and `complete`. Requests go to a server of the tests. Ids of messages, times and stacks "
            f"are not compared, nor, for {len(cases.BY_THE_CLOCK)} starts, how the clock groups their messages. "
            f"{len(FLOWS)} flows of the tests are compared too, for subflows, catches, context and quoting.",
        ),
    )
