"""Renders time travel responses as JSON. Their values must already be decrypted."""

from __future__ import annotations

from functools import lru_cache
from typing import Any, Final

from msgspec import Raw, json
from msgspec.structs import replace

from node.api.responses.render import error_object, event_object, execution_json, step_object, value_json
from node.api.responses.replies import as_json
from node.coordinator.engine import StepView
from node.features.debugging.recordings.responses import StateAtEvent, StepValues
from node.features.debugging.time_travel.queries import (
    EvaluationResponse,
    StateAtEventResponse,
    ValueLineageResponse,
)

_CACHED_STEPS_MAX: Final = 16_384  # some 15 MB


def state_at_event_json(found: StateAtEventResponse) -> bytes:
    """Render the execution object, extended with the fields of the state at an event."""
    state = found.moment
    more = {
        "steps": _steps(state),
        "at": state.at,
        "event": event_object(state.event),
        "events": state.events,
        "last_event": state.last_event,
        "exact_until": state.exact_until,
        "path": state.path,
        "item": _value(state.item),
        "inputs": _value(state.inputs),
        "variables": _value(state.variables),
        "state": _value(state.state),
        "unknown": state.unknown,
        "signals": {name: [*map(_value, values)] for name, values in state.signals.items()},
        "rounds": [{"step": each.step, "path": each.path, "status": each.status} for each in state.rounds],
        "rounds_total": state.rounds_total,
        "changed": [
            {"name": each.name, "path": each.path, **_values(before=each.before, after=each.after)}
            for each in state.changed
        ],
        "changed_more": state.changed_more,
        **_if_any(step_values=state.step_values and _step_values(state.step_values), masked=found.masked),
    }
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


def _step_values(values: StepValues) -> dict[str, Any]:
    return {
        "step": values.step,
        "path": values.path,
        "got": [{"name": each.name, "value": _value(each.value)} for each in values.got],
        **_values(gave=values.gave),
        **_if_any(error=values.error and error_object(values.error)),
        "edited": values.edited,
    }


def evaluation_json(found: EvaluationResponse) -> bytes:
    """Render an evaluation. If a search found nothing, `at`, `event` and `value` are null."""
    evaluated = found.evaluated
    return as_json(
        {
            "at": evaluated.at,
            "path": evaluated.path,
            "event": evaluated.event and event_object(evaluated.event),
            "value": _value(evaluated.value),
            "last_event": evaluated.last_event,
            "exact_until": evaluated.exact_until,
            **_if_any(problem=evaluated.problem, masked=found.masked),
        }
    )


def lineage_json(found: ValueLineageResponse) -> bytes:
    """Render the lineage lines as a tree."""
    objects: list[dict[str, Any]] = []
    for line in found.origin.lines:
        objects.append(
            {
                "name": line.name,
                **_values(value=line.value),
                "kind": line.kind,
                "text": line.text,
                "execution": line.execution,
                "step": line.step,
                "path": line.path,
                "event": line.event,
                **_if_any(
                    read_as=line.read_as, via=line.via, came=line.came, more=line.more, again=line.again
                ),
                "from": [],
            }
        )
        if line.parent >= 0:
            objects[line.parent]["from"].append(objects[-1])
    return as_json({"at": found.origin.at, "origin": objects[0], **_if_any(masked=found.masked)})


def _value(encoded: bytes | None) -> Raw | None:
    return None if encoded is None else Raw(value_json(encoded))


def _values(**encoded: bytes | None) -> dict[str, Raw | None]:
    """Render the values that exist. Missing ones are omitted, because null is a valid value."""
    return {name: _value(value) for name, value in encoded.items() if value is not None}


def _if_any(**fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value}
