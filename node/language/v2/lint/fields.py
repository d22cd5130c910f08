"""Finds fields of version 2 steps that are ignored, or that can be read in two ways."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

from node.language.definition import ValidationIssue
from node.language.plan import Plan, StepPlan
from node.language.spelling import likely_spelling
from node.language.v2.expressions.templates import StepData
from node.language.v2.shapes import missing_braces_hint
from node.language.v2.step_types import PER_ELEMENT_TYPES, shape_of
lazy from node.language.v2.expressions import dates

_GIVES_OBJECT_WITH_ARRAY: Final = PER_ELEMENT_TYPES - {"reduce", "find"} | {
    "slice", "chunk", "reverse", "zip", "sample", "range", "compact", "transpose", "for_each",
}  # fmt: skip
_FIELD_PRECEDENCE: Final[Mapping[str, tuple[str, ...]]] = {
    "delay": ("until", "duration"),
    "map": ("field", "expression"),
    "find": ("condition", "expression"),
    "partition": ("condition", "expression"),
    "sort": ("key", "field"),
    "unique": ("key", "field", "by_field"),
    "group_by": ("key", "field", "key_field"),
    "flat_map": ("expression", "field"),
    "extract": ("field", "fields"),
    "context_variable": ("context_values", "context_name"),
    "context_constant": ("context_values", "context_name"),
}
"""Alternative fields of each step type. The first one that is present wins."""
_LABELLED_FIELDS: Final = {"http": "headers", "respond": "headers", "approval": "show"}
_COMMON_LABELS: Final = frozenset({"name", "title", "text", "link", "client", "query"})
"""Fields of those steps that are also likely names of a header or a shown value."""
_HEADERS: Final = ("Authorization", "Content-Type", "Idempotency-Key")
_TIME_OF_DAY: Final = re.compile(r"[0-9]:[0-9]{2}|T[0-9]{4}")
"""Matches a time of day. Calculations with dates alone are the same in every zone."""


def check_ineffective_fields(plan: Plan) -> Iterable[ValidationIssue]:
    """Report fields that have no effect because another field is present or missing."""
    types = {step.id: step.type for step in plan.steps}
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        data: Mapping[str, Any] = step.step.data or {}
        path = f"nodes[{step.step.index}].data"
        present = [
            name for name in _FIELD_PRECEDENCE.get(step.type, ()) if data.get(name) not in (None, "", [])
        ]
        for name in present[1:]:
            yield ValidationIssue(
                f"{path}.{name}",
                f"is ignored: {present[0]!r} is also set, and takes precedence; remove one of the two",
            )
        if step.type in ("parallel", "join") and data.get("timeout") is not None:
            yield ValidationIssue(
                f"{path}.timeout",
                f"has no effect, because {step.type} runs only after its inputs have arrived; set `policy.timeout_s` "
                "on the earlier steps, or use a race step with a delay",
            )
        if step.type == "extract" and not data.get("field") and not data.get("fields"):
            yield ValidationIssue(
                path,
                f"{step.id!r} sets neither `field` nor `fields`, so it would return an empty object; set one",
            )
        if step.type == "http" and data.get("body") is not None and data.get("method") is None:
            text = f'{step.id!r} has a body but no method, so it would send a GET; write "method": "POST", or "GET"'
            yield ValidationIssue(path, text)
        if step.type == "for_each" and type(items := data.get("items")) is str and "{{" not in items:
            hint = missing_braces_hint(items) or '; write an array, or a template such as "{{ inputs.rows }}"'
            yield ValidationIssue(f"{path}.items", f"must be an array, but this is a string{hint}")
        if step.type == "range" and data.get("end") is None:
            yield ValidationIssue(path, f"{step.id!r} does not say where the range ends; set `end`")
        for field in getattr(shape_of(step.step), "fields", ()):
            given = data.get(field.name)
            if field.kind == "duration" and type(given) is str and given.isdecimal() and given.strip("0"):
                text = f"{given!r} has no unit; write {given}s for seconds, or {given}ms for milliseconds"
                yield ValidationIssue(f"{path}.{field.name}", text)
        if step.type == "delay" and data.get("zone") is not None and data.get("until") is None:
            yield ValidationIssue(f"{path}.zone", "has no effect without `until`; remove it")
        if (
            step.type == "zip"
            and data.get("arrays")
            and step.sources
            and not plan.is_compensation_entry(step)
        ):
            yield from _left_out_of_zip(path, step, types)


def check_misplaced_fields(plan: Plan) -> Iterable[ValidationIssue]:
    """Report a step's own field that has slipped into its free-form data, and a misspelled standard header."""
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        data: Mapping[str, Any] = step.step.data or {}
        field, shape = _LABELLED_FIELDS.get(step.type), shape_of(step.step)
        if step.type == "http" and "headers" not in data and _has_standard_headers(data.get("body")):
            text = 'these headers are sent in the body; move them up into `data`, or add "headers": {} if that is meant'
            yield ValidationIssue(f"nodes[{step.step.index}].data.body.headers", text)
        if field is None or shape is None or not isinstance(given := data.get(field), dict):
            continue
        unset = {each.name for each in shape.fields if each.name not in data} - _COMMON_LABELS
        for name in given:
            path = f"nodes[{step.step.index}].data.{field}.{name[:200]}"
            meant = likely_spelling(name.title(), _HEADERS, 4) if field == "headers" else None
            if name in unset:
                text = f"{name!r} has no effect inside `{field}`; move it up into `data`, or write {name.title()!r}"
                yield ValidationIssue(path, f"{text} if it belongs here")
            elif meant is not None and meant.count("-") == name.count("-"):
                yield ValidationIssue(path, f"{name!r} is not a standard header; did you mean {meant!r}?")


