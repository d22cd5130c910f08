"""Helpers that build the request of one step from its data, and compare two requests."""

import json
from datetime import UTC, datetime

from node.features.debugging.replay.requests import (
    ReplaySignedLinks,
    build_step_request,
    compare_requests,
    replay_services,
)
from node.language.loading.loader import load
from node.language.plan import compile_plan
from node.language.steps.base import RunState
from node.language.steps.registry import V1_STEP_TYPES
from node.language.values import from_json

NOW = datetime(2026, 5, 1, 12, tzinfo=UTC)


def plan_of(kind, data, *, id="s", level=2, types=None, beside=(), **node):
    nodes = [{"id": id, "type": kind, "data": data, **node}, *beside]
    payload = json.dumps({"language": level, "nodes": nodes, "edges": []}).encode()
    plan = compile_plan(load(payload, registry={**V1_STEP_TYPES, **(types or {})}))
    return plan, next(step for step in plan.steps if step.id == id)


def step_request(kind, data, *inputs, key="key-1", **more):
    plan, step = plan_of(kind, data, **more)
    services = replay_services(lambda: NOW, ReplaySignedLinks("e1").of(plan, step.index, ()))
    return build_step_request(plan, step, [from_json(each) for each in inputs], RunState("e1", key), services)


def diff_requests(old, new):
    """Return whether the recorded response is still valid, and each difference."""
    found = compare_requests(old, new)
    return found.is_response_valid, [(field.place, field.was, field.would_be) for field in found.fields]
