"""Placeholders for unsupported nodes. Downstream steps read the result of the step that replaces a placeholder."""

from __future__ import annotations

from typing import Final

from node.features.importers.converters.node_red.node_builder import (
    NodeRedNodeBuilder,
    WireMessages,
    as_template,
    literal,
    until_due,
)
from node.features.importers.converters.report import NOT_CARRIED_OVER, failing_step

_RECEIVES: Final = "Its replacement runs once for each message, which it reads as `item.msg`."
_ONE_MESSAGE: Final = "a message such as `merge(item.msg, {payload: 1})`, an array of messages, or null"
_NOW: Final = "max(item.at, toEpochMillis(now()))"


def instructions(outputs: int) -> str:
    """Describe what the replacement of a node with this number of outputs receives and must return."""
    if outputs == 0:
        return f"{_RECEIVES} Its result is not used."
    if outputs == 1:
        return f"{_RECEIVES} It must return {_ONE_MESSAGE}."
    return f"{_RECEIVES} It must return an array with an entry for each of the {outputs} outputs: {_ONE_MESSAGE}."


def add_placeholder(
    builder: NodeRedNodeBuilder, messages: WireMessages, explanation: str, outputs: int, *, is_caught: bool
) -> tuple[str, list[WireMessages]]:
    """Add a step that fails for each message. Return its ID and the messages that leave each output.

    If `is_caught` is true, the errors of the replacement go to `builder.errors`. The failure of the placeholder itself
    always fails the execution.
    """
    node = builder.node
    data = failing_step("", f"{node.title} is not carried over. {explanation}", None)["data"]
    loop = builder.for_each_message(
        messages, *until_due(messages), ("", "fail", data), at_once=1, catches=False
    )
    builder.steps[-1]["_source"] = node.fields
    placeholder: str = builder.steps[-1]["step_id"]
    if not outputs and not is_caught:
        return placeholder, []

    add = builder.step_in_loop
    sent = f"range({outputs}).map(port => {_messages(outputs)})"
    ends = [add("sent", "expression", {"expression": f"{{out: {sent}, errors: []}}"}, placeholder)]
    if is_caught:
        condition = {"condition": f'input.error.code == "{NOT_CARRIED_OVER}"'}
        check = add("is placeholder", "condition", condition, placeholder, port="error")
        again = {"code": NOT_CARRIED_OVER, "message": as_template("input.value.error.message")}
        source = literal({"id": node.id, "type": node.type, "name": node.name, "count": 1})
        message = f"merge(item.msg, {{error: {{message: input.value.error.message, source: {source}}}}})"
        failed = f"{{out: [], errors: [{{at: {_NOW}, order: item.order, msg: {message}}}]}}"
        ends += [
            add("not caught", "fail", again, check, port="true"),
            add("error", "expression", {"expression": failed}, check, port="false"),
        ]
        add("result", "renderer", {}, *ends)
        builder.errors.append(loop._replace(expression=f"flatten({loop.expression}.map(r => r.errors))"))
    return placeholder, [
        loop._replace(expression=f"flatten({loop.expression}.map(r => r.out[{output}] ?? []))")
        for output in range(outputs)
    ]


def _messages(outputs: int) -> str:
    """Return an expression for the messages that the replacement sends to the output `port`.

    A value that is not an object becomes the payload of the incoming message.
    """
    entry = "input" if outputs == 1 else '(type(input) == "array" ? input : [input])[port] ?? null'
    message = 'type(m) == "object" ? m : merge(item.msg, {payload: m})'
    order = 'item.order + padStart(text(n), 5, "0")'
    return f"flatten([{entry}], 2).filter(m => m != null).map((m, n) => {{at: {_NOW}, order: {order}, msg: {message}}})"
