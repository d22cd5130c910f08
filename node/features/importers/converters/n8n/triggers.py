"""Converts trigger nodes to the initial items, the workflow's inputs, and the schedule that starts it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from node.features.importers.converters.builder import FlowBuilder
from node.features.importers.converters.n8n.exports import (
    N8nNode,
    UnsupportedN8nNodeError,
    choice_parameter,
    literal_parameter,
    parameter_group,
    parameter_rows,
)
from node.features.importers.converters.n8n.expressions import quoted
from node.features.importers.converters.n8n.node_builder import ItemList, N8nNodeBuilder
from node.features.importers.converters.report import ImportPrerequisite, Tree

INPUT_ITEMS: Final = "inputs.items.map(json => {json: json})"
_OVERLAPPING: Final = {"concurrency": {"max": 100_000, "on_full": "queue"}}
"""n8n starts an execution even while earlier ones are running. This is the highest limit that a schedule accepts."""
_OTHER_TRIGGERS: Final = frozenset({"cron", "interval", "emailReadImap"})


def is_trigger(node: N8nNode) -> bool:
    return node.kind in TRIGGERS or node.kind in _OTHER_TRIGGERS or node.kind.endswith("Trigger")


def declare_items(flow: FlowBuilder) -> None:
    described = {"description": "An object for each item."}
    flow.tree["inputs"] = {"items": {"type": "array", "default": [{}], **described}}


def manual(builder: N8nNodeBuilder) -> list[ItemList]:
    declare_items(builder.flow)
    return [builder.add_expression(INPUT_ITEMS)]


def sub_workflow_trigger(builder: N8nNodeBuilder) -> list[ItemList]:
    source = choice_parameter(builder.parameters, "inputSource", "workflowInputs", "passthrough")
    names = [
        literal_parameter(row, "name", "")
        for row in parameter_rows(builder.parameters, "workflowInputs", "values")
    ]
    if builder.node.type_version < 1.1 or source == "passthrough":
        return manual(builder)
    declare_items(builder.flow)
    fields = ", ".join(f"{quoted(name)}: json[{quoted(name)}] ?? null" for name in names)
    return [builder.add_expression(f"inputs.items.map(json => {{json: {{{fields}}} }})")]


def webhook(builder: N8nNodeBuilder) -> list[ItemList]:
    parameters = builder.parameters
    if literal_parameter(parameters, "multipleMethods", False) or ":" in literal_parameter(
        parameters, "path", ""
    ):
        raise UnsupportedN8nNodeError(
            "A webhook with several methods, or with parameters in its path, is not supported."
        )
    when: Tree = {"hook": True}
    if choice_parameter(parameters, "responseMode", "onReceived", "lastNode", "responseNode") != "onReceived":
        when["answer"] = True
    if choice_parameter(parameters, "authentication", "none", "headerAuth") == "headerAuth":
        when["signed"] = {"header": "X-Token"}
        about = (
            "The value of the header that authenticates calls to the webhook; specify that header in the "
            "schedule."
        )
        builder.flow.builder.require(
            ImportPrerequisite("secret", f"hook_{builder.flow.id.replace('-', '_')}", about)
        )
    enabled = {name for name, value in parameter_group(parameters, "options").items() if value}
    if other := {"ipWhitelist", "onlyRunIf", "binaryPropertyName", "rawBody"} & enabled:
        raise UnsupportedN8nNodeError(f"Its option {min(other)} is not supported.")
    choice_parameter(parameters, "responseData", *WEBHOOK_RESPONSES)
    builder.report_difference(
        "it is called with POST at its schedule's webhook URL, and the item has no webhookUrl"
    )
    if options := parameter_group(parameters, "options"):
        builder.report_difference(f"these options are omitted: {', '.join(options)[:200]}")
    # Every webhook supplies this input, so the workflow also works with one that the user creates.
    builder.flow.tree["inputs"] = {
        "request": {"type": "object", "default": {}, "title": "method, headers, query, body"}
    }
    about = "A webhook starts the workflow."
    definition = {"when": when, "inputs": {"request": "{{ request }}"}, **_OVERLAPPING}
    builder.flow.builder.require(builder.flow.schedule(definition, about, is_trigger=True))
    headers, query, body = (f"{name}: inputs.request.{name} ?? {{}}" for name in ("headers", "query", "body"))
    json_of_item = f"{{{headers}, params: {{}}, {query}, {body} }}"
    return [builder.add_expression(f"[{{json: {json_of_item} }}]")]


def error_trigger(builder: N8nNodeBuilder) -> list[ItemList]:
    """Convert an Error Trigger, which reads the inputs that `on_failure` passes."""
    builder.report_difference(
        "the item has only the execution's id, error.message and lastNodeExecuted (a step ID), and the workflow's id "
        "and name (both its Thaiyyal ID)"
    )
    builder.flow.tree["inputs"] = {
        **{name: {"type": "string", "default": ""} for name in ("execution_id", "workflow")},
        "error": {"type": "object", "default": {"message": "Example Error Message", "step": None}},
    }
    execution = "{id: inputs.execution_id, error: {message: inputs.error.message}, lastNodeExecuted: inputs.error.step}"
    workflow = "{id: inputs.workflow, name: inputs.workflow}"
    return [builder.add_expression(f"[{{json: {{execution: {execution}, workflow: {workflow} }} }}]")]


def schedule(builder: N8nNodeBuilder) -> list[ItemList]:
    times = [_when(builder, row) for row in parameter_rows(builder.parameters, "rule", "interval") or [{}]]
    for when in times:
        zoned = when | ({"zone": builder.zone} if builder.zone else {})
        builder.flow.builder.require(
            builder.flow.schedule({"when": zoned, "inputs": {"time": "{{ schedule.time }}"}, **_OVERLAPPING})
        )
    builder.report_difference(
        "the item has only timestamp, and times are in UTC unless the workflow sets a time zone"
    )
    builder.report_difference("after an outage the most recent missed run starts, which n8n skips")
    builder.flow.tree["inputs"] = {"time": {"type": "string", "description": "The scheduled time."}}
    return [builder.add_expression("[{json: {timestamp: inputs.time ?? formatDate(now())} }]")]


def _when(builder: N8nNodeBuilder, row: Tree) -> Tree:
    unit = choice_parameter(
        row, "field", "days", "seconds", "minutes", "hours", "weeks", "months", "cronExpression"
    )
    if unit == "cronExpression":
        fields = literal_parameter(row, "expression", "").split()
        if len(fields) != 5 and (len(fields) != 6 or not fields[0].isdigit()):
            raise UnsupportedN8nNodeError(
                "Its cron expression must have five fields, optionally preceded by a single value for the "
                "second."
            )
        if len(fields) == 6 and fields[0].strip("0"):
            builder.report_difference("it starts at second 0 of the minute")
        return {"cron": " ".join(fields[-5:])}
    count = int(literal_parameter(row, f"{unit}Interval", {"seconds": 30, "minutes": 5}.get(unit, 1)))
    minute, hour = (
        int(literal_parameter(row, "triggerAtMinute", 0)),
        int(literal_parameter(row, "triggerAtHour", 0)),
    )
    if unit == "seconds":
        builder.report_difference("its interval is in whole minutes, with a minimum of one")
        return {"every": f"{max(1, round(count / 60))}m"}
    if unit == "minutes":
        return {"cron": f"*/{count} * * * *"} if count < 60 else {"every": f"{count}m"}
    if unit == "hours" and count > 0 and 24 % count == 0:
        return {"cron": f"{minute} {'*' if count == 1 else f'*/{count}'} * * *"}
    weekdays = ",".join(str(day) for day in literal_parameter(row, "triggerAtDay", [0])) or "*"
    days = {
        "days": "* * *",
        "weeks": f"* * {weekdays}",
        "months": f"{literal_parameter(row, 'triggerAtDayOfMonth', 1)} * *",
    }
    if count == 1:
        return {"cron": f"{minute} {hour} {days[unit]}"}
    builder.report_difference(
        "its interval counts from when the schedule is created, unless you set the schedule's `from`"
    )
    return {"every": f"{count}{'mo' if unit == 'months' else unit[0]}"}


WEBHOOK_RESPONSES: Final = {"firstEntryJson": "first(ITEMS)", "allEntries": "ITEMS", "noData": '""'}
"""The response expression for each `responseData` mode. `ITEMS` stands for the last node's items."""
TRIGGERS: Final[dict[str, tuple[float, Callable[[N8nNodeBuilder], Any]]]] = {
    "manualTrigger": (1, manual),
    "start": (1, manual),
    "executeWorkflowTrigger": (1.1, sub_workflow_trigger),
    "errorTrigger": (1, error_trigger),
    "webhook": (2.1, webhook),
    "scheduleTrigger": (1.3, schedule),
}
