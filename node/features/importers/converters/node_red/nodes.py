"""Parses the nodes of a Node-RED file, in which numbers and booleans are often stored as strings."""

from __future__ import annotations

import math
import re
from collections import defaultdict
from typing import Any, Final

import msgspec

from node.features.importers.converters.report import NotImportable, Tree

NODES_MAX: Final = 20_000
OUTPUTS_MAX: Final = 500

_ESCAPES: Final = {"n": "\n", "r": "\r", "t": "\t", "f": "\f", "e": "e", "0": "\0"}


class UnsupportedNodeRedError(Exception):
    """A node cannot be converted. The message gives the reason in one sentence."""


class NodeRedNode(msgspec.Struct):
    """A node of a Node-RED file.

    `z` is the id of its tab or subflow, and `g` is the id of its group. `wires` lists the targets of each output, and
    is None for a config node.
    """

    id: str
    type: str
    z: str | None = None
    g: str | None = None
    wires: list[list[str]] | None = None
    fields: Tree = msgspec.field(default_factory=dict)

    @property
    def name(self) -> str:
        return self.text("name") or self.text("label" if self.type == "tab" else "name")

    @property
    def title(self) -> str:
        """The node's label in the report. It includes the id, because names are optional and not unique."""
        return f"{self.name[:80]} ({self.id})" if self.name else self.id

    def text(self, field: str, default: str = "") -> str:
        value = self.fields.get(field)
        return str(value) if type(value) in (str, int, float) and value != "" else default

    def with_escapes(self, field: str, default: str = "") -> str:
        return re.sub(r"\\([nrtfe0])", lambda found: _ESCAPES[found[1]], self.text(field, default))

    def is_set(self, field: str, default: bool = False) -> bool:
        return self.fields.get(field, default) in (True, "true")

    def number(self, field: str, default: float = 0) -> float:
        """Return a field as a number. Raises `UnsupportedNodeRedError`."""
        return number_of(self.text(field, str(default)), f"Its field {field}")

    def objects(self, field: str) -> list[Tree]:
        value = self.fields.get(field)
        return [each for each in value if isinstance(each, dict)] if isinstance(value, list) else []

    def ids(self, field: str) -> list[str]:
        value = self.fields.get(field)
        return [each for each in value if isinstance(each, str)] if isinstance(value, list) else []


class NodeRedExport:
    """All nodes of a Node-RED file. Raises `NotImportable` if the file is invalid or too large."""

    def __init__(self, parsed: Any) -> None:
        given = nodes_in(parsed)
        if len(given) > NODES_MAX:
            raise NotImportable(f"it has more than {NODES_MAX:,} nodes: export its tabs one by one")
        self.nodes: dict[str, NodeRedNode] = {}
        self.children: dict[str | None, list[NodeRedNode]] = defaultdict(list)
        for number, fields in enumerate(given, 1):
            node = _node(fields, number)
            if self.nodes.setdefault(node.id, node) is not node:
                raise NotImportable(f"two nodes have the id {node.id[:80]!r}: export the flow again")
            self.children[node.z].append(node)
        self.settings = [each for each in self.nodes.values() if each.type == "global-config"][:1]

    def subflow_of(self, node: NodeRedNode) -> NodeRedNode | None:
        """Return the subflow that the node is an instance of, if any."""
        found = self.nodes.get(node.type.removeprefix("subflow:")) if ":" in node.type else None
        return found if found and found.type == "subflow" else None

    def is_disabled(self, node: NodeRedNode) -> bool:
        tab = self.nodes.get(node.z or "", node)
        return node.is_set("d") or (tab.type == "tab" and tab.is_set("disabled"))

    def missing_targets(self, node: NodeRedNode) -> list[str]:
        """Return the IDs that the node's wires, links or subflow ports name, and that are not in the file."""
        targets = [id for ids in node.wires or () for id in ids]
        if node.type == "link out" and node.text("mode") != "return":
            targets += node.ids("links")
        if node.type == "subflow":
            targets += [id for port in node.objects("in") + node.objects("out") for id, _ in port_ends(port)]
        return [id for id in dict.fromkeys(targets) if id not in self.nodes]

    def groups_of(self, node: NodeRedNode) -> list[NodeRedNode]:
        """Return the groups that contain the node, innermost first."""
        groups: list[NodeRedNode] = []
        while (node.g or "") in self.nodes and len(groups) < 20:
            groups.append(node := self.nodes[node.g or ""])
        return groups


def nodes_in(parsed: Any) -> list[Any]:
    """Return the raw nodes of an export or of an Admin API response."""
    nodes = parsed.get("flows") if isinstance(parsed, dict) else parsed
    return nodes if isinstance(nodes, list) else []


def port_ends(port: Tree) -> list[tuple[str, int]]:
    """Return the nodes that a subflow's input or output is wired to, each with its output number."""
    wires = port.get("wires")
    ends = [each for each in wires if isinstance(each, dict)] if isinstance(wires, list) else []
    return [(str(each.get("id")), each["port"] if type(each.get("port")) is int else 0) for each in ends]


def number_of(text: Any, what: str) -> float:
    """Parse a number, returning an `int` if it is whole. Raises `UnsupportedNodeRedError`."""
    try:
        number = float(str(text).strip() or 0)
    except ValueError:
        number = math.nan
    if not math.isfinite(number):
        raise UnsupportedNodeRedError(f"{what} is not a number.")
    return int(number) if number.is_integer() and abs(number) < 2**53 else number


def _node(fields: Any, number: int) -> NodeRedNode:
    try:
        given = {**fields, "fields": {}} if isinstance(fields, dict) else fields
        node = msgspec.convert(given, NodeRedNode)
    except msgspec.ValidationError as error:
        raise NotImportable(
            f"entry {number} is not a Node-RED node ({error}): export the flow again"
        ) from None
    if len(node.wires or ()) > OUTPUTS_MAX:
        raise NotImportable(f"entry {number} has more than {OUTPUTS_MAX} outputs: split that node")
    node.fields = {name: value for name, value in fields.items() if name != "credentials"}
    return node
