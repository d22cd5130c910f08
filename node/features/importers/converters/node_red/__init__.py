"""Node-RED's flows: one workflow for each start, whose result is what reaches `debug`.

A step gets all messages of an execution that come over its wires, as an array of *letters*, `{at, order, msg}`: `at`
is when the message is due, in milliseconds, and `order` ranks those of one moment. So a node that sends none, or many,
needs no branch and no loop, and a delay is a sum until something waits for it.

`nodes.py` reads the file, `places.py` follows its wires, and `workflows.py` writes what a start reaches, by `kinds.py`.
`scripts/` has the JavaScript of nodes that have no counterpart among our steps.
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
    """Raises NotImportable."""
    return convert_flows(NodeRedExport(parsed), name)
