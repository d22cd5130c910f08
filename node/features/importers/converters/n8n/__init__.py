"""Converts n8n workflows, creating one Thaiyyal workflow for each trigger.

A node's items become a list that each step passes to the next. Start with `assembler.py`, which connects the steps.
`exports.py` validates the file, `graph.py` orders its nodes, and `node_types.py` maps each node type to its converter.
JavaScript stays JavaScript, supported by the functions in `runtime.js`.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final

from node.features.importers.converters.builder import FlowBuilder, ImportBuilder
from node.features.importers.converters.n8n.assembler import N8nWorkflowAssembler
from node.features.importers.converters.n8n.control import workflow_id_for
from node.features.importers.converters.n8n.exports import (
    N8nConnection,
    N8nExport,
    N8nNode,
    UnsupportedN8nNodeError,
    parse_exports,
    raw_workflows,
)
from node.features.importers.converters.n8n.graph import N8nGraph
from node.features.importers.converters.n8n.node_builder import connection_for
from node.features.importers.converters.n8n.node_types import N8nConverters, build_converters
from node.features.importers.converters.n8n.placeholders import connection_name
from node.features.importers.converters.n8n.triggers import is_trigger
from node.features.importers.converters.report import SOURCE_BYTES_MAX, ImportResult, NotImportable
from node.language.policies.policy import seconds_max

WORK_MAX: Final = 2 * SOURCE_BYTES_MAX
"""The maximum total size of node parameters, in characters. A node counts once for each trigger that reaches it."""
_NOTE: Final = "stickyNote"
_SUB_WORKFLOW_TRIGGERS: Final = ("executeWorkflowTrigger", "start")
_ERROR_TRIGGERS: Final = ("errorTrigger",)
_SETTINGS: Final = {
    "executionOrder": "Branches run in n8n's v1 execution order: each runs to its end before the one below "
    "it starts.",
    "errorWorkflow": "It is the workflow's `on_failure`, which also applies to executions that you start manually.",
    "executionTimeout": "It is the workflow's `deadline`: time in Wait nodes counts, and a late execution fails.",
    "callerPolicy": "The tenant's access policies determine who may start a workflow.",
    "callerIds": "The tenant's access policies determine who may start a workflow.",
}
_OTHER_SETTING: Final = "It is omitted: execution retention and visibility are configured for the cluster."
_NO_TRIGGER: Final = (
    "The workflow has no enabled trigger, so nothing starts it automatically. "
    "Start it with the input `items`, or add a schedule."
)
_Start = tuple[FlowBuilder, list[str]]


def recognises(parsed: Any) -> bool:
    first = next(iter(raw_workflows(parsed)), None)
    if not isinstance(first, dict) or not isinstance(first.get("nodes"), list):
        return False
    return "connections" in first or any(
        isinstance(node, dict) and "typeVersion" in node for node in first["nodes"]
    )


def imported(parsed: Any, name: str) -> ImportResult:
    """Convert a parsed n8n export. Raises `NotImportable`."""
    builder, exports = ImportBuilder("n8n"), parse_exports(parsed)
    starts = [_starts(builder, export, export.name or name) for export in exports]
    pairs = list(zip(exports, starts, strict=True))
    ids = {
        str(export.id): _triggered_by(export, each, _SUB_WORKFLOW_TRIGGERS) or each[0][0].id
        for export, each in pairs
    }
    handlers = {
        str(export.id): _triggered_by(export, each, _ERROR_TRIGGERS) or each[0][0].id
        for export, each in pairs
    }
    converters = build_converters(ids)
    budget = WORK_MAX
    for export, each in pairs:
        budget = _import(export, each, converters, budget)
        _add_policy(export, each, handlers)
    return builder.imported


def _main_connections(export: N8nExport) -> list[N8nConnection]:
    """Return the connections that carry items."""
    nodes = {node.name: node for node in export.nodes if node.kind != _NOTE}
    return [
        link
        for link in dict.fromkeys(export.links())
        if link.kind == "main"
        and link.source in nodes
        and link.target in nodes
        and not is_trigger(nodes[link.target])
    ]


def _starts(builder: ImportBuilder, export: N8nExport, name: str) -> list[_Start]:
    """Create a workflow for each trigger, and return each with the names of its start nodes.

    An export without a trigger starts at every node that has no incoming connection, or else at its first node.
    """
    triggers = [node.name for node in export.nodes if is_trigger(node) and not node.disabled]
    if triggers:
        first = builder.workflow(name, name=name)
        more = [
            (builder.workflow(f"{name[:30]} {each}", name=f"{name}: {each}"), [each]) for each in triggers[1:]
        ]
        return [(first, triggers[:1]), *more]
    attached = {link.source for link in export.links() if link.kind != "main"}
    nodes = [
        node
        for node in export.nodes
        if node.kind != _NOTE and node.name not in attached and not is_trigger(node)
    ]
    names = [node.name for node in sorted(nodes, key=lambda node: node.position[::-1])]
    known = set(names)
    fed = {link.target for link in _main_connections(export) if link.source in known}
    return [(builder.workflow(name, name=name), [each for each in names if each not in fed] or names[:1])]


def _triggered_by(export: N8nExport, starts: Sequence[_Start], kinds: Sequence[str]) -> str:
    """Return the id of the first workflow that starts at a trigger of these kinds, or ""."""
    triggers = {node.name for node in export.nodes if node.kind in kinds}
    return next((flow.id for flow, names in starts if triggers.intersection(names)), "")


def _add_policy(export: N8nExport, starts: Sequence[_Start], handlers: Mapping[str, str]) -> None:
    """Convert the timeout and the error workflow. An export with an Error Trigger is its own error workflow."""
    settings, handler = export.settings or {}, _triggered_by(export, starts, _ERROR_TRIGGERS)
    if _is_set(settings, "errorWorkflow"):
        handler = workflow_id_for(starts[0][0], str(settings["errorWorkflow"]), None, handlers)
    for flow, _ in starts:
        if handler not in ("", flow.id):
            flow.tree["policy"] = {"on_failure": handler}
        if _is_set(settings, "executionTimeout"):
            seconds = math.ceil(min(settings["executionTimeout"], seconds_max))
            flow.tree.setdefault("policy", {})["deadline"] = f"{seconds}s"


def _is_set(settings: Mapping[str, Any], name: str) -> bool:
    """Return whether a setting is switched on. n8n writes -1 for no timeout."""
    value = settings.get(name)
    if name == "executionTimeout":
        return type(value) in (int, float) and settings[name] > 0
    return type(value) in (str, int) and value not in ("", "DEFAULT")


def _import(export: N8nExport, starts: Sequence[_Start], converters: N8nConverters, budget: int) -> int:
    """Convert one exported workflow, and return the remaining `budget`."""
    sizes = {node.name: len(str(node.parameters)) for node in export.nodes}
    nodes, links = {node.name: node for node in export.nodes}, _main_connections(export)
    attached: dict[str, list[N8nNode]] = {}
    for link in export.links():
        if link.kind != "main" and link.source in nodes and not nodes[link.source].disabled:
            attached.setdefault(link.target, []).append(nodes[link.source])
    reached: set[str] = set()
    for flow, names in starts:
        if export.settings:
            flow.tree["_source"] = {"settings": dict(export.settings)}
        if names:
            graph = N8nGraph(nodes, links, names)
            budget -= sum(sizes[name] for name in graph.order) + 10 * len(links)
            if budget < 0:
                raise NotImportable(
                    "its triggers share so many nodes that it would be too large: import it in parts"
                )
            assembler = N8nWorkflowAssembler(flow, graph, converters, attached)
            try:
                assembler.assemble()
            except UnsupportedN8nNodeError:
                # Even the steps of a placeholder exceed the limits of an expression.
                raise NotImportable("one of its nodes has too many inputs: import it in parts") from None
            reached |= {*graph.order, *assembler.parts}
        else:
            flow.step("result", "expression", {"expression": "[]"})
    _report_left_out(starts[0][0], export, reached)
    _report_connections(starts[0][0], export)
    if not any(is_trigger(node) and not node.disabled for node in export.nodes):
        starts[0][0].report("trigger", "trigger", "different", _NO_TRIGGER)
    _report_settings(starts[0][0], export)
    return budget


def _report_left_out(flow: FlowBuilder, export: N8nExport, reached: set[str]) -> None:
    """Report the nodes that were not reached, and save them in the workflow's `_source`."""
    hosts = {link.source: link.target for link in export.links() if link.kind != "main"}
    for node in export.nodes:
        if node.name in reached:
            continue
        flow.tree.setdefault("_source", {}).setdefault("nodes", []).append(node.original())
        if node.credentials:
            connection_for(flow, node, "")
        if node.kind == _NOTE:
            flow.report(
                node.name,
                node.kind,
                "different",
                "It is not shown on the canvas; its text is stored under _source.",
            )
        elif node.name in hosts:
            how = f"It is part of {hosts[node.name][:60]!r} and is stored under _source."
            flow.report(node.name, node.kind, "not_carried_over", how)
        else:
            how = "It is disabled" if node.disabled else "No trigger leads to it"
            flow.report(node.name, node.kind, "different", f"{how}, so it is only stored under _source.")