def _has_standard_headers(body: Any) -> bool:
    headers = body.get("headers") if isinstance(body, dict) else None
    return isinstance(headers, dict) and any(name.title() in _HEADERS for name in headers)


def _left_out_of_zip(path: str, step: StepPlan, types: Mapping[str, str]) -> Iterable[ValidationIssue]:
    """Report a first input that `zip` ignores because it is an array step's result object, not an array."""
    source, data = step.sources[0][0], step.step.data
    if types.get(source) not in _GIVES_OBJECT_WITH_ARRAY or not isinstance(data, StepData):
        return
    if not any("input" in known.names or source in known.nodes for known in data.expressions):
        text = (
            f"the result of {source!r} is ignored, because it is an object; list its array here, as "
            "in {{ input }}"
        )
        yield ValidationIssue(f"{path}.arrays", text)


def check_time_zones(plan: Plan) -> Iterable[ValidationIssue]:
    """Report time literals without a time zone, because their author may have meant local time."""
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        data, path = step.step.data, f"nodes[{step.step.index}].data"
        if not isinstance(data, StepData):
            continue
        until = data.get("until") if step.type == "delay" and data.get("zone") is None else None
        if type(until) is str and "{{" not in until:
            yield from _without_zone(f"{path}.until", until)
        given = data.get("datetime_value") if step.type == "datetime_input" else None
        if type(given) is str and _TIME_OF_DAY.search(given):
            yield from _without_zone(f"{path}.datetime_value", given)
        calls = {call for expression in data.expressions for call in expression.calls}
        for text in sorted({text for call in calls for text in call.date_literals()}):
            if _TIME_OF_DAY.search(text):
                yield from _without_zone(path, text)


def _without_zone(path: str, text: str) -> Iterable[ValidationIssue]:
    if dates.has_zone(text) is False:
        in_utc = dates.format_date(text)
        text = (
            f"{text!r} has no time zone; write {in_utc} for UTC, or add your own offset, as in "
            f"{in_utc[:-1]}+01:00"
        )
        yield ValidationIssue(path, text)
