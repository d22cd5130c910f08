"""Placeholders for the nodes and connections that cannot be converted.

A placeholder is a step that fails when items reach it. Later steps read its result, so the user only has to replace
that one step.
"""

from __future__ import annotations

from typing import Final

from node.features.importers.converters.n8n.exports import N8nConnection
from node.features.importers.converters.n8n.node_builder import (
    ItemList,
    N8nNodeBuilder,
    StepPort,
    concat_items,
)
from node.features.importers.converters.report import failing_step

_ITEMS: Final = 'a list of items such as [{"json": {"id": 1}}]'
_BACKWARD: Final = (
    "The connection leads back to an earlier node, so the execution fails if an item takes it. "
    "Rebuild the loop with for_each or while_loop."
)


def add_placeholder(
    builder: N8nNodeBuilder, reason: str, outputs_count: int, *, pairs: bool
) -> tuple[list[ItemList], str]:
    """Add the steps of a placeholder. Return the node's outputs, and the text for the report.

    With `pairs`, a returned item inherits the paired items of the input item that it probably comes from.
    """
    node, received = builder.node, concat_items(builder.inputs).value
    result, bypass = f"node.{builder.id}", []
    if builder.ends:
        bypass = [builder.skip_if_empty(received)]
        lists = ", ".join(each.value for each in builder.inputs)
        builder.step("expression", {"expression": f"[{lists}]" if builder.inputs[1:] else lists}, "input")
        result = f"(length({received}) > 0 ? {result} : [])"
    how = f"{reason} {_instructions(builder, outputs_count, has_input=bool(bypass))}"
    step = failing_step(builder.id, f"{node.name} is not carried over. {how}", node.original())
    builder.step("fail", step["data"], _source=step["_source"])
    builder.has_effect = builder.may_drop = True

    # Reading `item.json` fails on a result of the wrong shape, which later scripts would treat as empty fields.
    item = "merge(item, {json: item.json})"
    if pairs and bypass:
        source = f"length({received}) == 1 ? 0 : length({received}) == length({result}) ? at : null"
        paired = f"[{source}].map(from => isNull(from) ? {{}} : {received}[from].paired ?? {{}})[0]"
        item = f"merge(item, {{json: item.json, paired: item.paired ?? {paired} }})"
    expression = f"{result}.map((item, at) => {item})"
    builder.step("expression", {"expression": expression}, "items", after=[*builder.ends, *bypass])
    items = ItemList(f"node.{builder.ends[0][0]}", builder.ends)
    if node.kind == "respondToWebhook":
        builder.response = f"slice({items.value}, 0, 1).map(item => item.json)"
    if outputs_count == 1:
        return [items], how
    chosen = '.filter(item => (item.output ?? 0) == NUMBER).map(item => omit(item, ["output"]))'
    return [
        builder.add_expression(
            items.value + chosen.replace("NUMBER", str(at)), f"output {at}", after=items.ends
        )
        for at in range(outputs_count)
    ], how


def _instructions(builder: N8nNodeBuilder, outputs_count: int, *, has_input: bool) -> str:
    text = f"Replace the step {builder.id} and keep its ID. "
    if not has_input:
        text += (
            f"The new step has no input, and must return {_ITEMS}. "
            "Nothing starts the workflow automatically until you add a schedule or trigger."
        )
    elif builder.inputs[1:]:
        text += f"The new step's input has one list for each input of the node. Each list, and the result, is {_ITEMS}."
    else:
        text += f"The new step's input is {_ITEMS}, and it must return such a list."
    if outputs_count > 1:
        text += ' An item goes to the first output unless it names another: {"json": {}, "output": 1} takes the second.'
    if builder.node.kind == "respondToWebhook":
        text += " The json of the first item is the response."
    if builder.node.continues_on_error:
        text += (
            " n8n continues after a failure of this node, but a failure of the new step ends the execution."
        )
    if builder.node.retry_on_fail:
        text += " n8n retries this node, so give the new step a retry policy."
    return text


def add_backward_guard(builder: N8nNodeBuilder, link: N8nConnection) -> list[StepPort]:
    """Add the steps that fail when an item takes a backward connection, and return their ends."""
    name = connection_name(link)
    bypass = builder.skip_if_empty()
    original = {"source": link.source, "output": link.output, "target": link.target}
    step = failing_step(builder.id, f"{name} is not carried over. {_BACKWARD}", original)
    builder.step("fail", step["data"], _source=original)
    builder.flow.report(name, "connection", "not_carried_over", _BACKWARD, reversed(builder.finish()))
    return [*builder.ends, bypass]


def connection_name(link: N8nConnection) -> str:
    return f"{link.source[:80]} to {link.target[:80]}"
