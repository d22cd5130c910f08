"""What was found, with its values opened, as JSON."""

from __future__ import annotations

from functools import lru_cache
from typing import Any, Final

from msgspec import Raw, json
from msgspec.structs import replace

from node.api.render import error_object, event_object, execution_json, step_object, value_json
from node.api.replies import as_json
from node.coordinator.engine import StepView
from node.coordinator.replay.answers import Moment, StepValues
from node.features.moments.questions import MomentFound, OriginFound, ValueFound

_STEPS_KEPT_MAX: Final = 16_384  # some 15 MB


def moment_json(found: MomentFound) -> bytes:
    """The object of an execution, and what a moment has more."""
    moment = found.moment
    more = {
        "steps": _steps(moment),
        "at": moment.at,
        "event": event_object(moment.event),
        "events": moment.events,
        "last_event": moment.last_event,
        "exact_until": moment.exact_until,
        "path": moment.path,
        "item": _value(moment.item),
        "inputs": _value(moment.inputs),
        "variables": _value(moment.variables),
        "state": _value(moment.state),
        "unknown": moment.unknown,
        "signals": {name: [*map(_value, values)] for name, values in moment.signals.items()},
        "rounds": [{"step": each.step, "path": each.path, "status": each.status} for each in moment.rounds],
        "rounds_total": moment.rounds_total,
        "changed": [
            {"name": each.name, "path": each.path, **_values(before=each.before, after=each.after)}
            for each in moment.changed
        ],
        "changed_more": moment.changed_more,
        **_if_any(step_values=moment.step_values and _step_values(moment.step_values), masked=found.masked),
    }
    return execution_json(replace(moment.view, steps=None)).removesuffix(b"}\n") + b"," + as_json(more)[1:]


def _steps(moment: Moment) -> list[Raw | dict[str, Any]]:
    """From one event to the next nearly all are the same, and writing thousands anew would be most of the work."""
    steps, children = moment.view.steps or (), {(each.step, each.path): each.id for each in moment.children}
    is_kept = len(steps) <= _STEPS_KEPT_MAX
    return [
        step_object(step) | {"child": children[step.id, step.path]}
        if children and (step.id, step.path) in children
        else _plain_step(step)
        if is_kept and step.error is None and step.waits_for is None
        else step_object(step)
        for step in steps
    ]


@lru_cache(_STEPS_KEPT_MAX)
def _plain_step(step: StepView) -> Raw:
    """Of one without an error and a wait: their texts may have values, which must not outlast the request."""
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


def value_found_json(found: ValueFound) -> bytes:
    """Of a search that has found nothing, `at`, `event` and `value` are null."""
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


def origin_json(found: OriginFound) -> bytes:
    """Its lines as a tree."""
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
    """Those that there are: null is a value."""
    return {name: _value(value) for name, value in encoded.items() if value is not None}


def _if_any(**fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value}
