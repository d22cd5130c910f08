"""Assembles one workflow for each start node, and one report entry for each node."""

from __future__ import annotations

import re
import string
from collections.abc import Iterable
from typing import Any, Final

import msgspec

from node.features.importers.converters.builder import FlowBuilder, ImportBuilder
from node.features.importers.converters.node_red import node_types
from node.features.importers.converters.node_red.functions import has_code
from node.features.importers.converters.node_red.graph import (
    ERROR_OUTPUT,
    NodeOccurrence,
    NodeRedGraph,
    ReachableGraph,
)
from node.features.importers.converters.node_red.node_builder import (
    NodeRedDraft,
    NodeRedNodeBuilder,
    SecretNameRegistry,
    WireMessages,
    as_template,
    literal,
)
from node.features.importers.converters.node_red.nodes import (
    NodeRedExport,
    NodeRedNode,
    UnsupportedNodeRedError,
)
from node.features.importers.converters.node_red.placeholders import add_placeholder, instructions
from node.features.importers.converters.node_red.triggers import INITIAL_MESSAGES
from node.features.importers.converters.node_red.values import substitute_variables, variables_of
from node.features.importers.converters.report import ImportedConstruct, ImportResult, NotImportable, Verdict

CHARS_MAX: Final = 64 << 20
"""The maximum total size of node settings and scripts. Each occurrence of a node in each workflow counts."""

_VERDICTS_BY_SEVERITY: Final[tuple[Verdict, ...]] = ("same", "different", "not_carried_over")
_MENTIONED: Final = re.compile(
    r"\b(?:reset|flush|parts|schema|options|flow|global|context|flowContext|globalContext)\b(?!': '')"
)
_CONTEXT_WORDS: Final = frozenset({"flow", "global", "context", "flowContext", "globalContext"})
_NOT_SETTINGS: Final = frozenset({"name", "info", "wires", "func", "initialize", "finalize", "template"})
_CYCLE_REASON: Final = "A wire leads from it back to an upstream node: rewrite that cycle as a while_loop."
_NOT_STARTED: Final = "Nothing starts this workflow until you create a schedule or trigger for it."


def convert_flows(flows: NodeRedExport, name: str) -> ImportResult:
    """Convert all flows of a file. Raises `NotImportable`."""
    file_import = _FileImport(flows, name)
    starts = [
        occurrence
        for occurrence in file_import.graph.occurrences()
        if file_import.is_start(flows.nodes[occurrence.id])
    ]
    if not starts:
        raise NotImportable(
            "it contains no flow with a start: export it with its inject, http in or mqtt in nodes enabled"
        )
    for start in starts:
        _WorkflowAssembler(file_import, start).write()
    imported = file_import.builder.imported
    imported.constructs = [file_import.construct_of(each) for each in flows.nodes.values()]
    return imported


