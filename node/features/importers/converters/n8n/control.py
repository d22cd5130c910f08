"""Converts the nodes that wait, stop, call another workflow or respond to a webhook."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from node.features.importers.converters.builder import FlowBuilder, UniqueNameGenerator
from node.features.importers.converters.n8n.exports import (
    UnsupportedN8nNodeError,
    choice_parameter,
    literal_parameter,
    options_of,
    parameter_group,
    parameter_rows,
)
from node.features.importers.converters.n8n.expressions import RawJavaScript, is_computed, literal_value
from node.features.importers.converters.n8n.node_builder import ItemList, N8nNodeBuilder, template
from node.features.importers.converters.report import ImportPrerequisite, Tree, escape_templates
from node.language.v2.steps.respond import response_headers

_SECONDS: Final = {"seconds": 1, "minutes": 60, "hours": 3600, "days": 86_400}


def pass_through(builder: N8nNodeBuilder) -> list[ItemList]:
    return [builder.add_expression(builder.items)]


def _evaluate_for_first_item(builder: N8nNodeBuilder, value: Any, script: str = "{}") -> Any:
    """Return a parameter as step data, evaluated for the first item.

    It is evaluated before the check for empty input, and is null if there are no items.
    """
    if not is_computed(value):
        return escape_templates(literal_value(value))
    found = builder.for_all_items(f"[{script.format(builder.script(value))}]", "value")
    return template(f"first({found.value})")


def wait(builder: N8nNodeBuilder) -> list[ItemList]:
    parameters, is_first = builder.parameters, builder.node.type_version < 1.1
    choice_parameter(parameters, "resume", "timeInterval")
    factor = _SECONDS[choice_parameter(parameters, "unit", "hours" if is_first else "seconds", *_SECONDS)]
    if is_computed(parameters.get("amount")):
        duration = _evaluate_for_first_item(builder, parameters["amount"], f"{{}} * {factor}")
    elif (duration := literal_parameter(parameters, "amount", 1 if is_first else 5) * factor) <= 0:
        return pass_through(builder)
    bypass = builder.skip_if_empty()
    builder.step("delay", {"duration": duration})
    builder.has_effect = builder.reads_all_items = True
    return [ItemList(builder.items, (*builder.ends, bypass))]


def stop(builder: N8nNodeBuilder) -> list[ItemList]:
    if builder.node.continues_on_error:
        raise UnsupportedN8nNodeError("Continuing the workflow after a stop is not supported.")
    is_text = (
        choice_parameter(builder.parameters, "errorType", "errorMessage", "errorObject") == "errorMessage"
    )
    if not is_text:
        builder.report_difference("its error object becomes the error message")
    error = (
        builder.parameters.get("errorMessage" if is_text else "errorObject") or "the workflow is stopped here"
    )
    message = _evaluate_for_first_item(
        builder, error if isinstance(error, str) else str(error), 'n8nAs("string", {})'
    )
    bypass = builder.skip_if_empty()
    builder.step("fail", {"message": message})
    builder.has_effect = True
    return [ItemList("[]", (*builder.ends, bypass))]


def execute_workflow(builder: N8nNodeBuilder, known: Mapping[str, str]) -> list[ItemList]:
    """Convert an Execute Workflow node. `known` maps the n8n ids of the file's workflows to their new ids."""
    parameters = builder.parameters
    choice_parameter(parameters, "source", "database")
    waits = literal_parameter(options_of(parameters, "waitForSubWorkflow"), "waitForSubWorkflow", True)
    data = {"workflow_id": _called_workflow_id(builder, known), **({} if waits else {"wait": False})}
    mapped = (
        parameter_group(parameters, "workflowInputs", "value") if builder.node.type_version >= 1.2 else {}
    )
    builder.may_drop = True
    if choice_parameter(parameters, "mode", "once", "each") == "each":
        sent = {"json": RawJavaScript(f"{{ ...$json, ...{builder.script(mapped)} }}")} if mapped else {}
        inputs = {"items": [template("item.sent.json" if sent else "item.json")]}
        result = "input.value" if waits else "[item.json]"
        return [builder.act_for_each("sub_workflow", {**data, "inputs": inputs}, result, sent=sent)]
    if builder.node.continues_on_error and mapped:
        raise UnsupportedN8nNodeError(
            "Continuing after a failure is not supported when the inputs are computed."
        )
    items = builder.items
    if mapped:
        items = builder.for_each_item(
            f"({{ json: {{ ...$json, ...{builder.script(mapped)} }} }})", "values"
        ).value
    bypass = builder.skip_if_empty()
    inputs_of_all = {"items": template(f"{items}.map(item => item.json)")}
    builder.step("sub_workflow", {**data, "inputs": inputs_of_all}, **builder.retry_policy())
    builder.has_effect = builder.reads_all_items = True
    builder.handles_errors = builder.node.continues_on_error
    only = f'length({builder.items}) == 1 ? omit({builder.items}[0], ["json"]) : {{}}'
    made = f"(node.{builder.id}.value ?? []).map(json => merge({only}, {{json: json}}))"
    made = made if waits else builder.items
    ends = [*builder.ends, bypass]
    if builder.handles_errors:
        failed = f"[merge({builder.items}[0], {{failed: input.error.message}})]"
        caught = builder.add_expression(failed, "failed", after=[(builder.id, "error")])
        made, ends = f"{caught.value} ?? {made}", [*ends, *caught.ends]
    return [builder.add_expression(made, "items", after=ends)]


