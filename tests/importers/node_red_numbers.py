"""Import coverage statistics for Node-RED."""

from __future__ import annotations

import json

from tests.importers.node_red import cases
from tests.importers.node_red.node_red_flows import FLOWS
from tests.importers.numbers import ImportCoverage, Row

TABLE = [
    Row(
        "inject",
        "same",
        "A workflow; a repeat or crontab becomes a schedule to create, in whole minutes and UTC",
    ),
    Row("debug", "same", "A list in the result"),
    Row(
        "change, template",
        "same",
        "`expression` for fixed values, otherwise `javascript.run` or `jsonata.run`",
    ),
    Row(
        "switch, range, split, sort, json, csv, xml",
        "same",
        "`javascript.run`, and `jsonata.run` for JSONata",
    ),
    Row("function", "same", "`javascript.run`; no modules, `Buffer`, `util` or `setInterval`"),
    Row("delay", "same", "A `delay` step; reset and flush affect only the same execution"),
    Row(
        "catch, link nodes, junction, subflow",
        "same",
        "Edges; called nodes are copied into each calling workflow",
    ),
    Row(
        "http in, http response", "different", "A webhook that accepts only POST and returns only the payload"
    ),
    Row(
        "mqtt in, mqtt out, mqtt-broker", "different", "The mqtt package's trigger and step, and a connection"
    ),
    Row(
        "join, batch",
        "different",
        "By count, they wait for later executions; by time, they group only their own execution's messages",
    ),
    Row("yaml", "different", "`parse` and `format`"),
    Row("http request", "different", "An `http` step for each message; keys and credentials become secrets"),
    Row(
        "Node, flow and global context",
        "different",
        "One value in the cache; workflows that use it run one at a time",
    ),
    Row("comment, group, disabled or unreachable nodes", "different", "Omitted"),
    Row("Wires to nodes that are not in the file", "different", "Omitted; the report names each target"),
    Row("Wires that form a cycle", "not_carried_over", "Write a `while_loop` instead"),
    Row(
        "exec, file, watch, tcp, udp, websocket, html, trigger, rbe, status, complete, third-party nodes",
        "not_carried_over",
    ),
]


def numbers() -> ImportCoverage:
    imports = [cases.imported_of(json.loads(text)) for text in cases.examples().values()]
    workflows = [tree for each in imports for tree in each.workflows.values()]
    whole = sum(map(cases.is_fully_imported, workflows))
    return ImportCoverage(
        engine="node_red",
        title="Node-RED",
        files=f"the example flows in npm's `@node-red/nodes` {cases.VERSION}",
        imports=imports,
        compared=len(json.loads(cases.RECORDED.read_text(encoding="utf-8")).keys() - FLOWS.keys()),
        compared_with="Node-RED's `debug` output or HTTP response",
        table=TABLE,
        method=[
            f"Importing Node-RED's example flows produces {len(workflows)} workflows, one for each node that starts "
            f"a flow. Of these, {whole} import completely, and {len(workflows) - whole} contain a node that cannot "
            "be converted.",
            "The tests run each fully converted example both in Node-RED and in Thaiyyal Node, against a local HTTP "
            f"server, and compare the results. Another {len(FLOWS)} custom flows test subflows, catch nodes, context "
            "and quoting.",
            "When the tests compare an imported workflow with its Node-RED original, they ignore message IDs, times, "
            "stack traces, and everything downstream of `status` and `complete` nodes. For "
            f"{len(cases.TIMING_DEPENDENT)} timing-dependent workflows, they also ignore how messages are grouped.",
        ],
    )