class _FileImport:
    """State that the workflows of one file share. `reported` maps each node id to its most severe report entry."""

    def __init__(self, flows: NodeRedExport, name: str) -> None:
        self.flows, self.name = flows, name
        self.graph, self.builder = NodeRedGraph(flows), ImportBuilder("node_red")
        self.reported: dict[str, ImportedConstruct] = {}
        self.used_tabs: set[str | None] = set()  # Includes the subflows that a message can reach.
        self.secrets = SecretNameRegistry()
        self.chars = 0
        self._wire_targets = {id for each in flows.nodes.values() for ids in each.wires or () for id in ids}
        self._variables: dict[tuple[str, ...], dict[str, Any]] = {}

    def is_start(self, node: NodeRedNode) -> bool:
        """Return whether the node starts a flow. One of an unknown type does if it has only outgoing wires."""
        if node.type in node_types.START_CONVERTERS or node.type in node_types.UNSUPPORTED_START_REASONS:
            return True
        is_known = (
            node.type in node_types.CONVERTERS
            or node.type in node_types.PASS_THROUGH_TYPES
            or node.type in node_types.UNSUPPORTED_REASONS
        )
        if (
            is_known
            or self.flows.subflow_of(node)
            or node.id in self._wire_targets
            or not any(node.wires or ())
        ):
            return False
        entries = self.flows.nodes.get(node.z or "", node).objects("in")
        return repr(node.id) not in repr(entries)

    def report(
        self, node: NodeRedNode, verdict: Verdict, how: str, workflow: str = "", steps: Iterable[str] = ()
    ) -> None:
        self.used_tabs |= {node.z, node.type.removeprefix("subflow:")}
        before = self.reported.get(node.id)
        if before is None or _VERDICTS_BY_SEVERITY.index(verdict) > _VERDICTS_BY_SEVERITY.index(
            before.verdict
        ):
            self.reported[node.id] = ImportedConstruct(
                node.title, node.type, verdict, how, workflow, tuple(steps)
            )

    def construct_of(self, node: NodeRedNode) -> ImportedConstruct:
        """Return the node's entry in the report, which names any wires to nodes that are not in the file."""
        found = self.reported.get(node.id) or self.unreached_construct(node)
        missing = self.flows.missing_targets(node)
        if not missing or self.flows.is_disabled(node):
            return found
        how = f"Its wires to these nodes are dropped, because they are not in the file: {', '.join(missing)[:300]}."
        verdict = max(found.verdict, "different", key=_VERDICTS_BY_SEVERITY.index)
        return msgspec.structs.replace(found, verdict=verdict, how=f"{found.how} {how}".strip())

    def unreached_construct(self, node: NodeRedNode) -> ImportedConstruct:
        verdict: Verdict = "different"
        if self.flows.is_disabled(node):
            how = "It is disabled, so it is omitted."
        elif (
            node.type in ("tab", "subflow") and node.id not in self.used_tabs and self.flows.children[node.id]
        ):
            how = "Nothing starts the nodes in it, so they are omitted."
        elif node.type in ("tab", "subflow", "global-config"):
            verdict, how = "same", ""
        elif node.type in ("comment", "group"):
            how = "It is only a visual element, so it is omitted."
        elif node.type == "mqtt-broker":
            how = "It becomes a connection that you must create, without birth and will messages."
        elif node.wires is None:
            verdict, how = "not_carried_over", "It holds settings that no step supports."
        elif node.type == "function" and has_code(node.text("initialize")):
            verdict, how = "not_carried_over", "No start node reaches it, so its On Start never runs."
        else:
            how = "No message can reach it, so it is omitted."
        return ImportedConstruct(node.title, node.type, verdict, how)

    def variables(self, occurrence: NodeOccurrence) -> dict[str, Any]:
        """Return the environment variables in scope.

        Inner scopes override outer ones: the file, the tab, and then groups, subflows and their instances.
        """
        nodes, instances = self.flows.nodes, self.graph.instances(occurrence)
        holders = list(self.flows.settings)
        for node in (nodes[id] for id in (*instances, occurrence.id)):
            tabs = [nodes[node.z]] if node.z and node.z in nodes and nodes[node.z].type == "tab" else []
            subflow = self.flows.subflow_of(node) if node.id != occurrence.id else None
            holders += [*tabs, *reversed(self.flows.groups_of(node)), *([subflow, node] if subflow else [])]
        key = tuple(each.id for each in holders)
        if key not in self._variables:
            found: dict[str, Any] = {}
            for holder in holders:
                found = variables_of(holder, found)
            self._variables[key] = found
            self.spend(100 * len(found))
        return self._variables[key]

    def stores(self, occurrence: NodeOccurrence) -> dict[str, str]:
        """Return the names of the node's context stores. Each subflow instance has its own flow context."""
        instances = self.graph.instances(occurrence)
        tab = self.flows.nodes[(*instances, occurrence.id)[0]].z or ""
        own = "/".join((*instances, occurrence.id))
        flow, parent = ("/".join(("flow", tab, *each)) for each in (instances, instances[:-1]))
        return {"flow": flow, "parent": parent, "node": f"node/{own}", "memory": f"memory/{own}"}

    def spend(self, chars: int) -> None:
        self.chars += chars
        if self.chars > CHARS_MAX:
            raise NotImportable(f"its workflows would exceed {CHARS_MAX >> 20} MiB: import it in parts")