def _called_workflow_id(builder: N8nNodeBuilder, known: Mapping[str, str]) -> str:
    reference = builder.parameters.get("workflowId")
    located = reference if isinstance(reference, dict) else {"value": reference}
    if is_computed(located.get("value")) or not located.get("value"):
        raise UnsupportedN8nNodeError(
            "The workflow that it calls is computed or missing; it must be a literal value."
        )
    return workflow_id_for(
        builder.flow, str(literal_value(located["value"])), located.get("cachedResultName"), known
    )


def workflow_id_for(flow: FlowBuilder, n8n_id: str, name: Any, known: Mapping[str, str]) -> str:
    """Return the new id of an n8n workflow. If it is not in the file, list it as a prerequisite."""
    if n8n_id in known:
        return known[n8n_id]
    workflow_id = UniqueNameGenerator("-", "workflow").new(name or n8n_id)
    about = (
        f"The n8n workflow {n8n_id[:40]!r}, which is not in the file: import it, and register it under this "
        "id."
    )
    flow.builder.require(ImportPrerequisite("workflow", workflow_id, about))
    return workflow_id


def respond(builder: N8nNodeBuilder) -> list[ItemList]:
    """Convert a Respond to Webhook node. Its body is also the workflow's result."""
    parameters = builder.parameters
    options = options_of(parameters, "responseCode", "responseHeaders", "responseKey", "enableStreaming")
    kind = choice_parameter(
        parameters, "respondWith", "firstIncomingItem", "allIncomingItems", "json", "text", "noData"
    )
    if kind in ("json", "text"):
        body = builder.script(parameters.get("responseBody", "{}" if kind == "json" else ""))
        answer = builder.for_all_items(f"[n8nJson({body})]" if kind == "json" else f"[{body}]").value
    else:
        every = f"{builder.items}.map(item => item.json)"
        value = {"firstIncomingItem": f"first({every})", "allIncomingItems": every, "noData": '""'}[kind]
        if kind != "noData" and (key := literal_parameter(options, "responseKey", "")):
            value = f"{{{builder.script(key)}: {value} }}"
        answer = builder.add_expression(f"length({builder.items}) > 0 ? [{value}] : []").value
    if builder.is_in_loop:
        builder.report_difference("it sends no response, because it is in a loop")
        return [ItemList(builder.items, builder.ends)]
    builder.response, builder.has_effect = answer, True
    bypass = builder.skip_if_empty()
    head = _status_and_headers(builder, options)
    is_page = "html" in str(head["headers"]).lower()
    builder.step(
        "respond", {**head, "body": template(f"raw({answer}[0])" if is_page else f"{answer}[0]")}, "send"
    )
    return [ItemList(builder.items, (*builder.ends, bypass))]


def _status_and_headers(builder: N8nNodeBuilder, options: Tree) -> Tree:
    headers = {}
    for row in parameter_rows(options, "responseHeaders", "entries"):
        name, value = literal_parameter(row, "name", ""), row.get("value", "")
        try:
            response_headers({name: "" if is_computed(value) else literal_value(value)})
            headers[name] = value
        except ValueError:
            builder.report_difference(
                f"the header {name[:40]!r} is omitted, because a workflow cannot send it"
            )
    status = options.get("responseCode", 200)
    if not is_computed([status, headers]):
        return {"status": literal_value(status), "headers": escape_templates(literal_value(headers))}
    head = builder.for_all_items(
        f"[[Number({builder.script(status)}), {builder.script(headers)}]]", "head"
    ).value
    return {"status": template(f"{head}[0][0]"), "headers": template(f"{head}[0][1]")}
