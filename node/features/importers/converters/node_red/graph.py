"""Follows the wires of a Node-RED file.

Subflows and `link call` targets are inlined for each caller, so a node has one *occurrence* for each chain of callers
that leads to it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from node.features.importers.converters.node_red.nodes import NodeRedExport, NodeRedNode, port_ends
from node.features.importers.converters.report import NotImportable

ERROR_OUTPUT: Final = -1
"""The output number that represents a node's errors."""
WIRES_MAX: Final = 100_000  # per file, summed over all start nodes
CALLERS_MAX: Final = 20


class NodeOccurrence(NamedTuple):
    """One inlined copy of a node. `callers` holds the ids of subflow instances and link calls, outermost first."""

    callers: tuple[str, ...]
    id: str


class NodeRedWire(NamedTuple):
    source: NodeOccurrence
    output: int
    target: NodeOccurrence


@dataclass
class ReachableGraph:
    """The occurrences and wires that a start node reaches.

    `order` is topological, ignoring the outputs in `back_outputs`, which close a cycle.
    """

    order: list[NodeOccurrence] = field(default_factory=list)
    incoming: dict[NodeOccurrence, list[NodeRedWire]] = field(default_factory=lambda: defaultdict(list))
    outgoing: dict[NodeOccurrence, list[NodeRedWire]] = field(default_factory=lambda: defaultdict(list))
    back_outputs: dict[NodeOccurrence, set[int]] = field(default_factory=lambda: defaultdict(set))


