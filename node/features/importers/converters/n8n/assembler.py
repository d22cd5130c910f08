"""Assembles one workflow from the nodes that a start node reaches: inputs, node settings, loops and the result."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from node.features.importers.converters.builder import FlowBuilder
from node.features.importers.converters.n8n import control
from node.features.importers.converters.n8n.exports import (
    N8nConnection,
    N8nNode,
    UnsupportedN8nNodeError,
    literal_parameter,
    options_of,
)
from node.features.importers.converters.n8n.expressions import quoted, strings_in
from node.features.importers.converters.n8n.graph import N8nGraph, batch_output
from node.features.importers.converters.n8n.node_builder import (
    ItemList,
    N8nNodeBuilder,
    StepPort,
    concat_items,
    connection_for,
    is_valid_expression,
    template,
)
from node.features.importers.converters.n8n.node_types import N8nConverters
from node.features.importers.converters.n8n.placeholders import (
    add_backward_guard,
    add_placeholder,
    connection_name,
)
from node.features.importers.converters.n8n.triggers import (
    INPUT_ITEMS,
    WEBHOOK_RESPONSES,
    declare_items,
    is_trigger,
)
from node.features.importers.converters.n8n.versions import check_version

_PAIRED: Final = re.compile(r"""\$\(\s{0,9}(['"])((?:(?!\$\().){1,500}?)\1\s{0,9}\)\s{0,99}\??\.item\b""")
_LOOP: Final = "splitInBatches"


class N8nWorkflowAssembler:
    """Converts the nodes of a graph in order, and tracks the inputs and outputs of those converted so far."""

    def __init__(
        self,
        flow: FlowBuilder,
        graph: N8nGraph,
        converters: N8nConverters,
        attached: Mapping[str, list[N8nNode]],
    ) -> None:
        """`attached` has the models, tools and memory of each node."""
        self.parts: set[str] = set()  # The attached nodes that were converted with their main nodes.
        self._attached = attached
        self._flow, self._graph, self._converters = flow, graph, converters
        self._ids = {name: flow.new_id(name) for name in graph.order}
        self._paired_sources = {
            found[2].replace("\\", "")
            for name in graph.order
            for text in strings_in(graph.nodes[name].parameters)
            for found in _PAIRED.finditer(text)
        }
        self._builders: dict[str, N8nNodeBuilder] = {}
        self._outputs: dict[str, list[ItemList]] = {}
        self._received: dict[str, ItemList] = {}
        self._runs_per_edge: set[str] = set()
        self._loop_of: dict[str, str] = {}
        self._placeholders: set[str] = set()
        self._input_items = ItemList()

    def assemble(self) -> None:
        graph = self._graph
        if not is_trigger(graph.nodes[graph.order[0]]):
            declare_items(self._flow)
            step_id = self._flow.step("given items", "expression", {"expression": INPUT_ITEMS})
            self._input_items = ItemList(f"node.{step_id}", ((step_id, ""),))
        self._result(self._convert_nodes(graph.order))

    def _convert_nodes(self, names: Sequence[str]) -> list[StepPort]:
        """Convert the nodes, and return the ports that no edge leaves.

        A node with a side effect waits for the previous such node in n8n's execution order.
        """
        last_effect = ""
        ends: dict[StepPort, None] = {}
        for name in names:
            if name in self._builders:
                continue
            builder = self._convert_node(name, last_effect)
            last_effect = name if builder.has_effect else last_effect
            ends |= dict.fromkeys([*concat_items(self._outputs[name]).ends, *self._backward_guards(name)])
        followed = {(edge["source"], edge.get("sourceHandle", "")) for edge in self._flow.tree["edges"]}
        return [end for end in ends if end not in followed]

    def _items(self, link: N8nConnection) -> ItemList:
        outputs = self._outputs[link.source]
        return (
            outputs[link.output] if link.output < len(outputs) else ItemList("[]", concat_items(outputs).ends)
        )

    def _new_builder(self, node: N8nNode) -> N8nNodeBuilder:
        links = self._graph.incoming[node.name]
        by_input = [[link for link in links if link.input == at] for at in range(self._inputs_count(node))]
        inputs = (
            [self._shorten(concat_items([*map(self._items, each)])) for each in by_input]
            if links
            else [self._input_items]
        )
        if any(len(each) > 1 for each in by_input) or any(
            link.source in self._runs_per_edge for link in links
        ):
            self._runs_per_edge.add(node.name)
        self._received[node.name] = concat_items(inputs)
        builder = N8nNodeBuilder(
            self._flow, node, self._ids[node.name], inputs, partial(self._find, node.name)
        )
        builder.attached = self._attached.get(node.name, ())
        builder.is_in_loop = node.name in self._loop_of
        if node.execute_once and not node.disabled:
            builder.inputs = [ItemList(f"slice({each.value}, 0, 1)", each.ends) for each in inputs]
            builder.items, builder.reads_all_items, builder.may_drop = builder.inputs[0].value, True, True
        return builder

    def _shorten(self, items: ItemList) -> ItemList:
        """Move a long expression into its own step.

        Pass-through nodes reuse their input's expression, which would otherwise double wherever edges merge.
        """
        if len(items.value) < 500:
            return items
        step_id = self._last_step("gathered", items.value, items.ends)
        return ItemList(f"node.{step_id}", ((step_id, ""),))

    def _inputs_count(self, node: N8nNode) -> int:
        return 1 + max((link.input for link in self._graph.incoming[node.name]), default=0)

    def _convert_node(self, name: str, last_effect: str) -> N8nNodeBuilder:
        node = self._graph.nodes[name]
        builder = self._new_builder(node)
        try:
            if node.kind == _LOOP and not node.disabled:
                return self._loop(builder, last_effect)
            outputs = self._apply_node_settings(builder, self._run_converter(builder))
        except UnsupportedN8nNodeError as reason:
            builder = self._add_placeholder(node, str(reason))
            self._order_effects(builder, last_effect)
            return builder
        self._builders[name], self._outputs[name] = builder, outputs
        self._report_dropped_connections(builder, len(outputs))
        self._report(builder, builder.finish())
        self._order_effects(builder, last_effect)
        return builder

    def _order_effects(self, builder: N8nNodeBuilder, last_effect: str) -> None:
        if builder.has_effect and last_effect and last_effect not in self._graph.ancestors[builder.node.name]:
            for source, port in concat_items(self._outputs[last_effect]).ends:
                self._flow.edge(source, builder.steps[0]["step_id"], port)

    def _run_converter(self, builder: N8nNodeBuilder) -> list[ItemList]:
        node = builder.node
        if self._graph.back_edges[node.name]:
            raise UnsupportedN8nNodeError(
                "An edge leads back to it, but only Loop Over Items is converted to a loop."
            )
        if node.disabled:
            return control.pass_through(builder)
        if node.kind not in self._converters:
            raise UnsupportedN8nNodeError("This node type has no equivalent step.")
        newest, make = self._converters[node.kind]
        check_version(builder, newest)
        return make(builder)

    def _apply_node_settings(self, builder: N8nNodeBuilder, outputs: list[ItemList]) -> list[ItemList]:
        """Return the outputs with the node's settings applied, and with paired items recorded if other
        nodes need them.
        """
        node = builder.node
        if builder.handles_errors:
            outputs = _with_errors(builder, outputs[0])
        elif node.continues_on_error and not node.disabled:
            builder.report_difference("a failure ends the execution")
        if node.retry_on_fail and not node.disabled and not any("policy" in step for step in builder.steps):
            builder.report_difference("it is not retried after a failure")
        if node.always_output_data and not node.disabled:
            ran, first = self._received[node.name].value, outputs[0].value
            empty = f"merge(length({ran}) == 1 ? {ran}[0] : {{}}, {{json: {{}} }})"
            always = f"length({first}) == 0 && length({ran}) > 0 ? [{empty}] : {first}"
            outputs[0] = builder.add_expression(always, "always", after=outputs[0].ends)
            builder.reads_all_items = True
        return [self._paired(builder, each) for each in outputs]

    def _paired(self, builder: N8nNodeBuilder, items: ItemList) -> ItemList:
        if builder.node.name not in self._paired_sources:
            return items
        paired = f"merge(item.paired ?? {{}}, {{{quoted(builder.node.name)}: item.json}})"
        return builder.add_expression(
            f"{items.value}.map(item => merge(item, {{paired: {paired} }}))", "paired", after=items.ends
        )

    def _report(self, builder: N8nNodeBuilder, steps: list[str]) -> None:
        node = builder.node
        if builder.reads_all_items and node.name in self._runs_per_edge:
            builder.report_difference(
                "it runs once with the items of all edges, while n8n runs it once for each edge"
            )
        how = "; ".join(builder.differences)
        sentence = f"{how[0].upper()}{how[1:]}." if how else ""
        self._flow.report(node.name, node.kind, "different" if how else "same", sentence, steps)
        for each in builder.parts:
            if each.name not in self.parts:
                self.parts.add(each.name)
                self._flow.report(
                    each.name, each.kind, "different", f"Its settings are in the step {builder.id}."
                )

    def _add_placeholder(self, node: N8nNode, reason: str) -> N8nNodeBuilder:
        """Add a placeholder, which fails only when it gets items, because only then would n8n run the node."""
        builder = self._new_builder(node)
        count = 1 + max((link.output for link in self._graph.all_outgoing[node.name]), default=0)
        outputs, how = add_placeholder(builder, reason, count, pairs=bool(self._paired_sources))
        self._builders[node.name], self._outputs[node.name] = (
            builder,
            self._apply_node_settings(builder, outputs),
        )
        self._placeholders.add(node.name)
        steps = sorted(builder.finish(), key=lambda step_id: step_id != builder.id)
        self._flow.report(node.name, node.kind, "not_carried_over", how, steps)
        if node.credentials:
            connection_for(self._flow, node, "")
        return builder

    def _backward_guards(self, name: str) -> list[StepPort]:
        """Guard the connections that lead back from a node to a placeholder, because no edge can represent them."""
        ends: list[StepPort] = []
        for link in self._graph.all_outgoing[name]:
            if link.target in self._placeholders and link in self._graph.back_edges[link.target]:
                node = N8nNode(connection_name(link), "connection")
                builder = N8nNodeBuilder(
                    self._flow,
                    node,
                    self._flow.new_id(node.name),
                    [self._items(link)],
                    partial(self._find, name),
                )
                ends += add_backward_guard(builder, link)
        return ends

    def _report_dropped_connections(self, builder: N8nNodeBuilder, outputs_count: int) -> None:
        node = builder.node
        for link in self._graph.all_outgoing[node.name]:
            if link.output >= outputs_count:
                builder.report_difference(
                    f"its output {link.output + 1} passes no items to {link.target[:60]!r}"
                )
        for link in self._graph.incoming[node.name]:
            if link.input >= builder.inputs_count and not node.disabled:
                builder.report_difference(
                    f"its input {link.input + 1} ignores the items of {link.source[:60]!r}"
                )

    def _find(self, reader: str, name: str, is_paired: bool) -> str:
        graph, shown = self._graph, repr(name[:60])
        if is_paired:
            if name not in graph.ancestors[reader] or name not in self._paired_sources:
                raise UnsupportedN8nNodeError(
                    f"It reads the paired item of {shown}, which does not lead to it."
                )
            return ""
        if name not in self._outputs or self._loop_of.get(name, "") not in ("", self._loop_of.get(reader)):
            raise UnsupportedN8nNodeError(
                f"It reads {shown}, which has not run at that point, or runs only inside a loop."
            )
        if name in self._runs_per_edge:
            raise UnsupportedN8nNodeError(f"It reads {shown}, which n8n runs once for each edge.")
        leading = [link for link in graph.outgoing[name] if link.target in {reader, *graph.ancestors[reader]}]
        outputs = {link.output for link in leading} or {0}
        if len(outputs) > 1:
            raise UnsupportedN8nNodeError(f"It reads {shown}, which leads to it through several outputs.")
        items = self._items(N8nConnection(name, outputs.pop(), reader, 0)).value
        received = self._received[name]
        return f"length({received.value}) > 0 ? {items} : null" if received.ends else items

    def _loop(self, builder: N8nNodeBuilder, last_effect: str) -> N8nNodeBuilder:
        node, graph = builder.node, self._graph
        body = graph.body_of(node)
        check_version(builder, 3)
        if body is None or node.type_version < 2 or node.name in self._loop_of:
            raise UnsupportedN8nNodeError(
                "A loop must be version 2 or 3, must not be nested, and must have a body that leads back to "
                "it and has a single entry."
            )
        if options_of(node.parameters, "reset").get("reset"):
            raise UnsupportedN8nNodeError("Its reset option is not supported.")
        size = int(literal_parameter(node.parameters, "batchSize", 1 if node.type_version >= 3 else 10))
        batches = {"items": template(f"chunk({builder.items}, {max(1, size)})"), "max_concurrency": 1}
        builder.step("for_each", batches)
        batch = self._paired(builder, builder.add_expression("item", "batch", after=[(builder.id, "item")]))
        done = ItemList(f"flatten(node.{builder.id}.results)", ((builder.id, "done"),))
        done = self._paired(builder, done)
        steps = builder.finish()
        self._builders[node.name] = builder
        self._outputs[node.name] = [done, batch] if batch_output(node) else [batch, done]
        self._loop_of |= dict.fromkeys(body, node.name)
        ends = self._convert_nodes([name for name in graph.order if name in body])
        returned = concat_items([self._items(link) for link in graph.back_edges[node.name]])
        steps.append(self._last_step(f"{builder.id[:40]} round", returned.value, [*returned.ends, *ends]))
        self._outputs[node.name][batch_output(node)] = ItemList("[]", done.ends)
        self._loop_of[node.name] = "ended"
        inner = [self._builders[name] for name in body]
        if len(graph.back_edges[node.name]) > 1 or any(each.may_drop for each in inner):
            builder.report_difference(
                "it processes every batch, while n8n stops at the first batch that returns no items"
            )
        builder.reads_all_items, builder.has_effect = True, any(each.has_effect for each in inner)
        self._report(builder, steps)
        self._order_effects(builder, last_effect)
        return builder

    def _last_step(self, name_hint: str, expression: str, ends: Sequence[StepPort]) -> str:
        step_id = self._flow.step(name_hint, "expression", {"expression": expression})
        for source, port in ends:
            self._flow.edge(source, step_id, port)
        return step_id

    def _result(self, ends: Sequence[StepPort]) -> None:
        """Add the result step, which returns the webhook's response, or the items' `json` from the last
        node that ran.
        """
        start = self._graph.nodes[self._graph.order[0]]
        mode = start.parameters.get("responseMode") if start.kind == "webhook" else None
        if mode == "responseNode":
            responses = [
                made.response
                for name, made in self._builders.items()
                if made.response and name not in self._loop_of
            ]
            result = f"first({concat_items([ItemList(each) for each in responses]).value})"
        else:
            result = f"{self._last_items()}.map(item => item.json)"
        if mode == "lastNode":
            result = WEBHOOK_RESPONSES.get(str(start.parameters.get("responseData")), "first(ITEMS)").replace(
                "ITEMS", result
            )
        self._last_step("result", result, ends)

    def _last_items(self) -> str:
        """Return an expression for the items of the last node that ran.

        An empty list stays empty along a chain of nodes, so each chain counts as one node.
        """
        lines: list[tuple[str, str]] = []
        before = ""
        for name in self._graph.order:
            if self._loop_of.get(name, "ended") != "ended":
                continue
            links = self._graph.incoming[name]
            is_loop = name in self._loop_of
            given = self._outputs[name][1 - batch_output(self._graph.nodes[name]) if is_loop else 0].value
            if [(link.source, link.output) for link in links] == [(before, 0)]:
                lines[-1] = (lines[-1][0], given)
            else:
                lines.append((self._received[name].value, given))
            before = name
        while len(lines) > 1:
            pairs = ", ".join(f"[{received}, {given}]" for received, given in reversed(lines[1:]))
            chosen = f"([{pairs}].find(run => length(run[0]) > 0)[1] ?? {lines[0][1]})"
            if len(chosen) < 9000 and is_valid_expression(chosen):
                return chosen
            del lines[1 : 2 + len(lines) // 10]
        return lines[0][1]


def _with_errors(builder: N8nNodeBuilder, made: ItemList) -> list[ItemList]:
    builder.report_difference("the error message of a failed item differs from n8n's")
    failed = 'merge(omit(item, ["failed", "sent"]), {json: JSON})'
    if not builder.node.has_error_output:
        replaced = failed.replace("JSON", "{error: item.failed}")
        return [
            builder.add_expression(f'{made.value}.map(item => "failed" in item ? {replaced} : item)', "all")
        ]
    with_error = failed.replace("JSON", "merge(item.json, {error: item.failed})")
    return [
        builder.add_expression(
            f'{made.value}.filter(item => !("failed" in item))', "success", after=made.ends
        ),
        builder.add_expression(
            f'{made.value}.filter(item => "failed" in item).map(item => {with_error})',
            "error",
            after=made.ends,
        ),
    ]