class _WorkflowAssembler:
    def __init__(self, file_import: _FileImport, start: NodeOccurrence) -> None:
        self._file, self._start = file_import, start
        self._reachable: ReachableGraph = file_import.graph.reachable_from(start)
        self._sent: dict[tuple[NodeOccurrence, int], WireMessages] = {}
        nodes = file_import.flows.nodes
        node = nodes[start.id]
        tab = nodes.get(nodes[(*start.callers, start.id)[0]].z or "")
        title = (tab and tab.name) or file_import.name
        own = (
            node.name
            or (node.text("topic") or node.text("url") if node.type in node_types.START_CONVERTERS else "")
            or node.type
        )
        self._flow: FlowBuilder = file_import.builder.workflow(
            f"{title.lstrip(string.digits + ' .-_')[:30]} {own}", name=f"{title}: {own}"[:200]
        )
        self._texts = {occurrence: _text_of(nodes[occurrence.id]) for occurrence in self._reachable.order}
        file_import.spend(sum(map(len, self._texts.values())))
        mentions = frozenset(word for text in self._texts.values() for word in _MENTIONED.findall(text))
        self._before = self._flow.new_id("context before")
        self._result = self._flow.new_id("result")
        context = f"(node.{self._before}.value ?? fromEntries([]))"
        has_requests = any(
            nodes[occurrence.id].type == "http request" for occurrence in self._reachable.order
        )
        self._draft = NodeRedDraft(self._flow, nodes, file_import.secrets, has_requests, mentions, context)

    def write(self) -> None:
        for occurrence in self._reachable.order:
            self._write(occurrence)
            for output in sorted(self._reachable.back_outputs[occurrence]):
                if sent := self._sent.get((occurrence, output)):
                    self._placeholder(occurrence, _CYCLE_REASON, sent)
        self._close()

    def _write(self, occurrence: NodeOccurrence) -> None:
        file_import, node = self._file, self._file.flows.nodes[occurrence.id]
        wires = [self._sent.get((wire.source, wire.output)) for wire in self._reachable.incoming[occurrence]]
        if occurrence != self._start and not any(wires):
            # No message arrives: the node follows a catch of nodes that cannot fail, or a nonexistent output.
            return
        before = NodeRedNodeBuilder(self._draft, node)
        messages = (
            INITIAL_MESSAGES if occurrence == self._start else before.merge([each for each in wires if each])
        )
        steps = before.commit()
        if file_import.graph.is_pass_through(occurrence):
            self._sent[occurrence, 0] = messages
            how = (
                _PASS_THROUGH_DIFFERENCES.get(node.type, "")
                if node.fields.get("scope", None) is None or node.text("scope")
                else ""
            )
            file_import.report(node, "different" if how else "same", how, self._flow.id, steps)
            return
        try:
            builder, outputs = self._run_converter(occurrence, messages)
        except UnsupportedNodeRedError as error:
            reason = f"{error} {_NOT_STARTED}" if occurrence == self._start else str(error)
            outputs = self._placeholder(
                occurrence, reason, messages, len(node.wires or ()), self._is_caught(occurrence)
            )
        else:
            steps += builder.commit()
            file_import.spend(sum(len(each["data"].get("code", "")) for each in builder.steps))
            how = "; ".join(builder.differences)
            file_import.report(
                node,
                "different" if how else "same",
                how and f"{how[0].upper()}{how[1:]}.",
                self._flow.id,
                steps,
            )
            self._route_errors(occurrence, builder.errors)
        self._sent |= {(occurrence, output): each for output, each in enumerate(outputs)}

    def _run_converter(
        self, occurrence: NodeOccurrence, messages: WireMessages
    ) -> tuple[NodeRedNodeBuilder, list[WireMessages]]:
        """Convert a node, and return its uncommitted builder and its outputs. Raises `UnsupportedNodeRedError`."""
        file_import, node = self._file, self._file.flows.nodes[occurrence.id]
        write = (node_types.START_CONVERTERS if occurrence == self._start else node_types.CONVERTERS).get(
            node.type
        )
        if write is None:
            raise UnsupportedNodeRedError(_unsupported_reason(node))
        env = file_import.variables(occurrence) | {"NR_NODE_ID": node.id, "NR_NODE_NAME": node.name}
        fields = {
            name: each
            if name in _NOT_SETTINGS or node.text(f"{name}Type") == "env"
            else substitute_variables(each, env)
            for name, each in node.fields.items()
        }
        builder = NodeRedNodeBuilder(
            self._draft, msgspec.structs.replace(node, fields=fields), file_import.stores(occurrence)
        )
        builder.env = {name: env[name] for name in re.findall(r"\w+", self._texts[occurrence]) if name in env}
        file_import.spend(len(repr(builder.env)))
        # Steps that use the context run sequentially, so one that waits would block the others.
        if node.type in ("delay", "function", "join", "batch") and not self._draft.mentions & _CONTEXT_WORDS:
            builder.may_wait = self._file.graph.dominates_downstream(self._reachable, occurrence)
        return builder, write(builder, messages)

    def _is_caught(self, occurrence: NodeOccurrence) -> bool:
        """Return whether a catch node receives the errors of the node."""
        return ERROR_OUTPUT in self._reachable.back_outputs[occurrence] | {
            wire.output for wire in self._reachable.outgoing[occurrence]
        }

    def _route_errors(self, occurrence: NodeOccurrence, errors: list[WireMessages]) -> None:
        if errors and self._is_caught(occurrence):
            builder = NodeRedNodeBuilder(self._draft, self._file.flows.nodes[occurrence.id])
            self._sent[occurrence, ERROR_OUTPUT] = builder.merge(errors, "errors")
            builder.commit()
        else:
            self._draft.uncaught += errors

    def _placeholder(
        self,
        occurrence: NodeOccurrence,
        reason: str,
        messages: WireMessages,
        outputs: int = 0,
        is_caught: bool = False,
    ) -> list[WireMessages]:
        """Add and report a placeholder. Return the messages that its replacement sends to each output."""
        builder = NodeRedNodeBuilder(self._draft, self._file.flows.nodes[occurrence.id])
        how = f"{reason} {instructions(outputs)}"
        placeholder, sent = add_placeholder(builder, messages, how, outputs, is_caught=is_caught)
        steps = dict.fromkeys([placeholder, *builder.commit()])
        self._file.report(builder.node, "not_carried_over", how, self._flow.id, steps)
        self._route_errors(occurrence, builder.errors)
        return sent

    def _close(self) -> None:
        draft, flow = self._draft, self._flow
        builder = NodeRedNodeBuilder(draft, NodeRedNode("", ""))
        values = {"debug": {id: as_template(f"node.{id}") for id in draft.debugs}, "errors": []}
        if self._draft.uncaught:
            errors = builder.merge(self._draft.uncaught, "uncaught")
            line = {"message": as_template("item.msg.error.message"), "level": "error"}
            builder.for_each_message(
                errors,
                ("error", "log", line | {"fields": as_template("item.msg.error.source")}),
                catches=False,
            )
            values["errors"] = as_template(f"{errors.expression}.map(m => m.msg.error)")
        if draft.context_step:
            key = f"node-red/{re.sub(r'[^A-Za-z0-9_.-]', '_', self._file.name)[:100]}"
            entry = {"cache_key": key, "scope": "tenant"}  # All workflows from one file share the context.
            flow.put(self._before, "cache", {"cache_op": "get", **entry})
            left = builder.step(
                "context after", "expression", {"expression": draft.context}, draft.context_step
            )
            builder.step("keep context", "cache", {"cache_op": "set", **entry, "ttl": "30d"}, left)
            flow.tree["policy"] = {
                "concurrency": {"key": literal(key), "max": 1, "on_full": "queue", "scope": "tenant"}
            }
        if draft.reads_env:
            declared = {"type": "object", "default": {}, "title": "Environment variables"}
            flow.tree.setdefault("inputs", {})["env"] = declared
        response = builder.merge(draft.responses, "responses") if draft.responses else None
        builder.commit()
        if response:
            flow.put(
                self._result,
                "expression",
                {"expression": f"first({response.expression})?.msg.payload ?? null"},
            )
        else:
            flow.put(self._result, "set", {"values": values})
        for end in draft.ends:
            flow.edge(end, self._result)


_PASS_THROUGH_DIFFERENCES: Final = {
    "link call": "The flow that it calls is copied into each calling workflow, and there is no timeout.",
    "catch": "It does not catch errors from downstream nodes.",
}


def _text_of(node: NodeRedNode) -> str:
    return repr({name: each for name, each in node.fields.items() if name not in ("name", "info")})


def _unsupported_reason(node: NodeRedNode) -> str:
    if node.type.startswith("subflow:"):
        return "Its subflow is not in the file, or is used within itself."
    if node.type in node_types.START_CONVERTERS:
        return "A wire leads into it."
    known = node_types.UNSUPPORTED_REASONS.get(node.type) or node_types.UNSUPPORTED_START_REASONS.get(
        node.type
    )
    return known or f"The node type {node.type[:80]} has no equivalent step."
