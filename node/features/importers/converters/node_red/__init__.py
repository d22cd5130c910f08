"""Converts Node-RED flows to one workflow for each start node. Its result is the values that reach `debug` nodes.

A step receives all of an execution's messages on its wires at once, as an array of *envelopes* `{at, order, msg}`. `at`
is the delivery time in milliseconds, and `order` breaks ties. A node that sends no message or many therefore needs no
branch or loop, and a delay only adds to `at` until a step has to wait.

Start with `assembler.py`, which converts the nodes that a start node reaches, using `node_types.py`. `nodes.py` parses
the file, and `graph.py` follows its wires. `scripts/` holds the JavaScript for nodes that have no equivalent step.
"""

from __future__ import annotations

from typing import Any

from node.features.importers.converters.node_red.assembler import convert_flows
from node.features.importers.converters.node_red.nodes import NodeRedExport, nodes_in
from node.features.importers.converters.report import ImportResult


def recognises(parsed: Any) -> bool:
    nodes = nodes_in(parsed)
    return bool(nodes) and all(isinstance(each, dict) and {"id", "type"} <= each.keys() for each in nodes[:3])


def imported(parsed: Any, name: str) -> ImportResult:
    """Convert a parsed Node-RED export. Raises `NotImportable`."""
    return convert_flows(NodeRedExport(parsed), name)