class NodeRedGraph:
    """The wires of one file. Raises `NotImportable` after following more than `WIRES_MAX` of them."""

    def __init__(self, flows: NodeRedExport) -> None:
        self._flows = flows
        self._count = 0
        self._downstream: dict[NodeOccurrence, set[NodeOccurrence]] = {}
        self._catches: dict[str | None, list[NodeRedNode]] = defaultdict(list)
        self._exits: dict[tuple[str, str, int], list[int]] = defaultdict(list)
        for node in flows.nodes.values():
            if node.type == "catch" and not flows.is_disabled(node):
                self._catches[node.z].append(node)
            for number, exit in enumerate(node.objects("out") if node.type == "subflow" else ()):
                for source, output in port_ends(exit):
                    self._exits[node.id, source, output].append(number)

    def occurrences(self) -> Iterator[NodeOccurrence]:
        """Yield the enabled nodes of every tab and of every subflow instance."""
        templates = {each.id for each in self._flows.nodes.values() if each.type == "subflow"}
        waiting = [
            NodeOccurrence((), each.id) for each in self._flows.nodes.values() if each.z not in templates
        ]
        for occurrence in waiting:
            self._spend()
            node = self._flows.nodes[occurrence.id]
            if not self._flows.is_disabled(node):
                yield occurrence
                if (subflow := self._flows.subflow_of(node)) and not self.calls_itself(occurrence):
                    waiting += [
                        NodeOccurrence((*occurrence.callers, node.id), each.id)
                        for each in self._flows.children[subflow.id]
                    ]

    def calls_itself(self, occurrence: NodeOccurrence) -> bool:
        return occurrence.id in occurrence.callers or len(occurrence.callers) >= CALLERS_MAX

    def is_pass_through(self, occurrence: NodeOccurrence) -> bool:
        """Return whether the node only forwards messages, along the wires that `reachable_from` finds."""
        node = self._flows.nodes[occurrence.id]
        if node.type == "link call":
            targets = [each for each in node.ids("links")[:1] if each in self._flows.nodes]
            return bool(targets) and node.text("linkType") != "dynamic" and not self.calls_itself(occurrence)
        if self._flows.subflow_of(node):
            return not self.calls_itself(occurrence)
        return node.type in ("junction", "link in", "link out", "catch")

    def instances(self, occurrence: NodeOccurrence) -> tuple[str, ...]:
        """Return the enclosing subflow instances, outermost first, except those that a link call has left."""
        callers = [each for each in occurrence.callers if self._flows.nodes[each].type != "link call"]
        while (
            callers and self._flows.nodes[callers[-1]].type != f"subflow:{self._flows.nodes[occurrence.id].z}"
        ):
            callers.pop()
        return tuple(callers)

    def reachable_from(self, start: NodeOccurrence) -> ReachableGraph:
        found, is_open = ReachableGraph(), {start: True}
        path = [(start, reversed(self._all_wires(start)))]
        while path:
            wire = next(path[-1][1], None)
            if wire is None:
                found.order.append(path.pop()[0])
                is_open[found.order[-1]] = False
            elif is_open.get(wire.target):
                found.back_outputs[wire.source].add(wire.output)
            else:
                found.incoming[wire.target].insert(0, wire)
                found.outgoing[wire.source].append(wire)
                if wire.target not in is_open:
                    is_open[wire.target] = True
                    path.append((wire.target, reversed(self._all_wires(wire.target))))
        found.order.reverse()
        return found

    def dominates_downstream(self, reachable: ReachableGraph, occurrence: NodeOccurrence) -> bool:
        """Return whether all downstream nodes receive their messages only through this one."""
        downstream, waiting = {occurrence}, [occurrence]
        while waiting:
            new = {wire.target for wire in reachable.outgoing[waiting.pop()]} - downstream
            downstream |= new
            waiting += new
        self._spend(len(downstream) // 10)
        return all(
            wire.source in downstream
            for each in downstream - {occurrence}
            for wire in reachable.incoming[each]
        )

    def _all_wires(self, occurrence: NodeOccurrence) -> list[NodeRedWire]:
        catches = [] if self.is_pass_through(occurrence) else self._catch_nodes(occurrence)
        return [*self._wires(occurrence), *(NodeRedWire(occurrence, ERROR_OUTPUT, each) for each in catches)]

    def _wires(self, occurrence: NodeOccurrence) -> list[NodeRedWire]:
        node = self._flows.nodes[occurrence.id]
        if node.type == "link out" and node.text("mode") == "return":
            calls = [
                at
                for at, each in enumerate(occurrence.callers)
                if self._flows.nodes[each].type == "link call"
            ]
            targets = (
                self._targets(
                    NodeOccurrence(occurrence.callers[: calls[-1]], occurrence.callers[calls[-1]]), 0
                )
                if calls
                else []
            )
        elif node.type == "link out":
            targets = [NodeOccurrence(occurrence.callers, each) for each in node.ids("links")]
        elif node.type == "link call" and self.is_pass_through(occurrence):
            targets = [NodeOccurrence((*occurrence.callers, node.id), node.ids("links")[0])]
        elif (subflow := self._flows.subflow_of(node)) and self.is_pass_through(occurrence):
            inner = [id for entry in subflow.objects("in") for id, _ in port_ends(entry)]
            targets = [NodeOccurrence((*occurrence.callers, node.id), id) for id in inner]
            targets += [
                each
                for exit in self._exits[subflow.id, subflow.id, 0]
                for each in self._targets(occurrence, exit)
            ]
        else:
            outputs = range(len(node.wires or ()))
            return [
                NodeRedWire(occurrence, at, each)
                for at in outputs
                for each in self._enabled(self._targets(occurrence, at))
            ]
        return [NodeRedWire(occurrence, 0, each) for each in self._enabled(targets)]

    def _targets(self, occurrence: NodeOccurrence, output: int) -> list[NodeOccurrence]:
        """Return the targets of an output, including those reached through the outputs of its subflow."""
        self._spend()
        node = self._flows.nodes[occurrence.id]
        targets = [
            NodeOccurrence(occurrence.callers, id)
            for ids in (node.wires or [])[output : output + 1]
            for id in ids
        ]
        if (instance := self._enclosing_instance(occurrence)) is not None:
            for exit in self._exits.get((node.z or "", node.id, output), ()):
                targets += self._targets(instance, exit)
        return targets

    def _enclosing_instance(self, occurrence: NodeOccurrence) -> NodeOccurrence | None:
        instances = self.instances(occurrence)
        return (
            NodeOccurrence(occurrence.callers[: occurrence.callers.index(instances[-1])], instances[-1])
            if instances
            else None
        )

    def _enabled(self, occurrences: list[NodeOccurrence]) -> list[NodeOccurrence]:
        self._spend(len(occurrences))
        nodes = self._flows.nodes
        return [
            each for each in occurrences if each.id in nodes and not self._flows.is_disabled(nodes[each.id])
        ]

    def _catch_nodes(self, occurrence: NodeOccurrence) -> list[NodeOccurrence]:
        """Return the catch nodes that receive this node's errors.

        A catch-all ignores the errors of its own downstream nodes, because those would create a cycle in most flows.
        """
        node = self._flows.nodes[occurrence.id]
        self._spend(len(self._catches[node.z]))
        groups = {each.id for each in self._flows.groups_of(node)}
        callers = (
            occurrence.callers[: occurrence.callers.index(enclosing[-1]) + 1]
            if (enclosing := self.instances(occurrence))
            else ()
        )
        matching = [
            each
            for each in self._catches[node.z]
            if node.id in each.ids("scope")
            or (
                not isinstance(each.fields.get("scope"), list)
                and (each.text("scope") != "group" or each.g in groups)
                and occurrence not in self._downstream_of(NodeOccurrence(callers, each.id))
            )
        ]
        if matching:
            first = [each for each in matching if not each.is_set("uncaught")]
            return [NodeOccurrence(callers, each.id) for each in first or matching]
        instance = self._enclosing_instance(occurrence)
        return self._catch_nodes(instance) if instance else []

    def _downstream_of(self, catch: NodeOccurrence) -> set[NodeOccurrence]:
        if catch not in self._downstream:
            downstream, waiting = {catch}, [catch]
            while waiting:
                new = {wire.target for wire in self._wires(waiting.pop())} - downstream
                downstream |= new
                waiting += new
            self._downstream[catch] = downstream
        return self._downstream[catch]

    def _spend(self, count: int = 1) -> None:
        self._count += count
        if self._count > WIRES_MAX:
            raise NotImportable(
                f"its start nodes and subflows span more than {WIRES_MAX:,} wires: import it in parts"
            )