def _report_connections(flow: FlowBuilder, export: N8nExport) -> None:
    """Report the connections that are dropped."""
    nodes, used = {node.name: node for node in export.nodes}, set(_main_connections(export))
    dropped: dict[str, str] = {}
    for link in export.links():
        if link.source not in nodes or link.target not in nodes:
            dropped[connection_name(link)] = "It is omitted, because one of its nodes is not in the file."
        elif link.kind == "main" and link not in used:
            dropped[connection_name(link)] = (
                "The connection is dropped, because it leads to a trigger or connects to a note."
            )
    for name, how in dropped.items():
        flow.report(name, "connection", "different", how)


def _report_settings(flow: FlowBuilder, export: N8nExport) -> None:
    settings = {"executionOrder": "v0", **export.settings} if export.settings is not None else {}
    for name, value in settings.items():
        is_off = name in ("errorWorkflow", "executionTimeout") and not _is_set(settings, name)
        if is_off or name == "timezone" or (name, value) == ("executionOrder", "v1"):
            flow.report(name, "setting", "same")
        else:
            flow.report(name, "setting", "different", _SETTINGS.get(name, _OTHER_SETTING))
    for name in export.pin_data or ():
        flow.report(name, "pinData", "different", "Pinned items are omitted, so the node actually runs.")
    if export.static_data:
        flow.report(
            "staticData", "staticData", "different", "The data that n8n stored between executions is omitted."
        )
