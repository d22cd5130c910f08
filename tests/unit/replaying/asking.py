"""The question of one step, from its data."""

import json
from datetime import UTC, datetime

from node.replaying.questions import Links, compared, lent, question_of
from workflow.payload import load
from workflow.plan import compile_plan
from workflow.steps.base import RunState
from workflow.steps.registry import LEVEL1
from workflow.values import from_json

NOW = datetime(2026, 5, 1, 12, tzinfo=UTC)


def plan_of(kind, data, *, id="s", level=2, types=None, beside=(), **node):
    nodes = [{"id": id, "type": kind, "data": data, **node}, *beside]
    payload = json.dumps({"language": level, "nodes": nodes, "edges": []}).encode()
    plan = compile_plan(load(payload, registry={**LEVEL1, **(types or {})}))
    return plan, next(step for step in plan.steps if step.id == id)


def question(kind, data, *inputs, key="key-1", **more):
    plan, step = plan_of(kind, data, **more)
    services = lent(lambda: NOW, Links("e1").of(plan, step.index, ()))
    return question_of(plan, step, [from_json(each) for each in inputs], RunState("e1", key), services)


def told(old, new):
    """Whether the answer holds, and each difference."""
    found = compared(old, new)
    return found.answer_holds, [(field.place, field.was, field.would_be) for field in found.fields]
