"""Renders time travel responses as JSON. Their values must already be decrypted."""

from __future__ import annotations

from functools import lru_cache
from typing import Any, Final

from msgspec import Raw, json
from msgspec.structs import replace

from node.api.responses.json_types import render
from node.api.responses.render import execution_json, step_object
from node.api.responses.replies import as_json
from node.coordinator.engine import StepView
from node.features.debugging.recordings.responses import StateAtEvent
from node.features.debugging.time_travel.queries import (
    EvaluationResponse,
    StateAtEventResponse,
    ValueLineageResponse,
)
from node.features.debugging.time_travel.responses import (
    EvaluationJson,
    LineageJson,
    LineageTree,
    StateAtEventJson,
    StepValuesJson,
)
from node.schema.json_fields import from_fields

_CACHED_STEPS_MAX: Final = 16_384  # some 15 MB


def state_at_event_json(found: StateAtEventResponse) -> bytes:
    """Render the execution object, extended with the fields of the state at an event."""
    state = found.moment
    values = None if state.step_values is None else from_fields(StepValuesJson, state.step_values)
    more = render(from_fields(StateAtEventJson, state, found, steps=_steps(state), step_values=values))
    return execution_json(replace(state.view, steps=None)).removesuffix(b"}\n") + b"," + as_json(more)[1:]


def _steps(state: StateAtEvent) -> list[Raw | dict[str, Any]]:
    """Render the steps from a cache. Few change between events, and rendering thousands would dominate the cost."""
    steps, children = state.view.steps or (), {(each.step, each.path): each.id for each in state.children}
    is_cacheable = len(steps) <= _CACHED_STEPS_MAX
    return [
        step_object(step) | {"child": children[step.id, step.path]}
        if children and (step.id, step.path) in children
        else _plain_step(step)
        if is_cacheable and step.error is None and step.waits_for is None
        else step_object(step)
        for step in steps
    ]


@lru_cache(_CACHED_STEPS_MAX)
def _plain_step(step: StepView) -> Raw:
    """Render and cache a step that has no error or wait. Those may contain values, which must not outlive
    the request.
    """
    return Raw(json.encode(step_object(step)))


def evaluation_json(found: EvaluationResponse) -> bytes:
    """Render an evaluation."""
    return as_json(render(from_fields(EvaluationJson, found.evaluated, found)))


def lineage_json(found: ValueLineageResponse) -> bytes:
    """Render the lineage lines as a tree."""
    trees = [LineageTree(line, []) for line in found.origin.lines]
    for tree in trees:
        if tree.line.parent >= 0:
            trees[tree.line.parent].sources.append(tree)
    return as_json(render(LineageJson(at=found.origin.at, origin=trees[0], masked=found.masked)))
