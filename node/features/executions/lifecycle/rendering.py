"""Renders an execution as JSON without blocking the event loop, however large it is."""

from __future__ import annotations

from collections.abc import Callable
from itertools import batched
from typing import Final

from node.api.call import Call
from node.api.responses.render import execution_json, execution_reply, steps_array, value_json
from node.api.responses.replies import Reply
from node.coordinator.engine import ExecutionView
from node.coordinator.loop_share import let_others_run
from node.features.executions.payloads.background import JsonConverter

ON_LOOP_BYTES_MAX: Final = 256 * 1024
"""The largest total size of the results and inputs that the event loop renders. They take under 10 ms."""
_STEPS_AT_ONCE: Final = 500  # per event loop iteration, in about 2 ms


async def render_execution(
    view: ExecutionView, json_of: Callable[[bytes], bytes], inputs_json: bytes = b""
) -> bytes:
    """Return the same as `execution_json`, and let other tasks run while many steps are rendered."""
    parts: list[bytes] = []
    for steps in batched(view.steps or (), _STEPS_AT_ONCE, strict=False):
        if len(view.steps or ()) > _STEPS_AT_ONCE:
            await let_others_run()
        parts += b",", steps_array(steps)[1:-1]
    return execution_json(view, json_of, [b"[", *parts[1:], b"]"], inputs_json)


async def reply_with_execution(call: Call, view: ExecutionView, *, is_new: bool = False) -> Reply:
    """Return the same as `execution_reply`, and convert large results in a helper process."""
    return execution_reply(view, await value_renderer(call, view), is_new=is_new)


async def value_renderer(call: Call, *views: ExecutionView, inputs: bytes = b"") -> Callable[[bytes], bytes]:
    """Return a `value_json` for which a helper process has already converted the views' values, if they are large.

    If that process fails, the function converts them itself, because the request may already have taken effect.
    """
    values = [
        value for view in views for value in view.node_results.values()
    ]  # These include the final output.
    if sum(map(len, values), len(inputs)) <= ON_LOOP_BYTES_MAX:
        return value_json
    documents = await call.node.service(JsonConverter).render([*values, inputs] if inputs else values)
    return lambda value: documents.get(value) or value_json(value)
