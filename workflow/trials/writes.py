"""Which steps change something outside their execution, and what, in a sentence for whoever has to allow it."""

from __future__ import annotations

from typing import Final

from workflow.level2.http import READ_METHODS, method_of
from workflow.level2.templates import shown
from workflow.trials.drawing import Drawing
from workflow.trials.known import Known
from workflow.trials.sight import NoValue, filled

_TOLD_CHARS_MAX: Final = 300


def writes(drawing: Drawing, step_id: str) -> bool:
    """By its effect class; what is computed when the step runs may be anything. A policy that lets a write be repeated
    after a crash does not let it be sent unasked."""
    drawn = drawing.steps[step_id]
    if drawing.level == 2 and drawn.type in ("sub_workflow", "cache"):
        return drawn.type == "sub_workflow" or drawn.data.get("cache_op") != "get"
    kind = drawing.built_in(step_id)
    effect = kind.effect if kind is not None else drawing.own.get(drawing.python_step(step_id), "write")
    if drawing.level == 2 and drawn.type == "http":
        effect = "read" if method_of(drawn.data) in READ_METHODS else "write"
    policy = drawing.field(drawn.node, "policy")
    said = policy.get("effect") if isinstance(policy, dict) and effect != "wait" else None
    return "write" in (said, effect)


def what_it_does(known: Known, step_id: str) -> str:
    """With the values that are known; where they are not, with the text of the field."""
    drawing, drawn = known.drawing, known.drawing.steps[step_id]

    def told(field: str) -> str:
        try:
            text = shown(filled(known, step_id, field))
        except (NoValue, ValueError):
            text = str(drawn.data.get(field))
        return text if len(text) <= _TOLD_CHARS_MAX else text[:_TOLD_CHARS_MAX] + "…"

    own = drawing.described.get(drawing.python_step(step_id))
    if own is not None and own.package:
        where = f" on {told('connection')}" if drawn.data.get("connection") else ""
        return f"runs {own.name}{where}, which may write"
    if drawing.python_step(step_id):
        return f"runs the Python step {drawing.python_step(step_id)}, which may write"
    if drawing.level == 1:
        return "writes, as its policy says"
    if drawn.type == "http":
        method = told("method") if drawn.data.get("method") else method_of(drawn.data)
        client = f" of the client {told('client')}" if drawn.data.get("client") else ""
        return f"sends {method} {told('url')}{client}"
    if drawn.type == "sub_workflow":
        return f"starts the workflow {told('workflow_id')}"
    if drawn.type == "cache":
        return f"changes the key {told('cache_key')} of the cache, which all executions share"
    return "writes, as its policy says"
